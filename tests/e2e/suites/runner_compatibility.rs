//! `mesh test` keeps the habits of the runners that it replaces: CTest, pytest-xdist, and Rust's harness.

use std::collections::BTreeMap;

use mesh_tests::{MeshHome, Project, TestMesh, finished};

use crate::suites::basics::{Tested, in_environment, pytest_with, test, test_with};

const CMAKE: &str = r#"
cmake_minimum_required(VERSION 3.22)
project(p NONE)
include(CTest)
function(check name script)
  add_test(NAME "${name}" COMMAND sh -c "${script}")
  if(ARGN)
    set_tests_properties("${name}" PROPERTIES ${ARGN})
  endif()
endfunction()
check(down "rm db" FIXTURES_CLEANUP db)
check("uses (db)" "grep -q yes db" FIXTURES_REQUIRED db LABELS quick)
check(up "cp ../data db" FIXTURES_SETUP db)
check(second "rm first" DEPENDS first)
check(first "echo > first")
check(broken "false" FIXTURES_SETUP other)
check(orphan "true" FIXTURES_REQUIRED other)
check(expected "false" WILL_FAIL ON)
check(unexpected "true" WILL_FAIL ON)
check(hangs "exec tail -f /dev/null" TIMEOUT 0.1)
check(matches "echo 'a.$HOME@x@' && false" PASS_REGULAR_EXPRESSION "^a[.]\\$HOME@x@")
check(warns "echo warning" FAIL_REGULAR_EXPRESSION "warn")
check(says "echo later" SKIP_REGULAR_EXPRESSION "later")
check(returns "exit 7" SKIP_RETURN_CODE 7)
check(off "false" DISABLED ON)
check(variables "test \"$A\" = '1;2-3'" ENVIRONMENT_MODIFICATION "A=string_append:-3")
set_property(TEST variables PROPERTY ENVIRONMENT "A=1\\;2;B=")
check(elsewhere "test -f CMakeLists.txt" WORKING_DIRECTORY "${CMAKE_SOURCE_DIR}")
check(lacks "true" REQUIRED_FILES absent)
add_test(NAME special CONFIGURATIONS Special COMMAND true)
"#;

fn configured(more: &str) -> Project {
    let project =
        Project::made([("CMakeLists.txt", format!("{CMAKE}{more}")), ("data", "yes".into())]);
    project.edit("cmake -B build");
    project
}

/// Checks that the verdicts and the exit status of a build directory are those of CTest.
pub(crate) fn like_ctest(project: &Project, mesh: &MeshHome, own: &str, arguments: &str) -> Tested {
    let mut plain = in_environment(project, "ctest");
    plain.args(["--test-dir", "build"]).args(arguments.split_whitespace());
    let plain = finished(plain.output().unwrap());
    let mut expected = BTreeMap::<_, Vec<_>>::new();
    for line in plain.stdout.lines().filter(|line| line.contains(" Test ") && line.contains('#')) {
        let (name, status) = line.split_once(": ").unwrap().1.split_once(" ..").unwrap();
        let is_skipped = status.contains("Skipped") || status.contains("Disabled");
        let verdict = if is_skipped {
            "skipped"
        } else if status.contains("Passed") {
            "passed"
        } else {
            "failed"
        };
        expected.entry(verdict).or_default().push(name);
    }
    let done = test(project, mesh, &format!("{own} build -- {arguments}"));
    for verdict in ["passed", "skipped", "failed"] {
        let mut names = expected.remove(verdict).unwrap_or_default();
        names.sort_unstable();
        assert_eq!(done.names("verdict", verdict), names, "{verdict}");
    }
    assert_eq!(done.0.code, plain.code);
    done
}

#[test]
fn verdicts_are_those_of_ctest() {
    let (project, mesh) = (configured(""), MeshHome::new());
    let first = like_ctest(&project, &mesh, "", "");
    assert_eq!((first.0.code, first.failed().len(), first.ran().len()), (Some(8), 6, 18));
    project.edit("touch data CMakeLists.txt build/NOTES.txt");
    assert_eq!(test(&project, &mesh, "build").ran(), first.failed());
    project.edit("echo no > data");
    let edited = test(&project, &mesh, "-f uses build");
    assert_eq!(
        (edited.ran(), edited.failed()),
        (vec!["down", "up", "uses (db)"], vec!["uses (db)"])
    );
}

