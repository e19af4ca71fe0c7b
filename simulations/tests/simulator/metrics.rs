//! Metrics in the cases that invite a wrong number: unusable hosts, owners, the horizon, changed files and replays.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use mesh_simulations::config::Document;
use mesh_simulations::experiment::{
    Grid, Measured, Replay, Scenario, Sweep, SweepResult, write_tasks,
};
use mesh_simulations::policy::PolicyName;

use crate::common;

/// A user who executes no tasks, and 4,000 s of work for each of three workers.
const BAG: &str = "title = 'a test'
    [[platform.hosts]]
    name = 'user'
    memory = 1
    speed = 9
    [[platform.hosts]]
    name = 'worker'
    count = 3
    [workload]
    kind = 'bag'
    tasks = 60
    work = 200
    memory = '1 MB'
    [policy]
    name = 'fifo'";

fn scenario(settings: &[&str]) -> Scenario {
    common::scenario(BAG, settings, Path::new("")).unwrap()
}

#[test]
fn hosts_on_which_no_task_fits_count_for_nothing() {
    for (name, _) in PolicyName::ALL.iter().filter(|(name, _)| *name != "power-of-two") {
        let policy = format!("policy.name={name}");
        let summary = scenario(&[&policy, "platform.hosts.0.count=300"]).run(1).unwrap().summary;
        assert_eq!(summary.lower_bound_s, 4000.0, "{name}");
        assert!(summary.ratio < 1.02 && summary.utilisation > 0.98, "{name}: {summary:?}");
    }
    assert_eq!(scenario(&["workload.tasks=1"]).run(1).unwrap().summary.lower_bound_s, 200.0);
    // Large tasks fit only on the workers, although small ones make the user's host usable.
    let mixed = "workload.memory={ distribution = 'bimodal', low = 1, high = 1000, share = 0.5 }";
    let (graph, outcome) =
        (scenario(&[mixed]).workload.build(1).unwrap(), scenario(&[mixed]).run(1).unwrap());
    let large = graph.tasks().iter().filter(|task| task.memory > 1).count();
    assert_eq!(outcome.summary.lower_bound_s, large as f64 * 200.0 / 3.0);
}

#[test]
fn no_policy_waits_for_a_host_whose_owner_has_returned() {
    let hosts = "platform.hosts=[{ name = 'user', memory = 1 }, { name = 'free', count = 2 }, \
                 { name = 'owned', count = 6, owner = { outages = [{ gone = 100, back = 100000 }] } }]";
    for (name, _) in PolicyName::ALL {
        let makespan =
            scenario(&[hosts, &format!("policy.name={name}")]).run(1).unwrap().summary.makespan_s;
        assert!((5400.0..6500.0).contains(&makespan), "{name}: {makespan}");
    }
}

#[test]
fn a_run_that_reaches_its_horizon_has_metrics_and_the_true_reason() {
    for fidelity in ["fidelity=fast", "fidelity=protocol"] {
        let cut = |more: &[&str]| {
            scenario(&[&[fidelity, "horizon=1100"], more].concat()).simulate(1).unwrap()
        };
        let outcome = cut(&[]);
        let summary = &outcome.summary;
        assert_eq!(
            (summary.makespan_s, summary.unfinished_tasks, summary.unfinished_jobs),
            (1100.0, 45, 1)
        );
        assert!((0.999..=1.0).contains(&summary.utilisation), "{summary:?}");
        assert!(
            (600.0..601.0).contains(&summary.latency_s.mean) && summary.slowdown.mean.is_nan(),
            "{summary:?}"
        );
        let mut table = Vec::new();
        write_tasks(&mut table, &scenario(&[]).workload.build(1).unwrap(), &outcome).unwrap();
        assert_eq!(
            String::from_utf8(table).unwrap().matches(",,,,,,").count(),
            45,
            "unfinished tasks have no times"
        );
        for (settings, reason) in [
            (&[][..], "every schedule needs at least 4000 s; 3 executions"),
            (
                &["workload.tasks=1", "workload.arrivals={ count = 3, every = 1000 }"],
                "1 job arrives later",
            ),
            (
                &[
                    "workload.tasks=1",
                    "platform.hosts.1.owner.outages=[{ gone = 0 }]",
                    "workload.arrivals={ count = 2, every = 9 }",
                ],
                "in use by its owner",
            ),
            (
                &[
                    "workload.tasks=1",
                    "workload.input=1 GB",
                    "platform.hosts.0.access.bandwidth=1 kB/s",
                ],
                "0 executions and",
            ),
            (
                &["workload.tasks=3", "platform.hosts.1.churn={ up = 100, down = 10 }"],
                "hosts stay up",
            ),
        ] {
            let found = cut(settings).cutoff.unwrap();
            assert!(found.contains(reason), "{fidelity} {settings:?}: {found}");
            assert_eq!(found.contains("outages"), reason == "hosts stay up", "{found}");
        }
    }
}

#[test]
fn a_plan_for_billions_of_cores_is_refused() {
    let huge = ["policy.name=heft", "platform.hosts.1.count=999999", "platform.hosts.1.cores=4096"];
    let error = scenario(&huge).run(1).unwrap_err().to_string();
    assert!(error.contains("more memory"), "{error}");
}

