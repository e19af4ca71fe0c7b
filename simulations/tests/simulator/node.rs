//! The parts of a node beyond claims and leases: transfers, stores, volunteers, heartbeats, and the limits of nodes.

use std::path::Path;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::simulation::{Outcome, Summary};

use crate::common;

/// A user who executes no tasks, and ten workers.
const MESH: &str = "title = 'a test'
    fidelity = 'protocol'
    [[platform.hosts]]
    name = 'user'
    memory = 1
    [[platform.hosts]]
    name = 'worker'
    count = 10
    [workload]
    kind = 'bag'
    tasks = 10
    work = 1
    memory = '1 MB'
    [policy]
    name = 'fifo'";

fn scenario(settings: &[&str]) -> Scenario {
    common::scenario(MESH, settings, &Path::new(env!("CARGO_MANIFEST_DIR")).join("examples"))
        .unwrap()
}

fn run(settings: &[&str]) -> Outcome {
    scenario(settings).run(1).unwrap()
}

fn assert_near(summary: &Summary, seconds: f64) {
    assert!((seconds..seconds + 0.1).contains(&summary.makespan_s), "{seconds} s: {summary:?}");
}

#[test]
fn transfers_share_the_link_of_the_user_in_each_direction() {
    let line = "platform.hosts.0.access={ bandwidth = '50 MB/s', upload = '10 MB/s' }";
    for fidelity in ["fidelity=protocol", "fidelity=flow"] {
        let inputs = run(&[fidelity, line, "workload.input=10 MB"]).summary;
        assert_near(&inputs, 10.0 + 1.0);
        assert_eq!((inputs.bytes_moved, inputs.transfers), (100_000_000, 10));
        assert_near(&run(&[fidelity, line, "workload.output=10 MB"]).summary, 1.0 + 2.0);
        assert_near(
            &run(&[fidelity, "platform.hosts.1.uplink.upload=1 MB/s", "workload.output=100 kB"])
                .summary,
            2.0,
        );
    }
}

#[test]
fn two_leases_wait_for_the_one_transfer_of_their_common_input() {
    let one = [
        "platform.hosts.1.count=1",
        "platform.hosts.1.cores=10",
        "platform.hosts.1.access.bandwidth=1 MB/s",
    ];
    let outcome = run(&[&one[..], &["workload.common=5 MB"]].concat());
    assert_eq!(outcome.summary.bytes_moved, 5_000_000);
    assert!(outcome.tasks.iter().all(|task| task.started.seconds() >= 5.0));
}

#[test]
fn workers_forward_a_common_input_and_volunteers_do_not() {
    let common = [
        "workload.common=40 MB",
        "platform.hosts.0.access.bandwidth=20 MB/s",
        "platform.hosts.1.access.bandwidth=1 GB/s",
    ];
    // One copy takes 2 s.
    let forwarded = run(&common).summary;
    assert!(
        (3.0..5.0).contains(&forwarded.makespan_s) && forwarded.bytes_moved == 400_000_000,
        "{forwarded:?}"
    );
    // Volunteers share the link, so none has its copy when the members have long had theirs.
    let early = |role: &str| {
        let more = [role, "platform.hosts.0.memory=1 GB", "workload.work=100", "horizon=10"];
        // Nine new volunteers get a lease only if the user can check nine results at once.
        let checkers = ["platform.hosts.0.cores=9", "workload.tasks=18"];
        scenario(&[&common[..], &more, &checkers].concat()).simulate(1).unwrap().summary.transfers
    };
    assert_eq!(
        ["platform.hosts.1.role=member", "platform.hosts.1.role=volunteer"].map(early),
        [9, 0]
    );
}

#[test]
fn a_common_input_spreads_in_logarithmic_time() {
    // One copy takes 1 s, and the work almost nothing.
    let copies = |workers: u32| {
        let counts =
            [format!("platform.hosts.1.count={workers}"), format!("workload.tasks={workers}")];
        let rest = [
            "workload.common=40 MB",
            "workload.work=1 ms",
            "platform.hosts.0.access.bandwidth=40 MB/s",
            "platform.hosts.1.access.bandwidth=40 MB/s",
        ];
        run(&[&counts.each_ref().map(String::as_str)[..], &rest].concat()).summary.makespan_s
    };
    let [few, more, many] = [16, 64, 256].map(copies);
    assert!(many < 2.0 * few && many - more < 2.0, "{few} {more} {many}");
}

