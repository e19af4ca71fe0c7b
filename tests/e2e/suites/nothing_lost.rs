//! `mesh test` shows or names all that a plain runner would show or do.

use mesh_tests::{MeshHome, Project, binary, finished, target};

use crate::suites::basics::{pytest_with, test, test_with};

#[test]
fn warnings_prints_and_other_runners_are_shown_also_from_the_cache() {
    let text = "import warnings\nprint('on import')\nwarnings.warn('early')\n\
                def test():\n print('no end', end='')\n warnings.warn('late')\n";
    let files = [("test_a.py", text), ("package.json", r#"{"scripts": {"test": "jest"}}"#)];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    for runs in [1, 0] {
        let done = test(&project, &mesh, "-- -s");
        assert_eq!((done.ran().len(), done.0.stderr.contains("test_a.py: 1")), (runs, false));
        for text in [
            "--- the collection\non import\n",
            "\nno end\n",
            ":3: UserWarning: early",
            ":6: UserWarning: late",
            "-- npm test",
        ] {
            assert_eq!(done.0.stderr.matches(text).count(), 1, "{text}");
        }
    }
    project.edit("rm test_a.py");
    let done = test(&project, &mesh, "").0;
    assert!(done.code == Some(64) && done.stderr.contains("mesh run -- npm test"));
}

#[test]
fn a_test_runs_again_if_its_change_of_a_file_is_gone() {
    let (project, mesh) =
        (Project::made([("list", "echo new > golden\nrm -f stale\n")]), MeshHome::new());
    for _ in 0..2 {
        project.edit("echo old > golden; touch stale");
        test(&project, &mesh, "lines list").0.ok();
        project.edit("grep -q new golden && ! test -e stale");
    }
    assert_eq!(test(&project, &mesh, "-f golden lines list").ran(), [""; 0]);
}

#[test]
fn a_loud_test_has_a_verdict_in_bounded_memory() {
    let project = Project::made([("list", "head -c 400M /dev/zero; echo last words; false\n")]);
    let (mut command, mesh) = (project.command("sh"), MeshHome::new());
    command.args(["-c", "ulimit -d 300000; exec \"$0\" test -j1 lines list"]).arg(binary());
    let done = finished(command.env("MESH_HOME", mesh.home()).output().unwrap());
    assert!(
        done.stderr.contains("1 failed") && done.stdout.contains("last words"),
        "{}",
        done.stderr
    );
}

#[test]
fn the_environment_of_the_project_is_found_and_a_missing_pytest_is_explained() {
    let text = "import sys\ndef test(): assert sys.prefix.endswith('.venv')\n";
    let (Some(project), mesh) = (pytest_with(&[("test_a.py", text)]), MeshHome::new()) else {
        return;
    };
    let own = target().join("pytest").display().to_string();
    project.edit(&format!("ln -s '{own}' .venv; .venv/bin/python -m venv --without-pip .bare"));
    test_with(&project, &mesh, "", &[("PATH", "/usr/bin:/bin")]).0.ok();
    let bare = format!("{}/.bare/bin", project.directory().display());
    let said = test_with(&project, &mesh, "", &[("PATH", &bare)]).0.stderr;
    assert!(said.contains("pip install pytest") && !said.contains("Traceback"));
}

#[test]
fn tests_in_files_whose_names_are_not_utf_8_have_their_verdicts() {
    // The cache of pytest cannot store such names.
    let files = [
        ("test_a.py", "def test(): pass\n"),
        ("pytest.ini", "[pytest]\naddopts = -p no:cacheprovider\n"),
    ];
    let (Some(project), mesh) = (pytest_with(&files), MeshHome::new()) else { return };
    project.edit(r#"b=$(printf '\377'); mkdir d$b; cp test_a.py d$b/test_b.py; echo 'def test(): assert 0' > test_$b.py"#);
    for (edit, counts, code) in [
        (":", "3 tests, 2 passed, 1 failed", 1),
        ("for f in test_?.py; do echo 'def test(): 1' > $f; done", "3 tests, 3 passed", 0),
    ] {
        project.edit(&format!("LC_ALL=C; {edit}"));
        let done = test(&project, &mesh, "").0;
        assert!(done.stderr.contains(counts) && done.code == Some(code), "{done:#?}");
    }
}
