//! Calls of compilers outside of a build under mesh, which a service in the background answers.

use std::path::Path;
use std::process::Command;

use mesh_tests::{MeshHome, Project, binary, end_env_processes, finished, wait_until};
use serde_json::Value;

use crate::equivalence::trials::crates;

/// A user whose services end with the test.
struct User(MeshHome);

impl Drop for User {
    fn drop(&mut self) {
        end_env_processes(&format!("MESH_HOME={}", self.0.home().display()));
    }
}

impl User {
    fn shell(&self, project: &Project, line: &str) -> Command {
        let mut command = project.command("sh");
        command.env("MESH_HOME", self.0.home()).env("MESH", binary()).args(["-ec", line]);
        command
    }

    fn reductions(&self) -> u64 {
        let stats: Value = serde_json::from_str(&self.0.ok(["store", "stats", "--json"])).unwrap();
        stats["reductions"].as_u64().unwrap()
    }
}

fn project() -> Project {
    Project::made([
        ("Makefile", "prog: a.o b.o\n\t$(CC) a.o b.o -o prog\n%.o: %.c\n\t$(CC) -O2 -c $<\n"),
        ("a.c", "int b(void);\nint main(void) { return b(); }\n"),
        ("b.c", "int b(void) { int unused; return 0; }\n"),
        ("bad.c", "int bad(\n"),
    ])
}

#[test]
fn a_makefile_can_call_compilers_through_mesh() {
    let (project, user) = (project(), User(MeshHome::new()));
    finished(project.command("make").arg("CC=gcc").output().unwrap()).ok();
    let plain = project.snapshot();
    let mut counts = Vec::new();
    for totals in [[0, 3, 0], [0, 6, 3]] {
        project.reset();
        finished(user.shell(&project, "make -j2 CC=\"$MESH gcc\"").output().unwrap()).ok();
        plain.differences(&project.snapshot(), &[]).assert_none("CC=\"mesh gcc\"");
        counts.push(user.reductions());
        // Equal calls without a pause between them count once, as they do in one build.
        wait_until("the totals to include the single calls", || {
            let stats: Value = serde_json::from_str(&user.0.ok(["stats", "--json"])).unwrap();
            ["builds", "thunks", "reused"].map(|key| stats[key].as_u64().unwrap()) == totals
        });
    }
    assert!(counts[0] >= 3, "{counts:?}");
    assert_eq!(counts[0], counts[1], "the second build reused everything");
}

#[test]
fn a_directory_with_settings_of_its_own_has_its_calls_answered() {
    let (project, user) = (project(), User(MeshHome::new()));
    let line = "git init -q; mkdir part; cd part; cp ../a.c .
        printf '[send]\\nlocal = true\\n' > .mesh.toml; $MESH gcc -c a.c";
    finished(user.shell(&project, line).output().unwrap()).ok();
    assert!(user.reductions() > 0);
}

#[test]
fn a_relative_path_names_the_tool_itself() {
    let (project, user) = (project(), User(MeshHome::new()));
    let line = "mkdir sdk; cp /usr/bin/nm sdk/size; gcc -c a.c; nm a.o > wanted
        $MESH sdk/size a.o | cmp - wanted; MESH_DISABLE=1 $MESH sdk/size a.o | cmp - wanted
        sdk/size --help > wanted; $MESH sdk/size --help | cmp - wanted
        ! sdk/size --info absent 2> wanted; $MESH sdk/size --info absent 2>&1 | cmp - wanted";
    finished(user.shell(&project, line).output().unwrap()).ok();
}

#[test]
fn cargo_can_call_rustc_through_mesh() {
    let (mut project, user) = (Project::made(crates::workspace()), User(MeshHome::new()));
    crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
    let line = format!("{}; RUSTC_WRAPPER=$MESH cargo build -q --offline", crates::FIX);
    let mut counts = Vec::new();
    for _ in 0..2 {
        project.reset();
        finished(user.shell(&project, &line).output().unwrap()).ok();
        counts.push(user.reductions());
    }
    assert!(counts[0] >= 3, "{counts:?}");
    assert_eq!(counts[0], counts[1], "the second build reused everything");
}

#[test]
fn links_to_mesh_behave_like_the_tools() {
    let (project, user) = (project(), User(MeshHome::new()));
    let links = project.outside().join("links");
    let text = user.0.ok(["install-links".as_ref(), links.as_os_str()]);
    assert!(text.contains(&format!("export PATH={}:$PATH", links.display())), "{text}");
    let path = |first: &Path| format!("{}:{}", first.display(), std::env::var("PATH").unwrap());
    for line in [
        "gcc -c a.c && ar rcs liba.a a.o && strip a.o -o b.o",
        "gcc -Wall -c b.c",
        "gcc -c bad.c",
        "gcc -c missing.c",
        "gcc -print-prog-name=cc1",
        "echo 'int x;' | gcc -x c -c - -o x.o",
        "gcc a.c b.c -o prog",
    ] {
        let run = |first: &Path, variable: &str| {
            project.reset();
            let mut command = user.shell(&project, line);
            let done =
                finished(command.env("PATH", path(first)).env(variable, "1").output().unwrap());
            (done.code, done.stdout, done.stderr, project.snapshot())
        };
        let plain = run(Path::new("/usr/bin"), "UNUSED");
        for variable in ["UNUSED", "MESH_DISABLE"] {
            let linked = run(&links, variable);
            plain.3.differences(&linked.3, &[]).assert_none(line);
            assert_eq!((plain.0, &plain.1, &plain.2), (linked.0, &linked.1, &linked.2), "{line}");
        }
    }
}