#[test]
fn every_task_completes_although_forwarders_and_holders_go_down() {
    let rough = [
        "workload={ kind = 'make', units = 40, libraries = 4, compile = 1, link = 2, archive = 1, toolchain = '30 MB', object = '2 MB', memory = '1 MB' }",
        "platform.control=20 ms",
        "platform.hosts.0.access={ bandwidth = '5 MB/s', latency = '20 ms' }",
        "platform.hosts.1.access.bandwidth=10 MB/s",
        "platform.hosts.1.store=35 MB",
        "platform.hosts.1.churn={ up = { distribution = 'exponential', mean = 20 }, down = { distribution = 'exponential', mean = 3 } }",
        "horizon=1 h",
    ];
    for seed in 0..8 {
        let summary = scenario(&rough).run(seed).unwrap().summary;
        // Every object file crosses the user's link.
        assert!(summary.departures > 0 && summary.makespan_s > 16.0, "{summary:?}");
    }
}

#[test]
fn a_full_store_evicts_the_least_recently_used_objects() {
    let one = ["platform.hosts.1.count=1", "workload.common=10 MB", "workload.input=1 MB"];
    let with = |more: &[&str]| {
        let summary = run(&[&one[..], more].concat()).summary;
        (summary.bytes_moved / 1_000_000, summary.evicted_bytes / 1_000_000)
    };
    assert_eq!(with(&[]), (20, 0));
    // Every task uses the common input, so only the others leave.
    assert_eq!(with(&["platform.hosts.1.store=13 MB"]), (20, 7));
    let apart = ["workload.tasks=1", "workload.arrivals={ count = 3, every = 10 }"];
    assert_eq!(with(&apart), (13, 0));
    assert_eq!(with(&[apart[0], apart[1], "platform.hosts.1.store=5 MB"]).0, 33);
}

const VOLUNTEERS: [&str; 4] = [
    "platform.hosts.1.role=volunteer",
    "platform.hosts.0.memory=1 GB",
    "platform.hosts.0.cores=4",
    "workload.tasks=400",
];

#[test]
fn results_of_volunteers_are_replicated_until_they_are_proven() {
    let trusted = run(&VOLUNTEERS[1..]).summary;
    let open = run(&VOLUNTEERS).summary;
    let confirmed = run(&[&VOLUNTEERS[..], &["policy.confirm=true"]].concat());
    assert_eq!(trusted.replicated, 0);
    assert!(open.replicated >= 10 && open.makespan_s > trusted.makespan_s, "{open:?}");
    // The user's four cores execute every task.
    assert!(
        confirmed.summary.makespan_s >= 100.0 && open.makespan_s < 100.0,
        "{:?} {open:?}",
        confirmed.summary
    );
}

#[test]
fn lying_volunteers_are_excluded_and_never_believed() {
    let hosts = "platform.hosts=[{ name = 'user', cores = 4 }, { name = 'honest', count = 7, role = 'volunteer' }, \
                 { name = 'liar', count = 3, role = 'volunteer', liars = { share = 1, lie = 'result' } }]";
    let summary = run(&[hosts, "workload.tasks=400"]).summary;
    assert_eq!((summary.false_results, summary.liars_found), (0, 3), "{summary:?}");
}

#[test]
fn a_proven_liar_that_answers_at_once_cannot_outrun_its_check() {
    let hosts = "platform.hosts=[{ name = 'user', cores = 4 }, { name = 'honest', count = 7, role = 'volunteer' }, \
                 { name = 'liar', role = 'volunteer', liars = { share = 1, lie = 'result', after = 15 } }]";
    let mut accepted = 0;
    for seed in 0..10 {
        let summary = scenario(&[hosts, "workload.tasks=1000"]).run(seed).unwrap().summary;
        assert_eq!(summary.liars_found, 1, "{summary:?}");
        accepted += summary.false_results;
    }
    assert!((1..300).contains(&accepted), "{accepted} false results in ten builds");
}

