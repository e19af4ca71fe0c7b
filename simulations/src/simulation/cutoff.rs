//! Simulations that reach their horizon: what is left, and why.

use super::{FinalState, Summary};
use crate::platform::HostId;
use crate::workload::TaskId;

/// State of an engine at the horizon.
#[derive(Default)]
pub(crate) struct Remainder {
    /// Tasks that are not done, in order.
    pub(crate) tasks: Vec<TaskId>,
    /// Hosts that are up, and that their owners do not use.
    pub(crate) available: Vec<HostId>,
    /// Number of executions in progress.
    pub(crate) running: usize,
    /// Number of transfers in progress.
    pub(crate) transfers: usize,
}

/// Formats a count with the singular or the plural of a phrase.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

impl FinalState<'_> {
    /// Describes what is left at the horizon, with every reason that applies.
    pub(super) fn explain(&self, left: &Remainder, summary: &Summary) -> String {
        let (setup, totals) = (self.setup, &self.totals);
        let mut reasons = Vec::new();
        let late = setup.graph.jobs().iter().filter(|job| job.arrival > setup.horizon).count();
        if late > 0 {
            reasons.push(counted(late as u64, "job arrives later", "jobs arrive later"));
        } else if summary.lower_bound_s > summary.makespan_s {
            reasons.push(format!("every schedule needs at least {:.0} s", summary.lower_bound_s));
        }
        if totals.aborted > 0 && 2.0 * totals.wasted_core_s > totals.busy_core_s {
            reasons.push(format!(
                "outages aborted {}, and {:.0} % of the core time was wasted (tasks that take longer than hosts stay up \
                 never end)",
                counted(totals.aborted, "lease", "leases"),
                100.0 * totals.wasted_core_s / totals.busy_core_s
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
            0 => counted(summary.unfinished_jobs, "job lacks results", "jobs lack results"),
            tasks => counted(tasks, "task is not done", "tasks are not done"),
        };
        reasons.push(format!(
            "{} and {} in progress",
            counted(left.running as u64, "execution", "executions"),
            counted(left.transfers as u64, "transfer", "transfers"),
        ));
        format!("{what} at the horizon of {} s: {}", setup.horizon.seconds(), reasons.join("; "))
    }
}
