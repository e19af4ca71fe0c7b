//! Leases that end without a result: failed runs, and claimants that are lost or evicted.

use super::absences::{Absence, Loss, PATIENCE_MIN};
use super::claimant::{Claimant, ClaimantId};
use super::confirmation::doubts_failure;
use super::eligibility::suited;
use super::schedule::Schedule;
use super::task::ActiveLease;
use super::timers::Timer;
use super::{Effect, LeaseEvent};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::audit::Need;
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::sched::history::Work;
use crate::thunk::Isolation;
use crate::time::Span;
use crate::wire::claim::LeaseId;

/// Removes a lease that has failed. `peer` is `None` for this machine.
pub(super) fn fail(s: &mut Schedule, id: LeaseId, peer: Option<PeerId>, failure: Failure) {
    let Some(lease) = s.table.remove_lease(id) else { return };
    let (run, class, reason) = (lease.run, failure.class, failure.reason.clone());
    if lease.cohort.is_some() {
        return on_volunteer_failed(s, run, peer, failure);
    }
    let Some(task) = s.table.task(run) else { return };
    // The worker may have failed because an input is gone, or because it cannot reach its holder.
    let lacks_inputs = class == FailureClass::Machine
        && peer.is_some()
        && s.kept_outputs.copy_inputs(s.now, task, &mut s.effects);
    let claimant = s.table.claimants.get(lease.claimant);
    let is_weak = claimant.is_some_and(|it| it.capabilities.isolation < Isolation::Sandbox);
    // If there is no other machine, the force machine decides at once whether to retry here.
    let has_others = s.members > 0 || s.table.claimants.workers() > 0;
    let Some(task) = s.table.task_mut(run) else { return };
    let has_copy = !task.leases.is_empty();
    let is_repeated = if lacks_inputs && task.failures == 0 {
        task.failures += 1;
        true
    } else if class == FailureClass::NeedsSandbox && is_weak {
        // It is in no queue while it has a lease.
        task.class.isolation = Isolation::Sandbox;
        let task = &s.table.tasks()[&run];
        let could = |it: &Claimant| s.table.slots_for(task, it) > 0 && suited(s, task, it).is_ok();
        has_copy || s.table.claimants.values().any(could)
    } else if class == FailureClass::Program {
        s.record.avoid_peer(task.name, peer);
        doubts_failure(s, &lease, peer, Some(failure.clone()))
    } else {
        s.record.avoid_peer(task.name, peer);
        task.failures += 1;
        if has_others && class != FailureClass::Limit {
            s.record.reliability.record_failure(s.now, peer);
        }
        has_copy || has_others && task.failures < limits::LEASE_MACHINE_FAILURES
    };
    if is_repeated { s.requeue(run, peer, &reason) } else { s.finish(run, Err(failure)) }
}

/// Handles a failure that a volunteer reports. It never ends the run, because it may be a lie.
fn on_volunteer_failed(s: &mut Schedule, run: RunId, peer: Option<PeerId>, failure: Failure) {
    let is_program = failure.class == FailureClass::Program;
    let Some(name) = s.table.task(run).map(|task| task.name) else { return };
    if s.record.avoid_peer(name, peer) >= limits::LEASE_MACHINE_FAILURES as usize || is_program {
        s.verifier.require(s.now, run, Need::Trusted);
        s.repeat(run);
    }
    if !is_program {
        s.record.reliability.record_failure(s.now, peer);
        s.requeue(run, peer, &failure.reason);
    }
}

/// Handles the loss of a lease together with its holder.
pub(super) fn lose_lease(s: &mut Schedule, run: RunId, peer: Option<PeerId>, reason: &str) {
    let Some(task) = s.table.task_mut(run) else { return };
    task.losses += 1;
    if task.losses < limits::LEASE_LOSSES || !task.leases.is_empty() {
        return s.requeue(run, peer, reason);
    }
    let reason =
        format!("{} machines were lost while they ran it; the last one: {reason}", task.losses);
    s.finish(run, Err(Failure::of_machine(reason)));
}

