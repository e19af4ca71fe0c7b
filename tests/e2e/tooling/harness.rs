//! Tests of the harness and of the scripts of `tests/run`: each must fail where a green run would mean nothing.

use std::fs;
use std::path::Path;
use std::process::Command;

use mesh_tests::Exception::{self, Local, NoThunks, OnlyFailures, Watched, WatchedWithoutReuse};
use mesh_tests::{BuildMode, Finished, Trial, finished};

const COMPILE: &str = "gcc -c ok.c -o out";

#[track_caller]
fn assert_rejected(trial: &Trial, mode: BuildMode, why: &str) {
    let error = trial.compare_in(mode).expect_err(why);
    assert!(error.lines().next().unwrap().contains(why), "{error}");
}

#[test]
fn a_trial_fails_if_nothing_is_cached() {
    let trial = Trial::recipe(COMPILE);
    for mode in [BuildMode::Lazy, BuildMode::Eager] {
        trial.compare_in(mode).unwrap();
        assert_rejected(&trial.clone().set("MESH_RECACHE", "1"), mode, "ran again");
    }
}

/// mesh runs a call with other resource limits than its own as if it were absent.
#[test]
fn a_trial_fails_if_calls_run_plainly() {
    let plainly = "ulimit -t 1000; gcc -c main.c";
    for exceptions in [&[][..], &[Exception::Random]] {
        let all = Trial::recipe(plainly).except(exceptions);
        assert_rejected(&all, BuildMode::Lazy, "no thunk ran");
    }
    let one = Trial::recipe(&format!("{COMPILE}\n{plainly}"));
    assert_rejected(&one, BuildMode::Eager, "`gcc -c main.c` ran locally");
    one.except(&[Local("resource limits")]).compare_in(BuildMode::Eager).unwrap();
}

#[test]
fn a_trial_fails_if_a_call_is_only_watched() {
    let trial = Trial::recipe(&format!("{COMPILE}; m4 ok.c > copy"));
    assert_rejected(&trial.mesh_option("--watch=m4"), BuildMode::Eager, "a call was watched");
}

#[test]
fn a_trial_fails_if_its_exception_does_not_occur() {
    for (exception, why) in [
        (Local("resource limits"), "no call had that reason"),
        (NoThunks, "there are thunks"),
        (OnlyFailures, "a thunk succeeded"),
        (Watched, "no watched call was reused"),
        (WatchedWithoutReuse, "no call was watched"),
    ] {
        assert_rejected(&Trial::recipe(COMPILE).except(&[exception]), BuildMode::Eager, why);
    }
}

/// Runs a script of `tests/suite` with this list and these lines of input.
fn script(name: &str, list: &str, input: &str, is_ci: bool) -> Finished {
    let place = tempfile::tempdir().unwrap();
    let [list_path, input_path] = ["list", "input"].map(|name| place.path().join(name));
    fs::write(&list_path, list).unwrap();
    fs::write(&input_path, input).unwrap();
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("suite").join(name));
    command.arg(list_path).env("CI", is_ci.to_string()).stdin(fs::File::open(input_path).unwrap());
    finished(command.output().unwrap())
}

const NAMES: &str =
    "a::one::lazy\na::one::eager\na::two::lazy\na::two::eager\nb::long\nb::longer\n";

#[test]
fn the_core_has_all_tests_that_are_not_listed() {
    let list = "# Long tests.\n\nb:: long\na::\n  # A comment.\n  two\n";
    for is_ci in [false, true] {
        let core = script("select-core", list, NAMES, is_ci).ok();
        assert_eq!(core, "a::one::lazy\na::one::eager\nb::longer");
    }
}

#[test]
fn the_core_lacks_no_kind_of_test_and_its_list_has_no_dead_entry() {
    for (list, why) in [
        ("b:: long renamed", "b::renamed is no test"),
        ("b:: long longer", "the core needs a test of b"),
        ("a:: one::eager two", "the core needs a test of a in eager mode"),
    ] {
        let refused = script("select-core", list, NAMES, false);
        assert!(refused.code == Some(1) && refused.stderr.contains(why), "{list}: {refused:?}");
    }
}

#[test]
fn each_skipped_test_is_counted_and_ci_refuses_unexpected_ones() {
    let skips = "a::one: no root\na::two: no root\na::two: no java\na::two: no java\n";
    let listed = "skipped: a::one: no root\nskipped: a::two: no java\nskipped: a::two: no root\n";
    assert_eq!(script("count-skips", "", skips, false).ok(), format!("{listed}skipped tests: 2"));
    assert_eq!(script("count-skips", "", "", true).ok(), "skipped tests: 0");
    script("count-skips", "a::.*: no (root|java)\n", skips, true).ok();

    let refused = script("count-skips", "# Why.\n\n.*: no root\na::one: no java\n", skips, true);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.ends_with(":\na::two: no java\n"), "{refused:?}");
}

#[test]
fn each_test_gets_the_first_tier_that_matches_and_no_pattern_is_dead() {
    let tests = "a::one\tnode\na::two\tnode\na::one\tnode/watch\n";
    let list = "# Why.\nload node/a::o\ntools\n  node/a\nbasic *\n";
    assert_eq!(
        script("select-tiers", list, tests, false).ok(),
        "load\ta::one\tnode\ntools\ta::two\tnode\nbasic\ta::one\tnode/watch"
    );
    for (list, why) in [
        ("tools node/a", "node/watch/a::one has no tier"),
        ("basic *\ntools node/a", "node/a decides no test"),
    ] {
        let refused = script("select-tiers", list, tests, false);
        assert!(refused.code == Some(1) && refused.stderr.contains(why), "{list}: {refused:?}");
    }
}

#[test]
fn each_failure_fails_the_basic_tier_and_is_named() {
    let passed = script("run-each", "", "one\t.\ttrue\ntwo\t.\ttrue\n", false).ok();
    assert!(passed.starts_with("2 of 2 tests passed"), "{passed}");
    for program in ["false", "/missing"] {
        let failed = script("run-each", "", &format!("one\t.\t{program}\ntwo\t.\ttrue\n"), false);
        assert_eq!(failed.code, Some(100));
        assert!(failed.stdout.starts_with("failed: ./one\n1 of 2 tests passed"), "{failed:?}");
    }
}
