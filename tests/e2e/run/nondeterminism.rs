//! Reuse needs a reason, and a result that depends on randomness or on the time has none.

use std::fs;
use std::path::Path;

use mesh_protocol::name::ValueName;
use mesh_tests::{Finished, MeshHome, TestMesh, finished, skip, wait_until};

use crate::cache::wait_until_copied;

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
        ("draw.sh", "od -N 16 /dev/urandom\n"),
        ("names", "/proc/meminfo"),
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
        "python3 dice.py",
        "python3 -m compileall -q dice.py; python3 -c 'import dice'",
    ];
    check_reuse(&lines, false);
}

#[test]
fn a_tool_that_is_asked_for_the_state_of_the_machine_runs_again() {
    let lines = [
        "grep MemFree /proc/meminfo",
        "sort /proc/meminfo",
        "cat < /proc/stat",
        "env -C /proc cat stat",
        "ln -sf /proc/stat link; cat link",
        "wc --files0-from=names",
        "grep -r . /proc/sys/kernel/ostype",
        "cat /proc/self/status",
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
fn the_time_of_a_file_that_a_command_has_written_is_the_clock() {
    let shown = [
        "stat -c %y new",
        "stat new",
        "tar cf - new",
        "tar -C . -czf - new",
        "gzip -c new",
        "gzip < new",
        "ls -l new",
        "find new -printf %T@",
    ];
    let unshown = [
        "stat -c %s new",
        "tar --mtime=@0 -cf - new",
        "gzip -nc new",
        "ls new",
        "touch -d @5 new; tar cf - new",
    ];
    for (all, is_reused) in [(&shown[..], false), (&unshown[..], true)] {
        let lines =
            Vec::from_iter(all.iter().map(|it| format!("sort lines > new; {it} | cksum; rm new")));
        check_reuse(&Vec::from_iter(lines.iter().map(String::as_str)), is_reused);
    }
}

/// Returns the number of the first of four calls that is reused.
fn first_reuse(mesh: &MeshHome, directory: &Path, words: &[&str]) -> Option<usize> {
    (1..=4).find(|_| {
        mesh_in(mesh, directory, &[&["run"], words].concat()).stderr.contains(" 1 reused")
    })
}

#[test]
fn repeatable_tools_are_reused_at_once() {
    let lines = [
        "cc a.c",
        "clang -c a.c -o a.o",
        "sort lines",
        "ls -l lines > /dev/stderr",
        "xz -T2 < lines | wc",
        "find . -name lines -newermt 2020-01-01",
    ];
    check_reuse(&lines, true);
}

#[test]
fn another_program_is_reused_only_if_it_is_declared() {
    let (mesh, place) = (MeshHome::new(), project());
    let key =
        "#include <stdio.h>\nint main() { long key; getentropy(&key, 8); printf(\"%ld\", key); }";
    fs::write(place.path().join("key.c"), key).unwrap();
    mesh_in(
        &mesh,
        place.path(),
        &["run", "--", "cc", "-w", "-include", "unistd.h", "key.c", "-o", "sort"],
    );
    for line in ["perl -e 'print 1'", "bash -c 'wc lines > counted'", "python3 seeded.py", "./sort"]
    {
        assert_eq!(first_reuse(&mesh, place.path(), &["--", "sh", "-c", line]), None, "{line}");
    }
    let explained = mesh_in(&mesh, place.path(), &["explain", "counted"]).stdout;
    assert!(explained.contains("it has no --repeatable"), "{explained}");
    assert_eq!(first_reuse(&mesh, place.path(), &["--repeatable", "--", "./sort", "a"]), Some(2));
    assert_eq!(first_reuse(&mesh, place.path(), &["--", "./sort", "a"]), None);
    // The message has the line for the settings.
    let words = ["--", "sh", "-c", "awk 1 lines | perl -pe 1"];
    let said = mesh_in(&mesh, place.path(), &[&["run"], &words[..]].concat()).stderr;
    let (line, _) = said.split_once(" or put ").unwrap().1.split_once(" under [build]").unwrap();
    fs::write(place.path().join(".mesh.toml"), format!("[build]\n{line}\n")).unwrap();
    assert!(matches!(first_reuse(&mesh, place.path(), &words), Some(1 | 2)));
}

#[test]
fn the_probe_sees_what_python_does_with_randomness_and_time() {
    let (mesh, place) = (MeshHome::new(), project());
    for (code, expected) in [
        ("import multiprocessing, random, uuid; print(1)", Some(2)),
        (
            "import os, random, sys; random.seed(1); print(random.random(), os.getenv('PYTHONPATH'), sys.path)",
            Some(2),
        ),
        ("import time; time.monotonic()", None),
        ("import sqlite3; sqlite3.connect(':memory:')", None),
        ("open('/proc/meminfo')", None),
        ("import subprocess; subprocess.run(['sort', 'lines'])", Some(2)),
        ("import subprocess; subprocess.run(['perl', '-e1'])", None),
        ("import random\nif 0: random.seed(1)\nrandom.random()", None),
        ("from time import time as t; t()", None),
        ("from datetime import date as d; getattr(d, 'to' + 'day')()", None),
    ] {
        assert_eq!(
            first_reuse(&mesh, place.path(), &["--", "python3", "-c", code]),
            expected,
            "{code}"
        );
    }
    let code = "import os, sys; print(os.getenv('PYTHONPATH'), sys.path)";
    let [probed, plain] = [&["run", "--"][..], &["run", "--", "env"]].map(|words| {
        mesh_in(&mesh, place.path(), &[words, &["python3", "-c", code]].concat()).stdout
    });
    assert_eq!(probed, plain);
}

#[test]
fn equal_runs_prove_nothing_about_a_batch() {
    let (mesh, place) = (MeshHome::new(), project());
    let items = Vec::from_iter((1..=12).map(|it| it.to_string()));
    let batch = |options: &[&str]| {
        let mut words =
            [&["xargs", "-j1"], options, &["bash", "-c", "echo $1", "bash", ":::"]].concat();
        words.extend(items.iter().map(String::as_str));
        mesh_in(&mesh, place.path(), &words).stderr
    };
    for said in [(); 3].map(|()| batch(&[])) {
        assert!(
            said.contains(" 0 reused") && said.contains("12 results cannot be reused: bash may"),
            "{said}"
        );
        assert!(said.contains("add --repeatable"), "{said}");
    }
    let [_, declared] = [(); 2].map(|()| batch(&["--repeatable"]));
    assert!(declared.contains(" 12 reused"), "{declared}");
}

#[test]
fn results_and_verdicts_outlast_a_new_terminal() {
    let (mesh, place) = (MeshHome::new(), project());
    fs::write(place.path().join("list"), "cat lines\n").unwrap();
    for (words, reused) in
        [(["run", "--", "ls"], " 1 reused"), (["test", "lines", "list"], " 1 cached")]
    {
        let [_, second] = ["KITTY_PID", "VSCODE_IPC_HOOK_CLI"].map(|name| {
            finished(
                mesh.command_with_parent(words)
                    .current_dir(&place)
                    .env(name, "7")
                    .output()
                    .unwrap(),
            )
        });
        assert!(second.stderr.contains(reused), "{second:?}");
    }
}

#[test]
fn a_sandbox_repeats_only_known_tools_and_declared_commands() {
    let (mesh, place) = (MeshHome::new(), project());
    for (line, expected) in [
        ("-i lines -- sort lines", Some(2)),
        ("-i lines -i /usr/bin/sort -- sh -c sort<lines", Some(2)),
        ("-i lines -- sort -R lines", None),
        ("--sandbox -- od -N 16 /dev/urandom", None),
        ("-i draw.sh -i /usr/bin/od -- sh draw.sh", None),
        ("--stdin draw.sh -i /usr/bin/od -- sh", None),
        ("-i /usr/bin/mktemp -o made -- sh -c mktemp>made", None),
        ("-i /usr/bin/perl -- sh -c perl</dev/null", None),
        ("-i dice.sh -- bash dice.sh", None),
        ("-i dice.sh --repeatable -- bash dice.sh", Some(2)),
    ] {
        let words = Vec::from_iter(line.split(' '));
        assert_eq!(first_reuse(&mesh, place.path(), &words), expected, "{line}");
    }
    let said = mesh_in(&mesh, place.path(), &["run", "--sandbox", "--", "bash", "-c", ":"]).stderr;
    assert!(
        said.contains("bash may use the clock or randomness; if not, add --repeatable"),
        "{said}"
    );
}

#[test]
fn no_other_member_keeps_what_an_unknown_program_has_made_in_a_sandbox() {
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--slots", "0"]);
    let place = project();
    let run = |options: &[&str]| {
        let words = [&["run", "--json"], options, &["--", "bash", "-c", "echo $SRANDOM$SRANDOM"]];
        let printed = mesh_in(members.home(0), place.path(), &words.concat()).stdout;
        let result: serde_json::Value = serde_json::from_str(&printed).unwrap();
        let name: ValueName = result["stdout"].as_str().unwrap().parse().unwrap();
        members.home(1).home().join("store").join(mesh_store::relative_blob_path(name.digest()))
    };
    let [undeclared, declared] = [&[][..], &["--repeatable"]].map(run);
    wait_until("the copy of the declared result", || declared.exists());
    wait_until_copied(members.home(0));
    assert!(!undeclared.exists());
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
fn a_passed_test_is_reused_although_it_drew_random_bytes() {
    let (mesh, place) = (MeshHome::new(), project());
    fs::write(place.path().join("list"), "cat lines\nod -N 1 /dev/urandom\n").unwrap();
    let words = ["test", "--explain", "lines", "list"];
    let [_, second] = [(); 2].map(|()| mesh_in(&mesh, place.path(), &words));
    assert!(second.stderr.contains("0 run, 2 cached"), "{second:?}");
}
