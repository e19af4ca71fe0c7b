//! Workers serve every user, whatever the others submit.

use std::path::Path;

use mesh_simulations::simulation::Outcome;
use mesh_simulations::workload::{Graph, TaskId};
use proptest::prelude::*;

use crate::common;

/// Bag of one user, whose own host is too small for it.
#[derive(Clone, Copy, Debug)]
struct Bag {
    start_s: u32,
    tasks: u32,
    /// Time of the longest task. The shortest takes half as long.
    longest_s: u32,
}

/// Simulates workers with these slots.
fn simulate(slots: &[u32], bags: &[Bag], horizon_s: u32, seed: u64) -> (Graph, Outcome) {
    let mut text = format!(
        "title = 't'\nfidelity = 'protocol'\nhorizon = {horizon_s}\npolicy.name = 'critical-path'\n\
         [platform]\ncontrol = '1 ms'\n[[platform.hosts]]\nname = 'user'\ncount = {}\nmemory = 1\n",
        bags.len()
    );
    for (at, cores) in slots.iter().enumerate() {
        text += &format!("[[platform.hosts]]\nname = 'worker {at}'\ncores = {cores}\n");
    }
    for (at, Bag { start_s, tasks, longest_s }) in bags.iter().enumerate() {
        text += &format!(
            "[[workload]]\nname = 'bag {at}'\nkind = 'bag'\ntasks = {tasks}\nmemory = '1 MB'\n\
             work = {{ distribution = 'uniform', min = {}, max = {longest_s} }}\n\
             arrivals = {{ count = 1, start = {start_s} }}\n",
            longest_s / 2
        );
    }
    let scenario = common::scenario(&text, &[], Path::new("")).unwrap();
    (scenario.workload.build(seed).unwrap(), scenario.simulate(seed).unwrap())
}

/// Returns for each job the longest time before `end_s` in which it had ready tasks, and none started.
fn longest_waits_s((graph, outcome): &(Graph, Outcome), end_s: f64) -> Vec<f64> {
    let waits = graph.jobs().iter().map(|job| {
        let start_s = |task: TaskId| match outcome.is_done(task) {
            true => outcome.tasks[task.index()].started.seconds().min(end_s),
            false => end_s,
        };
        let mut times = Vec::from_iter(job.tasks.clone().map(TaskId).map(start_s));
        times.push(job.arrival.seconds());
        times.sort_by(f64::total_cmp);
        times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
    });
    waits.collect()
}

#[test]
fn a_small_job_goes_before_the_rest_of_a_batch_on_workers_of_any_size() {
    for slots in [&[1; 8][..], &[2; 4], &[8]] {
        let batch = Bag { start_s: 0, tasks: 200, longest_s: 10 };
        let small = Bag { start_s: 60, tasks: 16, longest_s: 2 };
        let (_, outcome) = simulate(slots, &[batch, small], 1000, 1);
        let end_s = outcome.tasks[200..].iter().map(|it| it.received.seconds()).fold(0.0, f64::max);
        // The running tasks of the batch end, and two rounds follow.
        assert!(end_s < 60.0 + 10.0 + 2.0 * 2.0, "{slots:?}: {end_s}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// The bound of docs/reference/mesh.md.
    #[test]
    fn every_user_with_ready_work_is_served_within_the_bound(
        slots in prop::collection::vec(prop::sample::select(vec![1_u32, 1, 2, 4, 9]), 1..=3),
        users in prop::collection::vec((0_u32..300, 60_u32..=120), 2..=12),
        seed in 0_u64..1000,
    ) {
        let longest_s = users.iter().map(|(_, longest_s)| *longest_s).max().unwrap();
        let bound_s = users.len() as u32 * (60 + 2 * longest_s);
        let end_s = 300 + bound_s + longest_s;
        // Each user has enough for an equal share until the end, and the first one for all workers.
        let capacity_s = slots.iter().sum::<u32>() * end_s;
        let bags = Vec::from_iter(users.iter().enumerate().map(|(at, &(start_s, longest_s))| {
            let (start_s, parts) = if at == 0 { (0, 1) } else { (start_s, users.len() as u32) };
            Bag { start_s, tasks: 2 * capacity_s / parts / longest_s + 1, longest_s }
        }));
        let run = simulate(&slots, &bags, end_s + longest_s + 1, seed);
        let waits_s = longest_waits_s(&run, end_s.into());
        prop_assert!(waits_s.iter().all(|it| *it <= bound_s.into()), "{waits_s:?} of {bound_s}");
    }
}