#[test]
fn the_first_call_says_so_if_it_cannot_run_elsewhere() {
    let (project, user) = (project(), User(MeshHome::new()));
    let line =
        "export MESH_REMOTE_ONLY=1; echo 'int x;' > x.c; $MESH cc -c x.c && $MESH cc -c x.c -o y.o";
    let done = finished(user.shell(&project, line).output().unwrap());
    assert_eq!((done.code, done.stderr.matches("no node runs").count()), (Some(0), 1), "{done:?}");
}

#[test]
fn a_step_runs_again_whenever_its_result_is_revoked() {
    let (project, user) = (project(), User(MeshHome::new()));
    let recached = "MESH_RECACHE=1 $MESH cc -c a.c";
    let lines = [
        "$MESH cc -c a.c",
        "$MESH forget a.o; $MESH cc -c a.c",
        "$MESH gc --clear; $MESH cc -c a.c",
        recached,
        recached,
    ];
    for (runs, line) in (1..).zip(lines) {
        finished(user.shell(&project, line).output().unwrap()).ok();
        wait_until(line, || {
            let stats: Value = serde_json::from_str(&user.0.ok(["stats", "--json"])).unwrap();
            let is_explained =
                user.shell(&project, "$MESH explain a.o").output().unwrap().status.success();
            stats["executed"] == runs && stats["local_count"] == 0 && is_explained
        });
    }
}

#[test]
fn no_helper_keeps_the_open_files_of_its_caller() {
    let (project, user) = (project(), User(MeshHome::new()));
    for call in [
        "$MESH cc -c a.c",
        "$MESH build -- sh -c 'sleep 600 9>&- &' > log 2>&1",
        "$MESH init; $MESH join --detach --no-mdns --listen /ip4/127.0.0.1/tcp/0",
    ] {
        let line = format!("(flock 9; {call}) 9> lock; flock -w 30 lock true");
        finished(user.shell(&project, &line).output().unwrap()).ok();
    }
}

#[test]
fn a_caller_with_other_mounts_gets_its_own_headers() {
    let files = [
        ("inc/h.h", "int outside;\n"),
        ("other/h.h", "int inside;\n"),
        ("c.c", "#include \"inc/h.h\"\n"),
    ];
    let (project, user) = (Project::made(files), User(MeshHome::new()));
    let inside = |name| format!("unshare -rm sh -ec 'mount --bind other inc; {name}'");
    if !user.shell(&project, &inside("true")).output().unwrap().status.success() {
        return mesh_tests::skip::missing("this user cannot create mounts");
    }
    let call = "$MESH cc -c c.c; nm c.o";
    for (line, symbol) in
        [(inside(call), "inside"), (call.to_owned(), "outside"), (inside(call), "inside")]
    {
        let symbols = finished(user.shell(&project, &line).output().unwrap()).ok();
        assert!(symbols.contains(symbol), "{line}: {symbols}");
    }
}

#[test]
fn a_build_under_mesh_goes_through_links_to_mesh() {
    let (project, user) = (project(), User(MeshHome::new()));
    user.0.ok(["install-links".as_ref(), project.outside().join("links").as_os_str()]);
    let line = format!(
        "PATH={}/links:$PATH $MESH build -- sh -ec 'make CC=cc; echo \"int x;\" | cc -x c -c /dev/stdin -o x.o'",
        project.outside().display()
    );
    let done = finished(user.shell(&project, &line).output().unwrap());
    assert!(done.code == Some(0) && done.stderr.contains("3 thunks, 3 run"), "{done:?}");
}

#[test]
fn a_service_recovers_from_an_emptied_memo() {
    let (project, user) = (project(), User(MeshHome::new()));
    let run = |line: &str| finished(user.shell(&project, line).output().unwrap()).ok();
    run(
        "$MESH gcc -c a.c; $MESH gc --clear; rm a.o; (cd /; $MESH -C $OLDPWD gcc -c a.c); test -s a.o",
    );
    let calls = user.0.home().join("calls");
    wait_until("the service to end", || {
        std::fs::read_dir(&calls).unwrap().all(|entry| !entry.unwrap().path().is_symlink())
    });
    wait_until("the step to run again", || {
        run("$MESH gcc -c a.c");
        user.reductions() > 0
    });
}
