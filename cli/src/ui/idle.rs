//! Names the most likely cause of idle slots in a build, from its totals alone.

use std::fmt;

use mesh_protocol::time::Span;

use super::Summary;
use super::gain::mean;

/// Minimum duration of a build that gets a hint. A shorter one has nothing to gain.
pub(crate) const ELAPSED_MIN: Span = Span::from_s(2);

/// Share of a number of slots from which they count as busy.
const BUSY_SHARE: f64 = 2.0 / 3.0;

/// Facts about a build that its counts do not show.
#[derive(Clone, Debug, Default)]
pub(crate) struct Circumstances {
    /// Number of slots that the build might use on this machine.
    pub(crate) own_slots: u32,
    /// Number of slots of the connected workers, as far as known.
    pub(crate) other_slots: u32,
    /// True if one of these workers can isolate thunks.
    pub(crate) has_engine: bool,
    /// Number of jobs to which the user has limited the build command.
    pub(crate) jobs: Option<u32>,
    /// Reason why calls were no longer answered early.
    pub(crate) ended_because: Option<String>,
}

/// Cause of idle slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdleCause {
    /// This number of calls was local or watched.
    NoThunks(u64),
    /// No worker can isolate thunks.
    NoEngine,
    /// Thunks waited, and no worker claimed one.
    NoWorker,
    /// Leases waited for their inputs and outputs.
    Transfers,
    /// One thunk took this long.
    LongStep(Span),
    /// The build command ran only this number of jobs, which waited for their thunks.
    Jobs(u32),
    /// Calls waited for their thunks, for this reason.
    CallsWaited(String),
    /// The build had no thunk for this long.
    Commands(Span),
    /// Steps waited for each other.
    Chain,
}

/// Returns the cause, or `None` if there are no workers or the build has used them well.
pub(crate) fn cause(summary: &Summary, facts: &Circumstances) -> Option<IdleCause> {
    let (activity, elapsed) = (summary.activity, Span::from(summary.elapsed));
    let others = summary.local + summary.watched.saturating_sub(summary.watched_reused);
    let steps = summary.executed + others;
    // Few steps cannot fill many slots, and some of them usually depend on the rest.
    let usable = (u64::from(facts.own_slots) + u64::from(facts.other_slots)).min(steps / 2);
    let running = mean(activity.work, elapsed);
    let is_worthwhile = facts.other_slots > 0 && elapsed >= ELAPSED_MIN && usable >= 2;
    if !is_worthwhile || steps <= facts.own_slots.into() || running >= BUSY_SHARE * usable as f64 {
        return None;
    }
    let unfinished = mean(activity.unfinished, elapsed);
    let is_left_alone = summary.elsewhere().0 == 0
        && running >= BUSY_SHARE * f64::from(facts.own_slots)
        && unfinished >= 1.5 * running;
    // More unfinished thunks than jobs show that calls did not wait.
    let is_binding =
        |jobs: &u32| (BUSY_SHARE * f64::from(*jobs)..f64::from(*jobs) + 0.5).contains(&unfinished);
    let jobs = facts.jobs.filter(|jobs| u64::from(*jobs) < usable).filter(is_binding);
    let waited = facts.ended_because.clone().filter(|_| unfinished < BUSY_SHARE * usable as f64);
    Some(match (jobs, waited) {
        _ if others * 3 >= steps => IdleCause::NoThunks(others),
        _ if !facts.has_engine && summary.elsewhere().0 == 0 => IdleCause::NoEngine,
        _ if is_left_alone && activity.has_leased => IdleCause::Transfers,
        _ if is_left_alone => IdleCause::NoWorker,
        (Some(jobs @ 2..), _) => IdleCause::Jobs(jobs),
        _ if activity.transfers > activity.work / 2 => IdleCause::Transfers,
        _ if activity.longest.permille_of(elapsed) >= 667 => IdleCause::LongStep(activity.longest),
        // With several jobs, calls that wait still run side by side.
        (_, Some(reason)) if facts.jobs.is_some() => IdleCause::CallsWaited(reason),
        (Some(jobs), _) => IdleCause::Jobs(jobs),
        _ if activity.without_thunks > elapsed / 2 => IdleCause::Commands(activity.without_thunks),
        _ => IdleCause::Chain,
    })
}

impl IdleCause {
    /// Returns the word for reports.
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::NoThunks(_) => "no-thunks",
            Self::NoEngine => "no-engine",
            Self::NoWorker => "no-worker",
            Self::Transfers => "transfers",
            Self::LongStep(_) => "long-step",
            Self::Jobs(_) => "jobs",
            Self::CallsWaited(_) => "calls-waited",
            Self::Commands(_) => "commands",
            Self::Chain => "chain",
        }
    }
}

/// Formats the hint: the cause, and the next step.
impl fmt::Display for IdleCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("slots idled because ")?;
        match self {
            Self::NoThunks(calls) => {
                write!(f, "{calls} calls were local or watched; `mesh stats` shows why")
            }
            Self::NoEngine => f.write_str("no worker can isolate thunks; run `mesh doctor` there"),
            Self::NoWorker => f.write_str(
                "no worker took a step: they are paused or busy, or lack a fitting engine or \
                 platform; see `mesh peers`",
            ),
            Self::Transfers => {
                f.write_str("steps waited for file transfers; --trace FILE shows which")
            }
            Self::LongStep(time) => {
                write!(f, "one step took {} s; --trace FILE shows which", time.s())
            }
            Self::Jobs(1) => f.write_str("the build command ran one command at a time; give it -j"),
            Self::Jobs(jobs) => {
                write!(f, "the build command ran only {jobs} commands at once; raise its -j")
            }
            Self::CallsWaited(reason) => {
                write!(f, "calls waited for their tools ({reason}); a higher -j hides that")
            }
            Self::Commands(time) => {
                write!(f, "the build ran only its own commands for {} s", time.s())
            }
            Self::Chain => f.write_str(
                "steps waited for each other or for the build tool; --trace FILE shows them",
            ),
        }
    }
}

#[cfg(test)]
#[path = "idle_tests.rs"]
mod tests;
