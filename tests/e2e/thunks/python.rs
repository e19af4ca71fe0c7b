//! Runs the tests of the Python package in `cli/python`.

use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_tests::{binary, skip};

#[test]
fn the_tests_of_the_python_package_pass() {
    let apart = ["examples", "labels", "video", "manual", "warm", "secrets", "surroundings"];
    pytest(&apart.map(|it| format!("--ignore=tests/test_{it}.py")).join(" "));
}

#[test]
fn interpreters_stay_warm() {
    pytest("tests/test_warm.py");
}

#[test]
fn calls_keep_their_secrets_and_fit_their_surroundings() {
    pytest("tests/test_secrets.py tests/test_surroundings.py");
}

#[test]
fn the_media_commands_check_their_work() {
    pytest("tests/test_labels.py tests/test_video.py");
}

#[test]
fn the_programs_of_all_manuals_run() {
    pytest("tests/test_manual.py");
}

#[test]
fn the_examples_give_the_results_of_plain_programs() {
    pytest("tests/test_examples.py");
}

/// Returns a Python that has the dependencies of the package. `tests/prepare/python` installs it.
pub(crate) fn python() -> Option<PathBuf> {
    let target = binary().ancestors().nth(2).unwrap().join("python");
    let python = Some(target.join("bin/python")).filter(|it| it.exists());
    if python.is_none() {
        skip::missing(format_args!(
            "{} does not exist: run tests/prepare/python",
            target.display()
        ));
    }
    python
}

fn pytest(selection: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let Some(python) = python() else { return };
    let output = Command::new(python)
        .args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "-rs", "--no-fold-skipped"])
        .args(selection.split(' '))
        .current_dir(root.join("cli/python"))
        .env("MESH", binary())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for line in text.lines().filter_map(|line| line.strip_prefix("SKIPPED ")) {
        let (test, reason) = line.split_once(" - ").unwrap_or((line, "no reason was given"));
        skip::named(test, reason.trim_start_matches("Skipped: "));
    }
}
