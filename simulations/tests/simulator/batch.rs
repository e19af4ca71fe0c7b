//! Batch jobs on hosts of unequal speed: their slowdown, and their wall-time limits.

use mesh_simulations::experiment::{Scenario, write_tasks};
use mesh_simulations::policy::PolicyName;
use mesh_simulations::report::answer;
use mesh_simulations::simulation::Outcome;

use crate::common;

/// Reads a log for hosts with one core and these speeds.
fn scenario(log: &str, speeds: &[f64], settings: &[&str]) -> Scenario {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("log"), log).unwrap();
    let host = |(n, speed)| format!("[[platform.hosts]]\nname = 'h{n}'\nspeed = {speed}\n");
    let text = format!(
        "title = 't'\nworkload = {{ kind = 'jobs', file = 'log' }}\npolicy.name = 'easy'\n{}",
        String::from_iter(speeds.iter().enumerate().map(host))
    );
    common::scenario(&text, settings, directory.path()).unwrap()
}

/// Returns an SWF log of jobs: submit time, run time, processors, requested time.
fn swf(jobs: &[[i64; 4]]) -> String {
    let line = |(id, [submit, run, cores, requested]): (i32, &[i64; 4])| {
        format!("{id} {submit} -1 {run} {cores} -1 -1 -1 {requested} -1 1 1 -1 -1 -1 -1 -1 -1\n")
    };
    (1..).zip(jobs).map(line).collect()
}

/// Returns a workload of Batsim with one job.
fn batsim(profile: &str, walltime: i32) -> String {
    format!(
        r#"{{"nb_res": 1, "profiles": {{"p": {profile}}},
            "jobs": [{{"id": 1, "subtime": 0, "res": 1, "profile": "p", "walltime": {walltime}}}]}}"#
    )
}

const COMPUTES_100_S: &str = r#"{"type": "parallel_homogeneous", "cpu": 1e11, "com": 0}"#;

/// Returns the start and the end of each job, and whether it was killed.
fn times(outcome: &Outcome) -> Vec<(f64, f64, bool)> {
    let jobs = outcome.tasks.iter();
    jobs.map(|job| (job.started.seconds(), job.finished.seconds(), job.is_killed)).collect()
}

#[test]
fn a_job_that_starts_at_once_has_a_slowdown_of_one() {
    for speed in [1.0, 16.0, 0.1] {
        let summary = scenario(&batsim(COMPUTES_100_S, -1), &[speed], &[]).run(1).unwrap().summary;
        assert_eq!((summary.makespan_s, summary.slowdown.mean), (100.0 / speed, 1.0));
    }
    // The first job runs at the speed of the second host, and the other one on the third.
    let log = swf(&[[0, 100, 2, -1], [0, 100, 1, -1]]);
    let outcome = scenario(&log, &[4.0, 2.0, 0.5], &[]).run(1).unwrap();
    assert_eq!(times(&outcome), [(0.0, 50.0, false), (0.0, 200.0, false)]);
    assert_eq!((outcome.summary.slowdown.p99, outcome.summary.slowdown.mean), (1.0, 1.0));
}

#[test]
fn slowdown_is_wait_and_run_over_run() {
    // The jobs run 50 s, 1 s and 20 s, one after the other.
    let log = swf(&[[0, 100, 2, -1], [11, 2, 2, -1], [31, 40, 2, -1]]);
    for fidelity in ["fidelity=fast", "fidelity=flow"] {
        let summary = scenario(&log, &[4.0, 2.0], &[fidelity]).run(1).unwrap().summary;
        assert_eq!(summary.slowdown.mean, (1.0 + 40.0 + 2.0) / 3.0);
        assert_eq!(summary.bounded_slowdown.mean, (1.0 + 4.0 + 2.0) / 3.0);
        assert_eq!((summary.wait_s.mean, summary.utilisation), (59.0 / 3.0, 1.0));
    }
}

