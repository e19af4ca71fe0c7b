//! Describes the unfinished thunks for people: where each is, or why it waits.

use std::sync::Arc;

use super::Leases;
use super::claimant::Claimant;
use super::eligibility::{WaitReason, eligible};
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::thunk::Thunk;
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

/// An unfinished thunk.
#[derive(Clone, Debug)]
pub struct StepState {
    /// Name of the thunk.
    pub name: ThunkName,
    /// Content of the thunk.
    pub thunk: Arc<Thunk>,
    /// Its stage.
    pub stage: Stage,
    /// Time in this stage.
    pub age: Span,
}

/// Stage of an unfinished thunk. A member of `None` is this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// It has no lease.
    Waits(WaitReason),
    /// The member fetches its inputs, or has queued it.
    Leased(Option<PeerId>),
    /// It runs on the member.
    Runs(Option<PeerId>),
    /// Its outputs are being fetched from the member, or verified.
    Returns(Option<PeerId>),
}

impl Leases {
    /// Returns the oldest leases and the first thunks in the queue, at most `max` of each.
    pub fn steps(&self, now: Time, max: usize) -> Vec<StepState> {
        let s = &self.schedule;
        let leased = s.table.leases().values().take(max).map(|it| (it.run, Some(it)));
        let queued = s.table.queues().first(max).map(|run| (run, None));
        let state = |(run, lease): (RunId, Option<&ActiveLease>)| {
            let task = s.table.task(run)?;
            let (stage, since) = match (lease, s.absences.awaits(run)) {
                (Some(lease), _) => stage_of(s, lease),
                (None, Some(peer)) => (Stage::Runs(Some(peer)), task.ready_at),
                (None, None) => (Stage::Waits(wait_reason(s, task)), task.ready_at),
            };
            Some(StepState {
                name: task.name,
                thunk: Arc::clone(&task.thunk),
                stage,
                age: now - since,
            })
        };
        leased.chain(queued).filter_map(state).collect()
    }

    /// Returns the number of ready thunks without a lease.
    pub fn queued(&self) -> usize {
        self.schedule.table.queues().len()
    }

    /// Returns the time from the moment when a thunk was ready until this lease, unless it is a second copy.
    pub fn queue_time(&self, lease: LeaseId) -> Option<Span> {
        let granted = self.schedule.table.lease(lease)?;
        let task = self.schedule.table.task(granted.run)?;
        (task.leases.first() == Some(&lease)).then(|| granted.at - task.ready_at)
    }
}

/// Returns the stage of a lease, and the time at which that began.
fn stage_of(s: &Schedule, lease: &ActiveLease) -> (Stage, Time) {
    let at = s.table.claimants.get(lease.claimant).and_then(|claimant| claimant.peer);
    match (&lease.pending, lease.started) {
        (Some((peer, _)), _) => (Stage::Returns(Some(*peer)), lease.ended.unwrap_or(lease.at)),
        (None, Some(started)) => (Stage::Runs(at), started),
        (None, None) => (Stage::Leased(at), lease.at),
    }
}

/// Returns the reason of the claimant that comes closest to getting a task.
fn wait_reason(s: &Schedule, task: &Task) -> WaitReason {
    use WaitReason::{Backoff, Busy, Excluded, Inputs, NoSlots, Unfit};
    let claimants = || s.table.claimants.values();
    let reason = |it: &Claimant| match eligible(s, task, it).err() {
        Some(Inputs) if it.idle() == 0 => Busy,
        other => other.unwrap_or(Busy),
    };
    let reasons = Vec::from_iter(claimants().map(reason));
    let is_trusted = |(it, reason): (&Claimant, &_)| it.cohort.is_none() && *reason != NoSlots;
    match [Inputs, Busy, Backoff, Excluded, Unfit].into_iter().find(|it| reasons.contains(it)) {
        _ if s.latecomers.preferred_until(s.now).is_some() => WaitReason::Preferred,
        _ if s.verifier.is_kept_from_volunteers(task.run)
            && !claimants().zip(&reasons).any(is_trusted) =>
        {
            WaitReason::NoTrustedSlots
        }
        Some(Busy) if s.verifier.is_doubted(task.run) => WaitReason::SecondRun,
        closest => closest.unwrap_or(NoSlots),
    }
}
