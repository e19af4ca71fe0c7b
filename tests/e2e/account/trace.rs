//! Traces of `mesh build --trace`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use mesh_tests::{MeshHome, Project, binary};
use serde_json::Value;

use crate::scheduling::leasing::Cluster;

/// Returns the events of one category.
fn of<'a>(trace: &'a Value, category: &str) -> Vec<&'a Value> {
    let events = trace["traceEvents"].as_array().unwrap();
    events.iter().filter(|event| event["cat"] == category).collect()
}

fn positions(run: &Value, key: &str) -> BTreeSet<u64> {
    run["args"][key].as_array().unwrap().iter().map(|position| position.as_u64().unwrap()).collect()
}

fn number(event: &Value, key: &str) -> u64 {
    event[key].as_u64().unwrap_or_else(|| panic!("no {key} in {event}"))
}

fn end(run: &Value) -> u64 {
    number(run, "ts") + number(run, "dur")
}

/// Runs a build with these options, and returns its trace.
fn traced(project: &Project, mesh: &MeshHome, options: &[&str]) -> Value {
    let mut command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).args(["build", "--trace", "trace.json"]);
    let output = command.args(options).args(["--", "make"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = fs::read_to_string(project.directory().join("trace.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

#[test]
fn a_trace_contains_the_times_and_dependencies_of_thunks() {
    let (project, mesh) = (Project::own("slow"), MeshHome::new());
    let trace = traced(&project, &mesh, &[]);
    assert_eq!(trace["otherData"]["schema"], "mesh-trace/1");
    let runs = of(&trace, "run");
    assert_eq!(runs.len(), 6, "five compiles and a link");
    assert_eq!(of(&trace, "queue").len(), 2 * runs.len());

    let (link, compiles) = runs.split_last().unwrap();
    let objects = trace["otherData"]["objects"].as_array().unwrap();
    for run in compiles {
        let made = positions(run, "outputs");
        assert!(
            made.is_subset(&positions(link, "inputs")),
            "the link must read the outputs of each compile"
        );
        assert!(made.iter().all(|position| objects[*position as usize].is_string()));
        assert!(end(run) <= number(link, "ts"), "the link must start after each compile");
    }
    for run in &runs {
        let took = number(&run["args"], "run_us");
        assert!(0 < took && took <= number(run, "dur"), "{run}");
    }

    project.edit("make clean");
    let again = traced(&project, &mesh, &[]);
    assert_eq!((of(&again, "run").len(), of(&again, "memo").len()), (0, 6));
}

/// Each slot of another member has its own row.
#[test]
fn a_trace_contains_the_worker_and_the_phases_of_each_lease() {
    let (project, cluster) = (Project::own("slow"), Cluster::with(2, "worker"));
    let trace = traced(&project, cluster.home(), &["--slots", "0"]);
    let runs = of(&trace, "run");
    assert_eq!(runs.len(), 6, "five compiles and a link");
    let mut rows: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    for run in &runs {
        let (machine, row) = (number(run, "pid"), number(run, "tid"));
        assert!(machine > 1 && (1..=2).contains(&row), "{run}");
        let left = rows.insert((machine, row), end(run)).unwrap_or(0);
        assert!(left <= number(run, "ts"), "two thunks overlap in a row: {run}");
        let (took, dur) = (number(&run["args"], "run_us"), number(run, "dur"));
        assert!(0 < took && took <= dur, "{run}");
        assert!(run["args"]["peer"].is_string());
    }
    let leases = of(&trace, "lease");
    let when = |run: &Value, what: &str, ph: &str| {
        let is = |lease: &&&Value| {
            let id = lease["id2"]["local"].as_str().unwrap();
            let thunk = run["args"]["thunk"].as_str().unwrap();
            thunk.starts_with(id) && lease["name"] == what && lease["ph"] == ph
        };
        number(leases.iter().find(is).unwrap(), "ts")
    };
    for run in runs {
        let times = [
            when(run, "lease", "b"),
            when(run, "fetch", "b"),
            when(run, "fetch", "e"),
            when(run, "wait", "b"),
            when(run, "wait", "e"),
            number(run, "ts"),
            end(run),
            when(run, "return", "b"),
            when(run, "lease", "e"),
        ];
        assert!(times.is_sorted(), "{times:?}");
    }
}
