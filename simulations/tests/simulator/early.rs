//! Plans whose data travel as soon as they exist. `simgrid.rs` compares them with SimGrid.

use std::path::Path;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::policy::PolicyName;
use mesh_simulations::simulation::Outcome;
use mesh_simulations::workload::{Builder, Graph, Spec};

use crate::common;

/// Two workers, between which a megabyte takes one second. Only the slow one has much memory.
const PAIR: &str = "title = 'pair'
    workload = { kind = 'bag', work = 1 }
    policy = { name = 'heft', transfers = 'early' }
    platform.backbone.bandwidth = '1 MB/s'
    [[platform.hosts]]
    name = 'slow'
    [[platform.hosts]]
    name = 'fast'
    speed = 2
    memory = 1";

fn scenario(text: &str, settings: &[&str]) -> Scenario {
    common::scenario(text, settings, Path::new("")).unwrap()
}

/// The fast host makes 6 MB in 5 s, while the slow one works for `busy_s`. Two tasks of 1 s on the
/// slow host read both results.
fn graph(busy_s: f64) -> Graph {
    let mut builder = Builder::default();
    let spec = |work_s, memory| Spec { class: "step", work_s, memory };
    let makers =
        [builder.task(spec(busy_s, 2), &[], &[0]), builder.task(spec(10.0, 1), &[], &[6_000_000])];
    let inputs = makers.map(|maker| builder.output(maker));
    for _ in 0..2 {
        builder.task(spec(1.0, 2), &inputs, &[]);
    }
    builder.finish().unwrap()
}

fn run(busy_s: f64, settings: &[&str]) -> Outcome {
    let mut policy = PolicyName::Heft.make();
    scenario(PAIR, settings).run_graph(&graph(busy_s), 1, policy.as_mut()).unwrap()
}

#[test]
fn a_transfer_overlaps_the_tasks_before_its_reader() {
    for (busy_s, settings, late, early, megabytes) in [
        (30.0, ["fidelity=fast", "data=objects"], 38.0, 32.0, 6),
        (30.0, ["fidelity=flow", "data=edges"], 44.0, 32.0, 12),
        // The readers wait for transfers that are under way. The two edges share the link.
        (10.0, ["fidelity=flow", "data=objects"], 18.0, 13.0, 6),
        (10.0, ["fidelity=fast", "data=edges"], 24.0, 13.0, 12),
        (10.0, ["fidelity=flow", "data=edges"], 24.0, 19.0, 12),
    ] {
        for (transfers, expected) in [("late", late), ("early", early)] {
            let start = format!("policy.transfers={transfers}");
            let Outcome { summary, tasks, .. } = run(busy_s, &[settings[0], settings[1], &start]);
            assert!((summary.makespan_s - expected).abs() < 1e-6, "{settings:?}: {summary:?}");
            let fetched: u64 = tasks.iter().map(|task| task.fetched).sum();
            assert_eq!([summary.bytes_moved, fetched], [megabytes * 1_000_000; 2], "{settings:?}");
        }
    }
}

#[test]
fn an_early_transfer_that_loses_its_source_is_left_to_the_lease() {
    let outage = "platform.hosts.1.churn.outages=[{ gone = 7, back = 20 }]";
    let summary = run(30.0, &[outage]).summary;
    assert_eq!((summary.makespan_s, summary.repeated, summary.transfers), (38.0, 0, 1));
    // The first reader gives up at 32 s, and the slow host makes the input itself.
    let summary = run(30.0, &["platform.hosts.1.churn.outages=[{ gone = 7 }]"]).summary;
    assert!((summary.makespan_s - 44.0).abs() < 1e-6 && summary.repeated == 1, "{summary:?}");
}

#[test]
fn plans_complete_although_hosts_come_and_go() {
    let rough = "title = 'rough'
        fidelity = 'flow'
        horizon = '1 d'
        policy = { name = 'heft', transfers = 'early' }
        [[platform.hosts]]
        name = 'user'
        [[platform.hosts]]
        name = 'worker'
        count = 12
        cores = 2
        speed = { distribution = 'lognormal', mean = 1, cv = 0.5 }
        access = { bandwidth = '4 Mbit/s', latency = '20 ms' }
        owner = { idle = { distribution = 'exponential', mean = 30 }, busy = 5, steady = true }";
    let churn = "platform.hosts.1.churn={ up = { distribution = 'exponential', mean = 20 }, \
                 down = 8, steady = true }";
    let mut repeated = 0;
    for workload in [
        "workload={ kind = 'fan', stages = 3, width = 20, object = '300 kB', work = 4, join = 1 }",
        "workload={ kind = 'video', chunks = 18, batch = 6, encode = 6, raw = '1 MB' }",
        "workload={ kind = 'make', units = 60, libraries = 4, compile = 3, toolchain = '1 MB' }",
    ] {
        for policy in ["policy.name=heft", "policy.name=peft"] {
            for more in [
                [churn, "platform.detection=0", "policy.ahead=0"],
                [churn, "platform.control=0.5", "policy.ahead=2"],
                ["data=edges", "platform.control=0.5", "policy.ahead=1"],
            ] {
                let scenario = scenario(rough, &[&[workload, policy][..], &more].concat());
                for seed in 0..5 {
                    let outcome = scenario.run(seed);
                    let outcome = outcome.unwrap_or_else(|e| panic!("{workload} {more:?}: {e}"));
                    assert!(outcome.summary.ratio >= 1.0);
                    repeated += outcome.summary.repeated;
                }
            }
        }
    }
    assert!(repeated > 50, "{repeated}: the test is too gentle");
}

#[test]
fn early_transfers_without_a_plan_get_a_warning() {
    assert_eq!(scenario(PAIR, &[]).warnings, [""; 0]);
    for fidelity in ["fidelity=fast", "fidelity=protocol"] {
        let warnings = scenario(PAIR, &[fidelity, "policy.name=fifo"]).warnings;
        assert!(warnings.len() == 1 && warnings[0].starts_with("policy.transfers"), "{warnings:?}");
    }
}

#[test]
fn an_external_policy_announces_its_plan() {
    let directory = tempfile::tempdir().unwrap();
    let run = |hosts: &str, transfers: &str| {
        let program = format!(
            "import json, sys
input(); print('{{\"version\": 1}}', flush=True)
hosts, ready = {hosts}, []
for line in sys.stdin:
    instant = json.loads(line)
    ready += instant['ready']
    plan = [dict(task=it['task'], host=hosts[it['task']]) for it in instant['known']]
    first = [next((t for t in ready if hosts[t] == it['host']), None) for it in instant['free']]
    place = [dict(task=t, host=hosts[t]) for t in first if t is not None]
    ready = [t for t in ready if t not in first]
    print(json.dumps(dict(place=place, plan=plan)), flush=True)"
        );
        std::fs::write(directory.path().join("fixed.py"), program).unwrap();
        let policy = "policy={ name = 'external', command = ['python3', 'fixed.py'] }";
        let scenario = common::scenario(PAIR, &[policy, transfers], directory.path()).unwrap();
        let outcome = scenario.run_graph(&graph(30.0), 1, scenario.policy.make().as_mut());
        outcome.map(|outcome| outcome.summary.makespan_s).map_err(|error| error.to_string())
    };
    assert_eq!(run("[0, 1, 0, 0]", "policy.transfers=late"), Ok(38.0));
    assert_eq!(run("[0, 1, 0, 0]", "policy.transfers=early"), Ok(32.0));
    let error = run("[0, 1, 0, 7]", "policy.transfers=early").unwrap_err();
    assert!(error.ends_with("task 3 on host 7: no such host"), "{error}");
}
