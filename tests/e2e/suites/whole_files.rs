//! A verdict is that of `pytest FILE`: the tests of a file keep each other's state, and limits hold for the whole run.

use std::collections::BTreeSet;

use mesh_tests::{MeshHome, TestMesh};

use crate::suites::basics::{pytest_with, test, test_with};

/// Tests that pass only in one process, in their order.
const CHAIN: &str = "import pytest\nSEEN = []\n@pytest.mark.parametrize('n', range(20))\n\
                     def test(n):\n assert len(SEEN) == n\n SEEN.append(n)\n";

#[test]
fn no_option_divides_a_file() {
    let files = [("test_a.py", CHAIN), ("test_b.py", CHAIN)];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    for (line, count) in [("-j8", 40), ("--shard 2/2", 20), ("--repeat 2 --timeout 600", 40)] {
        let done = test(&project, &mesh, &format!("--no-cache {line}"));
        assert_eq!((done.0.code, done.ran().len()), (Some(0), count), "{line}");
    }
}

#[test]
fn a_pass_without_the_rest_of_its_file_is_not_reused() {
    let text = "SEEN = []\ndef test_a(): SEEN.append(1)\ndef test_b(): assert not SEEN\n";
    let (Some(project), mesh) = (pytest_with(&[("test_x.py", text)]), MeshHome::new()) else {
        return;
    };
    for name in ["test_a", "test_b"] {
        test(&project, &mesh, &format!("-f {name}")).0.ok();
    }
    assert_eq!(test(&project, &mesh, "").failed(), ["test_x.py::test_b"]);
}

#[test]
fn a_failure_at_the_end_of_a_process_fails_its_file() {
    let text = "import atexit, os\nSEEN = []\natexit.register(lambda: SEEN[1:] and os._exit(3))\n\
                def test_a(): SEEN.append(1)\ndef test_b(): SEEN.append(1)\n";
    let files = [("test_x.py", text), ("test_y.py", "def test(): pass")];
    let Some(project) = pytest_with(&files) else { return };
    let done = test(&project, &MeshHome::new(), "-j1");
    assert_eq!(done.failed(), ["test_x.py::test_a", "test_x.py::test_b"]);
}

#[test]
fn a_test_after_one_that_timed_out_has_the_state_of_its_file() {
    let text = "import signal\nSEEN = []\ndef test_a(): SEEN.append(1)\n\
                def test_b(): SEEN and signal.pause()\ndef test_c(): assert SEEN\n";
    let Some(project) = pytest_with(&[("test_x.py", text)]) else { return };
    assert_eq!(test(&project, &MeshHome::new(), "--timeout 8").failed(), ["test_x.py::test_b"]);
}

#[test]
fn a_skip_in_a_sandbox_brings_its_whole_file_back() {
    let skips = "import os, pytest\nSEEN = []\ndef test_a(): SEEN.append(1)\n\
                 def test_b():\n if os.path.isdir('/proc/self/root/.mesh'): pytest.skip()\n assert not SEEN\n";
    let marked = "import pytest\n@pytest.mark.skip\ndef test(): pass\n";
    let Some(project) = pytest_with(&[("test_x.py", skips), ("test_y.py", marked)]) else { return };
    let members = TestMesh::on_loopback(2);
    assert_eq!(test(&project, members.home(0), "--remote-only test_x.py").failed().len(), 1);
    let done = test(&project, members.home(0), "--remote-only test_y.py");
    assert_eq!(done.names("worker", "n1"), ["test_y.py::test"]);
}

#[test]
fn the_limits_of_pytest_hold_for_all_files_together() {
    let text =
        "import os, warnings\ndef test():\n warnings.warn('old')\n assert not os.getenv('RED')\n";
    let files = ["test_a.py", "test_b.py", "test_c.py"].map(|name| (name, text));
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    test(&project, &mesh, "-- --max-warnings=3").0.ok();
    assert_eq!(test(&project, &mesh, "-- -o max_warnings=2").0.code, Some(6));
    for (options, count) in [("--maxfail=2", 2), ("-x", 1)] {
        let done = test_with(&project, &mesh, "-j3", &[("RED", "1"), ("PYTEST_ADDOPTS", options)]);
        assert_eq!((done.0.code, done.failed().len()), (Some(1), count));
    }
}

#[test]
fn each_call_has_a_new_hash_seed_unless_the_user_sets_one() {
    let text = "import pytest\n@pytest.mark.parametrize('words', [str(set('abcdefgh'))])\n\
                def test(words): print('hash', hash('a'))\n";
    let (Some(project), mesh) = (pytest_with(&[("test_a.py", text)]), MeshHome::new()) else {
        return;
    };
    let hashes = |variables: &[(&str, &str)]| {
        let said = [(); 2].map(|()| test_with(&project, &mesh, "--no-cache -- -s", variables).0);
        let lines = said.iter().flat_map(|it| it.stderr.lines());
        BTreeSet::from_iter(lines.filter(|it| it.starts_with("hash "))).len()
    };
    assert_eq!([hashes(&[("PYTHONHASHSEED", "7")]), hashes(&[])], [1, 2]);
    assert_eq!(test(&project, &mesh, "-- -s").ran(), [""; 0]);
    // The list of the last call has an id that this one does not find.
    assert_eq!(test(&project, &mesh, "--repeat 1 -- -s").names("verdict", "passed").len(), 1);
}
