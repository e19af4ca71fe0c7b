//! Leases that end with a result: its outputs are fetched, it is verified, and it ends its run.

use std::sync::Arc;

use super::claimant::ClaimantId;
use super::schedule::Schedule;
use super::task::ActiveLease;
use super::{Effect, LeaseEvent, Leases, PendingResult};
use crate::graph::Outputs;
use crate::peer::PeerId;
use crate::sched::force::{Failure, FailureClass};
use crate::thunk::Reduction;
use crate::time::{Span, Time};
use crate::wire::claim::{LeaseFailure, LeaseId, SignedReduction, Timeline};

impl Leases {
    /// Requests the outputs of a successful lease, which counts only when they have been fetched
    /// and checked.
    pub(super) fn check_result(
        &mut self,
        now: Time,
        lease: LeaseId,
        signed: SignedReduction,
        timeline: Timeline,
        effects: &mut Vec<Effect>,
    ) {
        let Schedule { table, custody, .. } = &mut self.schedule;
        let Some(granted) = table.lease(lease) else { return };
        let Some(task) = table.task(granted.run) else { return };
        let Some(claimant) = table.claimant(granted.claimant) else { return };
        let Some(peer) = claimant.peer else { return };
        if !task.is_answered_by(&signed) {
            let what = "its receipt is for another thunk";
            effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
            let reason = "its receipt does not match the thunk".to_owned();
            let failure = LeaseFailure { class: FailureClass::Machine, reason };
            return self.fail(now, Some(peer), lease, failure, effects);
        }
        effects.push(Effect::FetchOutputs(Box::new(PendingResult {
            lease,
            peer,
            thunk: Arc::clone(&task.thunk),
            reduction: signed.reduction.clone(),
            granted: granted.at,
            timeline,
        })));
        let can_run_here = table.own_slots(task) > 0;
        let kept =
            custody.accept_kept(task, claimant, (&signed.reduction, &granted.kept), can_run_here);
        let is_timed = timeline.ended > Span::ZERO && !granted.is_disturbed;
        let ended = if is_timed { (granted.at + timeline.ended).min(now) } else { now };
        let upload_bytes = task.inputs.upload_bytes;
        if is_timed && let Some(line) = table.claimants_mut().line_mut(peer) {
            line.record_round_trip(now - ended);
            line.record_upload(upload_bytes, timeline.fetched);
        }
        let Some(granted) = table.lease_mut(lease) else { return };
        granted.wall_time = signed.reduction.usage.wall_time;
        granted.pending = Some((peer, signed));
        granted.kept = kept;
        granted.ended = Some(ended);
        granted.starved_since = None;
        if is_timed {
            // The message of its start has been on its way, and that of its end may have been longer.
            granted.started = Some((granted.at + timeline.started).min(ended));
        }
    }

    /// Handles the outputs of a lease. If the run was stopped meanwhile, nothing happens.
    pub(super) fn on_outputs_fetched(
        &mut self,
        now: Time,
        lease: LeaseId,
        fetched: Result<(), String>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.schedule.table.lease_mut(lease) else { return };
        let Some((peer, signed)) = granted.pending.take() else { return };
        match fetched {
            Ok(()) => self.verify(now, (peer, lease), signed, effects),
            Err(reason) => {
                let failure = LeaseFailure { class: FailureClass::Machine, reason };
                self.fail(now, Some(peer), lease, failure, effects);
            }
        }
    }

    /// Ends the run of a pending lease with the end of its audit.
    pub(super) fn on_replaced(
        &mut self,
        now: Time,
        lease: LeaseId,
        end: Result<Box<Reduction>, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.schedule.table.lease_mut(lease) else { return };
        let Some((peer, signed)) = granted.pending.take() else { return };
        let (claimant_id, run) = (granted.claimant, granted.run);
        self.schedule.table.remove_lease(claimant_id, lease);
        self.schedule.record.answered(now, peer);
        let end = end.map(|reduction| {
            let outputs = Arc::new(reduction.outputs.clone());
            let own = SignedReduction { reduction: *reduction, remembered: false, ..signed };
            effects.push(Effect::Record(lease, own));
            outputs
        });
        self.schedule.finish(now, run, end, effects);
    }

    pub(super) fn on_reduced(
        &mut self,
        now: Time,
        peer: PeerId,
        (lease, granted): (LeaseId, ActiveLease),
        signed: SignedReduction,
        effects: &mut Vec<Effect>,
    ) {
        if !self.accepts_result(now, &granted, Some(peer), effects) {
            return;
        }
        match signed.remembered {
            true => self.schedule.record.answered(now, peer),
            false => self.schedule.record_run(now, &granted, Some(peer)),
        }
        let Schedule { table, custody, .. } = &mut self.schedule;
        let Some(task) = table.task(granted.run) else { return };
        let holder = granted.cohort.is_none().then_some(peer);
        let fetched = custody.record_outputs(now, task, holder, (&signed, &granted.kept), effects);
        if let Some(claimant) = table.claimant_mut(granted.claimant) {
            signed.reduction.values().for_each(|name| claimant.holds.insert(name));
            if let Some(ended) = granted.ended {
                claimant.line.record_download(fetched, now - ended);
            }
        }
        self.schedule.count_overtaken(now, &granted);
        let outputs = Arc::new(signed.reduction.outputs.clone());
        effects.push(Effect::Record(lease, signed));
        self.schedule.finish(now, granted.run, Ok(outputs), effects);
    }

    pub(super) fn on_own_ended(
        &mut self,
        now: Time,
        lease: LeaseId,
        end: Result<Outputs, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.schedule.table.remove_lease(ClaimantId::Own, lease) else {
            return self.schedule.table.count_unexpected_receipt(lease, effects);
        };
        match end {
            Ok(_) if !self.accepts_result(now, &granted, None, effects) => {}
            Ok(outputs) => {
                self.schedule.record_run(now, &granted, None);
                self.schedule.custody.record_own_outputs(now, granted.kind, outputs.values());
                self.schedule.count_overtaken(now, &granted);
                self.schedule.finish(now, granted.run, Ok(outputs), effects);
            }
            Err(Failure { class, reason }) => {
                let reason = reason.to_string();
                self.on_failed(now, None, granted, LeaseFailure { class, reason }, effects);
            }
        }
    }
}