#[test]
fn ctest_selects_tests_and_runs_what_mesh_does_not_know() {
    let (project, members) = (configured(""), TestMesh::on_loopback(2));
    let mesh = members.home(0);
    for arguments in
        ["-L quick", "-R pected -E ^un", "-C Special -R special", "-R uses -FS db", "-R none"]
    {
        like_ctest(&project, mesh, "--local", arguments);
    }
    assert!(
        like_ctest(&project, mesh, "--remote-only", "").names("worker", "n1").contains(&"matches")
    );
    let repeated = like_ctest(&project, mesh, "", "-R unexpected --test-load 999");
    assert!(repeated.0.stderr.contains("only CTest itself knows --test-load"));
    assert_eq!(test(&project, mesh, "--local -f uses build").failed(), [""; 0]);
    project.edit("sed -i 's|cp ../data db|: > db|' CMakeLists.txt; cmake -B build");
    assert_eq!(test(&project, mesh, "--local -f uses build").failed(), ["uses (db)"]);
    for more in [
        "set_property(TEST first PROPERTY TIMEOUT_AFTER_MATCH 1 x)",
        "add_test(NAME unbuilt COMMAND ./absent)",
    ] {
        let project = configured(more);
        assert!(like_ctest(&project, mesh, "", "").0.stderr.contains("in one piece"));
        assert_eq!(test(&project, mesh, "-f uses build").ran(), ["down", "up", "uses (db)"]);
    }
}

#[test]
fn tests_of_ctest_that_exclude_each_other_never_meet() {
    // Each holds a directory while it does some work.
    let more = r#"
        set(work "seq 300000 | cksum")
        foreach(n 1 2 3)
          check(x_locked${n} "mkdir x.lock && ${work} && rmdir x.lock" RESOURCE_LOCK lock)
          check(x_free${n} "mkdir x.${n} && ${work} && rmdir x.${n}")
          check(x_serial${n} "mkdir x.all && ${work} && test `echo x.*` = x.all && rmdir x.all" RUN_SERIAL ON)
          check(x_wide${n} "mkdir x.all && ${work} && test `echo x.*` = x.all && rmdir x.all" PROCESSORS 4)
        endforeach()"#;
    let done = test(&configured(more), &MeshHome::new(), "-j4 -f x_ build");
    assert_eq!(done.names("verdict", "passed").len(), 12);
}

#[test]
fn with_one_thread_the_tests_of_a_program_run_in_one_process() {
    let source = "static SEEN: std::sync::Once = std::sync::Once::new();\n\
                  #[test] fn a() { SEEN.call_once(|| ()) }\n#[test] fn b() { assert!(SEEN.is_completed()) }";
    let (project, mesh) = (Project::made([("t.rs", source)]), MeshHome::new());
    assert!(in_environment(&project, "rustc").args(["--test", "t.rs"]).status().unwrap().success());
    assert_eq!(test(&project, &mesh, "-j2 t").failed(), ["b"]);
    assert_eq!(test(&project, &mesh, "-j2 t -- --test-threads 1").0.code, Some(0));
    assert_eq!(test_with(&project, &mesh, "-j2 t", &[("RUST_TEST_THREADS", "1")]).0.code, Some(0));
}

#[test]
fn a_line_that_cannot_be_started_fails_alone() {
    let list = format!("true {}\nnul \0\ntrue\n", "x".repeat(200_000));
    let done = test(&Project::made([("list", list)]), &MeshHome::new(), "lines list");
    assert_eq!((done.0.code, done.failed().len(), done.ran().len()), (Some(1), 2, 3));
}

#[test]
fn processes_of_pytest_that_run_at_once_have_their_own_worker_ids() {
    // Each end of the pipe waits for the other one.
    let meets = |mode: &str, work: &str| {
        format!(
            "import os\ndef test(worker_id, testrun_uid):\n \
             assert os.environ['PYTEST_XDIST_WORKER'] == worker_id\n pipe = open('pipe', '{mode}')\n {work}\n"
        )
    };
    let writer = meets("w", "print(worker_id, testrun_uid, file=pipe, flush=True)");
    let reader = meets(
        "r",
        "other, run = pipe.readline().split(); assert other != worker_id and run == testrun_uid",
    );
    let cached =
        "import os\ndef test(worker_id, testrun_uid): os.mkdir(worker_id); os.rmdir(worker_id)\n";
    let files = [("test_a.py", &*writer), ("test_b.py", &*reader), ("test_c.py", cached)];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    project.edit("mkfifo pipe");
    let line = "-j3 pytest -- -n2";
    assert_eq!(test(&project, &mesh, line).names("verdict", "passed").len(), 3);
    assert_eq!(test(&project, &mesh, &format!("-f test_c {line}")).ran(), [""; 0]);
}

