//! Results that members at other paths share, and the results of commands and tests in the memo.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, TestMesh, finished, skip, target, wait_until};
use serde_json::Value;

const SETTINGS: &str = "[team]\nproject = \"p\"\nenv = [\"WANTED\", \"SET=1\"]\n";

/// A checkout of a member, in a home of its own.
struct Checkout<'m> {
    mesh: &'m MeshHome,
    root: PathBuf,
    is_ordinary: bool,
}

impl<'m> Checkout<'m> {
    fn new(mesh: &'m MeshHome, user: &str, files: &[(&str, &str)]) -> Self {
        let root = mesh.home().canonicalize().unwrap().join(user).join("project");
        let checkout = Self { mesh, root, is_ordinary: mesh.home().join("mesh").exists() };
        fs::create_dir_all(&checkout.root).unwrap();
        files.iter().for_each(|(name, text)| checkout.write(name, text));
        checkout
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.root.join(name), text).unwrap();
        if self.is_ordinary {
            self.shell("chown -R 65534:65534 .. && chmod -R g+w .");
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.root.join(name)).unwrap()
    }

    fn shell(&self, line: &str) {
        finished(Command::new("sh").args(["-c", line]).current_dir(&self.root).output().unwrap())
            .ok();
    }

    /// Runs mesh with the variables of a login, which differ between members.
    fn mesh_with(&self, words: &[&str], variables: &[(&str, &str)]) -> Finished {
        let home = self.root.parent().unwrap();
        let path =
            format!("{}/bin:{}/pytest/bin:/usr/bin:/bin", home.display(), target().display());
        let mut command = self.mesh.command(words);
        command.current_dir(&self.root).env("HOME", home).env("USER", home.file_name().unwrap());
        let done =
            finished(command.env("PATH", path).envs(variables.iter().copied()).output().unwrap());
        eprintln!("{}: mesh {words:?}\n{}", self.root.display(), done.stderr);
        done
    }

    fn mesh(&self, line: &str) -> Finished {
        self.mesh_with(&Vec::from_iter(line.split(' ')), &[])
    }

    /// Runs a script, and returns whether its result was reused, with all that mesh has printed.
    fn run(&self, script: &str) -> (bool, Finished) {
        let done = self.mesh_with(&["run", "--", "sh", "-c", script], &[]);
        (done.stderr.contains("0 run, 1 reused"), done)
    }

    /// Returns the verdicts of the tests that ran, by name, and the explanations.
    fn test(&self, line: &str) -> (BTreeMap<String, String>, String) {
        let done = self.mesh(&format!("test -j1 --json --explain {line}"));
        let tests = done.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let text = |value: &Value| value.as_str().unwrap().rsplit("::").next().unwrap().to_owned();
        assert!(!done.stdout.is_empty(), "{done:#?}");
        let ran = tests.filter(|test| test["cached"] == false);
        (ran.map(|test| (text(&test["name"]), text(&test["verdict"]))).collect(), done.stderr)
    }

    fn ran(&self, line: &str) -> Vec<String> {
        Vec::from_iter(
            self.test(line).0.into_iter().map(|(name, verdict)| format!("{name} {verdict}")),
        )
    }
}

fn pair<'m>(members: &'m TestMesh, files: &[(&str, &str)]) -> [Checkout<'m>; 2] {
    let files = [files, &[(".mesh.toml", SETTINGS)]].concat();
    [(0, "alice"), (1, "robert")].map(|(at, user)| Checkout::new(members.home(at), user, &files))
}