#[test]
fn computed_heartbeats_change_no_result() {
    let base = [
        "platform.control=7 ms",
        "platform.hosts.1.count=4",
        "workload.tasks=14",
        "workload.work={ distribution = 'lognormal', mean = 20, cv = 0.7 }",
    ];
    let churn =
        "platform.hosts.1.churn={ up = { distribution = 'exponential', mean = 60 }, down = 17.3 }";
    let variants: [&[&str]; 9] = [
        &[],
        &["workload.work=30"],
        &[churn],
        &[churn, "platform.detection=1 min"],
        &[
            "platform.hosts.1.owner={ idle = { distribution = 'exponential', mean = 30 }, busy = 20 }",
            "policy.claims=broadcast",
        ],
        &[
            "platform.hosts.1.cores=3",
            "platform.hosts.0.count=3",
            "workload.arrivals={ count = 4, every = 31, users = 3 }",
        ],
        &[
            "workload.input=2 MB",
            "workload.common=9 MB",
            "platform.hosts.0.access.bandwidth=1 MB/s",
            "policy.claims=probing",
        ],
        &["platform.hosts.1.role=volunteer", "platform.hosts.0.memory=1 GB", churn],
        &[
            "platform.hosts.1.stragglers={ share = 0.5, slowdown = 12 }",
            "platform.hosts.1.count=9",
            "workload.work=3",
        ],
    ];
    for (seed, variant) in (1..).zip(variants) {
        let [computed, sent] = ["heartbeats=computed", "heartbeats=sent"]
            .map(|way| scenario(&[&base[..], variant, &[way]].concat()).run(seed).unwrap());
        assert_eq!(format!("{:?}", computed.tasks), format!("{:?}", sent.tasks), "{variant:?}");
        let (computed, sent) = (computed.summary, sent.summary);
        assert!(computed.events < sent.events, "{variant:?}");
        // A heartbeat in the very instant in which its stream closes may or may not count.
        assert!(
            computed.messages.abs_diff(sent.messages) <= sent.messages / 50,
            "{computed:?} {sent:?}"
        );
        assert_eq!(
            Summary { events: sent.events, messages: sent.messages, ..computed },
            sent,
            "{variant:?}"
        );
    }
}

#[test]
fn quiet_time_costs_no_events_per_worker() {
    let events = |workers: u32, work: &str| {
        let (count, tasks) = (
            format!("platform.hosts.1.count={workers}"),
            format!("workload.tasks={}", 3 * workers),
        );
        run(&[&count, &tasks, work, "speculation=none"]).summary.events
    };
    let [few, many] = [4, 40].map(|workers| {
        events(workers, "workload.work=20 min") - events(workers, "workload.work=10 min")
    });
    // Thirty more minutes have 900 heartbeats for each end of each stream, and 600 offers.
    assert!(few < 700 && many < 700, "{few} {many}");
    // Slots are idle for an hour, in which a real node looks for late runs 60,000 times.
    let idle = run(&["workload.tasks=3", "workload.work=1 h"]).summary;
    assert!(idle.speculated == 0 && idle.events < 2_000, "{idle:?}");
}

#[test]
fn copies_of_healthy_long_tasks_waste_at_most_a_twentieth() {
    let unequal = "workload.work={ distribution = 'lognormal', mean = '1 h', cv = 1 }";
    for (seed, tasks) in (1..).zip([3, 10, 30, 60]) {
        let tasks = format!("workload.tasks={tasks}");
        for variant in [&["workload.work=1 h"][..], &[unequal]] {
            let outcome =
                scenario(&[variant, &[&tasks, "horizon=1000000"]].concat()).run(seed).unwrap();
            let useful_s: f64 =
                outcome.tasks.iter().map(|it| (it.finished - it.started).seconds()).sum();
            assert!(
                outcome.summary.wasted_core_s <= useful_s / 20.0,
                "{variant:?} {:?}",
                outcome.summary
            );
        }
    }
}

#[test]
fn copies_on_faster_machines_shorten_long_tasks_and_waste_less_than_a_sixth() {
    let unequal = [
        "workload.work={ distribution = 'lognormal', mean = '1 h', cv = 1 }",
        "platform.hosts.1.speed={ distribution = 'uniform', min = 1, max = 4 }",
        "workload.tasks=30",
        "horizon=1000000",
    ];
    let [(with_s, waste), (without_s, _)] =
        ["speculation=ours", "speculation=none"].map(|policy| {
            let scenario = scenario(&[&unequal[..], &[policy]].concat());
            let runs = Vec::from_iter((1..=10).map(|seed| scenario.run(seed).unwrap()));
            let tasks = runs.iter().flat_map(|run| &run.tasks);
            let useful_s: f64 = tasks.map(|it| (it.finished - it.started).seconds()).sum();
            let wasted_s: f64 = runs.iter().map(|run| run.summary.wasted_core_s).sum();
            (runs.iter().map(|run| run.summary.makespan_s).sum::<f64>(), wasted_s / useful_s)
        });
    assert!(with_s < without_s && waste < 1.0 / 6.0, "{with_s} {without_s} {waste}");
}