#[test]
fn options_and_hooks_of_xdist_keep_their_meaning() {
    let holds = "import os, pytest\n@pytest.mark.xdist_group('g')\ndef test():\n os.mkdir('held'); sum(range(10**7)); os.rmdir('held')\n";
    let files = [("test_a.py", holds), ("test_b.py", holds)];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    test(&project, &mesh, "-j2 pytest -- -n2 --dist loadgroup").0.ok();
    project.edit("sed -i /xdist_group/d test_?.py");
    test(&project, &mesh, "-j2 pytest -- -n0").0.ok();
    project.edit(
        "rm test_b.py; echo 'def test(request): assert request.config.workerinput[\"port\"]' > test_a.py; \
         echo 'def pytest_configure_node(node): node.workerinput[\"port\"] = 1' > conftest.py",
    );
    assert!(test(&project, &mesh, "pytest -- -n2").0.stderr.contains("1 passed"));
}

#[test]
fn modules_are_found_as_in_one_session() {
    let files = [
        ("pytest.ini", "[pytest]\naddopts = --doctest-modules\n"),
        // An installed package has the same name.
        ("toolz/__init__.py", "'''\n>>> OWN\n1\n'''\nOWN = 1\n"),
        ("toolz/tests/test_a.py", "import toolz\ndef test(): assert toolz.OWN\n"),
        ("u/test_b.py", "import toolz\ndef test(): assert toolz.OWN\n"),
    ];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    for mode in ["prepend", "append", "importlib"] {
        let option = format!("--import-mode={mode}");
        let plain = in_environment(&project, "pytest").arg(&option).output().unwrap();
        let done = test(&project, &mesh, &format!("-j1 pytest -- {option}"));
        assert_eq!(done.0.code, plain.status.code(), "{mode}");
        assert!(mode == "append" || done.names("verdict", "passed").len() == 3);
    }
    project
        .edit("mkdir v; touch v/late.py v/test_c.py; echo 'def test(): import late' > u/test_b.py");
    test(&project, &mesh, "-j1 pytest").0.ok();
}

#[test]
fn a_shard_of_pytest_returns_the_files_for_which_its_time_is_up() {
    // The time of the driver is up at once, as it would be after a slow test.
    let hook = "import os\ndef pytest_collection_finish(session):\n \
                for it in session.config.pluginmanager.get_plugins():\n  \
                if 'patience' in getattr(it, '__dict__', ()): it.patience = -1\n";
    let text = "import os\ndef test(): open(f'{__name__}.pid', 'w').write(f'{os.getppid()} {os.getpid()}\\n')\n";
    let files = ["test_a.py", "test_b.py", "test_c.py"].map(|name| (name, text));
    let Some(project) = pytest_with(&[&files[..], &[("conftest.py", hook)]].concat()) else {
        return;
    };
    let done = test(&project, &MeshHome::new(), "-j1 pytest");
    assert_eq!((done.0.code, done.names("runs", 1).len()), (Some(0), 3));
    project.edit("test $(cut -d ' ' -f 1 *.pid | sort -u | wc -l) -eq 3");
}

#[test]
fn a_file_that_relies_on_the_imports_of_another_one_passes() {
    let files = [
        ("pytest.ini", "[pytest]\npythonpath = .\n"),
        ("pkg/__init__.py", ""),
        ("pkg/part.py", ""),
        ("test_a.py", "import sys, pkg.part\nsys.modules['stub'] = sys\n"),
        ("test_b.py", "import pkg\ndef test_first(): pass\ndef test_part(): pkg.part\n"),
        ("test_c.py", "import stub\ndef test_stub(): pass\n"),
    ];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    assert_eq!(test(&project, &mesh, "-j1").names("verdict", "passed").len(), 3);
    project.edit("touch NOTES.txt");
    assert_eq!(test(&project, &mesh, "-j1").ran(), [""; 0]);
    project.edit("sed -i 's/, pkg.part//' test_a.py");
    assert_eq!(test(&project, &mesh, "-j1").failed(), ["test_b.py::test_part"]);
}
