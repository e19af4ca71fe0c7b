//! Settings, statistics and traces know watched commands and tests.

use std::fs;
use std::path::Path;

use mesh_tests::{Finished, MeshHome, TestMesh, finished};
use serde_json::{Value, json};

fn run(mesh: &MeshHome, place: &Path, words: &[&str]) -> Finished {
    finished(mesh.command(words).current_dir(place).output().unwrap())
}

#[test]
fn statistics_count_commands_and_tests() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    fs::write(place.path().join("checks"), "true 1\ntrue 2\ntrue 3\n").unwrap();
    for _ in 0..2 {
        for words in [
            &["run", "--", "sort", "checks"][..],
            &["run", "--", "head", "-c0", "/dev/urandom"],
            &["xargs", "echo", ":::", "a", "b"],
            &["test", "lines", "checks"],
        ] {
            run(&mesh, place.path(), words).ok();
        }
    }
    let totals: Value = serde_json::from_str(&mesh.ok(["stats", "--json"])).unwrap();
    assert_eq!(totals["commands"], json!({"reused": 3, "here": 5, "elsewhere": 0}));
    assert_eq!(totals["tests"], json!({"reused": 3, "here": 3, "elsewhere": 0}));
    let reasons = totals["not_remembered"].as_object().unwrap();
    assert_eq!(Vec::from_iter(reasons.values()), [2], "{reasons:?}");
    assert!(
        mesh.ok(["stats"])
            .contains("commands                   8\n  cached                   3   38 %")
    );
}

#[test]
fn without_slots_other_members_run_the_commands_and_the_trace_names_them() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    let mesh = members.home(0);
    fs::write(mesh.home().join("config.toml"), "[build]\nslots = 0\n").unwrap();
    let done = run(mesh, place.path(), &["run", "--", "echo", "one"]);
    assert!(done.stdout == "one\n" && done.stderr.contains("1 run by n1"), "{done:?}");
    let done = run(mesh, place.path(), &["xargs", "--trace", "t.json", "echo", ":::", "a", "b"]);
    assert!(done.stdout == "a\nb\n" && done.stderr.contains("2 by other members"), "{done:?}");

    let trace: Value =
        serde_json::from_slice(&fs::read(place.path().join("t.json")).unwrap()).unwrap();
    let events = trace["traceEvents"].as_array().unwrap();
    let worker = &events.iter().find(|it| it["args"]["name"] == "n1").unwrap()["pid"];
    let ran = events.iter().filter(|it| it["cat"] == "command" && it["pid"] == *worker);
    let mut names = Vec::from_iter(ran.map(|it| it["name"].as_str().unwrap()));
    names.sort_unstable();
    assert_eq!(names, ["echo a", "echo b"]);

    let done = run(mesh, place.path(), &["xargs", "--trace", "no/t.json", "touch", ":::", "made"]);
    assert!(done.code != Some(0) && !place.path().join("made").exists(), "{done:?}");
}
