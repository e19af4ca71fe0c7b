//! Messages from claimants, and their effects.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;
use crate::wire::claim::keeper_mark;

impl Leases {
    pub(super) fn on_opened(
        &mut self,
        now: Time,
        stream: StreamId,
        (peer, grant): (PeerId, Option<Grant>),
        open: Open,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(claimant_id) = self.claimants.of_peer(peer) {
            // The peer knows best whether its older stream is alive.
            self.evict(now, claimant_id, "it opened another stream", effects);
        }
        let wait = match self.reputations.trust(now, Some(peer)) {
            Trust::Nothing(until) => until - now,
            _ if self.claimants.len() > limits::CLAIMANTS => limits::OFFER_LIFE,
            _ => {
                let mut claimant = Claimant::new(now, Some(peer), open.capabilities, open.window);
                claimant.line.is_relayed = self.relayed.contains(&peer);
                if let Some(grant) = grant {
                    (claimant.cohort, claimant.name) = (grant.cohort(), grant.name);
                }
                // Nobody fetches from a volunteer, which would show it the names of other objects.
                let can_keep = claimant.cohort.is_none() && open.holds.contains(&keeper_mark());
                if can_keep && !self.keepers.contains(&peer) {
                    Arc::make_mut(&mut self.keepers).insert(peer);
                }
                open.holds.into_iter().for_each(|name| claimant.holds.insert(name));
                self.claimants.insert(stream, claimant);
                return;
            }
        };
        let wait_ms = u32::try_from(wait.us().div_ceil(1000)).unwrap_or(u32::MAX);
        effects.push(Effect::Send(stream, FromRequester::Refuse(wait_ms)));
        effects.push(Effect::Close(stream));
    }

    pub(super) fn on_received(
        &mut self,
        now: Time,
        stream: StreamId,
        message: FromWorker,
        effects: &mut Vec<Effect>,
    ) {
        let claimant_id = ClaimantId::Stream(stream);
        let Some(claimant) = self.claimants.get_mut(&claimant_id) else { return };
        claimant.last_received = now;
        match message {
            FromWorker::Open(_) => {
                self.evict_for(now, claimant_id, "it opened a stream twice", effects)
            }
            FromWorker::Window(window) => {
                claimant.is_notified = false;
                claimant.window = window;
            }
            FromWorker::Started(lease) => {
                if let Some(granted) = self.granted.get_mut(&lease)
                    && granted.claimant == claimant_id
                {
                    granted.started.get_or_insert(now);
                    granted.listed = now;
                }
            }
            FromWorker::Heartbeat(leases) => self.on_heartbeat(now, claimant_id, &leases, effects),
            FromWorker::Receipt(receipt) => self.on_receipt(now, claimant_id, *receipt, effects),
            FromWorker::Kept(lease, kept) => self.on_kept(claimant_id, lease, kept),
            FromWorker::HandBack(leases) => self.on_hand_back(now, claimant_id, &leases, effects),
        }
    }

    fn on_hand_back(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        leases: &BTreeSet<LeaseId>,
        effects: &mut Vec<Effect>,
    ) {
        let is_pending = |claimant: &Claimant| {
            leases.iter().any(|lease| claimant.leases.contains(lease) && self.is_pending(*lease))
        };
        if self.claimants.get(&claimant_id).is_some_and(is_pending) {
            return self.evict_for(
                now,
                claimant_id,
                "it handed back a lease that it had answered",
                effects,
            );
        }
        let Some(claimant) = self.claimants.get_mut(&claimant_id) else { return };
        // Several may arrive for one window, because leases in flight are handed back one by one.
        let had_asked = std::mem::take(&mut claimant.window) != Window::default();
        let peer = claimant.peer;
        let taken: Vec<ActiveLease> =
            leases.iter().filter_map(|lease| self.remove_lease(claimant_id, *lease)).collect();
        if had_asked && !taken.is_empty() {
            self.reputations.record_hand_back(now, peer);
        }
        for granted in taken {
            self.requeue(granted.run, peer, "it handed the lease back", effects);
        }
    }

