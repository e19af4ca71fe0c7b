//! Workers whose owners use their cores: their runs go elsewhere, and they get more only as the last resort.
//!
//! A starved run is requeued when it has waited as long as it had run. That costs at most twice the better choice,
//! however long the owner stays. An idle slot copies it sooner, and that copy ends if the run continues.

use std::collections::BTreeSet;

use super::Effect;
use super::claimant::{Claimant, ClaimantId};
use super::copies::Purpose;
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use super::timers::Timer;
use crate::limits;
use crate::sched::force::RunId;
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

/// Part of its run time for which a run starves before an idle slot copies it, as a divisor.
const COPY_DIVISOR: u64 = 8;

/// Least time for which a run starves while other thunks wait. No slot is idle for lack of it, and most load is short.
const QUEUED_PATIENCE: Span = Span::from_s(2);

/// Time after its claim before the reserve of a worker is used. By then, the others have answered the same offer.
pub(super) const RESERVE_WAIT: Span = limits::CLAIM_SPREAD.saturating_mul(5);

impl ActiveLease {
    /// Returns true if it starves, or has not started.
    pub(super) fn needs_relief(&self) -> bool {
        self.starved_since.is_some() || self.started.is_none()
    }

    /// Returns the time from which a starved lease is worth a second copy.
    pub(super) fn relief_at(&self) -> Option<Time> {
        let (since, started) = self.starved_since.zip(self.started)?;
        Some(since + limits::STARVED_MIN.max((since - started) / COPY_DIVISOR))
    }
}

impl Schedule {
    /// Applies a worker's list of its starved leases.
    pub(super) fn on_starved(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        starved: &BTreeSet<LeaseId>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(claimant) = self.table.claimant(claimant_id) else { return };
        for lease in claimant.leases.clone() {
            let Some(granted) = self.table.lease_mut(lease) else { continue };
            let is_starved = starved.contains(&lease) && granted.started.is_some();
            match (granted.starved_since, is_starved) {
                (None, true) => {
                    (granted.starved_since, granted.is_disturbed) = (Some(now), true);
                    self.timers.set(now + limits::STARVED_MIN, Timer::Starved(lease));
                }
                (Some(since), false) => {
                    granted.starved_since = None;
                    let (run, done) = (granted.run, since - granted.started.unwrap_or(since));
                    let is_behind = |copy: &ActiveLease| {
                        copy.purpose == Some(Purpose::Relief)
                            && copy.pending.is_none()
                            && now - copy.started.unwrap_or(now) < done
                    };
                    let copies =
                        self.table.task(run).map(|it| it.leases.clone()).unwrap_or_default();
                    for copy in copies.into_iter().filter(|copy| *copy > lease) {
                        if self.table.lease(copy).is_some_and(is_behind) {
                            self.table.cancel_copy(now, copy, effects);
                        }
                    }
                }
                (None, false) | (Some(_), true) => {}
            }
        }
    }

    /// Sets the number of cores that the owner leaves to the jobs which this machine leads for others.
    pub(super) fn set_free(&mut self, now: Time, cores: u32, effects: &mut Vec<Effect>) {
        self.table.own_mut().set_free(cores);
        let Some(own) = self.table.claimant(ClaimantId::Own) else { return };
        let is_of_guest = |lease: &LeaseId| {
            self.table.lease(*lease).is_some_and(|it| self.table.own().guests().contains(&it.run))
        };
        let starved = own.leases.iter().copied().filter(is_of_guest).skip(cores as usize).collect();
        self.on_starved(now, ClaimantId::Own, &starved, effects);
    }

    /// Returns true if a run of such a job would starve on this machine, and a worker has a core.
    pub(super) fn would_starve_here(&self, run: RunId) -> bool {
        let (own, task) = (self.table.own(), self.table.task(run));
        let could = |it: &Claimant| {
            it.peer.is_some()
                && it.window.slots > 0
                && task.is_some_and(|task| task.fits(it) && self.verifier.admits(run, it))
        };
        own.free()
            .is_some_and(|free| own.guests().contains(&run) && self.table.guest_cores() >= free)
            && self.table.claimants().values().any(could)
    }

    /// Takes a starved lease back if it has waited long enough, and another machine could run it.
    pub(super) fn on_starved_due(&mut self, now: Time, lease: LeaseId, effects: &mut Vec<Effect>) {
        let Some(granted) = self.table.lease(lease).filter(|it| it.pending.is_none()) else {
            return;
        };
        let Some((since, started)) = granted.starved_since.zip(granted.started) else { return };
        let Some((task, worker)) =
            self.table.task(granted.run).zip(self.table.claimant(granted.claimant))
        else {
            return;
        };
        // A run that has come back before waits longer, so that it ends although all machines are busy in turns.
        let patience = limits::STARVED_MIN.saturating_mul(1 << task.starvations.min(20));
        let least = if self.table.queues().is_empty() { Span::ZERO } else { QUEUED_PATIENCE };
        let due = since + patience.max(least).max(since - started);
        let is_fed =
            |other: &LeaseId| self.table.lease(*other).is_some_and(|it| it.starved_since.is_none());
        let has_better = task.leases.iter().any(is_fed)
            || self.alternatives(now, task, worker).any(|it| it.relieves_from <= now);
        if now < due || !has_better {
            let again = now + limits::STARVED_MIN.max((now - since) / COPY_DIVISOR);
            return self.timers.set(if now < due { due } else { again }, Timer::Starved(lease));
        }
        let (run, peer) = (task.run, worker.peer);
        self.table.cancel_copy(now, lease, effects);
        let Some(task) = self.table.task_mut(run) else { return };
        task.starvations += 1;
        if task.leases.is_empty() {
            self.table.requeue(run, peer, "its owner uses the cores", effects);
        }
    }

    /// Returns true if no other machine has a core for a task, free or busy with other thunks.
    pub(super) fn is_last_resort(&self, now: Time, task: &Task, worker: &Claimant) -> bool {
        self.alternatives(now, task, worker).next().is_none()
    }

    fn alternatives(
        &self,
        now: Time,
        task: &Task,
        worker: &Claimant,
    ) -> impl Iterator<Item = &Claimant> {
        self.table.claimants().values().filter(move |it| {
            it.peer != worker.peer
                && self.could_run(now, task, it)
                && !self.record.has_failed(task.name, it.peer)
        })
    }

    /// Returns true if the reserve of a worker may be needed for the next thunk of a class.
    pub(super) fn needs_reserves(&mut self, now: Time) -> bool {
        self.refresh(now);
        self.openings.reserves().filter_map(|id| self.table.claimant(id)).any(|worker| {
            let mut heads = self.table.queues().heads().filter_map(|run| self.table.task(run));
            heads.any(|task| self.is_last_resort(now, task, worker))
        })
    }
}
