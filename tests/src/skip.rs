//! Records tests that this machine cannot run, in whole or in part.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write;

/// Variable with the path of a file that gets a line `TEST: REASON` for each skip. `tests/run` lists them at the
/// end, and compares them with `tests/suite/expected-skips` in CI.
const LIST_VARIABLE: &str = "MESH_TESTS_SKIPPED";

/// Records that the running test is skipped because this machine lacks a feature that the test needs.
pub fn unable(reason: impl Display) {
    // Unlike the name of the thread, the variable is also right in threads and processes that a test starts.
    let test = std::env::var("NEXTEST_TEST_NAME")
        .unwrap_or_else(|_| std::thread::current().name().unwrap_or("a test").to_owned());
    named(&test, reason);
}

/// Records a skipped test of another test runner.
pub fn named(test: &str, reason: impl Display) {
    let line = format!("{test}: {reason}").replace('\n', " ") + "\n";
    eprint!("skipped: {line}");
    let Some(list) = std::env::var_os(LIST_VARIABLE) else { return };
    let mut list = OpenOptions::new().append(true).create(true).open(list).expect("a list opens");
    list.write_all(line.as_bytes()).expect("a line is appended");
}

/// Records that the running test is skipped because something is not installed or not fetched.
///
/// # Panics
/// In CI (`CI=true`), where nothing may be missing.
#[track_caller]
pub fn missing(reason: impl Display) {
    assert!(std::env::var_os("CI").is_none_or(|ci| ci != "true"), "missing in CI: {reason}");
    unable(reason);
}

/// Returns whether a program is installed. Otherwise records a skip, as [`missing`] does.
///
/// # Panics
/// In the tier `basic`, which must not depend on what is installed beside Rust.
#[track_caller]
#[must_use]
pub fn has_program(program: &str) -> bool {
    let is_basic = std::env::var_os("MESH_TESTS_TIER").is_some_and(|tier| tier == "basic");
    assert!(
        !is_basic || program == "rustc",
        "this test needs {program}: give it another tier in tests/suite/tiers"
    );
    let is_there = is_installed(program);
    if !is_there {
        missing(format_args!("{program} is not installed"));
    }
    is_there
}

/// Returns whether there is a program of that name in `PATH`. It records nothing.
pub fn is_installed(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|directory| directory.join(program).is_file())
}
