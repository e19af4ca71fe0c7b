//! The columns of `summary.csv` against closed forms, on hosts of unequal speed.

use std::path::Path;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::kernel::SimTime;
use mesh_simulations::policy::PolicyName;
use mesh_simulations::simulation::Summary;
use mesh_simulations::workload::{Builder, Spec};

use crate::common;

/// A user who executes no tasks, and two workers, which take 10 s and 80 s for the task.
const UNEQUAL: &str = "title = 'unequal'
    workload = { kind = 'bag', work = 40, memory = '2 MiB' }
    policy.name = 'fifo'
    [[platform.hosts]]
    name = 'user'
    speed = 8
    memory = '1 MiB'
    [[platform.hosts]]
    name = 'fast'
    speed = 4
    [[platform.hosts]]
    name = 'slow'
    speed = 0.5";
const ONLY_FAST: &str = "platform.hosts.2.memory=1 MiB";
const ONLY_SLOW: &str = "platform.hosts.1.memory=1 MiB";
const PROTOCOL: [&str; 2] = ["fidelity=protocol", "speculation=none"];

fn scenario(settings: &[&str]) -> Scenario {
    common::scenario(UNEQUAL, settings, Path::new("")).unwrap()
}

/// Compares columns within this share of their values, which count as at least 1, or 10 s.
#[track_caller]
fn assert_columns(summary: &Summary, expected: &[(&str, f64)], tolerance: f64) {
    let columns = summary.columns();
    let seen = |name: &str| columns.iter().find(|(column, _)| *column == name).unwrap().1;
    let is_near = |name: &str, value: f64| {
        let least = if name.ends_with("_s") { 10.0 } else { 1.0 };
        (seen(name) - value).abs() <= tolerance * value.max(least)
    };
    let wrong = expected.iter().filter(|(name, value)| !is_near(name, *value));
    let wrong = Vec::from_iter(wrong.map(|(name, value)| (name, value, seen(name))));
    assert!(wrong.is_empty(), "(column, expected, seen): {wrong:?} in {summary:?}");
}

/// The timers of the protocol add milliseconds to the closed forms.
#[track_caller]
fn in_protocol(settings: &[&str], expected: &[(&str, f64)]) {
    let summary = scenario(&[&PROTOCOL, settings].concat()).run(1).unwrap().summary;
    assert_columns(&summary, expected, 0.005);
}

#[track_caller]
fn in_all_fidelities(settings: &[&str], expected: &[(&str, f64)]) {
    for fidelity in ["fidelity=fast", "fidelity=flow"] {
        let summary = scenario(&[&[fidelity], settings].concat()).run(1).unwrap().summary;
        assert_columns(&summary, expected, 1e-8);
    }
    in_protocol(settings, expected);
}

#[test]
fn a_lone_job_has_a_slowdown_of_one_at_any_speed() {
    let chain = "workload={ kind = 'fan', stages = 1, width = 1, split = 10, work = 20, join = 10, \
                 object = 0 }";
    let ones = [("slowdown_mean", 1.0), ("bounded_slowdown_mean", 1.0), ("fairness", 1.0)];
    for (only, seconds) in [(ONLY_FAST, 10.0), (ONLY_SLOW, 80.0)] {
        let times = [("makespan_s", seconds), ("lower_bound_s", seconds), ("ratio", 1.0)];
        let rest = [("latency_mean_s", seconds), ("wait_mean_s", 0.0), ("utilisation", 1.0)];
        in_all_fidelities(&[only], &[times, rest, ones].concat());
    }
    for speed in [0.1, 16.0] {
        let hosts = format!("platform.hosts=[{{ name = 'only', speed = {speed} }}]");
        in_all_fidelities(&[&hosts, chain], &[&[("makespan_s", 40.0 / speed)], &ones[..]].concat());
    }
}

#[test]
fn a_bag_that_fills_both_hosts_meets_its_bound() {
    // The fast host starts 16 tasks, at 0, 10, … 150 s, and the slow one two, at 0 and 80 s.
    let wait = (1200.0 + 80.0) / 18.0;
    in_all_fidelities(
        &["workload.tasks=18"],
        &[
            ("tasks", 18.0),
            ("makespan_s", 160.0),
            ("lower_bound_s", 18.0 * 40.0 / 4.5),
            ("ratio", 1.0),
            ("utilisation", 1.0),
            ("wait_mean_s", wait),
            ("wait_p50_s", 70.0),
            ("wait_p95_s", 150.0),
            ("latency_mean_s", wait + 320.0 / 18.0),
            ("latency_p50_s", 80.0),
            ("latency_p99_s", 160.0),
            ("slowdown_mean", 1.0),
            ("wasted_core_s", 0.0),
        ],
    );
}