#[test]
fn settings_without_an_effect_are_named() {
    assert_eq!(scenario(&["policy.ahead=1"]).warnings, [""; 0]);
    for (settings, key) in [
        (&["policy.estimates=blind"][..], "policy.estimates"),
        (
            &["policy.name=b-level", "policy.estimates=blind", "fidelity=protocol"],
            "policy.estimates",
        ),
        (&["policy.ahead=1", "fidelity=protocol"], "policy.ahead"),
        (&["policy.ahead=1", "policy.name=stealing"], "policy.ahead"),
        (&["policy.confirm=true", "fidelity=protocol"], "policy.confirm"),
        (
            &["run_as=commands", "fidelity=protocol", "platform.hosts.1.role=volunteer"],
            "platform.hosts.1",
        ),
        (&["platform.hosts.0.churn={ up = 5, down = 5 }"], "platform.hosts.0.churn"),
        (&["data=edges", "platform.hosts.1.cache=warm"], "platform.hosts.1.cache"),
    ] {
        let warnings = scenario(settings).warnings;
        assert!(warnings.len() == 1 && warnings[0].starts_with(key), "{warnings:?}");
    }
    for setting in ["platform.hosts.1.store=1 GB", "platform.hosts.1.role=volunteer"] {
        assert!(
            common::scenario(BAG, &[setting], Path::new(""))
                .unwrap_err()
                .contains("only the protocol")
        );
    }
}

fn sweep(directory: &Path, setting: &str, axis: &str) -> (SweepResult, String) {
    let mut document = Document::parse(BAG, "test.toml", directory).unwrap();
    document.set(setting).unwrap();
    let mut grid = Grid::default();
    grid.add(axis).unwrap();
    let result = Sweep::new(&document, &grid, &[1]).unwrap().simulate(directory).unwrap();
    (result, fs::read_to_string(directory.join("summary.csv")).unwrap())
}

#[test]
fn a_sweep_simulates_again_when_a_file_has_changed() {
    let directory = tempfile::tempdir().unwrap();
    let simulated = |file: &str, text: &str, setting: &str| {
        fs::write(directory.path().join(file), text).unwrap();
        sweep(directory.path(), setting, "workload.tasks=3").0.progress.run
    };
    let outages = |back: u32| {
        simulated(
            "o.csv",
            &format!("node,gone_s,back_s\na,0,{back}\n"),
            "platform.hosts.1.churn.trace=o.csv",
        )
    };
    assert_eq!([outages(10), outages(10), outages(50)], [1, 0, 1]);
    fs::copy(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/policy.py"),
        directory.path().join("module.py"),
    )
    .unwrap();
    let policy = "policy={ name = 'external', command = ['python3', '-B', 'main.py'] }";
    let runs = [
        ("main.py", "import module"),
        ("main.py", "import module"),
        ("main.py", "import module\n"),
        ("other.py", ""),
    ];
    assert_eq!(runs.map(|(file, text)| simulated(file, text, policy)), [1, 0, 1, 1]);
}

#[test]
fn a_sweep_writes_its_table_although_cells_fail_or_reach_the_horizon() {
    let directory = tempfile::tempdir().unwrap();
    let (result, table) =
        sweep(directory.path(), "workload.tasks=60", "platform.hosts.1.memory=1,1 GB");
    assert_eq!((result.errors.len(), table.lines().count()), (1, 2), "{table}");
    assert!(table.starts_with("platform.hosts.1.memory,seed,makespan_s"), "{table}");
    for found in [0, 2] {
        let (result, table) = sweep(directory.path(), "workload.tasks=60", "horizon=1000,100000");
        assert_eq!((result.progress.found, table.lines().count()), (found, 3), "{table}");
        assert!(
            result.cutoffs.len() == 1 && result.cutoffs[0].starts_with("horizon=1000: "),
            "{result:?}"
        );
    }
}

/// `study/office.sh` has recorded these builds. The order of the claims decides much, so one seed says little.
#[test]
fn recorded_builds_of_the_office_replay_within_a_tenth() {
    for name in ["full", "edit-20", "edit-4"] {
        let file = format!("scenarios/traces/office/{name}-again.json");
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        let replay =
            Replay { hosts: 0, bandwidth: "1 Gbit/s", latency: "1 ms", policy: "critical-path" };
        let (mut document, trace) =
            replay.measured(&path, Measured { bandwidth: true, latency: true }).unwrap();
        // The recorded nodes stated no speeds in their claims.
        document.set("speeds=learned").unwrap();
        let scenario = Scenario::read(&document).unwrap();
        let total: f64 = (1..=10).map(|seed| scenario.run(seed).unwrap().summary.makespan_s).sum();
        let ratio = total / 10.0 / trace.recorded().makespan_s;
        assert!((0.9..1.1).contains(&ratio), "{name}: {ratio}");
    }
}

/// `study/replays.sh` has recorded these runs of real nodes.
#[test]
fn recorded_meshes_replay_on_their_machines_within_a_tenth() {
    for (name, departures) in [("lan", 0), ("home", 0), ("killed", 1)] {
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/traces/{name}.json"));
        let replay =
            Replay { hosts: 0, bandwidth: "1 Gbit/s", latency: "1 ms", policy: "critical-path" };
        let (document, trace) =
            replay.measured(&path, Measured { bandwidth: true, latency: true }).unwrap();
        let outcome = Scenario::read(&document).unwrap().run(1).unwrap();
        let ratio = outcome.summary.makespan_s / trace.recorded().makespan_s;
        assert!((0.9..1.1).contains(&ratio), "{name}: {ratio} with {:?}", trace.mesh());
        let hosts = BTreeSet::from_iter(outcome.tasks.iter().map(|task| task.host.0));
        assert_eq!(
            (hosts, outcome.summary.departures),
            (BTreeSet::from([1, 2, 3]), departures),
            "{name}"
        );
        if name == "home" {
            let mesh = trace.mesh();
            assert!((2e6..2.6e6).contains(&mesh.upload.unwrap()), "20 Mbit/s: {mesh:?}");
        }
    }
}
