//! Describes the unfinished thunks for people: where each is, or why it waits.

use std::fmt;
use std::sync::Arc;

use super::Leases;
use super::claimant::Claimant;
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
    /// All machines that may run it are busy.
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

impl Leases {
    /// Returns the oldest leases and the first thunks in the queue, at most `max` of each.
    pub fn steps(&self, now: Time, max: usize) -> Vec<StepState> {
        let leased = self.schedule.table.leases().values().take(max).map(|it| (it.run, Some(it)));
        let queued = self.schedule.table.queues().first(max).map(|run| (run, None));
        let state = |(run, lease): (RunId, Option<&ActiveLease>)| {
            let task = self.schedule.table.task(run)?;
            let (stage, since) = match lease {
                Some(lease) => self.schedule.stage_of(lease),
                None if let Some(peer) = self.schedule.resumption.awaits(run) => {
                    (Stage::Runs(Some(peer)), task.ready_at)
                }
                None if self.granter.awaits_preferred() => {
                    (Stage::Waits(WaitReason::Preferred), task.ready_at)
                }
                None => (Stage::Waits(self.schedule.wait_reason(now, task)), task.ready_at),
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
        let task = self
            .schedule
            .table
            .task(granted.run)
            .filter(|task| task.leases.first() == Some(&lease))?;
        Some(granted.at - task.ready_at)
    }
}

impl Schedule {
    /// Returns the stage of a lease, and the time at which that began.
    fn stage_of(&self, lease: &ActiveLease) -> (Stage, Time) {
        let at = self.table.claimant(lease.claimant).and_then(|claimant| claimant.peer);
        match (&lease.pending, lease.started) {
            (Some((peer, _)), _) => (Stage::Returns(Some(*peer)), lease.ended.unwrap_or(lease.at)),
            (None, Some(started)) => (Stage::Runs(at), started),
            (None, None) => (Stage::Leased(at), lease.at),
        }
    }

    /// Returns the first condition of a lease that no claimant meets.
    fn wait_reason(&self, now: Time, task: &Task) -> WaitReason {
        let any = |is_so: &dyn Fn(&Claimant) -> bool| {
            self.table
                .claimants()
                .values()
                .any(|it| self.table.slots_for(task, it) > 0 && is_so(it))
        };
        let fits = |it: &Claimant| task.fits(it);
        let could_run = |it: &Claimant| self.could_run(now, task, it);
        let is_free = |it: &Claimant| it.cores < it.window.slots && could_run(it);
        match () {
            () if self.verifier.is_kept_from_volunteers(task.run)
                && !any(&|it| it.cohort.is_none()) =>
            {
                WaitReason::NoTrustedSlots
            }
            () if !any(&|_| true) => WaitReason::NoSlots,
            () if !any(&fits) => WaitReason::Unfit,
            () if !any(&|it| fits(it) && self.verifier.admits(task.run, it)) => {
                WaitReason::Excluded
            }
            () if !any(&could_run) => WaitReason::Backoff,
            () if any(&|it| is_free(it) && self.is_withheld(now, task, it)) => WaitReason::Inputs,
            () if self.verifier.is_doubted(task.run) => WaitReason::SecondRun,
            () => WaitReason::Busy,
        }
    }
}
