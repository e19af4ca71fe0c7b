//! Marked values in variables and private files do not reach other members, whichever command sends the work.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Command;

use mesh_tests::{Finished, TestMesh, binary, finished, skip, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Beginning of every value that must not leave the requester.
const MARK: &str = "canary-";

const PROJECT: &str = r#"
    mkdir .git data data/closed package; echo 'int open_source;' > a.c; echo 1 > data/a; echo 2 > data/b
    echo canary-mode > data/key; echo canary-below > data/closed/a; echo A=canary-dotenv | tee .env data/.env > package/.env
    echo canary-package > package/key; chmod 600 data/key package/key; chmod 700 data/closed
    printf 'import os\nPLAIN = os.environ.get("PLAIN")\nSCALE = 3\n' > package/__init__.py
    printf 'import mesh, package\nprint(list(mesh.map(lambda x: x * package.SCALE, [1])))\n' > calls.py
    printf 'test -f data/a\ntest -f data/b\n' > suite"#;

/// Command lines whose work another member does, with what they print about that.
const SENDING: [(&str, &str); 7] = [
    ("rm -f a.o; mesh build --slots 0 --report - -- cc -c a.c", r#""name":"n1","leases""#),
    ("mesh build --slots 0 --watch sort -- sort data/a", "other members ran 1 watched call"),
    ("mesh run --remote-only -- wc data/a", "run by n1"),
    ("mesh run --remote-only --report - -i data/b -- wc data/b", r#""name":"n1""#),
    ("mesh xargs --remote-only sum ::: data/a data/b", "2 by other members"),
    ("mesh test --remote-only --json lines suite", r#""worker":"n1""#),
    ("mesh submit -- mesh xargs cksum ::: data/a data/b && mesh attach", "1 by other members"),
];

/// A requester with a project, and one other member.
struct Team {
    members: TestMesh,
    project: TempDir,
}

impl Team {
    fn new() -> Self {
        let team = Self { members: TestMesh::on_loopback(2), project: TempDir::new().unwrap() };
        team.shell(PROJECT).ok();
        team
    }

    /// Runs a line in the project, with two inherited variables that may be credentials.
    fn shell(&self, line: &str) -> Finished {
        let programs = binary().parent().unwrap().to_owned();
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(&self.project).env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        command.env("MESH_HOME", self.members.home(0).home()).env("HOME", "/nonexistent");
        command.env("PLAIN", "canary-plain").env("VSCODE_GIT_IPC_AUTH_TOKEN", "canary-editor");
        finished(command.output().unwrap())
    }

    #[track_caller]
    fn says(&self, line: &str, text: &str) -> Finished {
        let done = self.shell(line);
        assert!(done.stdout.contains(text) || done.stderr.contains(text), "{line}: {done:?}");
        done
    }

    /// Returns the files in the home of the other member that contain a text.
    fn stored(&self, text: &str) -> String {
        let mut grep = Command::new("grep");
        grep.args(["-rlF", "--devices=skip", text]).arg(self.members.home(1).home());
        finished(grep.output().unwrap()).stdout
    }

    /// Returns true if the memory of the other member's node contains a text.
    fn has_in_memory(&mut self, text: &str) -> bool {
        let process = Path::new("/proc").join(self.members.node(1).pid().to_string());
        let mut memory = File::open(process.join("mem")).unwrap();
        let maps = fs::read_to_string(process.join("maps")).unwrap();
        maps.lines().filter(|line| line.contains(" rw")).any(|line| {
            let (start, end) = line.split(' ').next().unwrap().split_once('-').unwrap();
            let [start, end] = [start, end].map(|it| u64::from_str_radix(it, 16).unwrap());
            let mut bytes = vec![0; (end - start) as usize];
            // The node may have freed the region since.
            memory.seek(SeekFrom::Start(start)).and_then(|_| memory.read_exact(&mut bytes)).is_ok()
                && memchr::memmem::find(&bytes, text.as_bytes()).is_some()
        })
    }

    /// Calls a function of a package through the Python package, if that is installed.
    fn call_python(&self) {
        let python = binary().ancestors().nth(2).unwrap().join("python/bin/python");
        if !python.exists() {
            return skip::missing(format_args!("{}: run tests/prepare/python", python.display()));
        }
        self.says(&format!("MESH_REMOTE_ONLY=1 {} -B calls.py", python.display()), "[3]");
        assert_ne!(self.stored("SCALE = 3"), "");
    }
}

#[test]
fn no_marked_value_is_stored_by_another_member() {
    let team = Team::new();
    for (line, said) in SENDING {
        team.says(line, said).ok();
    }
    let secret = "DB_PW, PLAIN may be a secret; allow them with --env DB_PW --env PLAIN or";
    let copied = "an argument contains T_KEY, which may be a secret";
    let make = r#"echo 'const char *t = T;' > t.c; T_KEY=canary-argument mesh build --slots 0 --report - \
        -- sh -c 'cc -DT=\"$T_KEY\" -c t.c && ar rc t.a t.o'"#;
    for (line, said) in [
        ("DB_PW=canary-name mesh xargs --remote-only awk 1 ::: data/a", secret),
        (
            "URL=a://b:canary-value@c mesh run --remote-only -- awk 1 data/a",
            "--env PLAIN --env URL",
        ),
        ("DB_PW=canary-unread mesh run --remote-only -- cat data/a", "run by n1"),
        ("DB_PW=canary-allowed mesh run --remote-only --env DB_PW -- tac data/a", "run by n1"),
        ("mesh run --remote-only -- sh -c 'cat data/k* | wc'", "data/key, which mesh does not"),
        ("mesh run --remote-only -- sh -c 'cat data/*/a | wc'", "closed/a, which mesh does not"),
        ("mesh xargs --remote-only --share data '. data/.env # {}' ::: a", ".env, which mesh"),
        ("echo data/key | mesh xargs --remote-only sort", "data/key, which mesh does not"),
        ("export T_KEY=canary-word; mesh run --remote-only --env-only -- echo $T_KEY", copied),
        ("export T_KEY=canary-word; mesh run --remote-only --sandbox -- echo $T_KEY", copied),
        (make, "/t.o contains T_KEY, which may be a secret"),
        ("mesh run --remote-only -i data -- wc -c data/key", "data/.env is private"),
        ("mesh run --remote-only --sandbox --env PYTHONPATH=package -- true", ".env is private"),
    ] {
        team.says(line, said).ok();
    }
    assert_eq!(team.says("mesh submit -i data -- ls data", "is private").code, Some(65));
    let tree = team.says("mesh put data", "left out data/key").ok();
    let copy = team.members.home(1).home().join("copy");
    team.members.home(1).ok(["get", tree.trim(), copy.to_str().unwrap()]);
    assert_eq!(copy.read_dir().unwrap().count(), 2);
    assert_eq!(team.stored(MARK), "");
    assert_ne!(team.stored("open_source"), "");

    team.says("mesh run --remote-only -- wc data/key", "run by n1");
    team.says("mesh run --remote-only -i data/closed/a -- wc data/closed/a", "13 data/closed/a");
    assert_ne!(team.stored("canary-below"), "", "a file that is named leaves");
}

#[test]
fn no_marked_value_is_in_a_copy_or_an_archive() {
    let team = Team::new();
    team.members.home(1).ok(["pause"]);
    let compile = |text: &str, options: &str| {
        format!("echo 'char t[] = \"{text}\";' > t.c; mesh build {options} -- cc -c t.c")
    };
    let secret = r#"echo 'char t[] = T;' > t.c; T_KEY=canary-argument mesh build \
        -- sh -c 'cc -DT=\"$T_KEY\" -c t.c && ar rc t.a t.o'"#;
    for line in [
        &compile("open-result", ""),
        &compile("canary-local", "--local"),
        secret,
        "mesh run -- cat data/key; mesh run -- sh -c 'echo $PLAIN'",
        &format!(
            "printf '[workers]\\ndeny = [\"n1\"]' > .mesh.toml; {}",
            compile("denied-result", "")
        ),
    ] {
        team.shell(line).ok();
        // The last line also restricts the earlier results that have not left yet.
        crate::cache::wait_until_copied(team.members.home(0));
    }
    team.shell("mesh stop; mesh store save archive").ok();
    assert_ne!(team.stored("open-result"), "");
    assert_eq!(team.stored(MARK) + &team.stored("denied-result") + &team.stored("char t"), "");
    let archive = zstd::decode_all(File::open(team.project.path().join("archive")).unwrap());
    let archive = String::from_utf8_lossy(&archive.unwrap()).into_owned();
    assert!(archive.contains("open-result") && !archive.contains(MARK));
}

#[test]
fn what_a_build_makes_from_a_secret_stays_here_in_any_encoding() {
    let team = Team::new();
    let files = r#"git init -q; echo 'char name[] = "the-project-1";' > open.c; git add open.c
        printf '#!/bin/sh\necho "$ODD" | tr a-z A-Z' > encode; chmod +x encode
        printf 'all: open.o 1.o 2.o 3.o\n%%.c: %%.txt; sed "s/.*/char t[] = \\"&\\";/" $< > $@
1.txt:; echo 1$(ODD) | tr a-z A-Z > $@\n2.txt:; echo 2$$ODD | tr a-z A-Z > $@\n3.txt:; ./encode > $@\n' > Makefile"#;
    team.shell(files).ok();
    let build = |options: &str| {
        format!(
            "rm -f *.o; APP=the-project-1 ODD=canary-odd mesh build --slots 0 {options} -- make -s"
        )
    };
    team.says(&build(""), "--env ODD").ok();
    crate::cache::wait_until_copied(team.members.home(0));
    assert_ne!(team.stored("char name"), "");
    assert_eq!(team.stored("CANARY-ODD"), "");
    team.shell(&build("--no-cache --env ODD")).ok();
    assert_ne!(team.stored("CANARY-ODD"), "", "the option releases it");
}

#[test]
fn no_marked_value_of_python_reaches_another_member() {
    let mut team = Team::new();
    team.shell("printf '[send]\\nenv = []\\n' > .mesh.toml").ok();
    team.call_python();
    assert_eq!(team.stored(MARK), "");
    assert!(!team.has_in_memory(MARK));
}

#[test]
fn with_an_exact_list_another_member_receives_no_other_variable() {
    let mut team = Team::new();
    team.shell("printf '[send]\\nenv = [\"LISTED\", \"LC_*\"]\\n' > .mesh.toml").ok();
    for (line, said) in SENDING {
        team.says(&format!("export DB_PW=canary-name LISTED=1; {line}"), said).ok();
    }
    let names = "sh -c 'env | cut -d= -f1 | sort | xargs'";
    for (line, listed) in [
        (format!("LISTED=1 LC_X=1 mesh run --remote-only -- {names}"), "LC_X LISTED PATH PWD"),
        (format!("MESH_SEND_ENV=A,B A=1 LISTED=1 mesh run --remote-only -- {names}"), "A PATH PWD"),
        (format!("mesh xargs --remote-only --env-only --env B=1 {names} ::: a"), "B PATH PWD"),
    ] {
        assert_eq!(team.shell(&line).ok(), listed, "{line}");
    }
    let compile =
        "echo 'char d[] = __DATE__;' > d.c; SOURCE_DATE_EPOCH=1 mesh build --report - -- cc -c d.c";
    team.says(compile, "SOURCE_DATE_EPOCH is not among those to send").ok();
    team.shell("LISTED=for-the-keeper mesh submit -- mesh xargs tac ::: data/a data/b").ok();
    assert!(team.has_in_memory("for-the-keeper"));
    assert!(!team.has_in_memory(MARK));
    assert_eq!(team.stored(MARK) + &team.stored("for-the-keeper"), "");
}

#[test]
fn a_report_lists_what_each_member_received() {
    let team = Team::new();
    let sent = |line: &str| {
        team.shell(line).ok();
        let report = fs::read(team.project.path().join("report")).unwrap();
        let [sent] = &serde_json::from_slice::<Value>(&report).unwrap()["sent"]
            .take()
            .as_array()
            .unwrap()
            .clone()[..]
        else {
            panic!("{}", String::from_utf8_lossy(&report));
        };
        assert_eq!(sent["name"], "n1");
        let root = team.project.path().canonicalize().unwrap();
        let files =
            sent["files"].as_array().unwrap().iter().map(|it| Path::new(it.as_str().unwrap()));
        let own = Vec::from_iter(files.filter_map(|file| file.strip_prefix(&root).ok()));
        (json!(own), sent["variables"].clone())
    };
    assert_eq!(sent("mesh build --slots 0 --report report -- cc -c a.c").0, json!(["a.c"]));
    assert_eq!(
        sent("mesh xargs --remote-only --report report 'cat data/{}' ::: a b"),
        (json!(["data/a", "data/b"]), json!(["HOME", "MESH_HOME", "PATH", "PWD"]))
    );
}

#[test]
fn local_work_is_neither_sent_nor_announced_even_after_a_restart() {
    let mut team = Team::new();
    drop(team.members.take(0));
    let run = "echo for-the-team > b.c; mesh run --json -o copy";
    let thunks = ["--local -i a.c -- cp a.c copy", "-i b.c -- cp b.c copy"].map(|rest| {
        let result: Value =
            serde_json::from_str(&team.shell(&format!("{run} {rest}")).ok()).unwrap();
        result["thunk"].as_str().unwrap().to_owned()
    });
    team.members.start(0);
    team.members.wait_until_all_connected();
    let is_found =
        |thunk: &str| team.members.home(1).run(["find", thunk]).stdout.contains("run by");
    wait_until("the announcement of the other result", || is_found(&thunks[1]));
    wait_until("its copy", || !team.stored("for-the-team").is_empty());
    assert!(!is_found(&thunks[0]));

    let home = team.members.home(0).home().join("config.toml");
    for file in [home, team.project.path().join(".mesh.toml")] {
        fs::write(&file, "[send]\nlocal = true\n").unwrap();
        for (line, said) in &SENDING[..6] {
            let done = team.shell(&format!("export MESH_REMOTE_ONLY=1; {line}"));
            assert!(
                done.code == Some(0) && !format!("{}{}", done.stdout, done.stderr).contains(said),
                "{done:?}"
            );
        }
        assert_eq!(team.says(SENDING[6].0, "keeps all work on this machine").code, Some(64));
        fs::remove_file(file).unwrap();
    }
    crate::cache::wait_until_copied(team.members.home(0));
    assert_eq!(team.stored("open_source") + &team.stored("data/a"), "");
}

#[test]
fn a_keeper_that_restarts_gets_the_variables_of_a_job_again() {
    let mut team = Team::new();
    team.shell("mesh pause").ok();
    let line = "mesh submit -- mesh xargs --env PLAIN 'sleep {}; echo $PLAIN | wc -c' ::: 0 2";
    team.shell(line).ok();
    drop(team.members.take(0));
    // Its owner knows only this address.
    let address = team.members.address(1);
    team.members.take(1).kill();
    team.members.pass(&["--listen", &address]);
    team.members.start(1);
    team.members.pass(&[]);
    let jobs = |members: &TestMesh| members.home(1).ok(["jobs", "--json"]);
    wait_until("the job to wait", || jobs(&team.members).contains("waits for its variables"));
    team.members.start(0);
    assert_eq!(team.says("mesh attach", "1 by other members").ok(), "13\n13");
    assert_eq!(team.members.home(0).home().join("jobs.variables").read_dir().unwrap().count(), 0);
}