/// Removes a claimant that is gone, and requeues its leases, unless they wait for its return. Leases whose results
/// are being checked stay.
pub(super) fn drop_claimant(s: &mut Schedule, id: ClaimantId, loss: Loss, reason: &str) {
    let Some(claimant) = s.table.claimants.get(id) else { return };
    let (peer, leases) = (claimant.peer, claimant.leases.iter().copied());
    let (mut has_lost, mut is_awaited) = (false, false);
    for lease in Vec::from_iter(leases.filter(|lease| !s.table.is_pending(*lease))) {
        let Some(lease) = s.table.remove_lease(lease) else { continue };
        if await_return(s, &lease, loss).is_some() {
            is_awaited = true;
        } else {
            has_lost = true;
            lose_lease(s, lease.run, peer, reason);
        }
    }
    // A backoff would refuse the claim with which it returns.
    if has_lost && !is_awaited {
        s.record.reliability.record_failure(s.now, peer);
    }
    s.absences.forget_orphans(id);
    s.table.claimants.remove(id);
}

/// Lets the run of a removed lease [wait for its lost worker](super::resumption), if that is worth it.
fn await_return(s: &mut Schedule, lease: &ActiveLease, loss: Loss) -> Option<()> {
    let (worker, task) = (s.table.claimants.get(lease.claimant)?, s.table.task(lease.run)?);
    let peer = worker.peer.filter(|_| worker.is_trusted() && task.leases.is_empty())?;
    let (now, ran) = (s.now, lease.ran(s.now));
    let (wait, silence) = match loss {
        Loss::Closed => (limits::REOPEN_WAIT, Span::ZERO),
        Loss::Silent => (limits::RESUME_WAIT.max(ran), limits::CLAIM_TIMEOUT),
        Loss::Evicted => return None,
    };
    // A silent worker may have been asleep.
    let is_short = |work: Work| {
        work.bound_at(worker.assessment.speed).max(ran - silence) < limits::RESUME_RUN_TIME
    };
    if ran < limits::RESUME_RUN_TIME || s.record.history().work(task.step).is_some_and(is_short) {
        return None;
    }
    let is_crowded = s.table.claimants.is_crowd() || s.absences.is_crowded();
    let absence = Absence { peer, since: now, ran, until: now + wait, is_crowded };
    s.timers.set(now + PATIENCE_MIN, Timer::Absence(lease.run));
    s.absences.waits.insert(lease.run, absence);
    s.table.enqueue(lease.run);
    Some(())
}

/// Like [`drop_claimant`], and closes its stream.
pub(super) fn evict(s: &mut Schedule, id: ClaimantId, loss: Loss, reason: &str) {
    drop_claimant(s, id, loss, reason);
    if let ClaimantId::Stream(stream) = id {
        s.effects.push(Effect::Close(stream));
    }
}

/// Evicts a claimant that has broken a rule of the protocol.
pub(super) fn evict_for(s: &mut Schedule, id: ClaimantId, what: &'static str) {
    if let Some(peer) = s.table.claimants.get(id).and_then(|claimant| claimant.peer) {
        s.record.reliability.record_failure(s.now, Some(peer));
        s.report(LeaseEvent::Misbehaved(peer, what));
    }
    evict(s, id, Loss::Evicted, what);
}

/// Bars a peer that returned false results, and requeues its leases.
pub(super) fn on_false_result(s: &mut Schedule, peer: PeerId) {
    s.record.reliability.ban(s.now, peer);
    s.report(LeaseEvent::Misbehaved(peer, "its thunks have other outputs on this machine"));
    let reason = "it returned false results";
    let is_theirs = |it: &&ActiveLease| it.pending.as_ref().is_some_and(|(by, _)| *by == peer);
    for id in Vec::from_iter(s.table.leases().values().filter(is_theirs).map(|it| it.id)) {
        if let Some(lease) = s.table.remove_lease(id) {
            lose_lease(s, lease.run, Some(peer), reason);
        }
    }
    if let Some(id) = s.table.claimants.of(Some(peer)).map(|it| it.id) {
        evict(s, id, Loss::Evicted, reason);
    }
}
