//! A result that depends on chance or on the time is never repeated, while ordinary programs stay remembered.

use std::fs;
use std::path::Path;

use mesh_tests::{Finished, MeshHome, TestMesh, finished, skip};

/// Runs mesh with these words in a directory. The programs are those of the system, without wrappers.
fn mesh_in(mesh: &MeshHome, directory: &Path, words: &[&str]) -> Finished {
    let mut command = mesh.command_with_parent(words);
    command.current_dir(directory).env("PATH", "/usr/bin:/bin").env("PYTHONDONTWRITEBYTECODE", "1");
    let done = finished(command.output().unwrap());
    assert_eq!(done.code, Some(0), "{words:?}: {done:?}");
    done
}

/// Returns a directory with some scripts.
fn project() -> tempfile::TempDir {
    let place = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("lines", "a\nb\nc\n"),
        ("a.c", "int main() {}"),
        ("dice.py", "import random\nprint(random.random())\n"),
        ("seeded.py", "import random, tempfile\nrandom.seed(4)\nprint(random.random())\n"),
        ("dice.sh", "echo $RANDOM\n"),
    ] {
        fs::write(place.path().join(name), text).unwrap();
    }
    place
}

/// Runs each line twice, and checks whether the second run is a repetition.
fn check_reuse(lines: &[&str], is_reused: bool) {
    let (mesh, place) = (MeshHome::new(), project());
    for line in lines.iter().filter(|line| skip::has_program(line.split(' ').next().unwrap())) {
        let [first, second] =
            [(); 2].map(|()| mesh_in(&mesh, place.path(), &["run", "--", "sh", "-c", line]));
        assert_eq!(first.stderr.contains("runs it again"), !is_reused, "{line}: {first:?}");
        assert_eq!(second.stderr.contains(" 1 reused"), is_reused, "{line}: {second:?}");
    }
}

#[test]
fn a_command_that_draws_random_bytes_runs_again() {
    let lines = [
        "head -c 8 /dev/urandom | od",
        "od -N 8 </dev/random",
        "cat /proc/sys/kernel/random/uuid",
        "sort -R lines",
        "openssl rand -hex 8",
        "openssl genpkey -algorithm ed25519",
        "bash -c 'echo $SRANDOM'",
        "bash dice.sh",
        "awk 'BEGIN { srand(); print rand() }'",
        "perl -e 'print rand'",
        "python3 -c 'import os; print(os.urandom(4))'",
        "python3 -c 'import uuid; print(uuid.uuid4())'",
        "python3 -c 'import secrets; print(secrets.token_hex())'",
        "python3 -c 'import tempfile; print(tempfile.mkdtemp(dir=\".\"))'",
        "python3 -c 'import random; random.seed(1); print(random.Random().random())'",
        "python3 dice.py",
        "python3 -m compileall -q dice.py; python3 -c 'import dice'",
    ];
    check_reuse(&lines, false);
}

#[test]
fn a_command_that_asks_for_the_age_of_files_runs_again() {
    let lines = [
        "find . -mmin +1",
        "find . -mtime -1",
        "find . -newermt '1 hour ago'",
        "touch -d yesterday old",
        "python3 -c 'import datetime; print(datetime.date.today())'",
    ];
    check_reuse(&lines, false);
}

#[test]
fn the_start_of_a_program_is_no_chance() {
    let lines = [
        "cc a.c",
        "clang -c a.c -o a.o",
        "sort lines",
        "find . -name lines -newermt 2020-01-01",
        "openssl sha256 lines",
        "perl -MFile::Temp=tempfile -e 'tempfile(UNLINK => 1); print 1'",
        "python3 -c 'import multiprocessing, tempfile, uuid; tempfile.TemporaryFile()'",
        "python3 seeded.py",
    ];
    check_reuse(&lines, true);
}

#[test]
fn a_sandbox_does_not_repeat_a_command_line_that_names_chance() {
    let (mesh, place) = (MeshHome::new(), project());
    let words = ["run", "--sandbox", "--", "od", "-N", "16", "/dev/urandom"];
    let [first, second] = [(); 2].map(|()| mesh_in(&mesh, place.path(), &words).stdout);
    assert_ne!(first, second);
}

#[test]
fn another_member_draws_anew_for_each_call_and_makes_no_keys() {
    let (members, place) = (TestMesh::on_loopback(2), project());
    members.home(0).ok(["pause"]);
    let run = |line| {
        let words = ["run", "--remote-only", "--env-only", "--", "sh", "-c", line];
        mesh_in(members.home(0), place.path(), &words)
    };
    let [first, second] = [(); 2].map(|()| run("od -N 16 /dev/urandom"));
    assert!(second.stderr.contains("1 run by n1"), "{second:?}");
    assert!(second.stderr.contains("od drew random numbers"), "{second:?}");
    assert_ne!(first.stdout, second.stdout);
    if skip::has_program("openssl") {
        let key = run("openssl genpkey -algorithm ed25519");
        assert!(key.stderr.contains("had to run here: openssl may make a secret key"), "{key:?}");
    }
}

#[test]
fn a_test_that_draws_random_bytes_runs_again_and_others_do_not() {
    let (mesh, place) = (MeshHome::new(), project());
    fs::write(place.path().join("list"), "cat lines\nod -N 1 /dev/urandom\n").unwrap();
    let words = ["test", "--explain", "lines", "list"];
    let [_, second] = [(); 2].map(|()| mesh_in(&mesh, place.path(), &words));
    assert!(second.stderr.contains("running 1 test of list: od drew random numbers"), "{second:?}");
}
