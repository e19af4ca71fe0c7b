//! Tests of the report's format, and of writing it.

use std::fs;

use serde_json::{Value, json};

use super::*;
use crate::exit;
use crate::journal::saving::Alone;

fn report() -> Report {
    let summary = Summary {
        unfinished: 0,
        tools: BTreeMap::new(),
        thunks: 5,
        executed: 2,
        reused: 2,
        failed: 1,
        reused_thunks: [].into(),
        retried: 3,
        retries: vec![Retry { reason: "no memory".into(), count: 3 }],
        speculated: 1,
        checked: 3,
        wasted: Span::from_us(2_999),
        shares: std::collections::BTreeMap::new(),
        learned: [(None, 1)].into(),
        path_bound: [("-g".to_owned(), 2)].into(),
        watched: 4,
        watched_calls: Vec::new(),
        watched_reused: 3,
        local: 1,
        elapsed: Duration::from_micros(38_200_900),
        work: Span::from_s(50),
        alone: Alone { time: Span::from_s(30), ..Alone::default() },
        parts: Parts { runs: Span::from_us(38_200_900), ..Parts::default() },
        cpu_time: Span::from_us(1_999),
        calls: vec![LocalCall {
            argv: vec!["sed".into(), "s/a/b/".into()],
            reason: "why".into(),
            cause: mesh_events::LocalCause::Unmodelled,
        }],
        ..Summary::default()
    };
    let peer = Peer {
        peer: Some("ab".into()),
        name: None,
        executed: 2,
        busy_ms: 4,
        bytes_in: 5,
        bytes_out: 6,
    };
    let ahead = Ahead { taken_back: true, ended_because: None };
    let build = BuildFacts {
        infer: Duration::from_millis(7),
        bytes: (11, 13),
        ahead,
        idle: Some(IdleCause::Jobs(4)),
    };
    let report = Report::new(&summary, None, vec![peer], Vec::new(), build);
    assert!(report.memory_peak_bytes > 1 << 20);
    Report { memory_peak_bytes: 17, own_cpu_ms: 19, ..report }
}

fn expected() -> Value {
    let mut all = json!({
        "thunks": 5, "executed": 2, "reused": 2, "failed": 1,
        "retried": 3, "retries": [{"reason": "no memory", "count": 3}],
        "learned": [{"peer": null, "count": 1}],
        "speculated": 1, "checked": 3, "wasted_ms": 2,
        "ahead": {"taken_back": true, "ended_because": null},
        "peers": [{"peer": "ab", "name": null, "executed": 2, "busy_ms": 4, "bytes_in": 5, "bytes_out": 6}],
        "machines": 1, "parallelism": 1.31, "work_ms": 50_000, "saved_ms": -8_200,
        "idle": {"cause": "jobs", "hint": "slots idled because the build command ran only 4 commands at once; raise its -j"},
        "sent": [],
        "path_bound": {"-g": 2}, "local_count": 1, "local": [{"argv": ["sed", "s/a/b/"], "reason": "why"}],
        "wall_ms": 38_200, "cpu_ms": 1, "infer_ms": 7, "bytes_in": 11, "bytes_out": 13,
        "memory_peak_bytes": 17, "own_cpu_ms": 19, "watched": 4, "watched_reused": 3,
        "watched_calls": [],
    });
    let more = json!({
        "id": null, "commands": 0, "tests": 0, "elsewhere": 0, "abandoned": 0, "probes": 0,
        "alone_ms": 30_000, "saved_is_lower_bound": false,
        "time_ms": {"runs": 38_200, "abandoned": 0, "transfers": 0, "planning": 0, "waiting": 0, "scripts": 0},
    });
    all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    all
}

fn read(path: &Path) -> Value {
    serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

#[test]
fn a_report_replaces_the_previous_one_atomically() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("report.json");
    fs::write(&path, "an older one").unwrap();
    let old = fs::File::open(&path).unwrap();
    report().write(&path).unwrap();
    assert_eq!(read(&path), expected());
    let before = std::io::read_to_string(old).unwrap();
    assert_eq!(before, "an older one", "an open file keeps the complete old content");
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 1);
}

#[test]
fn a_symbolic_link_or_pipe_is_written_through() {
    let place = tempfile::tempdir().unwrap();
    let (file, link) = (place.path().join("file"), place.path().join("link"));
    fs::write(&file, "").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    report().write(&link).unwrap();
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    assert_eq!(read(&file), expected());

    let pipe = place.path().join("pipe");
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, 0o600.into(), 0)
        .unwrap();
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        move || read(&pipe)
    });
    report().write(&pipe).unwrap();
    assert_eq!(reader.join().unwrap(), expected());
}

#[test]
fn a_missing_directory_is_an_error() {
    let place = tempfile::tempdir().unwrap();
    let error = report().write(&place.path().join("absent/report.json")).unwrap_err();
    assert_eq!(error.code(), exit::NOT_FOUND);
}
