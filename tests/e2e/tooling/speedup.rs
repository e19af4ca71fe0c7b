//! Checks that `tests/measure/speedup/run` works, without regard to the times.

use std::path::Path;
use std::process::{Command, Stdio};

use mesh_tests::{Finished, binary, finished, skip};
use serde_json::Value;

fn run(arguments: &str, place: &Path) -> Finished {
    let mut command =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("measure/speedup/run"));
    command.arg("--mesh").arg(binary()).args(arguments.split(' ')).current_dir(place);
    finished(command.stdin(Stdio::null()).output().unwrap())
}

/// Returns the results of small builds, or `None` if this machine cannot run them.
fn results(arguments: &str) -> Option<Vec<Value>> {
    let hosts = Command::new("unshare").args(["--net", "--mount", "true"]).output().unwrap();
    if !hosts.status.success() {
        skip::unable("only root can create the hosts of the benchmark");
        return None;
    }
    let place = tempfile::tempdir().unwrap();
    let all = format!("--slots 4 --seconds 0.3 --json all.json --plot all.svg {arguments}");
    let table = run(&all, place.path()).ok();
    let read = |name| std::fs::read_to_string(place.path().join(name)).unwrap();
    let (json, plot) = (read("all.json"), read("all.svg"));
    for text in [&table, &json, &plot] {
        assert!(text.contains("Compiles are emulated"), "{text}");
    }
    let json: Value = serde_json::from_str(&json).unwrap();
    let results = json["results"].as_array().unwrap().clone();
    for result in &results {
        let closing = result["closing"].to_string();
        assert!(result["compiles"] == 8 && result["is_stopped"] == false, "{result}");
        assert!(closing.contains(" 0 reused, ") && !closing.contains("failed"), "{result}");
    }
    Some(results)
}

#[test]
fn emulated_compiles_are_thunks() {
    let Some(results) = results("--ways mesh-j flat") else { return };
    let [flat] = &results[..] else { panic!("{results:?}") };
    let closing = flat["closing"].to_string();
    assert!(closing.contains("9 thunks, 9 run, ") && closing.contains(" 0 local, "), "{flat}");
    assert!((flat["work_s"].as_f64().unwrap() - 2.4).abs() < 1e-9, "{flat}");
}

#[test]
fn all_generated_projects_can_be_built() {
    if !["automake", "cmake", "ninja", "meson"].into_iter().all(skip::has_program) {
        return;
    }
    let projects = "generated recipes recursive kbuild automake cmake-make cmake-ninja meson cargo";
    let Some(results) = results(&format!("--ways mesh {projects}")) else { return };
    let built = results.iter().map(|result| result["project"].as_str().unwrap());
    assert_eq!(Vec::from_iter(built).join(" "), projects);
}

#[test]
fn wrong_arguments_are_refused() {
    for (arguments, message) in [
        ("round", "'round' is unknown; allowed: flat, "),
        ("--slots 8,x", "--slots takes numbers from 3 to 1024"),
        ("--seconds nan", "invalid positive value"),
        ("--headline flat", "--headline chooses its own builds"),
        ("--json missing/file", "missing is no directory"),
    ] {
        let refused = run(arguments, tempfile::tempdir().unwrap().path());
        assert!(refused.code == Some(2) && refused.stderr.contains(message), "{refused:?}");
    }
}
