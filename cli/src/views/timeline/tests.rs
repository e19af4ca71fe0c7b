//! Tests of the logs of builds.

use serde_json::{Value, json};

use super::*;
use crate::journal::Entry;
use crate::journal::saving::Speeds;
use crate::journal::script::{BUILD, Script};
use crate::text::command_line;

fn log(home: &Path) -> TimelineWriter {
    TimelineWriter::new(home.to_owned(), "mesh make", home, std::time::Instant::now())
}

fn states(home: &Path) -> Vec<Value> {
    recent(home).map(|build| json!(build)["state"].clone()).collect()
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
    log(home.path()).finish(Some(0), Totals::default(), &[]);
    assert_eq!(files(home.path()).len(), 0);
    for number in 0..LOGS_MAX + 5 {
        write(home.path(), &format!("{number:014}-1"), &[]);
    }
    log(home.path()).finish(Some(2), Totals { reused: 1, ..Totals::default() }, &[]);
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

#[test]
fn an_abandoned_run_is_no_step_and_not_on_the_critical_path() {
    let home = tempfile::tempdir().unwrap();
    let mut log = log(home.path());
    let mut script = Script::default();
    script.overtaken(30..40);
    let (summary, entries) = script.play(BUILD, &mut Speeds::default());
    for entry in entries {
        let Entry::Run(run) = entry else { panic!("{entry:?}") };
        log.add(&run);
    }
    log.finish(Some(0), Totals::of(&summary), &[]);
    let timeline = Timeline::read(home.path(), &log.id().unwrap()).unwrap();
    let page: Value = serde_json::from_str(&timeline.to_json(str::to_owned)).unwrap();
    let end = &page["build"]["end"];
    assert_eq!(
        json!([end["run"], end["elsewhere"], end["abandoned"], page["critical"]]),
        json!([1, 0, 1, [0]])
    );
    assert_eq!(json!([page["steps"][0][2], page["abandoned"][0][2]]), json!([0, 1]));
}

#[test]
fn the_end_of_a_log_of_release_0_2_is_read() {
    let home = tempfile::tempdir().unwrap();
    let end = json!({"elapsed_ms": 9, "code": 0, "run": 4, "elsewhere": 3, "reused": 2, "local": 1, "notes": ["a"]});
    write(home.path(), "1", &[json!({"end": end})]);
    let read = json!(recent(home.path()).next().unwrap());
    end.as_object().unwrap().iter().for_each(|(key, value)| assert_eq!(read["end"][key], *value));
    assert!(read["end"]["saved_ms"].is_null());
}

#[test]
fn a_secret_with_a_quote_is_found_in_a_quoted_word() {
    let redaction =
        Redaction::of([("PASSWORD".to_owned(), "it's-9f3k2x7q".to_owned())].into_iter());
    let line = command_line(["sh", "-c", "login it's-9f3k2x7q"].iter());
    assert_eq!(redaction.apply(&line), "sh -c 'login $PASSWORD'");
}
