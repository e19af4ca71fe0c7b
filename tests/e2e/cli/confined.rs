//! Where sockets or the home are forbidden, commands run once, and say what to allow.

use std::fs;

use mesh_tests::{Finished, MeshHome, Project, TestMesh, binary, finished, skip};

/// Commands that append one line to the file `ran`, with their exit codes.
const BUILDS: [(&str, i32); 5] = [
    ("make -s", 0),
    ("bazel build 3", 3),
    ("build -- sh once 3", 3),
    ("build --report r.json -- sh once && test -s r.json", 0),
    ("cc -c a.c && test -s a.o && sh once", 0),
];
const COMMANDS: [(&str, i32); 5] = [
    ("run -- sh once 3", 3),
    ("run --timeout 600 --env A=4 -- sh -c 'sh once $A'", 4),
    ("xargs sh once ::: 0", 0),
    ("xargs {} once ::: sh no-such-program", 1),
    ("test --no-cache lines suite", 0),
];

fn project() -> Project {
    Project::made([
        ("forbid.c", include_str!("forbid.c")),
        ("Makefile", "all: a.o\n\tsh once\n"),
        ("a.c", "int a;\n"),
        ("once", "echo >> ran; exit $1\n"),
        ("bazel", "#!/bin/sh\nsh once $2\n"),
        ("suite", "sh once\n"),
    ])
    .configured("cc -o forbid forbid.c; mkdir tmp bin; install bazel bin")
}

/// Runs `mesh WORDS` behind a prefix. Also returns how often its command ran.
fn run(project: &Project, mesh: &MeshHome, prefix: &str, words: &str) -> (Finished, usize) {
    let line = format!(
        "rm -f ran a.o r.json; export TMPDIR=$PWD/tmp PATH=$PWD/bin:$PATH; {prefix} \"$0\" {words}"
    );
    let mut command = project.command("sh");
    command.envs(mesh.variables()).args(["-c", &line]).arg(binary());
    let done = finished(command.output().unwrap());
    (done, fs::read(project.directory().join("ran")).unwrap_or_default().len())
}

fn assert_once(
    project: &Project,
    mesh: &MeshHome,
    prefix: &str,
    lines: &[(&str, i32)],
    advice: &str,
) {
    for (words, code) in lines {
        let (done, runs) = run(project, mesh, prefix, words);
        let found = (done.code, runs, done.stderr.matches(advice).count());
        assert_eq!(found, (Some(*code), 1, 1), "{prefix} mesh {words}: {done:#?}");
        assert_eq!(fs::read_dir(project.directory().join("tmp")).unwrap().count(), 0, "{words}");
    }
}

#[test]
fn commands_run_once_without_sockets() {
    let (project, alone, members) = (project(), MeshHome::new(), TestMesh::on_loopback(1));
    for mesh in [&alone, members.home(0)] {
        for call in ["socket", "socketpair", "connect", "sendto", "bind", "sendmsg"] {
            let prefix = format!("./forbid {call}");
            assert_once(&project, mesh, &prefix, &BUILDS, "allow Unix sockets");
            // Only builds listen.
            if call != "bind" {
                assert_once(&project, mesh, &prefix, &COMMANDS, "allow Unix sockets");
            }
        }
    }
}

#[test]
fn commands_run_once_without_a_home() {
    let (project, mesh) = (project(), MeshHome::new());
    for (prefix, advice) in [
        ("MESH_HOME=/proc/none", "allow writing to /proc/none"),
        ("MESH_HOME=/dev/null/mesh", "allow writing to /dev/null/mesh"),
        ("env -u MESH_HOME -u HOME -u XDG_DATA_HOME", "set HOME or MESH_HOME"),
    ] {
        assert_once(&project, &mesh, prefix, &[&BUILDS[..], &COMMANDS].concat(), advice);
    }
}

#[test]
fn commands_run_once_under_landlock() {
    let (project, members) = (project(), TestMesh::on_loopback(1));
    let (mesh, prefix) = (members.home(0), "./forbid writing");
    if run(&project, mesh, prefix, "--version").0.code == Some(126) {
        return skip::unable("this kernel lacks the Landlock of Linux 5.19");
    }
    assert_once(&project, mesh, prefix, &[&BUILDS[..], &COMMANDS].concat(), "allow writing to");
    let lines = [&BUILDS[..], &COMMANDS[..1]].concat();
    assert_once(&project, mesh, "MESH_HOME=$PWD/home ./forbid moving", &lines, "allow moving");
}

#[test]
fn a_plain_command_gets_no_ticket() {
    let (prefix, words) = ("MESH_TICKET=secret MESH_HOME=/proc/none", "-C tmp run -- env");
    assert!(!run(&project(), &MeshHome::new(), prefix, words).0.ok().contains("MESH_TICKET"));
}

#[test]
fn the_cache_of_commands_needs_no_connection() {
    let (project, mesh) = (project(), MeshHome::new());
    let words = "run --repeatable -- sh -c 'echo $$'";
    let [first, second] = [(); 2].map(|()| run(&project, &mesh, "./forbid connect", words).0.ok());
    assert_eq!(first, second);
}

#[test]
fn work_for_a_sandbox_never_runs_plainly() {
    let (project, mesh) = (project(), MeshHome::new());
    for (prefix, code) in [("./forbid socketpair", 69), ("MESH_HOME=/proc/none", 74)] {
        for words in ["run --isolation sandbox -- sh once", "run -i once -o ran -- sh once"] {
            let (done, runs) = run(&project, &mesh, prefix, words);
            let found = (done.code, runs, done.stderr.contains(": allow "));
            assert_eq!(found, (Some(code), 0, true), "{prefix} mesh {words}: {done:#?}");
        }
    }
}

/// As it does while no node runs.
#[test]
fn work_for_other_machines_runs_here() {
    let (project, mesh) = (project(), MeshHome::new());
    for prefix in ["./forbid socketpair", "MESH_HOME=/proc/none"] {
        for words in [
            "run --remote-only -- sh once",
            "build --slots 0 -- sh once",
            "xargs --remote-only sh ::: once",
            "test --remote-only lines suite",
        ] {
            let (done, runs) = run(&project, &mesh, prefix, words);
            assert!(
                runs == 1 && done.stderr.contains(", allow "),
                "{prefix} mesh {words}: {done:#?}"
            );
        }
    }
}
