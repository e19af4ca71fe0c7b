//! Main result of a scenario, in sentences.

use super::units::Quantity::{self, Bytes, Count, Plain, Seconds, Share};
use crate::experiment::{Scenario, mean_interval};
use crate::simulation::Summary;

/// Describes the simulations of a scenario: the time that the workload takes, and what it costs.
pub fn answer(scenario: &Scenario, runs: &[(u64, Summary)]) -> String {
    let interval = |of: &dyn Fn(&Summary) -> f64| {
        mean_interval(&Vec::from_iter(runs.iter().map(|(_, run)| of(run))))
    };
    let mean = |of: &dyn Fn(&Summary) -> f64| interval(of).mean;
    let text = |quantity: Quantity, of: &dyn Fn(&Summary) -> f64| {
        quantity.with_interval(interval(of).mean, interval(of).half_width)
    };
    let cut = runs.iter().filter(|(_, run)| run.unfinished_jobs > 0).count();
    let mut sentences = vec![match cut {
        0 if mean(&|run| run.lower_bound_s) == 0.0 => {
            format!("The workload takes {}.", text(Seconds, &|run| run.makespan_s))
        }
        0 => format!(
            "The workload takes {}, {} times its lower bound of {}.",
            text(Seconds, &|run| run.makespan_s),
            Plain.text(mean(&|run| run.ratio)),
            Seconds.text(mean(&|run| run.lower_bound_s))
        ),
        _ => format!(
            "The workload does not end before the horizon{}: {} of its tasks are not done.",
            match runs.len() {
                1 => String::new(),
                seeds => format!(" under {cut} of {seeds} seeds"),
            },
            Share.text(mean(&|run| run.unfinished_tasks as f64 / run.tasks as f64))
        ),
    }];
    if scenario.workload.has_many_jobs() && cut == 0 {
        sentences.push(format!(
            "The mean slowdown of a job is {}, and a task waits {} for a core.",
            text(Plain, &|run| run.slowdown.mean),
            text(Seconds, &|run| run.wait_s.mean)
        ));
    }
    let killed = mean(&|run| run.killed_jobs as f64);
    if killed > 0.0 {
        sentences.push(format!("Jobs killed at their wall-time limit: {}.", Count.text(killed)));
    }
    sentences
        .push(format!("Cores are busy {} of the time.", Share.text(mean(&|run| run.utilisation))));
    let (wasted_s, bytes) = (mean(&|run| run.wasted_core_s), mean(&|run| run.bytes_moved as f64));
    if wasted_s > 0.0 {
        sentences.push(format!("{} of core time is wasted.", Seconds.text(wasted_s)));
    }
    if bytes > 0.0 {
        sentences.push(format!("The network moves {}.", Bytes.text(bytes)));
    }
    let false_results = mean(&|run| run.false_results as f64);
    if false_results > 0.0 {
        sentences.push(format!("False results that were accepted: {}.", Count.text(false_results)));
    }
    sentences.join(" ")
}
