//! Ends of leases: results, losses, revocations and requeueing; and the invariants of all leases.

use std::collections::BTreeSet;

use super::*;

impl Leases {
    /// Checks the invariants after each event, in builds with assertions and for few tasks, because
    /// each check visits all of them.
    pub(super) fn check_invariants(&self) {
        const CHECKED_MAX: usize = 64;
        if cfg!(debug_assertions) && self.tasks.len() <= CHECKED_MAX {
            self.check_leases();
            self.check_tasks();
            self.check_cases();
        }
        if cfg!(debug_assertions) && self.places.len() <= CHECKED_MAX {
            self.places.check_invariants();
        }
    }

    /// Checks that each lease belongs to its claimant (unless it outlives it) and to its task, and
    /// that those have no others.
    fn check_leases(&self) {
        for (lease, granted) in &self.granted {
            let holds = |claimant: &Claimant| claimant.leases.contains(lease);
            let outlives = granted.pending.is_some();
            debug_assert!(self.claimants.get(&granted.claimant).map_or(outlives, holds));
            let task = self.tasks.get(&granted.run);
            debug_assert!(task.is_some_and(|task| task.leases.contains(lease)));
        }
        let own = self.granted.values().filter(|it| it.claimant == ClaimantId::Own);
        let in_sessions = own.filter(|it| self.tasks[&it.run].session.is_some());
        debug_assert_eq!(in_sessions.map(|it| it.cores).sum::<u32>(), self.sessions.busy());
        for claimant in self.claimants.values() {
            let granted = claimant.leases.iter().map(|lease| self.granted.get(lease));
            let cores = granted.map(|granted| granted.map_or(u32::MAX, |granted| granted.cores));
            debug_assert_eq!(cores.fold(0, u32::saturating_add), claimant.cores);
        }
    }

    /// Checks that each thunk is either queued or leased: once, or more often if it is late.
    fn check_tasks(&self) {
        for task in self.tasks.values() {
            let is_waiting = self.ready_queues.contains(task.class, task.queue_position);
            debug_assert_eq!(is_waiting, task.leases.is_empty());
            debug_assert!(task.leases.len() <= limits::LEASE_COPIES);
            debug_assert!(task.leases.iter().all(|lease| self.granted.contains_key(lease)));
        }
        let waiting = self.tasks.values().filter(|task| task.leases.is_empty()).count();
        debug_assert_eq!(waiting, self.ready_queues.len());
    }

    /// Counts a finished run against the peers that were late with it.
    pub(super) fn count_overtaken(&mut self, now: Time, granted: &ActiveLease) {
        let Some(task) = self.tasks.get(&granted.run) else { return };
        let others = task.leases.iter().filter_map(|lease| self.granted.get(lease));
        let late = others.filter(|other| other.at + limits::LATE_RUN_TIME_MIN <= granted.at);
        let peers = late.filter_map(|other| self.claimants.get(&other.claimant)?.peer);
        for peer in peers.collect::<Vec<_>>() {
            self.reputations.record_overtaken(now, Some(peer));
        }
    }

    /// Finishes a run and cancels its other copies.
    pub(super) fn finish(
        &mut self,
        now: Time,
        run: RunId,
        end: Result<Outputs, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        self.cancel_copies(now, run, effects);
        self.own.guests.remove(&run);
        if let Some(task) = self.tasks.remove(&run) {
            self.close_case(
                run,
                &task.case,
                end.as_ref().is_err_and(|it| it.class == FailureClass::Program),
            );
            self.shared_inputs.remove_uses(&task.heavy);
            self.batch.empty = now;
            effects.push(Effect::Ended(run, end));
        }
    }

    pub(super) fn cancel_copies(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(&run) else { return };
        let name = task.name;
        for lease in task.leases.clone() {
            if let Some(wasted) = self.revoke(now, lease, effects) {
                self.counts.wasted += wasted;
                effects.push(Effect::Event(LeaseEvent::Wasted(name, wasted)));
            }
        }
    }

    /// Revokes a lease and notifies its holder. Returns how long the lease ran.
    pub(super) fn revoke(
        &mut self,
        now: Time,
        lease: LeaseId,
        effects: &mut Vec<Effect>,
    ) -> Option<Span> {
        let claimant_id = self.granted.get(&lease)?.claimant;
        let granted = self.remove_lease(claimant_id, lease)?;
        match claimant_id {
            ClaimantId::Stream(_) if granted.pending.is_some() => {}
            ClaimantId::Own => effects.push(Effect::StopOwn(lease)),
            ClaimantId::Stream(_) => {
                let cancel = FromRequester::Cancel(BTreeSet::from([lease]));
                self.send(now, claimant_id, cancel, effects);
            }
        }
        Some(now - granted.started.unwrap_or(now))
    }

