//! Passes that are not reused although no file has changed: lucky ones, and those that depend on the date.

use mesh_tests::{MeshHome, Project};

use crate::suites::basics::{pytest_with, test, test_with};

#[test]
fn a_test_that_has_failed_with_these_inputs_runs_in_every_call() {
    let line = "grep -q . data && test $(od -An -N1 -tu1 /dev/urandom) -lt 128";
    let (project, mesh) = (Project::made([("list", line), ("data", "1")]), MeshHome::new());
    let run = |options: &str| test(&project, &mesh, &format!("{options} lines list"));
    while run("--no-cache").failed().is_empty() {}
    let never_rests = || {
        let mut passes = 0;
        while passes < 3 {
            let done = run("");
            assert_eq!(done.ran(), [line]);
            passes += done.names("verdict", "passed").len();
        }
    };
    never_rests();
    project.edit("echo 2 > data");
    run("");
    project.edit("printf 1 > data");
    never_rests();
}

#[test]
fn an_edit_that_mends_a_test_makes_it_reusable_again() {
    let files = [
        ("lib.py", "def f(): return 0\n"),
        ("test_a.py", "import lib\ndef test(): assert lib.f()\n"),
    ];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    assert_eq!(test(&project, &mesh, "").failed().len(), 1);
    project.edit("sed -i s/0/11/ lib.py");
    assert_eq!([(); 2].map(|()| test(&project, &mesh, "").ran().len()), [1, 0]);
}

#[test]
fn a_test_of_pytest_runs_in_every_call_if_the_project_asks_for_the_date() {
    let library = "import dataclasses, datetime, logging\nfrom time import time as clock\n\
                   @dataclasses.dataclass\nclass Order:\n at: object = dataclasses.field(default_factory=datetime.datetime.now)\n\
                   def stamp(): return clock()\n";
    let bodies = [
        ("child", "subprocess.check_call([sys.executable, 'script.py'])"),
        ("factory", "lib.Order()"),
        ("imported", "pass\nAT = time.gmtime()"),
        ("library", "lib.stamp()"),
        ("now", "datetime.datetime.now(datetime.timezone.utc)"),
        ("sql", "import sqlite3; sqlite3.connect(':memory:').execute(\"select date('now')\")"),
        ("today", "datetime.date.today()"),
        ("z_duration", "time.sleep(time.monotonic() * 0); time.gmtime(0)"),
        ("z_given", "lib.Order(datetime.date(2001, 2, 3).strftime('%Y'))"),
        ("z_log", "lib.logging.warning('a')"),
    ];
    let files = [("lib.py", library), ("script.py", "import time; time.time()")];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    for (name, body) in bodies {
        let text = format!("import datetime, subprocess, sys, time, lib\ndef test(): {body}\n");
        std::fs::write(project.directory().join(format!("test_{name}.py")), text).unwrap();
    }
    test(&project, &mesh, "-j1").0.ok();
    let done = test(&project, &mesh, "-j1");
    let dated = bodies[..7].iter().map(|(name, _)| format!("test_{name}.py::test"));
    assert_eq!(done.ran(), Vec::from_iter(dated));
    assert!(done.0.stderr.contains("lib.py asks for the date"));
}

#[test]
fn scripts_and_programs_that_ask_for_the_date_run_in_every_call() {
    let lines =
        ["./dated", "bash -c 'echo $EPOCHSECONDS'", "perl dated.pl", "./plain", "perl plain.pl"];
    let files = [
        ("a.c", "#include <time.h>\nint main(void) { return !(VALUE); }\n"),
        ("dated.pl", "print scalar localtime"),
        ("plain.pl", "print 1"),
        ("list", &lines.join("\n")),
    ];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    project.edit("cc '-DVALUE=time(0)' a.c -o dated; cc -DVALUE=1 a.c -o plain");
    test(&project, &mesh, "lines list").0.ok();
    assert_eq!(test(&project, &mesh, "lines list").ran(), lines[..3]);
}

#[test]
fn every_way_to_ask_for_a_variable_makes_it_count() {
    let bodies = [
        ("del", "del os.environ['SHOP_AREA']"),
        ("delenv", "monkeypatch.delenv('SHOP_AREA')"),
        ("in", "assert 'SHOP_AREA' in os.environ"),
        ("pop", "os.environ.pop('SHOP_AREA')"),
        (
            "prepend",
            "monkeypatch.setenv('SHOP_AREA', 'a', prepend=':'); assert os.getenv('SHOP_AREA') != 'a'",
        ),
    ];
    let Some(project) = pytest_with(&[("test_other.py", "def test(): pass")]) else { return };
    for (name, body) in bodies {
        let text = format!("import os\ndef test(monkeypatch): {body}\n");
        std::fs::write(project.directory().join(format!("test_{name}.py")), text).unwrap();
    }
    let mesh = MeshHome::new();
    test_with(&project, &mesh, "-j1", &[("SHOP_AREA", "north")]).0.ok();
    let done = test(&project, &mesh, "-j1");
    assert_eq!((done.ran().len(), done.failed().len()), (5, 5));
}
