//! `mesh test` runs all that the plain runner would, and each report agrees with its exit status.

use std::fs;
use std::os::unix::net::UnixListener;

use mesh_tests::{MeshHome, Project, TestMesh, binary, finished};

use crate::suites::basics::{in_environment, test, test_with, with_pytest};

fn read(project: &Project, path: &str) -> String {
    fs::read_to_string(project.directory().join(path)).unwrap()
}

#[test]
fn doctests_and_examples_count_as_under_cargo() {
    let library = "/// ```\n/// assert_eq!(p::f(), 2);\n/// ```\n/// ```ignore\n/// x\n/// ```\n\
                   /// ```compile_fail\n/// x\n/// ```\npub fn f() -> u8 { 1 }\n";
    let manifest = "[workspace]\n[package]\nname = 'p'\nedition = '2021'\n\
                    [[test]]\nname = 'bare'\nharness = false\n[lib]\ntest = false\n";
    let bare =
        "fn main() { assert!(std::env::args().len() > 1); println!(\"0 tests, 0 benchmarks\") }";
    let files = [("Cargo.toml", manifest), ("src/lib.rs", library), ("tests/bare.rs", bare)];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    let done = test(&project, &mesh, "");
    assert_eq!(
        (done.0.code, done.failed()),
        (Some(101), vec!["(whole program)", "src/lib.rs - f (line 1)"])
    );
    assert_eq!(done.names("verdict", "passed"), ["src/lib.rs - f (line 7)"]);
    assert_eq!(done.names("verdict", "skipped"), ["src/lib.rs - f (line 4)"]);
    project.edit("echo 'doctest = false' >> Cargo.toml");
    assert_eq!(test(&project, &mesh, "").ran(), ["(whole program)"]);
    project.edit("mkdir examples; echo broken > examples/e.rs");
    assert!(test(&project, &mesh, "--junit r.xml").0.stderr.contains("cannot build"));
    assert!(read(&project, "r.xml").contains(r#"<error message="Cargo cannot build"#));
}

#[test]
fn doctests_run_on_another_member_and_fail_only_here() {
    // The warning makes the compiler look for a terminal.
    let library = "/// ```\n/// #![warn(unused)]\n/// let x = 1; assert_eq!(p::f(), 1);\n/// ```\npub fn f() -> u8 { 1 }\n";
    let manifest = "[workspace]\n[package]\nname = 'p'\nedition = '2021'\n[lib]\ntest = false\n";
    let project = Project::made([("Cargo.toml", manifest), ("src/lib.rs", library)]);
    let (members, name) = (TestMesh::on_loopback(2), ["src/lib.rs - f (line 1)"]);
    assert_eq!(test(&project, members.home(0), "--remote-only").names("worker", "n1"), name);
    assert_eq!(test(&project, members.home(0), "").names("cached", true), name);
    project.edit("sed -i 's/{ 1 }/{ 2 }/' src/lib.rs");
    let done = test(&project, members.home(0), "--remote-only");
    assert_eq!((done.failed(), done.names("worker", None::<&str>)), (name.into(), name.into()));
}

#[test]
fn the_only_build_directory_of_cmake_needs_no_name() {
    let list = "project(p NONE)\nenable_testing()\nadd_test(NAME one COMMAND true)\n";
    let (project, mesh) = (Project::made([("CMakeLists.txt", list)]), MeshHome::new());
    project.edit("cmake -B out");
    for arguments in ["", "ctest"] {
        assert_eq!(test(&project, &mesh, arguments).names("verdict", "passed"), ["one"]);
    }
    project.edit("cmake -B other");
    assert!(test(&project, &mesh, "").0.stderr.contains("several build directories"));
}

#[test]
fn tests_see_the_session_here_and_on_other_members() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let socket = project.directory().join("agent");
    let _agent = UnixListener::bind(&socket).unwrap();
    let socket = socket.to_str().unwrap();
    let session = [
        ("DISPLAY", ":99"),
        ("WAYLAND_DISPLAY", "wayland-9"),
        ("DBUS_SESSION_BUS_ADDRESS", "unix:path=/absent"),
        ("SSH_AUTH_SOCK", socket),
        ("XDG_RUNTIME_DIR", "/absent"),
        ("XDG_SESSION_TYPE", "x11"),
    ];
    let lines = session.map(|(name, value)| format!("test \"${name}\" = {value} || exit 77\n"));
    let connects =
        "perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new($ENV{SSH_AUTH_SOCK}) or exit 77'";
    // Only the sandbox of another member has that directory.
    let list = format!("{}{connects}\n! test -d /proc/self/root/.mesh || exit 77", lines.concat());
    fs::write(project.directory().join("list"), list).unwrap();
    let without = test(&project, members.home(0), "--local -f DISPLAY lines list");
    assert_eq!(without.names("verdict", "skipped").len(), 2);
    for place in ["--local", "--remote-only --no-cache"] {
        let done = test_with(&project, members.home(0), &format!("{place} lines list"), &session);
        assert_eq!(done.names("verdict", "passed").len(), 8);
        assert_eq!(done.names("worker", "n1").len() >= 6, place != "--local");
    }
    let in_window = |id| {
        test_with(&project, members.home(0), "--local -f DISPLAY lines list", &[("WINDOWID", id)])
    };
    assert_eq!(["1", "2"].map(|id| in_window(id).ran().len()), [0, 0]);
}

#[test]
fn a_variable_of_the_terminal_counts_for_the_test_that_reads_it() {
    let (Some(project), mesh) = (with_pytest(), MeshHome::new()) else { return };
    project.edit(
        "mkdir own; cd own; echo '[pytest]' > pytest.ini; echo 'def test_b(): pass' > test_b.py; \
         printf 'import os\\ndef test_a(): assert os.getenv(\"TERM_PROGRAM\") != \"new\"' > test_a.py",
    );
    let steps = [("old", "1", 2, 0), ("old", "2", 0, 0), ("new", "3", 1, 1), ("other", "4", 1, 0)];
    for (program, window, ran, failed) in steps {
        let terminal = [("TERM_PROGRAM", program), ("WINDOWID", window)];
        let done = test_with(&project, &mesh, "-C own --local pytest", &terminal);
        let counts = (done.ran().len(), done.names("verdict", "failed").len());
        assert_eq!(counts, (ran, failed), "{terminal:?}");
    }
}

/// Returns a project in which each of two files of tests covers a part of `lib.py`.
fn two_files() -> Option<Project> {
    let project = with_pytest()?;
    project.edit(
        "mkdir own; cd own; printf '[pytest]\\npythonpath = .\\n' > pytest.ini; for x in a b; do \
         printf \"def $x():\\n    return 1\\n\" >> lib.py; \
         printf \"import lib\\ndef test_$x(): lib.$x()\\n\" > test_$x.py; done",
    );
    Some(project)
}

#[test]
fn coverage_is_that_of_the_whole_suite() {
    let (Some(project), mesh) = (two_files(), MeshHome::new()) else { return };
    project.edit("cd own; echo 'addopts = --cov=lib --cov-report=xml' >> pytest.ini; printf '[report]\\nfail_under = 100\\n' > .coveragerc");
    let steps = [
        ("-j1", 2, ":"),
        ("", 0, "sed -i 's/lib.a()/assert &/' own/test_a.py"),
        ("", 1, ":"),
        ("--retries 1", 2, ":"),
    ];
    for (options, count, edit) in steps {
        let done = test(&project, &mesh, &format!("-C own {options} pytest"));
        assert_eq!((done.0.code, done.ran().len()), (Some(0), count), "{:?}", done.0);
        let is_whole = done.0.stderr.contains("in one piece: it measures coverage");
        assert_eq!(is_whole, options.contains("retries"));
        project.edit(edit);
        assert!(
            read(&project, "own/coverage.xml").contains(r#"lines-valid="4" lines-covered="4""#)
        );
        project.edit("rm own/coverage.xml");
    }
    project.edit("rm own/test_b.py");
    let done = test(&project, &mesh, "-C own --junit r.xml pytest");
    assert_eq!((done.0.code, done.failed()), (Some(1), vec!["(whole suite)"]));
    assert!(read(&project, "own/r.xml").contains(r#"tests="2" skipped="0" failures="1""#));
}

#[test]
fn reports_are_merged_from_other_members_as_pytest_writes_them() {
    let Some(project) = two_files() else { return };
    let members = TestMesh::on_loopback(2);
    project.edit(
        "cd own; printf 'import pytest\\n@pytest.mark.skip(reason=\"why\")\\ndef test_s(): pass\\n\
         @pytest.mark.xfail\\ndef test_x(): 1 / 0\\ndef test_p(record_property): record_property(\"k\", 1)\\n' > test_c.py; \
         echo 'def test_f(): assert 1 == 2' > test_d.py",
    );
    let options = "--cov=. --cov-branch --cov-report=lcov --junitxml=own.xml --durations=1";
    let reports = || {
        project.edit("cd own; sed -Ei 's/ (time|timestamp)=\"[^\"]*\"//g' own.xml");
        let found = ["own/own.xml", "own/coverage.lcov"].map(|it| read(&project, it));
        project.edit("cd own; rm own.xml coverage.lcov .coverage; ! ls .coverage.*");
        found
    };
    let mut plain = in_environment(&project, "sh");
    plain.args(["-c", &format!("cd own; pytest {options}")]).output().unwrap();
    let expected = reports();
    for (way, count) in [("--remote-only", 6), ("", 1)] {
        let done = test(&project, members.home(0), &format!("-C own {way} pytest -- {options}"));
        assert_eq!((done.0.code, done.failed()), (Some(1), vec!["test_d.py::test_f"]));
        assert!(done.names("worker", "n1").len() >= 2 && done.ran().len() == count, "{:?}", done.0);
        assert_eq!(reports(), expected);
    }
    project.edit("echo 'def test_f(): __import__(\"os\").abort()' > own/test_d.py");
    test(&project, members.home(0), &format!("-C own pytest -- {options}"));
    assert!(reports()[0].contains(r#"failures="1" skipped="2" tests="6""#));
}

#[test]
fn the_reports_of_pytest_and_its_plugins_have_all_tests() {
    let (Some(project), mesh) = (two_files(), MeshHome::new()) else { return };
    let junit = [("PYTEST_ADDOPTS", "--junitxml=own.xml")];
    test_with(&project, &mesh, "-C own pytest", &junit).0.ok();
    assert_eq!(read(&project, "own/own.xml").matches("<testcase ").count(), 2);
    assert_eq!(test_with(&project, &mesh, "-C own pytest", &junit).ran(), [""; 0]);

    project.edit("echo 'import absent' > own/test_c.py");
    let broken = test_with(&project, &mesh, "-C own -f nothing pytest", &junit);
    assert_eq!((broken.0.code, broken.failed()), (Some(2), vec!["test_c.py"]));
    assert!(read(&project, "own/own.xml").contains(r#"errors="1""#));
    assert_eq!(test(&project, &mesh, "-C own --junit r.xml pytest").0.code, Some(2));
    let report = read(&project, "own/r.xml");
    assert!(
        report.contains(r#"errors="1""#) && report.contains("No module named &apos;absent&apos;")
    );

    project.edit(
        "rm own/test_c.py; echo 'def pytest_sessionfinish(session): \
         open(\"count\", \"w\").write(str(session.testscollected))' > own/conftest.py",
    );
    assert!(test(&project, &mesh, "-C own pytest").0.stderr.contains("conftest.py may report"));
    assert_eq!(read(&project, "own/count"), "2");
}

#[test]
fn gtest_follows_its_variables() {
    let source = "#include <gtest/gtest.h>\n#include <unistd.h>\n\
                  TEST(A, First) { EXPECT_NE(access(\"red\", F_OK), 0); }\n\
                  TEST(A, Second) {}\nTEST(A, Third) {}\nTEST(A, DISABLED_Fourth) { FAIL(); }\n";
    let (project, mesh) = (Project::made([("t.cc", source)]), MeshHome::new());
    project.edit("g++ t.cc -lgtest -lgtest_main -o unit; touch red");
    let with = |variables: &[(&str, &str)]| test_with(&project, &mesh, "-j1 unit", variables);
    for _ in 0..2 {
        let done = with(&[("GTEST_OUTPUT", "xml:own.xml")]);
        assert_eq!((done.0.code, done.failed()), (Some(1), vec!["A.First"]));
        assert!(read(&project, "own.xml").contains(r#"<testsuites tests="4" failures="1""#));
        project.edit("rm own.xml");
    }
    let skipped = with(&[("GTEST_FAIL_FAST", "1")]);
    assert!(skipped.names("verdict", "skipped").iter().all(|name| name.contains("DISABLED")));
    assert_eq!(with(&[("GTEST_ALSO_RUN_DISABLED_TESTS", "1")]).failed().len(), 2);
    let part = with(&[("GTEST_TOTAL_SHARDS", "2"), ("GTEST_SHARD_INDEX", "1")]);
    assert_eq!((part.0.code, part.names("verdict", "passed")), (Some(0), vec!["A.Second"]));
}

#[test]
fn a_run_whose_reader_is_gone_is_not_green() {
    let (project, mesh) = (Project::made([("list", "false\n")]), MeshHome::new());
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).args(["test", "--junit", "r.xml", "lines", "list"]);
    assert_eq!(finished(command.stdout(writer).output().unwrap()).code, Some(141));
    assert!(read(&project, "r.xml").contains(r#"errors="1""#));
}
