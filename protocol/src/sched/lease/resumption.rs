//! Long runs outlive their claim streams: they wait for their workers, and new leases adopt their jobs.
//!
//! A run that waits is queued, so that it is offered and its worker claims again. No machine gets it, and its session
//! still sees it as started. Beside a crowd, it is offered as [`AWAITED`](crate::wire::offer::ResourceClass::AWAITED). The wait ends
//!
//! - when the worker reports its [orphans](crate::wire::claim::Progress::orphans), with or without this one;
//! - soon after this machine has contact with other workers, because then the worker is the one that is absent;
//! - after the time that the run had lasted, if this machine can run it;
//! - when the worker stops the job in any case.
//!
//! An orphan is adopted whenever its thunk is wanted, also after the wait or by another requester, unless a copy has
//! come further.

use std::collections::BTreeMap;

use super::absences::PATIENCE_MIN;
use super::claimant::{Claimant, ClaimantId};
use super::eligibility::suited;
use super::failures::lose_lease;
use super::schedule::Schedule;
use super::task::ActiveLease;
use super::timers::Timer;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::sched::reliability::Trust;
use crate::time::{Span, Time};
use crate::wire::claim::ThunkHint;

/// Records that a worker has opened a claim.
pub(super) fn record_contact(s: &mut Schedule) {
    for (run, absence) in &mut s.absences.waits {
        let before = absence.until;
        absence.record_contact(s.now);
        absence.is_crowded |= s.table.claimants.is_crowd();
        if absence.until < before {
            s.timers.set(absence.until, Timer::Absence(*run));
        }
    }
}

/// Leases a run to the worker that has its orphan, if there is one.
pub(super) fn adopt_orphan(s: &mut Schedule, run: RunId) {
    let Some(task) = s.table.task(run) else { return };
    let hint = ThunkHint::of(task.name);
    let Some(&(to, started)) = s.absences.orphans.get(&hint) else { return };
    // The job has its core already, whatever the window and the health of the worker are.
    let accepts = |it: &Claimant| {
        it.leases.len() < limits::CLAIM_LEASES
            && suited(s, task, it).is_ok()
            && !s.record.has_failed(task.name, it.peer)
    };
    let is_further = |it: &ActiveLease| {
        it.claimant == to || it.pending.is_some() || it.started.is_some_and(|at| at <= started)
    };
    if !s.table.claimants.get(to).is_some_and(accepts) || s.table.copies(run).any(is_further) {
        return;
    }
    s.cancel_all(run);
    s.absences.orphans.remove(&hint);
    if let Some(lease) = s.grant(run, to).and_then(|id| s.table.lease_mut(id)) {
        (lease.at, lease.started, lease.is_disturbed) = (started, Some(started), true);
    }
}

/// Adopts the orphans of a worker, and requeues the runs that have waited for it in vain.
pub(super) fn on_orphans(
    s: &mut Schedule,
    (id, peer): (ClaimantId, PeerId),
    orphans: BTreeMap<ThunkHint, Span>,
) {
    s.absences.forget_orphans(id);
    if !orphans.is_empty() {
        let wanted = s.table.tasks().values();
        let wanted = wanted.filter(|task| orphans.contains_key(&ThunkHint::of(task.name)));
        let wanted = Vec::from_iter(wanted.map(|task| task.run));
        let started = |ran| Time::ZERO + ((s.now - Time::ZERO) - ran);
        s.absences
            .orphans
            .extend(orphans.into_iter().map(|(hint, ran)| (hint, (id, started(ran)))));
        wanted.into_iter().for_each(|run| adopt_orphan(s, run));
    }
    for run in Vec::from_iter(s.absences.runs().filter(|run| s.absences.awaits(*run) == Some(peer)))
    {
        s.absences.remove(run);
        lose_lease(s, run, Some(peer), "it returned without the job");
    }
}

pub(super) fn on_due(s: &mut Schedule, run: RunId) {
    let (now, Some(absence)) = (s.now, s.absences.waits.get_mut(&run)) else { return };
    let since = absence.since;
    let has_stayed = |it: &Claimant| it.peer.is_some() && it.opened <= since;
    if since + PATIENCE_MIN <= now && s.table.claimants.values().any(has_stayed) {
        absence.record_contact(since);
    }
    let can_run_here = s.table.task(run).is_some_and(|task| s.table.own_slots(task) > 0);
    if now < absence.until && !(since + absence.ran <= now && can_run_here) {
        return s.timers.set(absence.until.min(now + limits::HEARTBEAT), Timer::Absence(run));
    }
    let peer = Some(absence.peer);
    s.absences.remove(run);
    if s.record.reliability.trust(now, peer) == Trust::Full {
        s.record.reliability.record_failure(now, peer);
    }
    lose_lease(s, run, peer, "it stopped responding");
}
