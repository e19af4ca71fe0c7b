//! Results whose outputs have arrived: each ends its run, gets a second run, is deferred, or is discarded.
//!
//! A *deferred* result waits for the checks of earlier ones. Its lease stays pending, but occupies no cores of its
//! volunteer. An honest volunteer therefore stays busy, and a liar gains nothing by answering fast or on many slots.

use super::schedule::Schedule;
use super::verification::Triage;
use super::{Effect, Leases};
use crate::peer::PeerId;
use crate::sched::audit::{Answer, Ballot};
use crate::sched::credit;
use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::claim::{LeaseId, SignedReduction};

impl Leases {
    /// Returns true if a lease is active, or its result is pending.
    pub fn has_lease(&self, lease: LeaseId) -> bool {
        self.schedule.table.lease(lease).is_some()
    }

    /// Passes the result of a lease to the verifier.
    pub(super) fn verify(
        &mut self,
        now: Time,
        (peer, lease): (PeerId, LeaseId),
        signed: SignedReduction,
        effects: &mut Vec<Effect>,
    ) {
        let Schedule { table, verifier, .. } = &mut self.schedule;
        let Some(granted) = table.lease(lease) else { return };
        let Some(task) = table.task(granted.run) else { return };
        let Some(cohort) = granted.cohort else {
            verifier.compare(task, &signed.reduction, effects);
            let Some(granted) = table.remove_lease(granted.claimant, lease) else { return };
            return self.on_reduced(now, peer, (lease, granted), signed, effects);
        };
        let (cores, reduction) = (task.thunk.spec().limits.cpus, &signed.reduction);
        let earned = credit::earned(reduction.usage.cpu_time, now - granted.at, cores);
        let ballot =
            Ballot { peer, cohort, answer: Answer::of(reduction), leased: granted.at, earned };
        self.weigh(now, (ballot, lease), signed, effects);
    }

    fn weigh(
        &mut self,
        now: Time,
        (ballot, lease): (Ballot, LeaseId),
        mut signed: SignedReduction,
        effects: &mut Vec<Effect>,
    ) {
        let Schedule { table, verifier, record, .. } = &mut self.schedule;
        let Some((run, claimant)) = table.lease(lease).map(|it| (it.run, it.claimant)) else {
            return;
        };
        let slots = table.claimant(claimant).map_or(0, |it| it.window.slots).max(1);
        let triage = verifier.triage(now, run, (ballot, lease), slots);
        if triage == Triage::Defer {
            return self.defer(now, (ballot.peer, lease), signed, effects);
        }
        let Some(granted) = table.remove_lease(claimant, lease) else { return };
        if triage == Triage::Discard {
            let reason = "a trusted member has contradicted another of its results";
            table.requeue(run, Some(ballot.peer), reason, effects);
        } else if verifier.accept(now, run, ballot, &mut signed.reduction, effects) {
            self.on_reduced(now, ballot.peer, (lease, granted), signed, effects);
        } else {
            record.answered(now, ballot.peer);
            self.schedule.repeat(now, run, effects);
            self.hasten(run);
        }
    }

    /// Moves a check to the head of its queue, because deferred results and new volunteers wait for it.
    fn hasten(&mut self, run: RunId) {
        let Some(task) = self.schedule.table.task(run) else { return };
        let (level, (_, order, _)) = (task.level, task.queue_position);
        self.schedule.table.reorder(run, level, (0, order, run));
    }

    fn defer(
        &mut self,
        now: Time,
        (peer, lease): (PeerId, LeaseId),
        signed: SignedReduction,
        effects: &mut Vec<Effect>,
    ) {
        let table = &mut self.schedule.table;
        let Some(granted) = table.lease_mut(lease) else { return };
        granted.pending = Some((peer, signed));
        let (run, claimant) = (granted.run, granted.claimant);
        let cores = std::mem::take(&mut granted.cores);
        if let Some(claimant) = table.claimant_mut(claimant) {
            claimant.cores -= cores;
        }
        for copy in table.task(run).map(|task| task.leases.clone()).unwrap_or_default() {
            if copy != lease && table.lease(copy).is_some_and(|it| it.cohort.is_some()) {
                table.revoke(now, copy, effects);
            }
        }
    }

    /// Resumes the deferred results whose wait has ended.
    pub(super) fn resume_deferred(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.schedule.verifier.has_deferred() {
            self.schedule.refresh(now);
        }
        let Schedule { table, verifier, .. } = &mut self.schedule;
        for due in verifier.take_due(|lease| table.lease(lease).is_some(), effects) {
            let Some(granted) = self.schedule.table.lease_mut(due.lease) else { continue };
            let Some((_, signed)) = granted.pending.take() else { continue };
            // The wait is no part of the run time, and says nothing about the volunteer's speed.
            let waited = now - due.since;
            granted.at = granted.at + waited;
            granted.started = granted.started.map(|it| it + waited);
            granted.ended = granted.ended.map(|it| it + waited);
            self.weigh(now, (due.ballot, due.lease), signed, effects);
        }
    }
}
