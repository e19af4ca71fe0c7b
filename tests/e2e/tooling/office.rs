//! Checks that `tests/measure/office/run` works, without regard to the times.

use std::path::Path;
use std::process::{Command, Stdio};

use mesh_tests::{Finished, binary, finished, skip};
use serde_json::Value;

fn run(arguments: &str) -> Finished {
    let mut command =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("measure/office/run"));
    command.env("MESH", binary()).args(arguments.split(' '));
    finished(command.stdin(Stdio::null()).output().unwrap())
}

/// Returns the figures of one run of the smallest edit, or `None` if this machine cannot run it.
fn figures(arguments: &str) -> Option<Value> {
    let hosts = Command::new("unshare").args(["--net", "--mount", "true"]).output().unwrap();
    if !hosts.status.success() || std::thread::available_parallelism().unwrap().get() < 2 {
        skip::unable("the office needs root and two cores");
        return None;
    }
    let json = run(&format!("--runs 1 --json - {arguments} edit-1")).ok();
    Some(serde_json::from_str(&json).unwrap())
}

#[test]
fn an_edit_runs_one_compile_and_the_link_with_and_without_history() {
    let Some(figures) = figures("--tools local") else { return };
    let runs = figures["runs"].as_array().unwrap();
    assert_eq!(Vec::from_iter(runs.iter().map(|run| &run["has_history"])), [false, true]);
    for run in runs {
        let output = run["output"].as_str().unwrap();
        assert!(run["end"] == "done" && output.contains("2 thunks, 2 run, 0 reused"), "{run}");
    }
}

#[test]
fn an_edit_is_judged_against_the_time_alone() {
    if !Path::new("/dev/net/tun").exists() {
        return skip::unable("the home line needs /dev/net/tun");
    }
    let delay = binary().with_file_name("examples/mesh-tests-delay");
    let arguments = format!("--tools local,mesh --delay {}", delay.display());
    let Some(figures) = figures(&arguments) else { return };
    let runs = figures["runs"].as_array().unwrap();
    assert!(runs.len() == 4 && runs.iter().all(|run| run["end"] != "failed"), "{figures}");
    let goals = figures["verdicts"].as_array().unwrap().iter().map(|it| &it["goal"]);
    assert_eq!(
        Vec::from_iter(goals),
        ["edit-1 without history, against --local", "edit-1 with history, against --local"]
    );
}

#[test]
fn wrong_arguments_are_refused() {
    for (arguments, message) in [
        ("edit-2", "'edit-2' is unknown; allowed: edit-1, "),
        ("--runs 0", "--runs takes 1 to 99"),
        ("--check --tools local,mesh", "--check needs these tools for these cases: local,mesh,d"),
        ("--json missing/file", "missing is no directory"),
    ] {
        let refused = run(arguments);
        assert!(refused.code == Some(2) && refused.stderr.contains(message), "{refused:?}");
    }
}
