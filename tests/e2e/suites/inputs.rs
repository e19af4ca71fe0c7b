//! Only the tests and Python scripts that an edit affects run again.

use mesh_tests::{MeshHome, TestMesh, binary, finished};

use crate::suites::basics::{in_environment, pytest_with, test};

/// New names that nobody reads.
const CLUTTER: &str = "for d in . tests; do touch $d/NOTES.txt $d/.lib.py.swp $d/lib.py~ $d/4913; mkdir $d/.idea; done";

const TOUCH: &str = "find . -type f ! -name '*.pyc' -exec touch -d 2001-02-03 {} +";

const FILES: [(&str, &str); 6] = [
    ("pytest.ini", "[pytest]\npythonpath = .\n"),
    ("lib.py", "X = 1\n"),
    ("data/in", ""),
    ("tests/conftest.py", ""),
    (
        "tests/test_plain.py",
        "import importlib.metadata, inspect, os, lib\n\
         def test_plain():\n import colorsys\n assert os.path.exists('data/in') and inspect.getsource(lib)\n \
         importlib.metadata.version('pytest')\n",
    ),
    (
        "tests/test_time.py",
        "import os\ndef test_time(): assert os.listdir() and os.stat('lib.py')[8] > 1e9\n",
    ),
];

const PLAIN: &str = "tests/test_plain.py::test_plain";
const TIME: &str = "tests/test_time.py::test_time";

#[test]
fn pytest_ignores_times_and_names_that_no_test_uses() {
    let (Some(project), mesh) = (pytest_with(&FILES), MeshHome::new()) else { return };
    project.edit("touch lib.py");
    assert_eq!(test(&project, &mesh, "-j1").0.code, Some(0));
    project.edit(&format!("{CLUTTER}; mkdir notes tests/more; touch unused.py"));
    assert_eq!(test(&project, &mesh, "-j1").ran(), [TIME]);
    project.edit(TOUCH);
    let done = test(&project, &mesh, "-j1");
    assert_eq!((done.ran(), done.failed()), (vec![TIME], vec![TIME]));
}

#[test]
fn pytest_notices_each_new_file_that_matters() {
    let (Some(project), members) = (pytest_with(&FILES), TestMesh::on_loopback(2)) else { return };
    project.edit(
        "printf 'import os\\ndef test_list(): os.listdir(\"tests\")\\n' > tests/test_time.py",
    );
    let after = |edit: &str| {
        project.edit(edit);
        test(&project, members.home(0), "--remote-only -f plain -f new")
    };
    assert_eq!(after(":").names("worker", "n1"), [PLAIN]);
    assert_eq!(after(&format!("{TOUCH}; {CLUTTER}")).ran(), [""; 0]);
    let added = after("echo 'def test(): pass' > tests/test_new.py");
    assert_eq!(added.ran(), ["tests/test_new.py::test", PLAIN]);
    for shadow in ["tests/colorsys.py", "colorsys/__init__.py"] {
        let edit = format!("mkdir -p colorsys; echo 'raise ValueError' > {shadow}");
        assert_eq!(after(&edit).failed(), [PLAIN]);
        assert_eq!(after("rm -r colorsys; rm -f tests/colorsys.py").0.code, Some(0));
    }
    assert_eq!(after("echo 'X = 2' > lib.py").ran(), added.ran());
    let hook = "echo 'def pytest_runtest_call(): assert 0' >";
    assert_eq!(after(&format!("{hook} conftest.py")).failed().len(), 2);
    assert_eq!(after("rm conftest.py").0.code, Some(0));
    let plugin = "mkdir p-1.dist-info; echo 'Name: p' > p-1.dist-info/METADATA; \
                  printf '[pytest11]\\np = p\\n' > p-1.dist-info/entry_points.txt";
    assert_eq!(after(&format!("{hook} p.py; {plugin}")).failed().len(), 2);
    project.edit("rm -r p-1.dist-info");
    for name in ["one", "two"] {
        project.edit(&format!("touch tests/{name}.txt"));
        assert_eq!(test(&project, members.home(0), "--local -f list").ran().len(), 1);
    }
}

#[test]
fn a_python_script_depends_on_its_modules_and_on_its_own_looks() {
    let files = [
        ("main.py", "import lib, tests.m, colorsys\n"),
        (
            "lists.py",
            "import os, lib\nfrom pathlib import Path\nd = Path.cwd(); d.exists(); d.is_dir(); list(d.glob('*'))\n",
        ),
        ("times.py", "import os\nos.stat(os.path.abspath('lib.py'))\nimport lib\n"),
        ("own.py", "import os\nos.stat(__file__)\n"),
        ("lib.py", ""),
        ("tests/__init__.py", ""),
        ("tests/m.py", ""),
    ];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    let lines = ["python3 lists.py", "python3 main.py", "python3 own.py", "python3 times.py"];
    project.edit(&format!("printf '%s\\n' '{}' > list", lines.join("' '")));
    let after = |edit: &str| {
        project.edit(edit);
        Vec::from_iter(test(&project, &mesh, "-j1 lines list").ran().into_iter().map(str::to_owned))
    };
    assert_eq!(after(":"), lines);
    assert_eq!(after(TOUCH), lines[2..]);
    assert_eq!(after(CLUTTER), lines[..1]);
    assert_eq!(after("echo 'X = 1' > tests/m.py"), lines[1..2]);
    assert!(after("touch colorsys.py").contains(&lines[1].to_owned()));
}

#[test]
fn mesh_run_repeats_a_python_script_after_a_touch() {
    let files =
        [("main.py", "import lib, os\nprint(os.getpid())\n"), ("lib.py", ""), ("tests/a", "")];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    let after = |edit: &str| {
        project.edit(edit);
        let mut command = in_environment(&project, binary());
        command.env("MESH_HOME", mesh.home()).args(["run", "--", "python3", "-B", "main.py"]);
        finished(command.output().unwrap()).ok()
    };
    let first = after(":");
    assert_eq!(after(&format!("{TOUCH}; {CLUTTER}")), first);
    assert_ne!(after("echo 'X = 1' > lib.py"), first);
}
