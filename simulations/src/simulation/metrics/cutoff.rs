//! Simulations that reach their horizon: what is left, and why.

use super::{FinalState, Remainder};
use crate::plural::{counted, counted_as};
use crate::simulation::Summary;

impl FinalState<'_> {
    /// Describes what is left at the horizon, with every reason that applies.
    pub(super) fn explain(&self, left: &Remainder, summary: &Summary) -> String {
        let (setup, totals) = (self.setup, &self.totals);
        let mut reasons = Vec::new();
        let late = setup.graph.jobs().iter().filter(|job| job.arrival > setup.horizon).count();
        if late > 0 {
            reasons.push(counted_as(late, "job arrives later", "jobs arrive later"));
        } else if summary.lower_bound_s > summary.makespan_s {
            reasons.push(format!("every schedule needs at least {:.0} s", summary.lower_bound_s));
        }
        if summary.aborted > 0 && 2.0 * summary.wasted_core_s > totals.busy_core_s {
            reasons.push(format!(
                "outages aborted {}, and {:.0} % of the core time was wasted (tasks that take longer than hosts stay up \
                 never end)",
                counted(summary.aborted, "lease"),
                100.0 * summary.wasted_core_s / totals.busy_core_s
            ));
        }
        let memories =
            left.available.iter().map(|host| self.hosts.group(setup.platform, *host).memory);
        let needed = left.tasks.iter().map(|task| setup.graph.task(*task).memory).max();
        if needed > memories.max() {
            reasons
                .push("every host with enough memory is down, or in use by its owner".to_owned());
        }
        let what = match summary.unfinished_tasks {
            0 => counted_as(summary.unfinished_jobs, "job lacks results", "jobs lack results"),
            tasks => counted_as(tasks, "task is not done", "tasks are not done"),
        };
        reasons.push(format!(
            "{} and {} in progress",
            counted(left.running, "execution"),
            counted(left.transfers, "transfer"),
        ));
        format!("{what} at the horizon of {} s: {}", setup.horizon.seconds(), reasons.join("; "))
    }
}
