//! Leases that end with a result: its outputs are fetched, it ends its run, and the requester learns from it.

use std::sync::Arc;

use super::claimant::ClaimantId;
use super::confirmation::accepts_result;
use super::failures::fail;
use super::schedule::Schedule;
use super::task::ActiveLease;
use super::tuning::DOUBT;
use super::{Effect, LeaseEvent, PendingResult};
use crate::graph::Outputs;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::Failure;
use crate::thunk::Reduction;
use crate::time::Span;
use crate::wire::claim::{LeaseId, SignedReduction, Timeline};

/// Requests the outputs of a successful lease, which counts only when they have been fetched and checked.
pub(super) fn check_result(
    s: &mut Schedule,
    id: LeaseId,
    signed: SignedReduction,
    timeline: Timeline,
) {
    let Some((lease, task, claimant)) = s.table.parties(id) else { return };
    let Some(peer) = claimant.peer else { return };
    if !task.is_answered_by(&signed) {
        s.report(LeaseEvent::Misbehaved(peer, "its receipt is for another thunk"));
        return fail(
            s,
            id,
            Some(peer),
            Failure::of_machine("its receipt does not match the thunk"),
        );
    }
    s.effects.push(Effect::FetchOutputs(Box::new(PendingResult {
        lease: id,
        peer,
        thunk: Arc::clone(&task.thunk),
        reduction: signed.reduction.clone(),
        granted: lease.at,
        timeline,
    })));
    let can_run_here = s.table.own_slots(task) > 0;
    let kept =
        s.kept_outputs.accept_kept(task, claimant, (&signed.reduction, &lease.kept), can_run_here);
    let is_timed = timeline.ended > Span::ZERO && !lease.is_disturbed;
    let ended = if is_timed { (lease.at + timeline.ended).min(s.now) } else { s.now };
    let upload_bytes = task.inputs.upload_bytes;
    s.record.measure_link(s.table.claimants.of_mut(Some(peer)).filter(|_| is_timed), |link| {
        link.record_round_trip(s.now - ended);
        link.record_upload(upload_bytes, timeline.fetched);
    });
    let Some(lease) = s.table.lease_mut(id) else { return };
    lease.wall_time = signed.reduction.usage.wall_time;
    (lease.pending, lease.kept) = (Some((peer, signed)), kept);
    lease.ended = Some(ended);
    lease.end_starvation(ended);
    if is_timed {
        // The message of its start has been on its way, and that of its end may have been longer.
        lease.started = Some((lease.at + timeline.started).min(ended));
    }
}

/// Ends the run of a pending lease with the end of its audit.
pub(super) fn on_replaced(s: &mut Schedule, id: LeaseId, end: Result<Box<Reduction>, Failure>) {
    let lease = s.table.is_pending(id).then(|| s.table.remove_lease(id)).flatten();
    let Some(ActiveLease { run, pending: Some((peer, signed)), .. }) = lease else { return };
    s.record.answered(s.now, peer);
    let end = end.map(|reduction| {
        let outputs = Arc::new(reduction.outputs.clone());
        let own = SignedReduction { reduction: *reduction, remembered: false, ..signed };
        s.effects.push(Effect::Record(id, own));
        outputs
    });
    s.finish(run, end);
}

/// Ends a run with the verified result of a worker's lease, which is removed.
pub(super) fn on_reduced(
    s: &mut Schedule,
    lease: &ActiveLease,
    peer: PeerId,
    signed: SignedReduction,
) {
    if !accepts_result(s, lease, Some(peer)) {
        return;
    }
    if signed.remembered {
        s.record.answered(s.now, peer)
    } else {
        measure(s, lease, Some(peer))
    }
    let Some(task) = s.table.task(lease.run) else { return };
    let (holder, outputs) = (lease.cohort.is_none().then_some(peer), (&signed, &lease.kept));
    let fetched = s.kept_outputs.record_outputs(s.now, task, holder, outputs, &mut s.effects);
    if let Some(claimant) = s.table.claimants.get_mut(lease.claimant) {
        signed.reduction.values().for_each(|name| claimant.holds.insert(name, true));
        let took = s.now - lease.ended.unwrap_or(s.now);
        s.record.measure_link(Some(claimant), |link| link.record_download(fetched, took));
    }
    count_overtaken(s, lease);
    let outputs = Arc::new(signed.reduction.outputs.clone());
    s.effects.push(Effect::Record(lease.id, signed));
    s.finish(lease.run, Ok(outputs));
}