    /// Expires leases that the claimant has not listed for too long.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        listed: &BTreeSet<LeaseId>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(claimant) = self.claimants.get(&claimant_id) else { return };
        let (peer, mut expired) = (claimant.peer, BTreeSet::new());
        for lease in &claimant.leases {
            let Some(granted) = self.granted.get_mut(lease) else { continue };
            // The worker has done its part of a lease whose result is being checked.
            if listed.contains(lease) || granted.pending.is_some() {
                granted.listed = now;
            } else if granted.listed + limits::CLAIM_TIMEOUT <= now {
                expired.insert(*lease);
            }
        }
        if expired.is_empty() {
            return;
        }
        self.send(now, claimant_id, FromRequester::Cancel(expired.clone()), effects);
        for lease in expired {
            if let Some(granted) = self.remove_lease(claimant_id, lease) {
                self.lose_lease(now, granted.run, peer, "its lease expired", effects);
            }
        }
    }

    pub(super) fn on_receipt(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        receipt: Receipt,
        effects: &mut Vec<Effect>,
    ) {
        let lease = receipt.lease;
        if self.granted.get(&lease).is_none_or(|granted| granted.claimant != claimant_id) {
            return self.count_unexpected_receipt(lease, effects);
        }
        if self.is_pending(lease) {
            return self.evict_for(now, claimant_id, "it answered a lease twice", effects);
        }
        match receipt.end {
            Ok(signed) => self.check_result(now, lease, signed, receipt.timeline, effects),
            Err(failure) => {
                let peer = self.claimants.get(&claimant_id).and_then(|claimant| claimant.peer);
                self.fail(now, peer, lease, failure, effects);
            }
        }
    }

    pub(super) fn is_pending(&self, lease: LeaseId) -> bool {
        self.granted.get(&lease).is_some_and(|granted| granted.pending.is_some())
    }

    /// Requests the outputs of a successful lease, which counts only when they have been fetched
    /// and checked.
    fn check_result(
        &mut self,
        now: Time,
        lease: LeaseId,
        signed: SignedReduction,
        timeline: Timeline,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.granted.get(&lease) else { return };
        let kept = self.accept_kept(granted, &signed.reduction);
        let Some(granted) = self.granted.get_mut(&lease) else { return };
        let Some(task) = self.tasks.get(&granted.run) else { return };
        let Some(claimant) = self.claimants.get_mut(&granted.claimant) else { return };
        let Some(peer) = claimant.peer else { return };
        if !is_answer(task, &signed) {
            let what = "its receipt is for another thunk";
            effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
            let reason = "its receipt does not match the thunk".to_owned();
            let failure = LeaseFailure { class: FailureClass::Machine, reason };
            return self.fail(now, Some(peer), lease, failure, effects);
        }
        let (thunk, reduction) = (Arc::clone(&task.thunk), signed.reduction.clone());
        let pending_result =
            PendingResult { lease, peer, thunk, reduction, granted: granted.at, timeline };
        granted.pending = Some((peer, signed));
        granted.kept = kept;
        let is_timed = timeline.ended > Span::ZERO;
        let ended = if is_timed { (granted.at + timeline.ended).min(now) } else { now };
        granted.ended = Some(ended);
        if is_timed {
            claimant.line.record_round_trip(now - ended);
            claimant.line.record_upload(task.inputs.upload_bytes, timeline.fetched);
        }
        effects.push(Effect::FetchOutputs(Box::new(pending_result)));
    }

    /// Handles the outputs of a lease. If the run was stopped meanwhile, nothing happens.
    pub(super) fn on_outputs_fetched(
        &mut self,
        now: Time,
        lease: LeaseId,
        fetched: Result<(), String>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.granted.get_mut(&lease) else { return };
        let Some((peer, mut signed)) = granted.pending.take() else { return };
        let claimant_id = granted.claimant;
        match fetched {
            Ok(()) => {
                let Some(granted) = self.remove_lease(claimant_id, lease) else { return };
                if self.verify(now, (peer, &granted), &mut signed.reduction, effects) {
                    self.on_reduced(now, peer, (lease, granted), signed, effects);
                }
            }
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
        let Some(granted) = self.granted.get_mut(&lease) else { return };
        let Some((peer, signed)) = granted.pending.take() else { return };
        let (claimant_id, run) = (granted.claimant, granted.run);
        self.remove_lease(claimant_id, lease);
        self.reputations.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
        let end = end.map(|reduction| {
            let outputs = Arc::new(reduction.outputs.clone());
            let own = SignedReduction { reduction: *reduction, remembered: false, ..signed };
            effects.push(Effect::Record(lease, own));
            outputs
        });
        self.finish(now, run, end, effects);
    }

    /// Removes a lease that failed.
    pub(super) fn fail(
        &mut self,
        now: Time,
        peer: Option<PeerId>,
        lease: LeaseId,
        failure: LeaseFailure,
        effects: &mut Vec<Effect>,
    ) {
        let claimant_id = self.granted.get(&lease).map(|granted| granted.claimant);
        if let Some(granted) =
            claimant_id.and_then(|claimant_id| self.remove_lease(claimant_id, lease))
        {
            self.on_failed(now, peer, granted, failure, effects);
        }
    }

    pub(super) fn on_reduced(
        &mut self,
        now: Time,
        peer: PeerId,
        (lease, granted): (LeaseId, ActiveLease),
        signed: SignedReduction,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = self.tasks.get(&granted.run) else { return };
        let kind = granted.kind;
        if signed.remembered {
            // A remembered result says nothing about run times.
            self.reputations.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
        } else {
            let took = now - granted.started.unwrap_or(granted.at);
            self.reputations.record_success(now, Some(peer), took, self.run_times.get(kind).mean);
            self.run_times.record(kind, took);
        }
        self.blame(now, task.name, Some(peer));
        if let Some(claimant) = self.claimants.get_mut(&granted.claimant) {
            signed.reduction.values().for_each(|name| claimant.holds.insert(name));
        }
        self.count_overtaken(now, &granted);
        self.record_outputs(now, (peer, &granted), (&signed.reduction, signed.remembered), effects);
        let outputs = Arc::new(signed.reduction.outputs.clone());
        effects.push(Effect::Record(lease, signed));
        self.finish(now, granted.run, Ok(outputs), effects);
    }

    /// Blames the machines where a thunk failed that has now succeeded elsewhere.
    pub(super) fn blame(&mut self, now: Time, name: ThunkName, succeeded_at: Option<PeerId>) {
        let failed_at = self.avoid.remove(&name).unwrap_or_default();
        for peer in failed_at.into_iter().filter(|peer| *peer != succeeded_at) {
            self.reputations.record_failure(now, peer);
        }
    }

    /// Records that a thunk has failed on a machine, and returns the number of such machines.
    pub(super) fn avoid_peer(&mut self, name: ThunkName, peer: Option<PeerId>) -> usize {
        let peers = self.avoid.entry(name).or_default();
        if peers.len() < limits::LEASE_SOURCES {
            peers.insert(peer);
        }
        let count = peers.len();
        if self.avoid.len() > limits::LEASE_AVOIDED {
            self.avoid.pop_first();
        }
        count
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
        // The worker may have failed because an input is gone, or because it cannot reach its holder.
        let lacks_inputs = failure.class == FailureClass::Machine
            && peer.is_some()
            && self.copy_inputs(now, granted.run, effects);
        let Some(task) = self.tasks.get_mut(&granted.run) else { return };
        if lacks_inputs && task.failures == 0 {
            task.failures += 1;
            return self.requeue(granted.run, peer, &failure.reason, effects);
        }
        let is_weak = |it: &Claimant| it.capabilities.isolation < Isolation::Sandbox;
        if failure.class == FailureClass::NeedsSandbox
            && self.claimants.get(&granted.claimant).is_some_and(is_weak)
        {
            // It is in no queue while it has a lease.
            task.class.isolation = Isolation::Sandbox;
            let task = &self.tasks[&granted.run];
            let could = |it: &Claimant| {
                self.slots_for(task, it) > 0
                    && task.class.fits(&it.capabilities)
                    && self.admits(task, it)
            };
            if !task.leases.is_empty() || self.claimants.values().any(could) {
                return self.requeue(granted.run, peer, &failure.reason, effects);
            }
            let failure = Failure { class: failure.class, reason: failure.reason.into() };
            return self.finish(now, granted.run, Err(failure), effects);
        }
        let name = task.name;
        self.avoid_peer(name, peer);
        let Some(task) = self.tasks.get_mut(&granted.run) else { return };
        let LeaseFailure { class, reason } = failure;
        if class != FailureClass::Program {
            task.failures += 1;
            let has_copy = !task.leases.is_empty();
            let again = task.failures < limits::LEASE_MACHINE_FAILURES;
            // If there is no other machine, the force machine decides at once whether to retry
            // here.
            let elsewhere = self.has_others || self.claimants.len() > 1;
            if elsewhere {
                self.reputations.record_failure(now, peer);
            }
            if has_copy || (again && elsewhere) {
                return self.requeue(granted.run, peer, &reason, effects);
            }
        }
        let failure = Failure { class, reason: reason.into() };
        self.finish(now, granted.run, Err(failure), effects);
    }
}

/// Returns true if the receipt is for this thunk, with all required outputs and no undeclared ones.
fn is_answer(task: &Task, signed: &SignedReduction) -> bool {
    let (declared, reduction) = (&task.thunk.spec().outputs, &signed.reduction);
    let left = reduction.outputs.iter().all(|(tag, object)| {
        let dynamic = declared.get(tag).map(|output| output.dynamic);
        let has_objects =
            tag.owner().and_then(|owner| declared.get(&owner)).is_some_and(|it| it.dynamic);
        has_objects
            || dynamic.is_some_and(|dynamic| dynamic || !matches!(object, OutputObject::Thunk(_)))
    });
    let required = declared.iter().filter(|(_, output)| output.required);
    reduction.thunk == task.name
        && left
        && required.into_iter().all(|(tag, _)| reduction.outputs.contains_key(tag))
}