#[test]
fn a_job_is_killed_at_its_limit_if_its_host_is_too_slow() {
    let delay = r#"{"type": "delay", "delay": 100}"#;
    for (log, speed, end, is_killed) in [
        (batsim(COMPUTES_100_S, 60), 2.0, 50.0, false),
        (batsim(COMPUTES_100_S, 60), 1.0, 60.0, true),
        (batsim(COMPUTES_100_S, 150), 0.5, 150.0, true),
        (batsim(delay, 60), 2.0, 60.0, true),
        (batsim(delay, 100), 1.0, 100.0, true),
        (batsim(delay, 101), 0.5, 100.0, false),
        (swf(&[[0, 100, 1, 60]]), 2.0, 50.0, false),
        (swf(&[[0, 100, 1, 60]]), 1.0, 60.0, true),
        (swf(&[[0, 100, 1, -1]]), 0.5, 200.0, false),
    ] {
        let outcome = scenario(&log, &[speed], &[]).run(1).unwrap();
        assert_eq!(times(&outcome), [(0.0, end, is_killed)], "{log} at speed {speed}");
        let summary = &outcome.summary;
        assert_eq!((summary.killed_jobs, summary.ratio), (u64::from(is_killed), 1.0), "{log}");
        assert_eq!(outcome.warnings.len(), usize::from(is_killed), "{log}");
    }
}

#[test]
fn a_killed_job_frees_all_its_hosts_and_the_results_name_it() {
    let log = swf(&[[0, 100, 2, 30], [0, 20, 2, 90]]);
    let scenario = scenario(&log, &[4.0, 0.5], &[]);
    let outcome = scenario.run(1).unwrap();
    assert_eq!(times(&outcome), [(0.0, 30.0, true), (30.0, 70.0, false)]);
    assert!(outcome.summary.columns().contains(&("killed_jobs", 1.0)));
    let sentences = answer(&scenario, &[(1, outcome.summary.clone())]);
    assert!(sentences.contains("killed at their wall-time limit: 1."), "{sentences}");
    let mut table = Vec::new();
    write_tasks(&mut table, &scenario.workload.build(1).unwrap(), &outcome).unwrap();
    let table = String::from_utf8(table).unwrap();
    let last_column = Vec::from_iter(table.lines().filter_map(|line| line.rsplit(',').next()));
    assert_eq!(last_column, ["killed", "1", "0"]);
}

#[test]
fn limits_hold_under_every_policy_and_no_schedule_beats_the_bound() {
    let log = swf(&Vec::from_iter((0..30).map(|n| [n, 50 + 7 * n, 1 + n % 3, 10 + n % 5 * 20])));
    for (name, _) in PolicyName::ALL {
        let scenario = scenario(&log, &[4.0, 2.0, 0.5, 1.0], &[&format!("policy.name={name}")]);
        let (graph, outcome) = (scenario.workload.build(1).unwrap(), scenario.run(1).unwrap());
        for (task, record) in outcome.records() {
            let ran_s = (record.finished - record.started).seconds();
            assert!(Some(ran_s) <= graph.requested_s(task), "{name}: {record:?}");
        }
        let summary = &outcome.summary;
        assert!((1..30).contains(&summary.killed_jobs) && summary.ratio >= 1.0, "{summary:?}");
    }
}

#[test]
fn easy_takes_a_requested_time_as_wall_time() {
    // At 20 s, the second job has its reservation at 100 s. The third would end before it, and the
    // fourth after it.
    let log = swf(&[[0, 396, 1, 100], [1, 4, 2, 10], [20, 4, 1, 70], [30, 300, 1, 80]]);
    let starts = |speed: f64| {
        let outcome = scenario(&log, &[speed, speed], &[]).run(1).unwrap();
        Vec::from_iter(times(&outcome).iter().map(|job| job.0))
    };
    assert_eq!(starts(4.0), [0.0, 99.0, 20.0, 100.0]);
    assert_eq!(starts(0.5), [0.0, 100.0, 20.0, 108.0]);
}
