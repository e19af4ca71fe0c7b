//! Jobs whose tasks are commands, as those of `mesh xargs`.

use std::path::Path;

use mesh_protocol::limits;
use mesh_simulations::simulation::Outcome;

use crate::common;

const MESH: &str = "title = 'a test'
    fidelity = 'protocol'
    run_as = 'commands'
    horizon = 10000
    [[platform.hosts]]
    name = 'user'
    cores = 2
    [[platform.hosts]]
    name = 'worker'
    cores = 2
    [workload]
    kind = 'bag'
    tasks = 40
    work = 1
    [policy]
    name = 'fifo'";

fn run(settings: &[&str]) -> Outcome {
    common::scenario(MESH, settings, Path::new(".")).unwrap().run(1).unwrap()
}

/// Returns the number of results that come from the user's host.
fn here(outcome: &Outcome) -> usize {
    outcome.tasks.iter().filter(|task| task.host.0 == 0).count()
}

#[test]
fn long_commands_fill_all_cores_and_short_ones_are_not_offered() {
    let long = run(&[]);
    assert_eq!(here(&long), 20);
    assert!(long.summary.makespan_s < 10.5, "{:?}", long.summary);
    let short = run(&["workload.work=0.01"]);
    assert_eq!((here(&short), short.summary.messages), (40, 0));
    assert!(here(&run(&["workload.work=0.01", "run_as=thunks"])) < 40);
}

#[test]
fn free_cores_withdraw_the_commands_that_no_worker_has_started() {
    let outcome = run(&[
        "workload.tasks=4",
        "workload.input=100 MB",
        "platform.hosts.1.access.bandwidth=1 MB/s",
    ]);
    assert_eq!((here(&outcome), outcome.summary.speculated), (4, 0));
    assert_eq!(outcome.tasks.iter().filter(|task| task.attempts == 2).count(), 2);
    assert!(outcome.summary.makespan_s < 2.01, "{:?}", outcome.summary);
}

#[test]
fn a_second_copy_on_a_lent_core_rescues_a_command_from_a_very_slow_worker() {
    let slow = ["workload.tasks=3", "platform.hosts.1.speed=0.001"];
    let rescued = run(&slow);
    assert_eq!((here(&rescued), rescued.summary.speculated), (3, 1));
    // The node has seen no run of this kind end, so it waits as long as for any unknown one.
    let late_s = limits::UNSEEN_RUN_TIME.s() as f64;
    assert!(rescued.summary.makespan_s < late_s + 1.5, "{:?}", rescued.summary);
    let abandoned = run(&[slow[0], slow[1], "speculation=none"]);
    assert!(abandoned.summary.makespan_s > 1000.0, "{:?}", abandoned.summary);
}

#[test]
fn commands_that_no_worker_claims_come_back() {
    let small = ["workload.memory=1 MB", "platform.hosts.1.memory=1"];
    assert_eq!(here(&run(&small)), 40);
    assert_eq!(here(&run(&["platform.hosts.1.role=volunteer"])), 40);
}

#[test]
fn a_user_whose_host_is_too_small_offers_all_commands() {
    assert_eq!(here(&run(&["workload.memory=1 MB", "platform.hosts.0.memory=1"])), 0);
}

#[test]
fn only_the_protocol_has_commands() {
    let error = common::scenario(MESH, &["fidelity=fast"], Path::new(".")).unwrap_err();
    assert!(error.contains("commands need fidelity"), "{error}");
}
