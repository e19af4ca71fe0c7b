//! Stores that stay within their quota while builds and nodes use them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mesh_tests::{MeshHome, NodeProcess, Project, With, wait_until};
use serde_json::Value;

const MIB: u64 = 1024 * 1024;

/// Number of sources. Each gives an object file of about a mebibyte, which differs from round to round.
const PARTS: u64 = 12;

const BUILD: &str = "make -j2";

/// Returns the number of bytes of objects, and of files that were made from them.
fn size(mesh: &MeshHome) -> u64 {
    fn below(directory: &Path) -> u64 {
        let Ok(entries) = fs::read_dir(directory) else { return 0 };
        let sizes = entries.map(|entry| {
            let path = entry.unwrap().path();
            // The file may just have been collected.
            match fs::symlink_metadata(&path) {
                Ok(metadata) if metadata.is_dir() => below(&path),
                Ok(metadata) => metadata.size(),
                Err(_) => 0,
            }
        });
        sizes.sum()
    }
    let store = mesh.home().join("store");
    below(&store.join("blobs")) + below(&store.join("exec"))
}

fn with_quota(bytes: u64) -> MeshHome {
    let mesh = MeshHome::new();
    fs::write(mesh.home().join("config.toml"), format!("[store]\nquota = {bytes}\n")).unwrap();
    mesh
}

fn project(round: u64) -> Project {
    let part = |number: u64| {
        let bytes = MIB + round;
        let text = format!("char part{number}[{bytes}] = {{ {} }};\n", number + 1);
        (format!("part{number}.c"), text)
    };
    let makefile = "all: $(patsubst %.c,%.o,$(wildcard *.c))\n%.o: %.c\n\t$(CC) -c -o $@ $<\n";
    Project::made((0..PARTS).map(part).chain([("Makefile".to_owned(), makefile.to_owned())]))
}

/// Builds a project with mesh, and compares the files with those of a plain build.
fn build(mesh: &MeshHome, project: &Project) {
    project.reset();
    let expected = project.build(With::Plain, BUILD).ok().snapshot;
    project.reset();
    let built = project.build(With::Lazy(mesh), BUILD).ok();
    expected.differences(&built.snapshot, &[]).assert_none(&built.finished.stderr);
    // No step ran locally because of the quota.
    assert_eq!(built.report.unwrap().local.len(), 0, "{:?}", built.finished);
}

/// Waits until the store is within its quota. The last command that uses it collects objects.
fn waits_for_quota(mesh: &MeshHome, quota: u64) {
    wait_until("the store to be within its quota", || {
        let finished = mesh.run(["store", "stats"]);
        assert_eq!((finished.code, finished.stderr.as_str()), (Some(0), ""));
        size(mesh) <= quota
    });
}

#[test]
fn builds_keep_the_store_to_its_quota() {
    let unbounded = MeshHome::new();
    build(&unbounded, &project(0));
    let one = size(&unbounded);
    // The quota is enough for one and a half builds, which is more than any of them uses.
    let quota = one + PARTS / 2 * MIB;
    let mesh = with_quota(quota);
    for round in 0..6 {
        build(&mesh, &project(round));
        // Objects that were used within the last second count as in use.
        let size = size(&mesh);
        assert!(size <= quota + one, "round {round}: {size} of {quota}, one build {one}");
    }
    waits_for_quota(&mesh, quota);
    // The remaining objects are undamaged and can be used.
    mesh.ok(["store", "verify"]);
    build(&mesh, &project(5));
}

/// All objects are in use, so the store exceeds its quota until the build ends.
#[test]
fn a_build_succeeds_with_a_quota_that_is_too_small() {
    let mesh = with_quota(MIB);
    for round in 0..2 {
        build(&mesh, &project(round));
    }
    waits_for_quota(&mesh, MIB);
    build(&mesh, &project(1));
}

#[test]
fn an_idle_node_collects_objects_beyond_its_quota() {
    let mesh = with_quota(2 * MIB);
    mesh.ok(["init", "--name", "desk"]);
    let mut node = NodeProcess::join(&mesh, &[]);
    node.wait_for_line("listening on");
    build(&mesh, &project(0));
    // No other command uses the store meanwhile.
    wait_until("the node to collect objects", || size(&mesh) <= 2 * MIB);
    build(&mesh, &project(1));
    let pinned = mesh.home().join("pinned");
    fs::write(&pinned, "pinned").unwrap();
    let pinned = mesh.ok(["put".as_ref(), "--pin".as_ref(), pinned.as_os_str()]);
    let pinned = pinned.split_whitespace().next().unwrap();
    wait_until("a collection to free the objects that the node used", || {
        let report: Value =
            serde_json::from_str(&mesh.ok(["gc", "--quota", "0", "--json"])).unwrap();
        report["kept_bytes"].as_u64().unwrap() < MIB
    });
    assert_eq!(mesh.ok(["cat", pinned]), "pinned");
    build(&mesh, &project(1));
    node.interrupt();
}
