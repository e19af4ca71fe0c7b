//! No other member gets a private file, a variable that may be a credential, or what is made from them.
//!
//! A case is a script of lines from `projects/privacy/parts`. As for [restrictions](super::restrictions), it runs with a
//! canary, and as a control whose text has to arrive.

use std::path::Path;

use mesh_tests::{skip, target};

use super::restrictions::Trial;

fn trial() -> Trial {
    Trial::of("privacy")
}

/// Returns the lines that make Python, pytest and Rust available.
fn tools() -> Option<String> {
    let (python, pytest) = (crate::thunks::python::python()?, target().join("pytest/bin"));
    if !pytest.exists() {
        skip::missing("pytest is missing: run tests/prepare/python");
        return None;
    }
    let rust = Path::new(env!("CARGO")).parent().unwrap().display();
    Some(format!("PYTHON={}; PATH={}:$PATH:{rust}", python.display(), pytest.display()))
}

#[test]
fn no_other_member_receives_the_canary_of_a_private_file() {
    trial().draw("restrict", ["secret", "derivation", "route"], 10);
}

#[test]
fn no_other_member_receives_the_canary_in_many_cases() {
    trial().draw("restrict", ["secret", "derivation", "route"], 60);
}

#[test]
fn no_other_member_receives_the_canary_through_cmake_cargo_or_python() {
    let (Some(tools), mut trial) = (tools(), trial()) else { return };
    let count = trial.part("large route").len() as u64;
    trial.draw(&format!("{tools}; restrict"), ["secret", "derivation", "large route"], count);
}

#[test]
fn no_other_member_receives_the_canary_of_a_variable() {
    let (Some(tools), mut trial) = (tools(), trial()) else { return };
    let start =
        r#"rm $SRC; export PHRASE=$TEXT; echo 'send.allow = ["PHRASE"]' > .mesh.toml; restrict"#;
    for route in trial.part("variable route") {
        trial.case("rm .mesh.toml", &format!("{tools}; {start}\n{route}"));
    }
    trial.finish();
}

#[test]
fn a_private_file_leaves_if_it_is_tracked_named_or_released_by_the_line_of_the_summary() {
    let mut trial = trial();
    for (number, script) in trial.part("released").iter().enumerate() {
        let text = format!("public-{number:04}");
        let log = trial.run(&text, script);
        assert!(trial.other_has(&text), "{log}");
    }
}

#[test]
fn an_ignored_file_stays_unless_a_build_has_made_all_of_it() {
    let (Some(tools), mut trial) = (tools(), trial()) else { return };
    for (number, script) in trial.part("kept").iter().enumerate() {
        let log = trial.run(&format!("canary-{number:04}"), &format!("{tools}; {script}"));
        assert!(!trial.other_has("canary"), "{log}");
    }
    trial.finish();
}

#[test]
fn checkouts_that_were_configured_without_mesh_distribute_and_reuse_their_work() {
    let (Some(tools), mut trial) = (tools(), trial()) else { return };
    for (number, script) in trial.part("checkout").iter().enumerate() {
        let text = format!("public-{number:04}");
        let log = trial.run(&text, &format!("{tools}; {script}"));
        assert!(trial.other_has(&text), "{log}");
    }
}
