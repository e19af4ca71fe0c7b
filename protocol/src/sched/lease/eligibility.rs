//! Conditions under which a claimant may get a task. Leases, moves and copies use them, and so does the display of waiting tasks.

use std::fmt;

use super::claimant::{Claimant, Health};
use super::schedule::Schedule;
use super::task::Task;
use crate::limits;
use crate::sched::kept_outputs::OutputPolicy;

/// Reason why a ready thunk has no lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitReason {
    /// A preferred member may still claim it.
    Preferred,
    /// No machine offers slots.
    NoSlots,
    /// Volunteers get other thunks of its project, but not this one, and no other machine offers slots.
    NoTrustedSlots,
    /// No machine that offers slots has what it needs.
    Unfit,
    /// The project or the verification excludes all machines that fit.
    Excluded,
    /// All machines that may run it have failed recently.
    Backoff,
    /// A free machine would have to fetch more than is worthwhile.
    Inputs,
    /// A result of a volunteer needs a second run, and the machines for that are busy.
    SecondRun,
    /// All machines that may run it are busy, or would finish it later than a busy one.
    Busy,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Preferred => "the preferred member has not answered",
            Self::NoSlots => "no member offers a slot",
            Self::NoTrustedSlots => "it needs a trusted member, and none offers a slot",
            Self::Unfit => "no member has its platform, memory, isolation or devices",
            Self::Excluded => "no member that fits is allowed to run it",
            Self::Backoff => "the members that fit have failed recently",
            Self::Inputs => "its inputs are far from the free slots",
            Self::SecondRun => "a volunteer's result needs a second run",
            Self::Busy => "all slots that fit are busy",
        })
    }
}

/// Returns the first reason why a claimant must not get a task, even if it has room.
pub(super) fn eligible(s: &Schedule, task: &Task, to: &Claimant) -> Result<(), WaitReason> {
    admitted(s, task, to)?;
    let is_barred = match &task.unconfirmed {
        Some(first) => {
            let is_of_worker = first.peer.is_some();
            first.is_open
                && (first.peer == to.peer || is_of_worker && is_repeated_here(s, task, to))
        }
        None => to.assessment.health == Health::Suspect,
    };
    if is_barred || s.record.has_failed(task.name, to.peer) && others(s, task, to).next().is_some()
    {
        return Err(WaitReason::Backoff);
    }
    if task.leases.is_empty() && s.latecomers.preferred_until(s.now).is_some() {
        return Err(WaitReason::Preferred);
    }
    if is_wished_elsewhere(s, task, to) {
        return Err(WaitReason::Inputs);
    }
    let is_busy = s.absences.awaits(task.run).is_some()
        || to.is_own() && s.table.own.yields(task.run, s.table.tasks().len())
        || !s.table.has_devices(task, to);
    if is_busy { Err(WaitReason::Busy) } else { Ok(()) }
}

/// Returns true if this machine rather than a worker confirms the failure of a task that nobody else would repeat. The
/// receipt of a failed run has neither its exit status nor its messages and files.
fn is_repeated_here(s: &Schedule, task: &Task, to: &Claimant) -> bool {
    task.is_final && !to.is_own() && others(s, task, to).any(Claimant::is_own)
}

/// The conditions of [`eligible`] that do not pass soon, and do not depend on other claimants.
fn admitted(s: &Schedule, task: &Task, to: &Claimant) -> Result<(), WaitReason> {
    match () {
        () if s.table.slots_for(task, to) == 0 && to.reserve == 0 => Err(WaitReason::NoSlots),
        () if matches!(to.assessment.health, Health::Quarantined(_)) => {
            suited(s, task, to).and(Err(WaitReason::Backoff))
        }
        () => suited(s, task, to),
    }
}

/// The conditions of [`eligible`] that hold whatever the slots and the health of a claimant are.
pub(super) fn suited(s: &Schedule, task: &Task, to: &Claimant) -> Result<(), WaitReason> {
    match () {
        () if !task.fits(to) => Err(WaitReason::Unfit),
        () if !s.verifier.admits(task.run, to) => Err(WaitReason::Excluded),
        () => Ok(()),
    }
}

/// Returns true if a claimant has a core for a task, now or after its other work.
pub(super) fn could_run(s: &Schedule, task: &Task, claimant: &Claimant) -> bool {
    claimant.slots() > 0 && admitted(s, task, claimant).is_ok()
}

/// Returns the other claimants that [could run](could_run) a task, and where it has not failed.
pub(super) fn others<'a>(
    s: &'a Schedule,
    task: &Task,
    than: &Claimant,
) -> impl Iterator<Item = &'a Claimant> {
    s.table.claimants.values().filter(|it| {
        it.id != than.id && could_run(s, task, it) && !s.record.has_failed(task.name, it.peer)
    })
}

/// Returns true if a claimant may get a task, and has idle slots for it.
pub(super) fn can_start(s: &Schedule, task: &Task, to: &Claimant) -> bool {
    s.table.has_room(task, to, to.idle()) && eligible(s, task, to).is_ok()
}

/// Returns true if a task waits for the worker that has its result, or for its inputs to be within reach.
fn is_wished_elsewhere(s: &Schedule, task: &Task, to: &Claimant) -> bool {
    if task.wish.known_at.is_some() {
        if to.peer == task.wish.known_at {
            return false;
        }
        let holder = s.table.claimants.of(task.wish.known_at);
        let since = holder.map_or(task.ready_at, |it| it.last_granted.max(task.ready_at));
        if task.leases.is_empty() && s.now < since + limits::HOLDER_WAIT {
            return true;
        }
    }
    if !to.is_own() {
        return s.kept_outputs.awaits_copies(task);
    }
    // A run here would fetch outputs that should stay on workers.
    task.wish.outputs == OutputPolicy::Keep
        && task.inputs.absent_bytes > 0
        && (s.now < task.ready_at + limits::HOLDER_WAIT || others(s, task, to).next().is_some())
}
