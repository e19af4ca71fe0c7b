//! Files cannot exhaust the memory, control a terminal, or put formulas into tables.

use std::process::Command;

use mesh_simulations::experiment::{Inventory, write_hosts, write_tasks};
use rustix::process::{Resource, Rlimit, setrlimit};

use super::*;

#[test]
fn names_stay_text() {
    let names = ["=1+1", " @SUM(A1)", "a;-b", "-1", "\u{1b}[31m\n"];
    let task = |name| {
        serde_json::json!({ "name": name, "category": "+x", "runtime": 1, "\u{9b}2J\n": 1 })
            .to_string()
    };
    let settings = [WORKFLOW, "platform.hosts.0.name='=h'"];
    let scenario = read(wfformat(&names.map(task).join(",")), &settings).unwrap();
    assert_warns(&scenario, &["not modelled: \\u009b2J\\u000a"]);

    let (mut tasks, mut hosts) = (Vec::new(), Vec::new());
    let graph = scenario.workload.build(1).unwrap();
    write_tasks(&mut tasks, &graph, &scenario.run(1).unwrap()).unwrap();
    write_hosts(&mut hosts, &scenario.platform, 1).unwrap();
    let column = |table: &[u8], name: &str| {
        let mut reader = csv::Reader::from_reader(table);
        let at = reader.headers().unwrap().iter().position(|it| it == name).unwrap();
        Vec::from_iter(reader.records().map(|row| row.unwrap()[at].to_owned()))
    };
    assert_eq!(
        column(&tasks, "name"),
        ["'=1+1", "' @SUM(A1)", "a;'-b", "-1", "\\u001b[31m\\u000a"]
    );
    assert_eq!(column(&tasks, "class"), ["'+x"; 5]);
    assert_eq!([column(&hosts, "name"), column(&hosts, "group")], [["'=h 0", "'=h 1"], ["'=h"; 2]]);
    assert_refused(&[WORKFLOW], &[("digraph { \"\u{1b}c\" }", "node \\u001bc: size")]);
}

/// Variable that tells the test below that it runs in a process of its own.
const IS_CHILD: &str = "MESH_TEST_LIMITED_MEMORY";

#[test]
fn files_that_exceed_the_memory_are_refused() {
    if std::env::var_os(IS_CHILD).is_none() {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "files::untrusted::files_that_exceed_the_memory_are_refused"]);
        // Further arenas would reserve address space that no table uses.
        let output = command.env(IS_CHILD, "1").env("MALLOC_ARENA_MAX", "1").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(output.status.success() && printed.contains("1 passed"), "{output:?}");
    }
    setrlimit(Resource::As, Rlimit { current: Some(300 << 20), maximum: Some(300 << 20) }).unwrap();
    let nodes: String = (0..2_800).map(|node| format!("{node} ")).collect();
    let square = format!("digraph {{ node [size=1] {{{nodes}}} -> {{{nodes}}} }}");
    let old = r#"{"schemaVersion": "1.4", "workflow": {"tasks": ["#;
    let cases: [(&[&str], [&str; 3]); 13] = [
        (&[JOBS], [r#"{"jobs": [], "profiles": {"a": {"com": ["#, "0,", "0]}}}"]),
        (&[JOBS], [r#"{"profiles": {}, "jobs": [{"other": ["#, "[0],", "0]}]}"]),
        (&[JOBS], ["", "1 ", ""]),
        (&[WORKFLOW], [old, "{},", "{}]}}"]),
        (&[WORKFLOW], [old, r#"{"":0,"files":[{}]},"#, "{}]}}"]),
        (&[WORKFLOW], [r#"{"schemaVersion": "1.4", "workflow": ""#, "\u{7f}", "\"}"]),
        (&[WORKFLOW], ["<adag>", "<a/>", "</adag>"]),
        (&[WORKFLOW], [&square, " ", ""]),
        (&[PLATFORM], ["<platform version='4' a='", "\u{7f}", "'/>"]),
        (&OUTAGES, ["node,start,end\n", ",", "a"]),
        (&OUTAGES, ["node,start,end\n", "a,1,2\n", ""]),
        (&OUTAGES, ["0 1\n", "1 ", ""]),
        (
            &["workload={kind = 'recording', file = 'input'}"],
            ["kind,source,output,cpu_s,max_rss_kib\n", "a,b,c,1,1\n", ""],
        ),
    ];
    for (settings, [start, middle, end]) in cases {
        let input = [start, &middle.repeat((10 << 20) / middle.len()), end].concat();
        let error = read(input, settings).err().unwrap_or_else(|| panic!("read: {middle}"));
        let is_clear =
            ["more than is available", "longer than 1 MiB"].iter().any(|it| error.contains(it));
        assert!(is_clear && error.len() < 1_000, "{middle}: {error:.1000}");
    }
    let long_name = format!("digraph {{ {} [size=1] }}", "a".repeat(100_000));
    let copies = read(long_name, &[WORKFLOW, "workload.arrivals={count = 9999, every = 1}"]);
    assert!(Inventory::new(&copies.unwrap(), 1).is_err());
}