#[test]
fn utilisation_counts_core_time_and_the_bound_counts_speed() {
    in_all_fidelities(
        &["workload.tasks=2"],
        &[
            ("makespan_s", 80.0),
            ("lower_bound_s", 80.0 / 4.5),
            ("ratio", 4.5),
            ("utilisation", 90.0 / 160.0),
            ("slowdown_mean", 1.0),
        ],
    );
}

#[test]
fn jobs_in_a_queue_slow_down_by_their_wait() {
    // Job n of 0 to 99 arrives at 2n s, waits 3n s and runs 5 s.
    let settings = [ONLY_FAST, "workload.work=20", "workload.arrivals={ count = 100, every = 2 }"];
    let mut expected = Vec::new();
    for (statistic, n) in [("mean", 49.5), ("p50", 49.0), ("p95", 94.0), ("p99", 98.0)] {
        // The first two jobs take less than 10 s, and count as 1 instead of 0.5 and 0.8.
        let raised = if statistic == "mean" { 0.007 } else { 0.0 };
        expected.extend([
            (format!("wait_{statistic}_s"), 3.0 * n),
            (format!("latency_{statistic}_s"), 3.0 * n + 5.0),
            (format!("slowdown_{statistic}"), (3.0 * n + 5.0) / 5.0),
            (format!("bounded_slowdown_{statistic}"), (3.0 * n + 5.0) / 10.0 + raised),
        ]);
    }
    let expected = Vec::from_iter(expected.iter().map(|(name, value)| (name.as_str(), *value)));
    in_all_fidelities(&settings, &expected);
}

#[test]
fn fairness_is_jains_index_of_the_mean_slowdowns_of_users() {
    let settings = [ONLY_FAST, "workload.arrivals={ count = 8, every = 1, users = 5 }"];
    let graph = scenario(&settings).workload.build(1).unwrap();
    // Job n waits 9n s and runs 10 s.
    let means = Vec::from_iter((0..5).filter_map(|user| {
        let own = (0..).zip(graph.jobs()).filter(|(_, job)| job.user == user);
        let slowdowns = Vec::from_iter(own.map(|(n, _)| 1.0 + 0.9 * f64::from(n)));
        (!slowdowns.is_empty()).then(|| slowdowns.iter().sum::<f64>() / slowdowns.len() as f64)
    }));
    let (sum, squares) = means.iter().fold((0.0, 0.0), |(a, b), mean| (a + mean, b + mean * mean));
    let index = sum * sum / (means.len() as f64 * squares);
    assert!(index < 0.98, "{means:?}: the test is too gentle");
    in_all_fidelities(&settings, &[("fairness", index)]);
}

#[test]
fn transfers_sandboxes_and_stragglers_slow_a_job_down() {
    let settings = [
        ONLY_FAST,
        "workload.input=30 MB",
        "workload.output=20 MB",
        "platform.hosts.1.access.bandwidth=1 MB/s",
        "platform.hosts.1.start=5",
        "platform.hosts.1.stragglers={ share = 1, slowdown = 2.5 }",
    ];
    in_all_fidelities(
        &settings,
        &[
            ("makespan_s", 30.0 + 5.0 + 25.0 + 20.0),
            ("slowdown_mean", 8.0),
            ("wait_mean_s", 30.0),
            ("utilisation", 30.0 / 80.0),
            ("bytes_moved", 50e6),
            ("transfers", 2.0),
        ],
    );
}

#[test]
fn an_aborted_execution_counts_as_waiting_and_as_waste() {
    // The fast host is lost after 4 s, which is detected at 6 s. Then the slow one runs the task.
    let settings = [
        "platform.hosts.1.churn.outages=[{ gone = 4 }]",
        "platform.hosts.2.owner.outages=[{ gone = 0, back = 1 }]",
    ];
    for (fidelity, starts) in [
        (&["fidelity=fast"][..], 6.0..=6.0),
        (&["fidelity=flow"], 6.0..=6.0),
        // A node does not lease the task again at once.
        (&PROTOCOL, 6.0..=12.0),
    ] {
        let outcome = scenario(&[fidelity, &settings].concat()).run(1).unwrap();
        let start = outcome.tasks[0].started.seconds();
        assert!(starts.contains(&start), "{fidelity:?}: {start}");
        let expected = [
            ("makespan_s", start + 80.0),
            ("wait_mean_s", start),
            ("latency_mean_s", start + 80.0),
            ("slowdown_mean", (start + 80.0) / 80.0),
            ("utilisation", 84.0 / (2.0 * (start + 80.0))),
            ("wasted_core_s", 4.0),
            ("aborted", 1.0),
            ("departures", 1.0),
            ("repeated", 0.0),
        ];
        assert_columns(&outcome.summary, &expected, 0.002);
    }
}

