//! Names the cause for which slots were idle longest.

use std::fmt;

use mesh_protocol::time::Span;

use super::Summary;
use super::slots::{Layer, SLOTS_MAX};
use crate::text::{Names, name_in};

/// Minimum duration of a build that gets a hint. A shorter one has nothing to gain.
pub(crate) const ELAPSED_MIN: Span = Span::from_s(2);

/// Share of the time of all slots that a cause must have cost, in thousandths.
const SHARE_MIN: u64 = 300;

/// Facts about a build that its events do not show.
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
    pub(crate) names: Names,
}

/// Cause of idle slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdleCause {
    /// This number of calls was local or watched.
    NoThunks(u64),
    /// No worker can isolate thunks.
    NoEngine,
    /// Thunks waited, and no worker claimed them.
    NoWorker,
    /// Workers had thunks, and did not start them.
    NotStarted,
    /// Runs on workers, most of all on this one, were slower than here or in vain. That has cost this much elapsed time.
    SlowWorkers(String, Span),
    /// Leases waited for their inputs and outputs.
    Transfers,
    /// This machine planned steps more slowly than they ran.
    Planning,
    /// One thunk took this long.
    LongStep(Span),
    /// The build command ran only this number of jobs, which waited for their thunks.
    Jobs(u32),
    /// Calls waited for their thunks, for this reason.
    CallsWaited(String),
    /// The build had no step for this long.
    Commands(Span),
    /// Steps waited for each other.
    Chain,
}

/// Returns the cause that has cost the most, or `None` if there are no workers or none has cost much.
pub(crate) fn cause(summary: &Summary, facts: &Circumstances) -> Option<IdleCause> {
    let elapsed = Span::from(summary.elapsed);
    let calls = summary.local - summary.probes + summary.watched - summary.watched_reused;
    let steps = summary.executed + calls;
    // Few steps cannot fill many slots, and some of them usually depend on the rest.
    let slots =
        (u64::from(facts.own_slots) + u64::from(facts.other_slots)).min(steps / 2).min(SLOTS_MAX);
    let had_work = steps > facts.own_slots.into() && steps >= summary.reused / 4;
    if facts.other_slots == 0 || elapsed < ELAPSED_MIN || slots < 2 || !had_work {
        return None;
    }
    let (cause, cost) =
        costs(summary, facts, slots, calls).into_iter().max_by_key(|(_, cost)| *cost)?;
    (cost.permille_of(elapsed.saturating_mul(slots)) >= SHARE_MIN).then_some(cause)
}

/// Returns each cause with the time of slots that it has cost.
fn costs(
    summary: &Summary,
    facts: &Circumstances,
    slots: u64,
    calls: u64,
) -> Vec<(IdleCause, Span)> {
    let times = &summary.slots;
    let of = |layer| times.of(layer, slots);
    let delays = summary.delays();
    let delay = delays.values().copied().sum::<Span>();
    let slowest = delays.iter().max_by_key(|(_, time)| **time);
    let slowest = slowest.map_or_default(|(member, _)| name_in(&facts.names, member));
    let is_long = times.longest.permille_of(summary.elapsed.into()) >= 667;
    // More unfinished thunks than jobs show that calls did not wait.
    let limit = match (facts.jobs, &facts.ended_because) {
        (Some(1), Some(reason)) => Some(IdleCause::CallsWaited(reason.clone())),
        (Some(jobs), ended) if ended.is_some() || times.most_unfinished <= jobs.into() => {
            Some(IdleCause::Jobs(jobs))
        }
        _ => None,
    };
    let limit = limit.filter(|_| !is_long).map(|cause| (cause, of(Layer::Jobs)));
    let dependencies =
        of(Layer::Dependencies) + if limit.is_none() { of(Layer::Jobs) } else { Span::ZERO };
    // Steps that wait for a late run wait for its worker.
    let stalled = summary.parts.abandoned + (times.longest - summary.alone.longest).min(delay);
    let late = dependencies.min(stalled.saturating_mul(slots - 1));
    let inputs = of(Layer::Leased).min(times.inputs);
    // Delays of different slots pass at the same time, and no worker can shorten the longest step.
    let lost = ((delay + late) / slots).min(Span::from(summary.elapsed) - summary.alone.longest);
    let mut all = vec![
        (IdleCause::SlowWorkers(slowest, lost), delay + late),
        (IdleCause::Transfers, inputs + times.outputs),
        (IdleCause::NotStarted, of(Layer::Leased) - inputs),
        (
            if facts.has_engine { IdleCause::NoWorker } else { IdleCause::NoEngine },
            of(Layer::Queued),
        ),
        (IdleCause::Planning, of(Layer::Planning)),
        (IdleCause::NoThunks(calls), of(Layer::Calls)),
        (IdleCause::Commands(of(Layer::Scripts) / slots), of(Layer::Scripts)),
        (
            if is_long { IdleCause::LongStep(times.longest) } else { IdleCause::Chain },
            dependencies - late,
        ),
    ];
    all.extend(limit);
    all
}

impl IdleCause {
    /// Returns the word for reports.
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::NoThunks(_) => "no-thunks",
            Self::NoEngine => "no-engine",
            Self::NoWorker => "no-worker",
            Self::NotStarted => "not-started",
            Self::SlowWorkers(..) => "slow-workers",
            Self::Planning => "planning",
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
                write!(f, "{calls} steps could run only on this machine; `mesh stats` shows why")
            }
            Self::NoEngine => f.write_str("no worker can isolate steps; run `mesh doctor` there"),
            Self::NoWorker => f.write_str(
                "workers did not take the steps: they are paused or busy, or lack a fitting engine or \
                 platform; see `mesh peers`",
            ),
            Self::NotStarted => f.write_str(
                "workers took steps and did not start them; `mesh top` shows what they do",
            ),
            Self::SlowWorkers(name, time) => write!(
                f,
                "busy or slow workers, most of all {name}, delayed the build by about {} s",
                time.s().max(1)
            ),
            Self::Planning => f.write_str("this machine planned steps more slowly than they ran"),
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
