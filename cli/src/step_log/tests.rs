//! Tests of the logs of builds.

use serde_json::{Value, json};

use super::*;

fn log(home: &Path) -> StepLog {
    StepLog::of(home.to_owned(), "mesh make", Redaction::of(std::iter::empty()))
}

fn states(home: &Path) -> Vec<Value> {
    recent(home).iter().map(|build| json!(build)["state"].clone()).collect()
}

/// Writes a log with these lines after the first.
fn write(home: &Path, id: &str, lines: &[Value]) {
    let start = json!({"start": {"command": "mesh make", "directory": "/p", "at_ms": 1}});
    let text: String = [start].iter().chain(lines).map(|line| format!("{line}\n")).collect();
    fs::create_dir_all(home.join(DIRECTORY)).unwrap();
    fs::write(home.join(DIRECTORY).join(id), text).unwrap();
}

fn step(begin: u64, end: u64, machine: usize, after: Option<u32>) -> Value {
    json!({"step": {"text": "cc", "begin": begin, "end": end, "machine": machine, "after": after}})
}

#[test]
fn a_build_without_work_leaves_no_log_and_only_the_latest_logs_stay() {
    let home = tempfile::tempdir().unwrap();
    log(home.path()).finish(Some(0), (0, 0), &[]);
    assert_eq!(files(home.path()).len(), 0);
    for number in 0..LOGS_MAX + 5 {
        write(home.path(), &format!("{number:014}-1"), &[]);
    }
    log(home.path()).finish(Some(2), (1, 0), &[]);
    let states = states(home.path());
    assert_eq!(files(home.path()).len(), LOGS_MAX);
    assert_eq!(states[..2], ["failed", "interrupted"]);
    assert!(!home.path().join(DIRECTORY).join(format!("{:014}-1", 5)).exists());
}

#[test]
fn the_critical_path_is_the_longest_chain_and_parallel_steps_get_rows() {
    let home = tempfile::tempdir().unwrap();
    let steps =
        [step(0, 4, 0, None), step(0, 9, 0, None), step(4, 7, 1, Some(0)), step(7, 11, 0, Some(2))];
    write(home.path(), "1", &[&[json!({"machine": "lab"})], &steps[..]].concat());
    let timeline = Timeline::read(home.path(), "1").unwrap();
    assert_eq!(timeline.critical_path(), [0, 2, 3]);
    let page: Value = serde_json::from_str(&timeline.to_json(str::to_owned)).unwrap();
    assert_eq!(
        page["machines"],
        json!([{"name": "this machine", "rows": 2}, {"name": "lab", "rows": 1}])
    );
    assert_eq!(page["steps"][3], json!([7, 11, 0, 0, "cc", null]));
}

#[test]
fn damaged_logs() {
    let home = tempfile::tempdir().unwrap();
    let lines = [
        json!({"machine": "lab"}),
        step(5, 3, 7, Some(0)),
        step(4, 7, 1, Some(0)),
        json!({"end": {}}),
    ];
    write(home.path(), "1", &lines);
    let path = home.path().join(DIRECTORY).join("1");
    mesh_tests::Fuzz::new("step-log").with([fs::read(&path).unwrap()]).run(|bytes| {
        fs::write(&path, bytes).unwrap();
        Timeline::read(home.path(), "1").map(|it| it.to_json(str::to_owned)).is_some()
    });
    assert!(Timeline::read(home.path(), "../timelines/1").is_none());
}

#[test]
fn likely_secrets_are_removed_from_commands() {
    let variables = [("API_TOKEN", "correct-horse"), ("LANG", "en_US.UTF-8")];
    let redaction = Redaction::of(
        variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let text = redaction
        .apply("curl -u me:correct-horse\x1b\u{202e}en_US.UTF-8 DB_PASSWORD=hunter2 CC=gcc");
    assert_eq!(text, "curl -u me:$API_TOKEN  en_US.UTF-8 DB_PASSWORD=… CC=gcc");
}
