//! Leases that end without a result: failed runs, and claimants that are lost or evicted.

use super::claimant::{Claimant, ClaimantId};
use super::resumption::Loss;
use super::task::ActiveLease;
use super::{Effect, LeaseEvent, Leases};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::audit::Need;
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::thunk::Isolation;
use crate::time::Time;
use crate::wire::claim::{LeaseFailure, LeaseId};

impl Leases {
    /// Removes a lease that failed.
    pub(super) fn fail(
        &mut self,
        now: Time,
        peer: Option<PeerId>,
        lease: LeaseId,
        failure: LeaseFailure,
        effects: &mut Vec<Effect>,
    ) {
        let claimant_id = self.schedule.table.lease(lease).map(|granted| granted.claimant);
        if let Some(granted) =
            claimant_id.and_then(|claimant_id| self.schedule.table.remove_lease(claimant_id, lease))
        {
            self.on_failed(now, peer, granted, failure, effects);
        }
    }

    /// Handles a failed run. `peer` is `None` for this machine.
    pub(super) fn on_failed(
        &mut self,
        now: Time,
        peer: Option<PeerId>,
        granted: ActiveLease,
        failure: LeaseFailure,
        effects: &mut Vec<Effect>,
    ) {
        if granted.cohort.is_some() {
            return self.on_volunteer_failed(now, (peer, granted.run), failure, effects);
        }
        let Some(task) = self.schedule.table.task(granted.run) else { return };
        // The worker may have failed because an input is gone, or because it cannot reach its holder.
        let lacks_inputs = failure.class == FailureClass::Machine
            && peer.is_some()
            && self.schedule.custody.copy_inputs(now, task, effects);
        let claimant = self.schedule.table.claimant(granted.claimant);
        let is_weak = claimant.is_some_and(|it| it.capabilities.isolation < Isolation::Sandbox);
        let Some(task) = self.schedule.table.task_mut(granted.run) else { return };
        if lacks_inputs && task.failures == 0 {
            task.failures += 1;
            return self.schedule.table.requeue(granted.run, peer, &failure.reason, effects);
        }
        if failure.class == FailureClass::NeedsSandbox && is_weak {
            // It is in no queue while it has a lease.
            task.class.isolation = Isolation::Sandbox;
            let task = &self.schedule.table.tasks()[&granted.run];
            let could = |it: &Claimant| {
                self.schedule.table.slots_for(task, it) > 0
                    && task.fits(it)
                    && self.schedule.verifier.admits(task.run, it)
            };
            if !task.leases.is_empty() || self.schedule.table.claimants().values().any(could) {
                return self.schedule.table.requeue(granted.run, peer, &failure.reason, effects);
            }
            let failure = Failure { class: failure.class, reason: failure.reason.into() };
            return self.schedule.finish(now, granted.run, Err(failure), effects);
        }
        let name = task.name;
        self.schedule.record.avoid_peer(name, peer);
        let Some(task) = self.schedule.table.task_mut(granted.run) else { return };
        let LeaseFailure { class, reason } = failure;
        if class != FailureClass::Program {
            task.failures += 1;
            let has_copy = !task.leases.is_empty();
            let again = task.failures < limits::LEASE_MACHINE_FAILURES;
            // If there is no other machine, the force machine decides at once whether to retry
            // here.
            let elsewhere = self.members > 0 || self.schedule.table.claimants().len() > 1;
            if elsewhere {
                self.schedule.record.reputations_mut().record_failure(now, peer);
            }
            if has_copy || (again && elsewhere) {
                return self.schedule.table.requeue(granted.run, peer, &reason, effects);
            }
        }
        let failure = Failure { class, reason: reason.as_str().into() };
        if class == FailureClass::Program
            && self.doubts_failure(now, (&granted, peer), Some(failure.clone()))
        {
            return self.schedule.table.requeue(granted.run, peer, &reason, effects);
        }
        self.schedule.finish(now, granted.run, Err(failure), effects);
    }

