//! `mesh test` with the suites of `tests/projects/suites`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use mesh_tests::{Finished, MeshHome, Project, TestMesh, binary, finished, skip, target};
use serde_json::Value;

/// Result of one call, with the results of its tests by name.
pub(crate) struct Tested(pub(crate) Finished, BTreeMap<String, Value>);

impl Tested {
    pub(crate) fn names(&self, key: &str, value: impl Into<Value>) -> Vec<&str> {
        let value = value.into();
        self.1.iter().filter(|(_, test)| test[key] == value).map(|(name, _)| &**name).collect()
    }

    pub(crate) fn failed(&self) -> Vec<&str> {
        self.names("verdict", "failed")
    }

    pub(crate) fn ran(&self) -> Vec<&str> {
        self.names("cached", false)
    }

    fn output(&self, name: &str) -> &str {
        self.1[name]["output"].as_str().unwrap()
    }
}

/// Returns a command that finds pytest and Rust.
pub(crate) fn in_environment(project: &Project, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = project.command(program);
    let path = format!("{}/pytest/bin:{}", target().display(), std::env::var("PATH").unwrap());
    let rust =
        ["RUSTUP_HOME", "RUSTUP_TOOLCHAIN"].map(|name| Some((name, std::env::var_os(name)?)));
    command.env("PATH", path).envs(rust.into_iter().flatten());
    command
}

fn command(project: &Project, mesh: &MeshHome, line: &str) -> Command {
    let mut command = in_environment(project, binary());
    command.env("MESH_HOME", mesh.home());
    command.args(["test", "--json", "--explain"]).args(line.split_whitespace());
    command
}

pub(crate) fn test(project: &Project, mesh: &MeshHome, line: &str) -> Tested {
    test_with(project, mesh, line, &[])
}

pub(crate) fn test_with(
    project: &Project,
    mesh: &MeshHome,
    line: &str,
    variables: &[(&str, &str)],
) -> Tested {
    let done =
        finished(command(project, mesh, line).envs(variables.iter().copied()).output().unwrap());
    eprintln!("mesh test {line}\n{}", done.stderr);
    let tests = done.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let tests: BTreeMap<_, _> =
        tests.map(|it| (it["name"].as_str().unwrap().to_owned(), it)).collect();
    assert_eq!(tests.len(), done.stdout.lines().count(), "a test was reported twice");
    Tested(done, tests)
}

#[test]
fn each_failure_of_a_gtest_program_is_blamed_on_its_test() {
    let (project, mesh) = (Project::own("suites"), MeshHome::new());
    project.edit("g++ gtest.cc -lgtest -o unit");
    let line = "--junit report.xml unit -- --gtest_filter=-Hung.*";
    let bad = [
        "Bad.Crashes",
        "Bad.Exits",
        "Bad.Fails",
        "Bad.FailsAtExit",
        "BadFixture.NeverRuns",
        "Many/Numbers.AreSmall/29",
    ];
    let first = test(&project, &mesh, line);
    assert_eq!((first.0.code, first.failed(), first.ran().len()), (Some(1), bad.to_vec(), 40));
    assert_eq!(first.names("verdict", "skipped"), ["Good.DISABLED_Fails", "Good.Skips"]);
    assert_eq!(
        first.output("Bad.Crashes"),
        "last words\nmesh: ended by signal 6 during the test\n"
    );
    assert_eq!(test(&project, &mesh, line).ran(), bad);
    project.edit(
        "python3 -c 'import xml.etree.ElementTree as x; r = x.parse(\"report.xml\"); \
         assert len(r.findall(\".//failure\")) == 6 and len(r.findall(\".//*[@value=\\\"true\\\"]\")) == 34'",
    );
    project.edit("echo no > data");
    let edited = test(&project, &mesh, line);
    assert!(
        edited.failed().contains(&"Good.Reads") && edited.0.stderr.contains("data has changed")
    );

    assert_eq!(test(&project, &mesh, "unit -- --gtest_repeat=2").0.code, Some(64));
    assert_eq!(test(&project, &mesh, "unit -- --gtest_list_tests").0.code, Some(64));
    assert_eq!(test(&project, &mesh, "unit -- --gtest_shufle").failed(), ["(whole program)"]);
    let brief = command(&project, &mesh, "-f Passes unit").env("GTEST_BRIEF", "1").output();
    finished(brief.unwrap()).ok();
    project.edit("printf '#!/bin/sh\\ntest $# != 0' > other; chmod +x other");
    assert_eq!(test(&project, &mesh, "gtest other").failed(), ["(whole program)"]);
    for (mark, verdict) in [("skip", "skipped"), ("silent", "passed")] {
        project.edit(&format!("rm -f skip; touch {mark}"));
        assert_eq!(
            test(&project, &mesh, "-f Passes unit").names("verdict", verdict),
            ["Good.Passes"]
        );
    }
    project.edit("rm silent");

    let hung = test(&project, &mesh, "--timeout 2 -f Hung -f Good.Passes -f AreSmall/1 unit");
    assert_eq!((hung.failed(), hung.1.len()), (vec!["Hung.Waits"], 13));
    assert!(hung.output("Hung.Waits").contains("timed out"));
    let parts =
        ["1/2", "2/2"].map(|part| test(&project, &mesh, &format!("--shard {part} -f Many unit")));
    assert!(parts.iter().all(|part| part.1.len() == 15));
    assert!(parts[0].1.keys().all(|name| !parts[1].1.contains_key(name)));
}

