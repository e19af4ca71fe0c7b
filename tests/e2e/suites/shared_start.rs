//! Files of pytest share their collection. They run in copies of its process, unless those would share more. Each then
//! has a collection of its own.

use std::collections::BTreeSet;
use std::fs;

use mesh_tests::{MeshHome, Project};

use crate::suites::basics::{pytest_with, test};

/// A test that notes which import of the package it has seen, and its process.
const NOTING: &str =
    "import os, pkg\ndef test(): pkg.check(); print(pkg.AT, os.getpid(), file=open('seen', 'a'))\n";

/// Returns a project with four such files, and with more in its package.
fn project(more: &str, others: &[(&str, &str)]) -> Option<Project> {
    let package = format!("import os, time\nAT = time.monotonic_ns()\ndef check(): pass\n{more}\n");
    let files = ["test_a.py", "test_b.py", "test_c.py", "test_d.py"].map(|name| (name, NOTING));
    pytest_with(&[&files[..], &[("pkg.py", &package)], others].concat())
}

/// Runs all tests, which have to pass in processes of their own, and returns the number of imports.
fn imports(project: &Project) -> usize {
    test(project, &MeshHome::new(), "-j1").0.ok();
    let seen = fs::read_to_string(project.directory().join("seen")).unwrap();
    assert_eq!(BTreeSet::from_iter(seen.lines()).len(), 4);
    BTreeSet::from_iter(seen.lines().map(|it| it.split(' ').next())).len()
}

#[test]
fn files_import_their_package_once_and_after_their_conftest() {
    let conftest = [("conftest.py", "import os\nos.environ['SET'] = '1'\n")];
    let Some(project) = project("assert os.environ['SET']", &conftest) else { return };
    assert_eq!(imports(&project), 1);
}

#[test]
fn each_file_finds_the_seed_and_the_streams_of_the_start() {
    let conftest = [("conftest.py", "import random\nrandom.seed(42)\n")];
    let more = "import random, sys\nOUT = sys.stdout\n\
                def check(): assert OUT is sys.stdout and random.getstate() == random.Random(42).getstate()";
    let Some(project) = project(more, &conftest) else { return };
    assert_eq!(imports(&project), 1);
}

#[test]
fn a_package_that_the_project_hides_stays_hidden() {
    let text = "try: import hidden\nexcept ImportError: hidden = None\ndef test(): assert hidden is None\n";
    let conftest = "import sys\nsys.modules['hidden'] = None\n";
    let files =
        [("conftest.py", conftest), ("hidden.py", ""), ("test_a.py", text), ("test_b.py", text)];
    let Some(project) = pytest_with(&files) else { return };
    assert_eq!(test(&project, &MeshHome::new(), "-j1").names("verdict", "passed").len(), 2);
}

#[test]
fn a_file_can_prepare_its_import() {
    let text = "import os\nos.environ['SET'] = '1'\nimport pkg\ndef test(): assert pkg.SET\n";
    let Some(project) = project("SET = os.getenv('SET')", &[("test_0.py", text)]) else { return };
    assert_eq!(imports(&project), 1);
}

#[test]
fn a_process_that_owns_more_than_its_memory_is_not_copied() {
    for more in [
        "import threading\nthread = threading.Thread(target=time.sleep, args=[600], daemon=True)\n\
         thread.start()\ndef check(): assert thread.is_alive()",
        "FILE = open(__file__)",
        "import socket\nPAIR = socket.socketpair()",
        "import mmap\nSHARED = mmap.mmap(-1, 1)",
        "PID = os.getpid()\ndef check(): assert PID == os.getpid()",
        "import tempfile\nplace = tempfile.TemporaryDirectory()\ndef check(): os.listdir(place.name)",
    ] {
        let Some(project) = project(more, &[]) else { return };
        assert_eq!(imports(&project), 4, "{more}");
    }
}

#[test]
fn an_edit_of_a_shared_module_runs_all_its_files_again() {
    let text = "import pkg, own\ndef test(): pkg.check()\n";
    let files = [("pkg.py", "def check(): pass\n"), ("test_0.py", text), ("own.py", "")];
    let others =
        ["test_a.py", "test_b.py"].map(|name| (name, "import pkg\ndef test(): pkg.check()\n"));
    let (Some(project), mesh) = (pytest_with(&[&files[..], &others].concat()), MeshHome::new())
    else {
        return;
    };
    assert_eq!(test(&project, &mesh, "-j1").ran().len(), 3);
    project.edit("echo 'import pkg; pkg.check = None' > own.py");
    assert_eq!(test(&project, &mesh, "-j1").failed().len(), 3);
    project.edit(": > own.py");
    assert_eq!(test(&project, &mesh, "-j1").ran(), [""; 0]);
    project.edit("echo 'def check(): assert False' > pkg.py");
    assert_eq!(test(&project, &mesh, "-j1").failed().len(), 3);
}