#[test]
fn explain_forget_and_gc_know_the_results_of_commands() {
    let mesh = MeshHome::new();
    let own = Checkout::new(&mesh, "alice", &[("in", "b\na\n")]);
    own.run("sort in > out");
    own.write("in", "c\na\n");
    let explained = own.mesh("explain out").ok();
    assert!(explained.contains("would run") && explained.ends_with("project/in"), "{explained}");
    own.run("sort in > out");
    let explained: Value = serde_json::from_str(&own.mesh("explain --json out").ok()).unwrap();
    let input = Value::from(own.root.join("in").to_str());
    assert!(
        explained["command"]["differences"].as_array().unwrap().contains(&input),
        "{explained}"
    );
    assert!(own.run("sort in > out").0);
    assert!(own.mesh("explain out").ok().contains("came from the cache"));

    own.mesh("forget out").ok();
    assert_eq!([(); 2].map(|()| own.run("sort in > out").0), [false, true]);
    own.shell("echo 1 > one; echo 2 > two");
    own.mesh("xargs cp {} {}.out ::: one two").ok();
    own.mesh("forget two.out").ok();
    assert!(own.mesh("xargs cp {} {}.out ::: one two").stderr.contains("1 run, 1 reused"));

    own.mesh("gc --clear").ok();
    assert!(!own.run("sort in > out").0);
    assert!(!mesh.home().join("commands").exists());
}

#[test]
fn a_reverted_edit_runs_no_test() {
    let mesh = MeshHome::new();
    let own =
        Checkout::new(&mesh, "alice", &[("list", "grep -q 1 a\ncat b\n"), ("a", "1"), ("b", "")]);
    assert_eq!(own.ran("lines list").len(), 2);
    own.write("a", "2");
    own.write("list", "grep -q 1 a\n");
    assert_eq!(own.ran("lines list"), ["grep -q 1 a failed"]);
    own.write("a", "11");
    assert_eq!(own.ran("lines list"), ["grep -q 1 a passed"]);
    own.write("a", "1");
    own.write("list", "grep -q 1 a\ncat b\n");
    assert_eq!(own.ran("lines list"), [""; 0]);

    own.mesh("forget a").ok();
    own.write("a", "11");
    assert_eq!(own.ran("lines list"), ["grep -q 1 a passed"]);
    own.mesh("forget .").ok();
    assert_eq!(own.ran("lines list").len(), 2);
    assert!(!mesh.home().join("tests").exists());
}

#[test]
fn a_failure_refutes_an_earlier_pass_with_the_same_inputs() {
    let mesh = MeshHome::new();
    let own = Checkout::new(&mesh, "alice", &[("list", "sleep 0.05 < a\n"), ("a", "1")]);
    assert_eq!(own.ran("lines list"), ["sleep 0.05 < a passed"]);
    assert_eq!(own.ran("--no-cache --timeout 0.001 lines list"), ["sleep 0.05 < a failed"]);
    assert_eq!(own.ran("lines list"), ["sleep 0.05 < a passed"]);
}

#[test]
fn a_failure_on_another_member_refutes_its_earlier_pass() {
    let members = TestMesh::on_loopback(2);
    let list = "true\ngrep -q . list && test $(od -An -N1 -tu1 /dev/urandom) -lt 128\n";
    let [alice, robert] = pair(&members, &[("list", list)]);
    let has_failed = || alice.ran("--no-cache lines list").iter().any(|it| it.ends_with("failed"));
    // The latest verdict that she publishes as a pass precedes a failure.
    while has_failed() {
        alice.mesh("forget .").ok();
    }
    while !has_failed() {}
    let (ran, reasons) = robert.test("lines list");
    assert!(ran.len() == 1 && reasons.contains("it has failed with these inputs"), "{reasons}");
}