#[test]
fn the_tests_of_a_crate_run_as_under_cargo() {
    let (project, mesh) = (Project::own("suites"), MeshHome::new());
    let bad = ["bad_assertion", "bad_crash", "bad_without_panic"];
    let first = test(&project, &mesh, "crate");
    assert_eq!((first.0.code, first.failed()), (Some(101), bad.to_vec()));
    assert_eq!(first.names("verdict", "passed"), ["(whole program)", "panics", "prints", "reads"]);
    assert!(first.output("bad_without_panic").contains("did not panic"));
    project.edit("echo no > crate/data");
    assert_eq!(test(&project, &mesh, "--cache-failures crate").ran(), ["bad_crash", "reads"]);
    assert_eq!(test(&project, &mesh, "crate -- --ignored").failed(), ["ignored"]);
    let logged = test(&project, &mesh, "--cargo=--lib crate -- p --skip bad --logfile log");
    assert_eq!(logged.names("verdict", "passed"), ["panics", "prints"]);
    project.edit("grep -c ^ok crate/log | grep -qx 2");
    project.edit("echo 'fn main() { panic!() }' > crate/tests/bare.rs");
    assert_eq!(test(&project, &mesh, "-f whole crate").failed(), ["(whole program)"]);
}

pub(crate) fn has_pytest() -> bool {
    let is_installed = target().join("pytest/bin/pytest").exists();
    if !is_installed {
        skip::missing("pytest is not installed: run tests/prepare/python");
    }
    is_installed
}

pub(crate) fn with_pytest() -> Option<Project> {
    has_pytest().then(|| Project::own("suites"))
}

pub(crate) fn pytest_with(files: &[(&str, &str)]) -> Option<Project> {
    has_pytest().then(|| Project::made(files.iter().copied()))
}

const BAD: [&str; 3] = [
    "tests/test_bad.py::test_crashes",
    "tests/test_bad.py::test_fails",
    "tests/test_bad.py::test_lacks_a_fixture",
];

fn bad_file() -> [&'static str; 4] {
    [BAD[0], BAD[1], "tests/test_bad.py::test_is_known_to_fail", BAD[2]]
}

#[test]
fn a_red_suite_does_not_turn_green_by_itself() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    let [first, second] = [(); 2].map(|()| test(&project, &mesh, "-j1 test_fragile.py"));
    assert_eq!([first.failed().len(), second.failed().len()], [2, 2]);
    project.edit(
        "mkdir own; printf '%s\\n' 'import pytest' '@pytest.fixture(scope=\"module\")' \
         'def log(): seen = []; yield seen; assert len(seen) < 2' \
         'def test_a(log): log.append(1)' 'def test_b(log): log.append(1)' > own/test_a.py",
    );
    assert_eq!(test(&project, &mesh, "-C own --retries 2 pytest").failed(), ["test_a.py::test_b"]);
    assert_eq!(test(&project, &mesh, "-j1 test_fragile.py -- -xq").failed().len(), 1);
}

