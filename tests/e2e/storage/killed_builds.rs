//! Builds that are killed at random moments.

use std::fs;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mesh_tests::{
    MeshHome, ProcessTree, Project, Random, Snapshot, With, rounds, wait_env_processes,
};
use serde_json::Value;
use tempfile::TempDir;

const ROUNDS: u64 = 10;

/// Without optimisation, to save time.
const GOAL: &str = "make linux MYCFLAGS=-O0";

/// Maximum number of names under which the memo has one step: as it was planned, relocated, and its second key.
const NAMES: u64 = 3;

/// Steps that depend on outputs of others: archive, index, two links. The memo may have each under one more
/// name, with the names of those outputs filled in.
const DEPENDENT: u64 = 4;

fn reductions(mesh: &MeshHome) -> u64 {
    let stats: Value = serde_json::from_str(&mesh.ok(["store", "stats", "--json"])).unwrap();
    stats["reductions"].as_u64().unwrap()
}

/// Starts the build and kills all its processes shortly after `more` thunks have finished. Returns false if
/// the build ended before that.
fn kill_after(project: &Project, mesh: &MeshHome, more: u64, spins: u64) -> bool {
    let enough = reductions(mesh) + more;
    let temporary = tempfile::tempdir().unwrap();
    let mut running = started(project.build_command(With::Lazy(mesh), GOAL), &temporary);
    let ended = |running: &mut Child| running.try_wait().unwrap().is_some();
    while !ended(&mut running) && reductions(mesh) < enough {}
    spin(spins);
    let killed = kill(running, &temporary);
    eprintln!("after {more} more thunks and {spins} spins: killed {killed}");
    killed
}

fn spin(spins: u64) {
    for _ in 0..spins {
        std::hint::spin_loop();
    }
}

/// Starts the build in a process group of its own, with its temporary files in this directory.
fn started(mut command: Command, temporary: &TempDir) -> Child {
    command.env("TMPDIR", temporary.path()).process_group(0);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Kills the process group, and checks that no process and no temporary file remains. Returns false if the
/// build ended before that.
fn kill(mut running: Child, temporary: &TempDir) -> bool {
    let tree = ProcessTree::of(&running);
    let group = format!("-{}", running.id());
    let kill = Command::new("kill").args(["-KILL", "--", &group]).stderr(Stdio::null()).status();
    kill.unwrap();
    let killed = running.wait().unwrap().signal() == Some(9);
    tree.wait_until_gone();
    // This includes the cleanup process, which may have started since.
    wait_env_processes(&format!("TMPDIR={}", temporary.path().display()));
    let left: Vec<_> = fs::read_dir(temporary.path()).unwrap().flatten().collect();
    assert!(
        !left.iter().any(|left| left.file_name().to_string_lossy().starts_with("mesh-")),
        "{left:?}"
    );
    killed
}

/// Checks in a copy of the directory that plain make finishes the build that was killed.
fn plain_make_finishes(project: &Project, plain: &Snapshot) {
    let (directory, aside) = (project.directory(), project.directory().with_extension("aside"));
    fs::rename(&directory, &aside).unwrap();
    let copied = Command::new("cp").arg("-a").args([&aside, &directory]).status().unwrap();
    assert!(copied.success());
    let question = project.build(With::Plain, &format!("{GOAL} -q"));
    let same = plain.differences(&question.snapshot, &[]).is_empty();
    assert!(
        same || question.finished.code != Some(0),
        "make considers an unfinished build up to date"
    );
    let finished = project.build(With::Plain, GOAL).ok();
    plain.differences(&finished.snapshot, &[]).assert_none("plain make after a kill");
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(&aside, &directory).unwrap();
}

/// Restores the sources, and makes the archive depend on its members alone. The original `ar u` adds to the
/// archive of a killed build, so that later steps would have other inputs than in a whole build.
fn start_over(project: &Project) {
    project.reset();
    project.edit("sed -i 's/^AR= .*/AR= rm -f $@; ar rc/' src/Makefile");
}

#[test]
fn a_killed_build_keeps_its_finished_thunks() {
    let Some(project) = Project::source("lua5.4") else { return };
    start_over(&project);
    let plain = project.build(With::Plain, GOAL).ok().snapshot;
    let whole = MeshHome::new();
    start_over(&project);
    let total = project.build(With::Lazy(&whole), GOAL).ok().report().thunks;

    let (mut mesh, mut random) = (MeshHome::new(), Random::new());
    start_over(&project);
    let mut kills = 0;
    while kills < rounds(ROUNDS) {
        if kill_after(&project, &mesh, random.below(total / 6), random.below(3_000_000)) {
            kills += 1;
            plain_make_finishes(&project, &plain);
        } else {
            // The build finished, so the next round starts from scratch.
            mesh = MeshHome::new();
            start_over(&project);
        }
    }
    let finished = reductions(&mesh);
    let last = project.build(With::Lazy(&mesh), GOAL).ok();
    plain.differences(&last.snapshot, &[]).assert_none("mesh make after kills");
    let report = last.report();
    let left = total.saturating_sub(finished.saturating_sub(DEPENDENT) / NAMES);
    assert!(report.executed <= left, "{finished} done: {}", report.json);
    mesh.ok(["store", "verify"]);
    let nothing = project.build(With::Plain, GOAL).ok();
    last.snapshot.touched(&nothing.snapshot).assert_none("plain make after all");
    assert!(
        !Path::new(&mesh.home().join("builds")).read_dir().is_ok_and(|mut b| b.next().is_some())
    );
}

#[test]
fn a_build_that_is_killed_as_it_starts_leaves_nothing() {
    let (project, mesh, mut random) = (Project::own("endless"), MeshHome::new(), Random::new());
    for _ in 0..rounds(ROUNDS) {
        for with in [With::Lazy(&mesh), With::Eager(&mesh)] {
            let temporary = tempfile::tempdir().unwrap();
            let running = started(project.build_command(with, "tail -f /dev/null"), &temporary);
            spin(random.below(10_000_000));
            assert!(kill(running, &temporary), "the build ended by itself");
        }
    }
    // The next build removes a journal that had no cleanup process yet.
    project.build(With::Lazy(&mesh), "true").ok();
    let builds = fs::read_dir(mesh.home().join("builds")).into_iter().flatten().flatten();
    let left: Vec<_> = builds.map(|journal| journal.path()).collect();
    assert!(left.is_empty(), "{left:?}");
}