pub(super) fn on_own_reduced(s: &mut Schedule, id: LeaseId, reduction: Reduction) {
    if let Some((_, task, _)) = s.table.parties(id).filter(|(.., holder)| holder.is_own()) {
        s.verifier.compare(task, &reduction, &mut s.effects);
        s.table.lease_mut(id).into_iter().for_each(|it| it.wall_time = reduction.usage.wall_time);
    }
    on_own_ended(s, id, Ok(Arc::new(reduction.outputs)));
}

pub(super) fn on_own_ended(s: &mut Schedule, id: LeaseId, end: Result<Outputs, Failure>) {
    if s.table.lease(id).is_none_or(|it| it.claimant != ClaimantId::Own) {
        return s.count_unexpected_receipt(id);
    }
    let outputs = match end {
        Ok(outputs) => outputs,
        Err(failure) => return fail(s, id, None, failure),
    };
    let Some(lease) = s.table.remove_lease(id).filter(|it| accepts_result(s, it, None)) else {
        return;
    };
    measure(s, &lease, None);
    let Some(task) = s.table.task(lease.run) else { return };
    s.kept_outputs.record_own_outputs(s.now, task.program, outputs.values());
    count_overtaken(s, &lease);
    s.finish(lease.run, Ok(outputs));
}

/// Learns from a run that has ended with a result on a machine, and from its copies that have not.
fn measure(s: &mut Schedule, lease: &ActiveLease, machine: Option<PeerId>) {
    let (now, Some(task)) = (s.now, s.table.task(lease.run)) else { return };
    let started = lease.started.unwrap_or(lease.at);
    s.record.reliability.record_success(now, machine, now - started, Span::ZERO);
    // Neither the transfer of its outputs nor the extraction of a new toolchain shows the speed of the machine.
    let held = lease.ended.unwrap_or(now) - started;
    let took = if lease.wall_time > Span::ZERO { lease.wall_time.min(held) } else { held };
    match (lease.reports_failure, lease.is_disturbed) {
        (true, _) => {}
        (false, false) => s.record.measure(now, task, machine, took),
        (false, true) => {
            s.record.measure_disturbed(task.step, machine, took.min(held - lease.starved))
        }
    }
    for other in s.table.copies(lease.run).filter(|it| !it.is_disturbed && it.pending.is_none()) {
        if let Some((holder, started)) = s.table.claimants.get(other.claimant).zip(other.started) {
            // A run that loses to a trial may have been stuck, and then says little about its machine.
            let usual =
                s.record.history().work(task.step).map(|it| it.time_at(holder.assessment.speed));
            let most =
                usual.filter(|_| lease.trial.is_some()).map_or(Span::MAX, |it| it + it / DOUBT);
            s.record.measure_unfinished(now, task.step, holder.peer, most.min(now - started));
        }
    }
}

/// Counts a successful copy against the peers that were late with the run, without a reason that they have shown.
fn count_overtaken(s: &mut Schedule, lease: &ActiveLease) {
    let is_late =
        |it: &&ActiveLease| !it.is_disturbed && it.at + limits::LATE_RUN_TIME_MIN <= lease.at;
    let late = s.table.copies(lease.run).filter(is_late);
    for peer in late.filter_map(|it| s.table.claimants.get(it.claimant)?.peer) {
        s.record.reliability.record_overtaken(s.now, Some(peer));
    }
}