#[test]
fn pytest_explains_what_keeps_tests_from_running() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    project.edit("mkdir -p own/tests; : > own/lib.py; printf '%s\\n' 'import lib, os, sys, __main__' \
                  'def test(): assert os.path.samefile(__main__.__file__, sys.argv[0])' > own/tests/test_a.py");
    let test = |line: &str| test(&project, &mesh, &format!("-C own pytest {line}")).0;
    assert!(test("").stderr.contains("add `-- -o pythonpath=.`"));
    test("-- -o pythonpath=.").ok();
    assert!(test("-- -o pythonpath=. --setup-only").stderr.contains("run no tests"));
    project.edit(
        "printf '%s\\n' 'import os, pytest' '@pytest.mark.parametrize(\"n\", [os.getpid()])' \
                  'def test(n): pass' > own/tests/test_a.py",
    );
    assert!(test("").stderr.contains("1 test, 1 passed"), "an id may differ between processes");
}

#[test]
fn a_hook_in_another_directory_applies_to_all_tests() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    project.edit("for d in a b; do mkdir -p two/$d; echo 'def test(): pass' > two/$d/test_$d.py; done; : > two/a/conftest.py");
    assert_eq!(test(&project, &mesh, "-C two pytest").0.code, Some(0));
    project.edit("echo 'def pytest_collection_modifyitems(items): [it.add_marker(\"skip\") for it in items]' > two/a/conftest.py");
    assert_eq!(test(&project, &mesh, "-C two pytest").names("verdict", "skipped").len(), 2);
}

#[test]
fn a_process_of_pytest_collects_all_classes() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    project.edit(
        "mkdir own; printf '%s\\n' 'seen = set()' 'def pytest_generate_tests(metafunc): seen.add(metafunc.cls.__name__)' \
         'class TestA:' ' class TestInner:' '  def test_wanted(self): assert seen == {\"TestInner\", \"TestAB\"}' \
         'class TestAB:' ' def test_other(self): pass' > own/test_a.py",
    );
    let done = test(&project, &mesh, "-C own -f wanted pytest");
    assert_eq!(done.names("verdict", "passed"), ["test_a.py::TestA::TestInner::test_wanted"]);
}

#[test]
fn a_test_that_looks_for_a_device_runs_here() {
    let (project, members) = (Project::own("suites"), TestMesh::on_loopback(2));
    project.edit("seq -f ': %g' 8 > list; echo '! test -e /sys/class/net' >> list");
    test(&project, members.home(0), "--local lines list");
    let done = test(&project, members.home(0), "--no-cache --remote-only lines list");
    assert!(done.failed().len() == 1 && !done.names("worker", "n1").is_empty());
}

#[test]
fn after_an_edit_pytest_runs_only_the_files_that_use_it() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    let test = |line: &str| test(&project, &mesh, &format!("-C pytest {line}"));
    let first = test("-j1");
    assert_eq!((first.0.code, first.failed(), first.1.len()), (Some(1), BAD.to_vec(), 27));
    assert!(["assert 1 == 2", "captured"].iter().all(|it| first.output(BAD[1]).contains(it)));
    assert_eq!(test("").ran(), bad_file());
    project.edit("sed -i 's/\\.close()/.detach()/' pytest/tests/test_surroundings.py");
    assert_eq!(test("-f surroundings -f answer").ran().len(), 2);
    project.edit("sed -i 's/== 42/> 41/' pytest/tests/test_answer.py");
    let edited = test("-j8 -f surroundings -f answer");
    assert_eq!((edited.0.code, edited.ran().len()), (Some(0), 20));
    assert_eq!(test("-- -k nothing").0.code, Some(5));
    assert!(test("-- --co").0.stderr.contains("use mesh test --list"));
    project.edit("echo 'import absent' >> pytest/answer.py");
    let broken = test("").0;
    assert!(broken.code == Some(2) && broken.stderr.contains("No module named 'absent'"));
}