#[test]
fn a_member_at_another_path_reuses_commands_that_do_not_depend_on_it() {
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[("in", "b\na\n")]);
    let script = "sort in > out; echo $SET $LANG $TZ ${USER-none} $(umask)";
    assert_eq!(alice.run(script).1.stdout, "1 C.UTF-8 UTC none 0022\n");
    let (is_reused, done) = robert.run(script);
    assert_eq!(
        (is_reused, &*done.stdout, &*robert.read("out")),
        (true, "1 C.UTF-8 UTC none 0022\n", "a\nb\n")
    );
    assert!(robert.mesh("explain out").ok().contains("that of n0"));
    robert.mesh("forget out").ok();
    robert.shell("rm out");
    assert!(!robert.run(script).0);

    for source in ["pwd", "/bin/pwd", "echo $HOME", "echo $PATH"] {
        let script = &format!("{source} | grep -c alice; :");
        assert_eq!(alice.run(script).1.stdout, "1\n");
        let done = robert.run(script).1;
        assert!(
            done.stdout == "0\n" && done.stderr.contains("the result of n0 depends on"),
            "{done:?}"
        );
    }
    alice.shell("echo alice > ../beside");
    robert.shell("echo robert > ../beside");
    robert.write("in", "c\n");
    for script in ["cat ../beside", "cat in"] {
        assert_ne!(alice.run(script).1.stdout, robert.run(script).1.stdout);
    }
    assert!(alice.run("echo ${USER}").1.stderr.contains("the command gets no USER: [team]"));
    alice.write("list", "exit 77\n");
    assert!(alice.mesh("test lines list").stderr.contains("fixes the environment"));
    let words = ["run", "--", "sh", "-c", "echo $WANTED"];
    alice.mesh_with(&words, &[("WANTED", "a")]).ok();
    assert_eq!(robert.mesh_with(&words, &[("WANTED", "b")]).ok(), "b");
}

#[test]
fn a_command_that_ran_without_a_node_is_reused_after_its_member_has_come_and_gone() {
    let (mut members, files) = (TestMesh::on_loopback(2), [("in", "b\na\n")]);
    members.take(0).interrupt();
    assert!(!pair(&members, &files)[0].run("sort in > out").0);
    members.start(0);
    members.wait_until_all_connected();
    members.take(0).interrupt();
    let [_, robert] = pair(&members, &files);
    assert_eq!((robert.run("sort in > out").0, &*robert.read("out")), (true, "a\nb\n"));
}

#[test]
fn a_program_that_counts_processors_runs_again_where_there_are_fewer() {
    if std::thread::available_parallelism().unwrap().get() < 2 {
        return skip::missing("this machine has one processor");
    }
    let source = "#define _GNU_SOURCE\n#include <sched.h>\n#include <stdio.h>\n\
                  int main() { cpu_set_t set; sched_getaffinity(0, sizeof set, &set); printf(\"%d\", CPU_COUNT(&set)); }";
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[("count.c", source)]);
    for member in [&alice, &robert] {
        member.shell("cc -s count.c -o count");
        member.write(".mesh.toml", &format!("{SETTINGS}[build]\nrepeatable = ['count']\n"));
    }
    assert_ne!(alice.run("./count").1.stdout, "1");
    // Processes inherit the processors of the thread that starts them.
    let mut one = rustix::thread::CpuSet::new();
    one.set(rustix::thread::sched_getcpu());
    rustix::thread::sched_setaffinity(None, &one).unwrap();
    let done = robert.run("./count").1;
    assert!(done.stdout == "1" && done.stderr.contains("calls sched_getaffinity"), "{done:?}");
}

#[test]
fn the_declaration_of_one_member_does_not_speak_for_another() {
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[]);
    let draw = |member: &Checkout<'_>, options| {
        member.mesh(&format!("run {options} perl -e print(rand())")).ok()
    };
    let first = draw(&alice, "--repeatable --");
    assert_ne!(draw(&robert, "--"), first);
    robert.mesh("gc --clear").ok();
    assert_eq!(draw(&robert, "--repeatable --"), first);
}

