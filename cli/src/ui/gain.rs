//! Gain of a build from the mesh: machines, mean parallelism and time saved.

use std::fmt;

use mesh_node::leasing::LeaseTimes;
use mesh_protocol::time::Span;

use super::Summary;

/// Totals over the time of a build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    /// Run time of the thunks that succeeded, wherever they ran.
    pub(crate) work: Span,
    /// Run time of the longest of them.
    pub(crate) longest: Span,
    /// Time from the call of each thunk to its result.
    pub(crate) unfinished: Span,
    /// Time in which no thunk was unfinished.
    pub(crate) without_thunks: Span,
    /// Time that leases spent on the transfer of inputs and outputs.
    pub(crate) transfers: Span,
    /// True if another member has received a lease.
    pub(crate) has_leased: bool,
}

impl Activity {
    /// Adds a period in which this number of thunks was unfinished.
    pub(super) fn pass(&mut self, period: Span, unfinished: u64) {
        self.unfinished += period.saturating_mul(unfinished);
        if unfinished == 0 {
            self.without_thunks += period;
        }
    }

    /// Adds a run that succeeded.
    pub(super) fn add_run(&mut self, time: Span) {
        self.work += time;
        self.longest = self.longest.max(time);
    }

    /// Adds the transfers of a lease.
    pub(super) fn add_lease(&mut self, times: &LeaseTimes) {
        self.transfers += times.transfer_time();
    }
}

/// Gain of a build.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Gain {
    /// Number of machines that ran thunks, this one included if it did.
    pub(crate) machines: usize,
    /// Mean number of thunks that ran at once.
    pub(crate) parallelism: f64,
    /// Time that this machine would have needed at least for the same runs, less the elapsed time.
    pub(crate) saved: Span,
}

impl Gain {
    /// Returns the gain of a build on a machine with this number of cores.
    pub(crate) fn of(summary: &Summary, cores: u32) -> Self {
        let (work, elapsed) = (summary.activity.work, Span::from(summary.elapsed));
        let (elsewhere, peers) = summary.elsewhere();
        let has_run_here = summary.shares.contains_key(&None) || summary.executed > elsewhere;
        let alone = if peers == 0 { Span::ZERO } else { work / u64::from(cores.max(1)) };
        Self {
            machines: peers + usize::from(has_run_here),
            parallelism: mean(work, elapsed),
            saved: alone.checked_sub(elapsed).unwrap_or_default(),
        }
    }
}

/// Returns the mean number of things that took `total` together, and were spread over `elapsed`.
pub(super) fn mean(total: Span, elapsed: Span) -> f64 {
    total.us() as f64 / elapsed.us().max(1) as f64
}

/// Formats a part of the closing line: `6 machines, parallelism 41.3, saved 12m31s`. The time has no space, so that
/// the elapsed time stays the only number before ` s`.
impl fmt::Display for Gain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.machines == 1 { "" } else { "s" };
        write!(
            f,
            "{} machine{plural}, parallelism {:.1}, saved ",
            self.machines, self.parallelism
        )?;
        match self.saved.s() {
            seconds @ ..60 => write!(f, "{seconds}s"),
            seconds @ ..3600 => write!(f, "{}m{:02}s", seconds / 60, seconds % 60),
            seconds => write!(f, "{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_protocol::peer::PeerId;

    use super::*;
    use crate::ui::summary::Share;

    /// Returns a build of 20 s with 100 runs, of which each of two other members had this many.
    fn build(work_s: u64, each: u64) -> Summary {
        let share = Share { executed: each, busy: Span::ZERO };
        let peers = [1, 2].map(|number| (Some(PeerId([number; 32])), share));
        Summary {
            executed: 100,
            elapsed: Duration::from_secs(20),
            shares: peers.into_iter().filter(|_| each > 0).collect(),
            activity: Activity { work: Span::from_s(work_s), ..Activity::default() },
            ..Summary::default()
        }
    }

    #[test]
    fn the_time_saved_is_measured_against_all_cores_of_this_machine() {
        for (summary, cores, text) in [
            (build(600, 40), 8, "3 machines, parallelism 30.0, saved 55s"),
            (build(600, 50), 2, "2 machines, parallelism 30.0, saved 4m40s"),
            (build(7_400, 50), 1, "2 machines, parallelism 370.0, saved 2h03m"),
            (build(30, 50), 2, "2 machines, parallelism 1.5, saved 0s"),
            // More slots than cores are no merit of the mesh.
            (build(600, 0), 2, "1 machine, parallelism 30.0, saved 0s"),
            (Summary::default(), 0, "0 machines, parallelism 0.0, saved 0s"),
        ] {
            assert_eq!(Gain::of(&summary, cores).to_string(), text);
        }
    }
}