#[test]
fn pytest_has_the_same_verdicts_on_another_member() {
    let Some(project) = with_pytest() else { return };
    let members = TestMesh::on_loopback(2);
    assert_eq!(test(&project, members.home(0), "-C pytest --local").failed(), BAD);
    let again = test(&project, members.home(0), "-C pytest --remote-only --no-cache");
    assert_eq!((again.failed(), again.1.len()), (BAD.to_vec(), 27));
    // A shard with a failure is confirmed here.
    let good = "-C pytest --remote-only --no-cache -- --ignore tests/test_bad.py";
    assert_eq!(test(&project, members.home(0), good).names("worker", "n1").len(), 23);
    assert_eq!(test(&project, members.home(0), "-C pytest --local").ran(), bad_file());
}

#[test]
fn a_test_that_cannot_be_reused_is_watched_again_only_after_a_change() {
    let says =
        "print(open('/proc/self/status').read().count('Seccomp:\\t2'), file=open('../seen', 'a'))";
    let text = format!("def test():\n open('/proc/uptime').read()\n {says}\n");
    let Some(project) = pytest_with(&[("own/test_a.py", &text)]) else { return };
    let mesh = MeshHome::new();
    project.edit(
        "python3 -c \"print(open('/proc/self/status').read().count('Seccomp:\\t2'))\" > plain",
    );
    for edit in [":", ":", ":", "echo ' str()' >> own/test_a.py"] {
        project.edit(edit);
        assert_eq!(test(&project, &mesh, "-C own pytest").ran().len(), 1);
    }
    project.edit("test \"$(cat seen)\" = \"$(echo 1; cat plain plain; echo 1)\"");
    project.edit("echo 'def test(): pass' > own/test_a.py");
    assert_eq!([(); 2].map(|()| test(&project, &mesh, "-C own pytest").ran().len()), [1, 0]);
}

#[test]
fn flaky_tests_are_named_and_not_remembered() {
    let (project, mesh) = (Project::own("suites"), MeshHome::new());
    let flaky = "rm mark || ! touch mark";
    project.edit(&format!("printf '%s\\n' '{flaky}' '# a comment' true 'exit 77' > list"));
    let retried = test(&project, &mesh, "--retries 2 lines list");
    assert_eq!((retried.0.code, retried.names("runs", 2)), (Some(0), vec![flaky]));
    assert!(retried.0.stderr.contains("3 tests, 2 passed, 1 flaky, 1 skipped, 3 run, 0 cached"));
    assert_eq!(test(&project, &mesh, "lines list").ran(), [flaky]);
    let repeated = test(&project, &mesh, "--repeat 3 lines list");
    assert_eq!((repeated.failed(), repeated.names("runs", 3).len()), (vec![flaky], 3));
    let with_variable = command(&project, &mesh, "lines list").env("NEW", "1").output().unwrap();
    assert!(finished(with_variable).stderr.contains("3 run, 0 cached"));

    project.edit("printf '%s\\n' 'trap \"\" TERM; touch deaf; sleep 3600' 'until test -e deaf; do :; done; false' > list");
    assert!(
        test(&project, &mesh, "-j2 --fail-fast lines list")
            .0
            .stderr
            .contains("1 failed, 1 cancelled")
    );
    assert_eq!(test(&project, &mesh, "list").0.code, Some(64));
    assert_eq!(test(&project, &mesh, "lines absent").0.code, Some(66));
}

#[test]
fn a_suite_on_five_members_survives_the_death_of_one() {
    let (project, mut members) = (Project::own("suites"), TestMesh::on_loopback(5));
    project.edit(
        "for i in $(seq 60); do echo \"sleep 0.2; grep -q yes data && test $i != 50\"; done > list",
    );
    let mut command = command(&project, members.home(0), "--remote-only lines list");
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let (mut count, mut failed, mut has_killed) = (0, Vec::new(), false);
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let test: Value = serde_json::from_str(&line.unwrap()).unwrap();
        if let Some(worker) = test["worker"].as_str().filter(|_| count > 10 && !has_killed) {
            members.take(worker[1..].parse().unwrap()).kill();
            has_killed = true;
        }
        count += 1;
        failed.extend(Some(test).filter(|test| test["verdict"] != "passed"));
    }
    assert_eq!(
        (child.wait().unwrap().code(), count, failed.len(), has_killed),
        (Some(1), 60, 1, true)
    );
    assert!(failed[0]["worker"].is_null(), "a failure is confirmed here: {failed:?}");
}
