//! An edit in a function runs the tests of pytest that can have used it.

use mesh_tests::{MeshHome, Project, binary, finished};

use crate::suites::basics::{has_pytest, in_environment, pytest_with, test};

const LIBRARY: &str = "import functools, sys, warnings\n\
    def value(): return 11\n\
    @functools.cache\ndef kept(): return value()\n\
    def other(): return 2\n\
    def line(): return sys._getframe().f_lineno\n\
    def old(): warnings.warn('old')\n\
    class Later:\n def method(self): pass\n";

/// Returns a project with that library, and a file for each test.
fn project(tests: &[(&str, &str)]) -> Option<Project> {
    let project = pytest_with(&[("lib.py", LIBRARY)])?;
    for (name, body) in tests {
        let text =
            format!("import inspect, os, subprocess, sys, pytest, lib\ndef test():\n {body}\n");
        std::fs::write(project.directory().join(format!("test_{name}.py")), text).unwrap();
    }
    Some(project)
}

fn names(tests: Vec<&str>) -> Vec<&str> {
    tests.into_iter().map(|it| it["test_".len()..].split('.').next().unwrap()).collect()
}

#[test]
fn every_way_to_use_a_function_makes_its_edit_count() {
    let tests = [
        ("call", "assert lib.value() == 11"),
        (
            "child",
            "subprocess.check_call([sys.executable, '-c', 'import lib; exit(lib.value() - 11)'])",
        ),
        ("constants", "assert 11 in lib.value.__code__.co_consts"),
        ("copy", "assert eval(lib.value.__code__.replace()) == 11"),
        ("fork", "assert not os.waitpid(os.fork() or os._exit(lib.value() - 11), 0)[1]"),
        ("grep", "subprocess.check_call(['grep', '11', 'lib.py'])"),
        ("marshal", "import marshal as m; assert eval(m.loads(m.dumps(lib.value.__code__))) == 11"),
        ("size", &format!("assert os.path.getsize('lib.py') == {}", LIBRARY.len())),
        ("source", "assert '11' in inspect.getsource(lib.value)"),
        (
            "thread",
            "from concurrent import futures as f; assert f.ThreadPoolExecutor().submit(lib.value).result() == 11",
        ),
        ("traced", "sys.settrace(lambda *_: None); assert lib.value() == 11"),
        ("unrelated", "assert lib.other() == 2 and inspect.signature(lib.value)"),
    ];
    let (Some(project), mesh) = (project(&tests), MeshHome::new()) else { return };
    test(&project, &mesh, "-j1").0.ok();
    project.edit("sed -i s/11/3/ lib.py");
    let (done, users) = (test(&project, &mesh, "-j1"), tests.map(|it| it.0)[..11].to_vec());
    assert_eq!((names(done.ran()), names(done.failed())), (users.clone(), users));
}

#[test]
fn a_source_that_is_read_under_another_name_counts_as_a_whole() {
    let body =
        "os.link('lib.py', 'x'); text = open('x').read(); os.remove('x'); assert '11' in text";
    let (Some(project), mesh) = (project(&[("link", body)]), MeshHome::new()) else { return };
    let first = test(&project, &mesh, "-j1 -- -vvv").0;
    assert!(first.code == Some(0) && !first.stderr.contains("--- "), "{}", first.stderr);
    project.edit("sed -i s/11/3/ lib.py");
    assert_eq!(names(test(&project, &mesh, "-j1 -- -vvv").failed()), ["link"]);
}

#[test]
fn lines_and_kinds_of_functions_count_where_they_are_seen() {
    let tests = [
        ("frame", "assert lib.line() == 6"),
        ("kind", "assert lib.other() and not inspect.isgeneratorfunction(lib.value)"),
        ("warning", "with pytest.warns() as all: lib.old()\n assert all[0].lineno == 7"),
    ];
    let (Some(project), mesh) = (project(&tests), MeshHome::new()) else { return };
    test(&project, &mesh, "-j1").0.ok();
    project.edit(r"sed -i 's/return 11/\n return 11/' lib.py");
    let done = test(&project, &mesh, "-j1");
    assert_eq!((names(done.ran()), done.failed().len()), (vec!["frame", "warning"], 2));
    project.edit("sed -i 's/return 11/yield 11/' lib.py");
    assert_eq!(test(&project, &mesh, "-j1").failed().len(), 3);
    project.edit("sed -i 's/yield 11/break/' lib.py");
    assert_eq!(test(&project, &mesh, "-j1").0.code, Some(2));
}

#[test]
fn an_edit_runs_the_whole_file_with_the_state_of_its_earlier_tests() {
    let library = "ITEMS = []\ndef add():\n ITEMS.append(1)\ndef total():\n return 0\n";
    let text = "import lib\ndef test_a(): lib.add()\ndef test_b(): assert lib.total() == 0\n";
    let files = [("lib.py", library), ("test_x.py", text), ("test_y.py", "def test(): pass")];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    test(&project, &mesh, "").0.ok();
    project.edit("sed -i 's/return 0/return len(ITEMS)/' lib.py");
    let done = test(&project, &mesh, "");
    assert_eq!((done.ran().len(), done.failed()), (2, vec!["test_x.py::test_b"]));
}

#[test]
fn a_failure_that_an_earlier_test_causes_returns_with_its_edit() {
    let library = "SEEN = []\ndef value():\n return 1\n";
    let text = "import lib\ndef test_a(): assert lib.value()\ndef test_b(): assert not lib.SEEN\n";
    let Some(project) = pytest_with(&[("lib.py", library), ("test_x.py", text)]) else { return };
    let mesh = MeshHome::new();
    for _ in 0..2 {
        test(&project, &mesh, "-j1").0.ok();
        project.edit("sed -i 's/return 1/return not SEEN.append(1)/' lib.py");
        assert_eq!(test(&project, &mesh, "-j1").failed(), ["test_x.py::test_b"]);
        project.edit("sed -i 's/return .*/return 1/' lib.py");
    }
}

#[test]
fn doctests_depend_on_their_text_and_on_the_functions_that_they_enter() {
    let module = |name: &str| {
        format!("def {name}():\n '>>> {name}()\\n1'\n return 1\ndef other():\n '>>> 2\\n2'\n")
    };
    let files = [("a.py", &*module("a")), ("b.py", &*module("b"))];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    let run = || test(&project, &mesh, "-j1 pytest -- --doctest-modules");
    assert_eq!(run().ran().len(), 4);
    project.edit(r"sed -i 's/return 1/\n return 3/' b.py");
    let done = run();
    assert_eq!(
        (done.ran(), done.failed()),
        (vec!["b.py::b.b", "b.py::b.other"], vec!["b.py::b.b"])
    );
    project.edit("sed -i 's/>>> 2/>>> 33/' a.py");
    assert_eq!(run().failed(), ["a.py::a.other", "b.py::b.b"]);
}

#[test]
fn seeded_edits_give_the_verdicts_of_plain_runs() {
    if !has_pytest() {
        return;
    }
    let project = Project::own("edited-suite");
    let mut check =
        in_environment(&project, concat!(env!("CARGO_MANIFEST_DIR"), "/extended/edits"));
    check.env("MESH", binary()).args(["verdicts", ".", "--count=12"]);
    check.envs(std::env::var_os("MESH_TESTS_SEED").map(|it| ("MESH_TESTS_SEED", it)));
    let output = finished(check.output().unwrap()).ok();
    assert!(output.contains("12 edits") && output.contains(" 0 differ"), "{output}");
}