#[test]
fn private_work_is_neither_published_nor_fetched() {
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[("in", "a\n"), (".env", "A=1\n"), ("list", "true\n")]);
    let is_reused = |done: Finished| done.stderr.contains("1 reused");
    alice.mesh("run --local -- cat in").ok();
    assert!(!is_reused(robert.mesh("run -- cat in")));
    alice.mesh("run -- wc in").ok();
    assert!(!is_reused(robert.mesh("run --local -- wc in")));
    assert!(alice.mesh("run -- cat .env").stderr.contains("not shared: it used a private file"));
    assert!(!is_reused(robert.mesh("run -- cat .env")));
    let (words, secret) =
        (["run", "--", "true"], [("WANTED", "postgres://me:s3cr3tpassw0rd@db/x")]);
    assert!(alice.mesh_with(&words, &secret).stderr.contains("may be a secret"));
    assert!(!is_reused(robert.mesh_with(&words, &secret)));

    // A later call must not publish the verdicts of a local one.
    alice.ran("--local lines list");
    alice.write("list", "true\n:\n");
    alice.ran("lines list");
    robert.write("list", "true\n:\n");
    assert_eq!(robert.ran("lines list"), ["true passed"]);

    [&alice, &robert].iter().for_each(|it| it.write(".mesh.toml", ""));
    alice.mesh("run -- tac in").ok();
    assert!(!is_reused(robert.mesh("run -- tac in")));
}

#[test]
fn a_member_replaces_only_files_that_the_command_names() {
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[("make-it", "echo new > .hook\n")]);
    alice.run(". ./make-it");
    let (is_reused, done) = robert.run(". ./make-it");
    assert!(!is_reused && done.stderr.contains("other members may not change"), "{done:?}");
}

#[test]
fn a_forgotten_or_refuted_pass_goes_from_all_members() {
    let members = TestMesh::on_loopback(2);
    let files = [("list", "sleep 0.05 < a\ncat b\n"), ("a", "1"), ("b", "2")];
    let [alice, robert] = pair(&members, &files);
    let first_run = |user: &Checkout<'_>| {
        let mut ran = Vec::new();
        wait_until("the withdrawal", || {
            ran = user.ran("lines list");
            !ran.is_empty()
        });
        ran
    };
    assert_eq!([&alice, &robert].map(|it| it.ran("lines list").len()), [2, 0]);
    robert.mesh("forget b").ok();
    assert_eq!(first_run(&alice), ["cat b passed"]);
    assert_eq!(alice.ran("lines list"), [""; 0]);
    robert.write("list", "sleep 0.05 < a\n");
    assert_eq!(robert.ran("--no-cache --timeout 0.001 lines list"), ["sleep 0.05 < a failed"]);
    assert_eq!(first_run(&alice), ["sleep 0.05 < a passed"]);
}

#[test]
fn watched_build_steps_are_shared() {
    let members = TestMesh::on_loopback(2);
    let files = [("Makefile", "out: in\n\tsort -o out in\n"), ("in", "b\na\n")];
    let [alice, robert] = pair(&members, &files);
    [&alice, &robert].iter().for_each(|it| drop(it.mesh("build --watch sort -- make").ok()));
    assert_eq!(robert.read("out"), "a\nb\n");
    assert!(robert.mesh("explain out").ok().contains("that of n0"));
    robert.mesh("forget out").ok();
    robert.mesh("build --watch sort -- make").ok();
    assert!(!robert.mesh("explain out").ok().contains("reused"));
}

#[test]
fn a_test_that_ran_on_another_member_keeps_its_ties() {
    let members = TestMesh::on_loopback(2);
    let list = "grep -q 1 data\npwd | grep -q alice\n/bin/pwd | grep -q alice\n";
    let [alice, robert] = pair(&members, &[("list", list), ("data", "1")]);
    assert!(
        alice.mesh("test --remote-only lines list").stderr.contains("3 passed, 3 run, 3 by other")
    );
    assert_eq!(
        robert.ran("lines list"),
        ["/bin/pwd | grep -q alice failed", "pwd | grep -q alice failed"]
    );
}

#[test]
fn a_node_that_checks_results_accepts_none_of_a_member_without_a_check() {
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--check", "100"]);
    let [alice, robert] = pair(&members, &[]);
    assert_eq!([&alice, &robert].map(|it| it.run("echo a").0), [false, false]);
}

