//! Scenarios with several workloads, and the results of each user.

use std::path::Path;

use mesh_simulations::experiment::{Runs, Scenario};
use mesh_simulations::workload::{Graph, ObjectOrigin, TaskId};

use crate::common;

/// One core. The batch takes 30 s, and the edits of 2 s arrive at 5 s and at 45 s.
const MIX: &str = "title = 't'
    policy.name = 'fifo'
    platform.hosts = [{ name = 'box' }]
    [[workload]]
    kind = 'bag'
    tasks = 3
    work = 10
    [[workload]]
    name = 'edits'
    kind = 'bag'
    work = 2
    arrivals = { count = 2, start = 5, every = 40 }";

fn read(settings: &[&str]) -> Result<Scenario, String> {
    common::scenario(MIX, settings, Path::new(""))
}

fn graph(settings: &[&str]) -> Graph {
    read(settings).unwrap().workload.build(1).unwrap()
}

fn table(settings: &[&str]) -> Vec<String> {
    let (scenario, mut text) = (read(settings).unwrap(), Vec::new());
    Runs::with_users(&scenario, &[1]).1.write(&mut text).unwrap();
    String::from_utf8(text).unwrap().lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn each_user_has_a_slowdown_in_each_workload() {
    assert_eq!(table(&[]), ["1,0,bag,1,0,30.0,1.0,1.0", "1,1,edits,2,0,14.5,7.25,13.5"]);
    let one_user = table(&["workload.1.arrivals.first_user=0"]);
    assert_eq!(one_user, ["1,0,bag,1,0,30.0,1.0,1.0", "1,0,edits,2,0,14.5,7.25,13.5"]);
    assert_eq!(table(&["horizon=31"])[1], "1,1,edits,2,2,NaN,NaN,NaN");
}

#[test]
fn the_users_add_up_to_the_summary_in_every_fidelity() {
    for fidelity in ["fidelity=fast", "fidelity=flow", "fidelity=protocol"] {
        let scenario = read(&[
            fidelity,
            "platform.hosts.0={name = 'box', count = 3, access.bandwidth = '1 MB/s'}",
            "workload.0.arrivals={count = 1, start = 7}",
            "workload.0.output=1 MB",
            "workload.1.arrivals={count = 9, users = 4, every = 3, start = 2}",
        ])
        .unwrap();
        let (runs, users) = Runs::with_users(&scenario, &[1, 2]);
        assert_eq!(runs.summaries.len(), 2);
        for (seed, summary) in &runs.summaries {
            let rows = users.rows().filter(|row| row.0 == *seed);
            let sum: f64 = rows.map(|(_, _, it)| it.slowdown_mean * it.jobs as f64).sum();
            assert!((sum / 10.0 - summary.slowdown.mean).abs() < 1e-9, "{fidelity}");
        }
    }
}

#[test]
fn a_further_workload_changes_no_job_of_the_others() {
    let random = "{kind = 'bag', tasks = 2, work = {distribution = 'exponential', mean = 1}, \
                  arrivals = {count = 9, users = 3, every = {distribution = 'exponential', mean = 1}}";
    let alone = graph(&[&format!("workload={random}}}")]);
    let mixed = graph(&[&format!("workload=[{random}}}, {random}, name = 'more'}}]")]);
    let jobs = |graph: &Graph, users: std::ops::Range<u32>| {
        let jobs = graph.jobs().iter().filter(|job| users.contains(&job.user));
        Vec::from_iter(jobs.map(|job| (job.arrival, graph.task(TaskId(job.tasks.start)).work_s)))
    };
    assert_eq!(jobs(&mixed, 0..3), jobs(&alone, 0..3));
    assert_eq!(jobs(&mixed, 3..6).len(), 9);
    assert_ne!(jobs(&mixed, 3..6), jobs(&alone, 0..3));
    assert!(mixed.jobs().is_sorted_by_key(|job| job.arrival));
}

#[test]
fn workloads_share_a_common_object_of_the_same_size() {
    for (second, sizes) in [("workload.1.common=5", &[5][..]), ("workload.1.common=7", &[5, 7])] {
        let graph = graph(&["workload.0.common=5", second]);
        let common = graph.objects().iter().filter(|it| it.origin == ObjectOrigin::Common);
        assert_eq!(Vec::from_iter(common.map(|it| it.bytes)), sizes);
    }
}

#[test]
fn mistakes_in_a_mix_name_their_workload() {
    let directory = tempfile::tempdir().unwrap();
    let log = "1 0 -1 5 1 -1 -1 -1 5 -1 1 7 -1 -1 -1 -1 -1 -1\n";
    std::fs::write(directory.path().join("log"), log).unwrap();
    for (setting, parts) in [
        ("workload=[]", ["workload", "0 tables"]),
        ("workload.1.name=bag", ["workload.1.name", "two workloads are called"]),
        ("workload.1.arrivals={count = 2}", ["workload.1.arrivals.every", "missing"]),
        ("workload.1={kind = 'jobs', file = 'log'}", ["workload.1.kind", "cannot be mixed"]),
    ] {
        let error = common::scenario(MIX, &[setting], directory.path()).unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
    let huge = read(&["workload.0.tasks=9000000", "workload.1.tasks=4000000"]).unwrap();
    assert!(huge.workload.build(1).is_err());
}