    /// Removes a lease, if it belongs to that claimant.
    pub(super) fn remove_lease(
        &mut self,
        claimant_id: ClaimantId,
        lease: LeaseId,
    ) -> Option<ActiveLease> {
        if self.granted.get(&lease)?.claimant != claimant_id {
            return None;
        }
        let granted = self.granted.remove(&lease)?;
        self.steady_until = Time::ZERO;
        if let Some(claimant) = self.claimants.get_mut(&claimant_id) {
            claimant.leases.remove(&lease);
            claimant.cores -= granted.cores;
        }
        if let Some(task) = self.tasks.get_mut(&granted.run) {
            task.leases.retain(|other| *other != lease);
            if claimant_id == ClaimantId::Own {
                self.sessions.release(task.session, granted.cores);
            }
        }
        Some(granted)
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
        let Some(task) = self.tasks.get_mut(&run) else { return };
        task.losses += 1;
        if task.losses < limits::LEASE_LOSSES || !task.leases.is_empty() {
            return self.requeue(run, peer, reason, effects);
        }
        let reason =
            format!("{} machines were lost while they ran it; the last one: {reason}", task.losses);
        let failure = Failure::of_machine(reason);
        self.finish(now, run, Err(failure), effects);
    }

    pub(super) fn requeue(
        &mut self,
        run: RunId,
        peer: Option<PeerId>,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        self.enqueue(run);
        let Some(task) = self.tasks.get(&run) else { return };
        self.counts.requeued += 1;
        effects.push(Effect::Event(LeaseEvent::Requeued(task.name, peer, reason.into())));
    }

    /// Removes a claimant that is gone, and requeues its leases. Leases whose results are being
    /// checked stay.
    pub(super) fn drop_claimant(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        let Some(claimant) = self.claimants.get(&claimant_id) else { return };
        let (peer, leases) = (claimant.peer, claimant.leases.iter());
        let leases: Vec<LeaseId> =
            leases.copied().filter(|lease| !self.is_pending(*lease)).collect();
        if !leases.is_empty() {
            self.reputations.record_failure(now, peer);
        }
        for lease in leases {
            if let Some(granted) = self.remove_lease(claimant_id, lease) {
                self.lose_lease(now, granted.run, peer, reason, effects);
            }
        }
        self.claimants.remove(claimant_id);
    }

    pub(super) fn evict(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        self.drop_claimant(now, claimant_id, reason, effects);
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
        if let Some(peer) = self.claimants.get(&claimant_id).and_then(|claimant| claimant.peer) {
            self.reputations.record_failure(now, Some(peer));
            effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
        }
        self.evict(now, claimant_id, what, effects);
    }

    /// Bars a peer that returned false results, and requeues its leases.
    pub(super) fn on_false_result(&mut self, now: Time, peer: PeerId, effects: &mut Vec<Effect>) {
        self.reputations.ban(now, peer);
        let what = "its thunks have other outputs on this machine";
        effects.push(Effect::Event(LeaseEvent::Misbehaved(peer, what)));
        let reason = "it returned false results";
        let is_theirs = |granted: &ActiveLease| {
            granted.pending.as_ref().is_some_and(|(answered_by, _)| *answered_by == peer)
        };
        let answered: Vec<(LeaseId, ClaimantId)> = self
            .granted
            .iter()
            .filter(|(_, granted)| is_theirs(granted))
            .map(|(lease, granted)| (*lease, granted.claimant))
            .collect();
        for (lease, claimant_id) in answered {
            if let Some(granted) = self.remove_lease(claimant_id, lease) {
                self.lose_lease(now, granted.run, Some(peer), reason, effects);
            }
        }
        if let Some(claimant_id) = self.claimants.of_peer(peer) {
            self.evict(now, claimant_id, reason, effects);
        }
    }

    pub(super) fn count_unexpected_receipt(&mut self, lease: LeaseId, effects: &mut Vec<Effect>) {
        self.counts.unexpected_receipts += 1;
        effects.push(Effect::Event(LeaseEvent::UnexpectedReceipt(lease)));
    }

    pub(super) fn send(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        message: FromRequester,
        effects: &mut Vec<Effect>,
    ) {
        if let (ClaimantId::Stream(stream), Some(claimant)) =
            (claimant_id, self.claimants.get_mut(&claimant_id))
        {
            claimant.last_sent = now;
            effects.push(Effect::Send(stream, message));
        }
    }
}