#[test]
fn a_task_whose_output_is_lost_runs_again() {
    let mut builder = Builder::default();
    builder.job(SimTime::ZERO, 0);
    let spec = Spec { class: "step", work_s: 40.0, memory: 2 << 20 };
    let first = builder.task(spec, &[], &[1]);
    builder.task(spec, &[builder.output(first)], &[]);
    let graph = builder.finish().unwrap();
    for fidelity in ["fidelity=fast", "fidelity=flow"] {
        // The slow host gets the second task at 14 s, and gives up on its input at 16 s.
        let scenario = scenario(&[fidelity, "platform.hosts.1.churn.outages=[{ gone = 12 }]"]);
        let outcome = scenario.run_graph(&graph, 1, PolicyName::Fifo.make().as_mut()).unwrap();
        let expected =
            [("makespan_s", 176.0), ("repeated", 1.0), ("aborted", 2.0), ("wasted_core_s", 12.0)];
        assert_columns(&outcome.summary, &expected, 1e-8);
    }
}

#[test]
fn the_horizon_leaves_out_what_is_not_done() {
    for fidelity in [&["fidelity=fast"][..], &["fidelity=flow"], &PROTOCOL] {
        let settings = [ONLY_SLOW, "workload.arrivals={ count = 5, every = 40 }", "horizon=200"];
        let summary = scenario(&[fidelity, &settings].concat()).simulate(1).unwrap().summary;
        let expected = [
            ("unfinished_tasks", 3.0),
            ("unfinished_jobs", 3.0),
            ("slowdown_mean", 1.25),
            ("bounded_slowdown_mean", 1.25),
            ("utilisation", 1.0),
        ];
        assert_columns(&summary, &expected, 0.005);
    }
}

#[test]
fn a_second_copy_is_busy_and_wasted_until_the_first_ends() {
    in_protocol(
        &["speculation=clone"],
        &[("makespan_s", 10.0), ("speculated", 1.0), ("wasted_core_s", 10.0), ("utilisation", 1.0)],
    );
}

#[test]
fn checks_take_the_time_of_the_users_host_and_are_no_utilisation() {
    in_protocol(
        &[ONLY_SLOW, "workload.tasks=3", "policy.check=100"],
        &[("checks", 3.0), ("checked_core_s", 15.0), ("utilisation", 240.0 / 245.0)],
    );
}

#[test]
fn lies_are_counted_as_found_or_as_false_results() {
    let liar = "platform.hosts.1.liars={ share = 1, lie = 'result' }";
    in_protocol(
        &[ONLY_FAST, liar, "workload.tasks=3"],
        &[("false_results", 3.0), ("lies_found", 0.0), ("liars_found", 0.0)],
    );
    // The user's host executes the task twice before it convicts the liar.
    in_protocol(
        &[liar, "policy.check=100", "platform.hosts.2.owner.outages=[{ gone = 0, back = 1 }]"],
        &[
            ("false_results", 0.0),
            ("lies_found", 1.0),
            ("liars_found", 1.0),
            ("liar_found_s", 10.0),
        ],
    );
}

#[test]
fn a_full_store_evicts_what_exceeds_its_quota() {
    in_protocol(
        &[ONLY_FAST, "workload.tasks=10", "workload.output=1 MB", "platform.hosts.1.store=3 MB"],
        &[("evicted_bytes", 7e6), ("bytes_moved", 10e6)],
    );
}

#[test]
fn a_broadcast_offer_is_one_message_for_each_other_host() {
    let settings = ["policy.claims=broadcast", "platform.hosts.2.count=6", "workload.work=0.04"];
    let summary = scenario(&[&PROTOCOL[..], &settings].concat()).run(1).unwrap().summary;
    assert!(summary.offers_sent > 0 && summary.offers_sent.is_multiple_of(7), "{summary:?}");
    assert_eq!(summary.offer_messages, summary.offers_sent);
}

#[test]
fn the_result_of_a_new_volunteer_is_replicated() {
    // The volunteer needs 10 s, and then the trusted host 80 s.
    let owner = "platform.hosts.2.owner.outages=[{ gone = 0, back = 1 }]";
    in_protocol(
        &["platform.hosts.1.role=volunteer", owner],
        &[("replicated", 1.0), ("makespan_s", 90.0), ("utilisation", 0.5)],
    );
}

#[test]
fn a_burst_costs_its_cores_from_their_order_to_the_end() {
    // After a cold start of 3 s, three cores execute 48 tasks while the user's executes two.
    let hosts = "platform.hosts=[{ name = 'user', speed = 0.5 }, \
                 { name = 'rented', speed = 4, cores = 3, burst = { cold_start = 3 } }]";
    in_protocol(
        &[hosts, "workload.tasks=50"],
        &[("makespan_s", 163.0), ("burst_core_s", 3.0 * 163.0)],
    );
}