    /// Handles a failure that a volunteer reports. It never ends the run, because it may be a lie.
    fn on_volunteer_failed(
        &mut self,
        now: Time,
        (peer, run): (Option<PeerId>, RunId),
        LeaseFailure { class, reason }: LeaseFailure,
        effects: &mut Vec<Effect>,
    ) {
        let is_program = class == FailureClass::Program;
        let Some(name) = self.schedule.table.task(run).map(|task| task.name) else { return };
        if self.schedule.record.avoid_peer(name, peer) >= limits::LEASE_MACHINE_FAILURES as usize
            || is_program
        {
            self.schedule.verifier.require(now, run, Need::Trusted);
            self.schedule.repeat(now, run, effects);
        }
        if !is_program {
            self.schedule.record.reputations_mut().record_failure(now, peer);
            self.schedule.table.requeue(run, peer, &reason, effects);
        }
    }

    /// Handles the loss of a lease together with its holder.
    pub(super) fn lose_lease(
        &mut self,
        now: Time,
        run: RunId,
        peer: Option<PeerId>,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = self.schedule.table.task_mut(run) else { return };
        task.losses += 1;
        if task.losses < limits::LEASE_LOSSES || !task.leases.is_empty() {
            return self.schedule.table.requeue(run, peer, reason, effects);
        }
        let reason =
            format!("{} machines were lost while they ran it; the last one: {reason}", task.losses);
        let failure = Failure::of_machine(reason);
        self.schedule.finish(now, run, Err(failure), effects);
    }

    /// Removes a claimant that is gone, and requeues its leases, unless they wait for its return. Leases whose results
    /// are being checked stay.
    pub(super) fn drop_claimant(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        (loss, reason): (Loss, &str),
        effects: &mut Vec<Effect>,
    ) {
        let Some(claimant) = self.schedule.table.claimant(claimant_id) else { return };
        let (peer, leases) = (claimant.peer, claimant.leases.iter());
        let leases: Vec<LeaseId> =
            leases.copied().filter(|lease| !self.schedule.table.is_pending(*lease)).collect();
        let (mut has_lost, mut is_awaited) = (false, false);
        for lease in leases {
            let Some(granted) = self.schedule.table.remove_lease(claimant_id, lease) else {
                continue;
            };
            if self.schedule.await_return(now, &granted, loss) {
                is_awaited = true;
            } else {
                has_lost = true;
                self.lose_lease(now, granted.run, peer, reason, effects);
            }
        }
        // A backoff would refuse the claim with which it returns.
        if has_lost && !is_awaited {
            self.schedule.record.reputations_mut().record_failure(now, peer);
        }
        self.schedule.resumption.forget_orphans(claimant_id);
        self.schedule.table.remove_claimant(claimant_id);
    }

    pub(super) fn evict(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        loss: (Loss, &str),
        effects: &mut Vec<Effect>,
    ) {
        self.drop_claimant(now, claimant_id, loss, effects);
        if let ClaimantId::Stream(stream) = claimant_id {
            effects.push(Effect::Close(stream));
        }
    }

    pub(super) fn evict_for(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        what: &'static str,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(peer) =
            self.schedule.table.claimant(claimant_id).and_then(|claimant| claimant.peer)
        {
            self.schedule.record.reputations_mut().record_failure(now, Some(peer));
            effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
        }
        self.evict(now, claimant_id, (Loss::Evicted, what), effects);
    }

    /// Bars a peer that returned false results, and requeues its leases.
    pub(super) fn on_false_result(&mut self, now: Time, peer: PeerId, effects: &mut Vec<Effect>) {
        self.schedule.record.reputations_mut().ban(now, peer);
        let what = "its thunks have other outputs on this machine";
        effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
        let reason = "it returned false results";
        let is_theirs = |granted: &ActiveLease| {
            granted.pending.as_ref().is_some_and(|(answered_by, _)| *answered_by == peer)
        };
        let answered: Vec<(LeaseId, ClaimantId)> = self
            .schedule
            .table
            .leases()
            .iter()
            .filter(|(_, granted)| is_theirs(granted))
            .map(|(lease, granted)| (*lease, granted.claimant))
            .collect();
        for (lease, claimant_id) in answered {
            if let Some(granted) = self.schedule.table.remove_lease(claimant_id, lease) {
                self.lose_lease(now, granted.run, Some(peer), reason, effects);
            }
        }
        if let Some(claimant_id) = self.schedule.table.claimants().of_peer(peer) {
            self.evict(now, claimant_id, (Loss::Evicted, reason), effects);
        }
    }
}