const PROGRAM: &str = "policy={ name = 'external', command = ['python3', 'policy.py'] }";

#[test]
fn an_external_policy_places_the_tasks_of_each_user() {
    assert_near(&run(&[PROGRAM, "workload.tasks=30"]).summary, 3.0);
    let busy = [
        PROGRAM,
        "policy.ahead=1",
        "platform.hosts.0.count=2",
        "workload.arrivals={ count = 12, every = 1, users = 2 }",
        "platform.hosts.1.churn={ up = { distribution = 'exponential', mean = 5 }, down = 1 }",
    ];
    assert!(run(&busy).summary.aborted > 0);
}

/// Returns the setting for a program that answers each instant with the result of a Python expression.
fn program(answer: &str) -> String {
    let script = format!(
        "import json, sys\nready = []\nfor line in sys.stdin:\n m = json.loads(line)\n ready += m.get('ready', [])\n \
         print(json.dumps({{'version': 1}} if m['type'] == 'start' else {answer}), flush=True)"
    );
    format!("policy={{ name = 'external', command = ['python3', '-c', {script:?}] }}")
}

#[test]
fn an_external_policy_decides_alone() {
    let only_five = program(
        "{'place': [{'task': ready.pop(), 'host': 5} for f in m['free'] if f['host'] == 5]}",
    );
    let outcome = run(&[&only_five, "workload.tasks=3"]);
    assert!(outcome.tasks.iter().all(|task| task.host.0 == 5));
    assert!(outcome.tasks[2].started < outcome.tasks[0].started);
    let error = |answer| {
        scenario(&[&program(answer), "platform.hosts.1.count=1"]).run(1).unwrap_err().to_string()
    };
    assert!(error("{'place': [{'task': 0, 'host': 0}]}").contains("too little memory"));
    assert!(error("{'place': [{'task': 0, 'host': 9}]}").contains("no room"));
    assert!(error("{'place': []}").contains("left 10 tasks unplaced"));
}

#[test]
fn limits_of_real_nodes_are_named() {
    let warnings = |settings: &[&str]| run(settings).warnings.join("\n");
    assert_eq!(warnings(&[]), "");
    assert!(
        warnings(&[
            "platform.hosts.1.cores=2",
            "workload.tasks=20",
            "platform.hosts.1.memory=1 MiB"
        ])
        .contains("more memory than it has")
    );
    assert!(
        warnings(&["platform.hosts.0.memory=3 MB", "workload.memory=3 MB"])
            .contains("power of two")
    );
    assert_eq!(warnings(&["platform.hosts.1.access.bandwidth=1 kB/s", "workload.input=1 MB"]), "");
    let error = |settings: &[&str]| scenario(settings).run(1).unwrap_err().to_string();
    assert!(
        error(&["platform.hosts.1.memory=3 GB", "workload.memory=3 GB"]).contains("up to 4096 MiB")
    );
    assert!(error(&["platform.hosts.1.role=volunteer"]).contains("no trusted host"));
}

#[test]
fn several_users_on_hosts_with_churn_cost_events_in_proportion_to_the_hosts() {
    let [few, many] = [150, 600].map(|hosts| {
        let span = |mean| format!("{{ distribution = 'exponential', mean = '{mean}' }}");
        let (up, down) = (span("8 h"), span("2 h"));
        run(&[
            &format!("platform.hosts.1.count={hosts}"),
            &format!("platform.hosts.1.churn={{ up = {up}, down = {down}, steady = true }}"),
            &format!("workload.tasks={}", hosts / 2),
            "platform.hosts.0.count=5",
            "workload.work={ distribution = 'lognormal', mean = 300, cv = 0.3 }",
            "workload.arrivals={ count = 5, every = 300, users = 5 }",
        ])
        .summary
        .events
    });
    assert!(many < 4 * few, "{few} {many}");
}