const PROGRAM: &str = r#"
#include <string.h>
#include <unistd.h>
int main(void) { char own[4096]; return !(CHECK); }
"#;

#[test]
fn an_ordinary_user_reuses_the_verdicts_of_root_after_that_has_left() {
    let Some(ordinary) = MeshHome::ordinary() else { return };
    let mut members = TestMesh::of(vec![MeshHome::new(), ordinary], &[]);
    let list = "./plain\n./cwd\n./file\n./root\ngrep -q 1 data\nexit 77\n";
    let files = [("a.c", PROGRAM), ("list", list), ("data", "1")];
    for checkout in pair(&members, &files) {
        checkout.shell(
            r#"c() { gcc -g -Wl,-rpath,$PWD -o $1 "-DCHECK=$2" $PWD/a.c; }; c plain 1; c root 'geteuid() == 0'
               c cwd 'strstr(getcwd(own, 4096), "alice")'; c file 'strstr(strtok(strdup(__FILE__), ":"), "alice")'"#,
        );
    }
    assert_eq!(pair(&members, &[])[0].ran("lines list").len(), 6);
    members.take(0).interrupt();
    let [_, robert] = pair(&members, &[]);
    let (ran, reasons) = robert.test("lines list");
    let expected =
        [("./cwd", "failed"), ("./file", "failed"), ("./root", "failed"), ("exit 77", "skipped")];
    assert_eq!(ran, expected.map(|(name, verdict)| (name.to_owned(), verdict.to_owned())).into());
    for reason in
        ["cwd asked for the working directory", "file contains it", "root asked for the user"]
    {
        assert!(reasons.contains(reason), "{reasons}");
    }
    robert.write("data", "2");
    assert_eq!(robert.test("lines list").0["grep -q 1 data"], "failed");
}

/// Bodies of tests, each for a file of its own.
const TESTS: [(&str, &str); 9] = [
    ("plain", "assert lib.one() == 1"),
    ("returns", "before = os.getcwd(); os.chdir(tmp_path); os.chdir(before)"),
    ("cwd", "assert 'alice' in os.getcwd()"),
    ("resolve", "assert 'alice' in str(pathlib.Path('x').resolve())"),
    ("file", "assert 'alice' in __file__"),
    ("home", "assert 'alice' in os.environ['HOME']"),
    ("search", "assert 'alice' in os.getenv('PATH')"),
    ("tilde", "assert 'alice' in str(pathlib.Path.home())"),
    ("rootdir", "assert 'alice' in str(pytestconfig.rootpath)"),
];

#[test]
fn pytest_runs_only_the_tests_that_ask_for_their_path() {
    if !target().join("pytest/bin/pytest").exists() {
        return skip::missing("pytest is not installed: run tests/prepare/python");
    }
    let members = TestMesh::on_loopback(2);
    let [alice, robert] = pair(&members, &[]);
    for (name, body) in TESTS {
        let text = format!(
            "import os, pathlib, lib\ndef test_{name}(tmp_path, pytestconfig):\n {}\n",
            body.replace("; ", "\n ")
        );
        [&alice, &robert].iter().for_each(|it| it.write(&format!("test_{name}.py"), &text));
    }
    alice.write("lib.py", "def one(): return 1\ndef unused(): pass\n");
    robert.write("lib.py", "def one(): return 1\ndef unused(): return __file__\n");
    assert!(alice.ran("pytest").iter().all(|test| test.ends_with("passed")));
    let tied = ["cwd", "file", "home", "resolve", "rootdir", "search", "tilde"];
    assert_eq!(robert.ran("pytest"), tied.map(|name| format!("test_{name} failed")));
    robert.write("lib.py", "def one(): return 22\ndef unused(): pass\n");
    assert_eq!(robert.test("pytest").0["test_plain"], "failed");
}
