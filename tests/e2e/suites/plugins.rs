//! Suites with the usual plugins of pytest run on other members, and are reused after an edit.

use mesh_tests::{MeshHome, Project, TestMesh, finished, target};

use crate::suites::basics::{Tested, in_environment, pytest_with, test, test_with};

const LIBRARY: &str = "def one():\n return 1\ndef two():\n return 2\n";
const OTHER: &str = "import lib\ndef test(): assert lib.two()\n";

/// Other tests would only be slower with these plugins, so they are not in their environment.
fn plugins() -> String {
    format!("{}/pytest/lib/python-plugins/site-packages", target().display())
}

fn with_plugins(project: &Project, mesh: &MeshHome, line: &str) -> Tested {
    test_with(project, mesh, line, &[("PYTHONPATH", &plugins())])
}

#[test]
fn tests_with_hypothesis_snapshots_asyncio_and_django_travel_and_are_reused() {
    let text = "import hypothesis, lib, pytest\n\
        @hypothesis.settings(deadline=None, suppress_health_check=list(hypothesis.HealthCheck))\n\
        @hypothesis.given(hypothesis.strategies.integers())\ndef test_any(n): assert n * lib.one() == n\n\
        def test_snapshot(snapshot): assert lib.one() == snapshot\n\
        @pytest.mark.asyncio\nasync def test_async(): assert lib.one() == 1\n\
        def test_database(django_user_model): assert django_user_model.objects.create().id == lib.one()\n";
    let settings = "INSTALLED_APPS = ['django.contrib.auth', 'django.contrib.contenttypes']\n\
                    DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3'}}\n";
    let options = "[pytest]\npythonpath = .\nDJANGO_SETTINGS_MODULE = settings\n";
    let files = [
        ("lib.py", LIBRARY),
        ("test_a.py", text),
        ("test_b.py", OTHER),
        ("settings.py", settings),
        ("pytest.ini", options),
    ];
    let (Some(project), members) = (pytest_with(&files), TestMesh::on_loopback(2)) else { return };
    let mut plain = in_environment(&project, "pytest");
    finished(plain.env("PYTHONPATH", plugins()).arg("--snapshot-update").output().unwrap()).ok();
    let first = with_plugins(&project, members.home(0), "--remote-only");
    assert_eq!((first.0.code, first.names("worker", "n1").len()), (Some(0), 5));
    let after = |edit| {
        project.edit(edit);
        with_plugins(&project, members.home(0), "--local -j1")
    };
    assert_eq!(after("sed -i s/2/22/ lib.py").ran(), ["test_b.py::test"]);
    assert_eq!(after("sed -i 's/== snapshot/== 1/' test_a.py").failed(), ["(whole suite)"]);
    assert_eq!(after("sed -i s/1/33/ lib.py").failed().len(), 4);
}

#[test]
fn libraries_that_set_the_clock_work() {
    let text = "import datetime, freezegun, pytest, time, time_machine\n\
        @pytest.mark.parametrize('at', [time_machine.travel, freezegun.freeze_time])\ndef test(at):\n \
        with at('2001-02-03 12:00'): assert datetime.date.today().year == datetime.datetime.now().year == time.gmtime()[0] == 2001\n \
        assert datetime.datetime.now().year > 2001 and time.time() > 1e9\n";
    let (Some(project), mesh) = (pytest_with(&[("test_a.py", text)]), MeshHome::new()) else {
        return;
    };
    let done = with_plugins(&project, &mesh, "--local");
    assert_eq!((done.0.code, done.ran().len()), (Some(0), 2), "{:?}", done.0);
}

#[test]
fn reused_coverage_has_the_lines_of_the_edited_source() {
    let first = "import lib\ndef test(): assert lib.one()\n";
    let library = format!("{LIBRARY}def never():\n return 3\n");
    let files = [("lib.py", &*library), ("test_a.py", first), ("test_b.py", OTHER)];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    for (edit, runs, missing) in [
        (":", 2, "83%   6\n"),
        ("sed -i '4i\\ str()' lib.py", 1, "86%   7\n"),
        ("sed -i '2i\\ str()' lib.py", 2, "88%   8\n"),
    ] {
        project.edit(edit);
        let done = test(&project, &mesh, "-j1 -- --cov=lib --cov-report=term-missing");
        assert_eq!((done.ran().len(), done.0.stderr.contains(missing)), (runs, true), "{edit}");
    }
}
