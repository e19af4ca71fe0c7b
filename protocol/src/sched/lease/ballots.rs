//! Results whose outputs have arrived: each ends its run, gets a second run, is deferred, or is discarded.
//!
//! A *deferred* result waits for the checks of earlier ones. Its lease stays pending, but occupies no cores of its
//! volunteer. An honest volunteer therefore stays busy, and a liar gains nothing by answering fast or on many slots.

use super::failures::fail;
use super::results::on_reduced;
use super::schedule::Schedule;
use super::verification::Triage;
use crate::sched::audit::{Answer, Ballot};
use crate::sched::credit;
use crate::sched::force::Failure;
use crate::wire::claim::{LeaseId, SignedReduction};

/// Passes the result of a lease to the verifier. If the run was stopped meanwhile, nothing happens.
pub(super) fn on_outputs_fetched(s: &mut Schedule, id: LeaseId, fetched: Result<(), String>) {
    let Some((peer, signed)) = s.table.lease_mut(id).and_then(|it| it.pending.take()) else {
        return;
    };
    if let Err(reason) = fetched {
        return fail(s, id, Some(peer), Failure::of_machine(reason));
    }
    let Some(lease) = s.table.lease(id) else { return };
    let Some(task) = s.table.task(lease.run) else { return };
    let Some(cohort) = lease.cohort else {
        s.verifier.compare(task, &signed.reduction, &mut s.effects);
        let Some(lease) = s.table.remove_lease(id) else { return };
        return on_reduced(s, &lease, peer, signed);
    };
    let (cores, reduction) = (task.thunk.spec().limits.cpus, &signed.reduction);
    let earned = credit::earned(reduction.usage.cpu_time, s.now - lease.at, cores);
    let ballot = Ballot { peer, cohort, answer: Answer::of(reduction), leased: lease.at, earned };
    weigh(s, ballot, id, signed);
}

fn weigh(s: &mut Schedule, ballot: Ballot, id: LeaseId, mut signed: SignedReduction) {
    let Some((run, claimant)) = s.table.lease(id).map(|it| (it.run, it.claimant)) else { return };
    let slots = s.table.claimants.get(claimant).map_or(0, |it| it.window.slots).max(1);
    let triage = s.verifier.triage(s.now, run, (ballot, id), slots);
    if triage == Triage::Defer {
        let Some(lease) = s.table.lease_mut(id) else { return };
        lease.pending = Some((ballot.peer, signed));
        let cores = std::mem::take(&mut lease.cores);
        s.table.claimants.get_mut(claimant).into_iter().for_each(|it| it.cores -= cores);
        return s.revoke_from_volunteers(run, Some(id));
    }
    let Some(lease) = s.table.remove_lease(id) else { return };
    if triage == Triage::Discard {
        s.requeue(
            run,
            Some(ballot.peer),
            "a trusted member has contradicted another of its results",
        );
    } else if s.verifier.accept(s.now, run, ballot, &mut signed.reduction, &mut s.effects) {
        on_reduced(s, &lease, ballot.peer, signed);
    } else {
        s.record.answered(s.now, ballot.peer);
        s.repeat(run);
    }
}

/// Resumes the deferred results whose wait has ended. Returns false if there are none.
pub(super) fn resume_deferred(s: &mut Schedule) -> bool {
    let all = s.verifier.take_due(|lease| s.table.lease(lease).is_some(), &mut s.effects);
    for due in &all {
        let Some(lease) = s.table.lease_mut(due.lease) else { continue };
        let Some((_, signed)) = lease.pending.take() else { continue };
        // The wait is no part of the run time, and says nothing about the volunteer's speed.
        let waited = s.now - due.since;
        lease.at = lease.at + waited;
        lease.started = lease.started.map(|it| it + waited);
        lease.ended = lease.ended.map(|it| it + waited);
        weigh(s, due.ballot, due.lease, signed);
    }
    !all.is_empty()
}
