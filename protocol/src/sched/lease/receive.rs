//! Messages from claimants, and their effects.

use std::collections::BTreeSet;

use super::claimant::{Claimant, ClaimantId};
use super::resumption::Loss;
use super::starvation::RESERVE_WAIT;
use super::task::ActiveLease;
use super::timers::Timer;
use super::{Effect, Leases};
use crate::limits;
use crate::peer::{PeerId, StreamId};
use crate::sched::reputation::Trust;
use crate::time::{Span, Time};
use crate::wire::admission::Grant;
use crate::wire::claim::{
    FromRequester, FromWorker, KeptOutputs, LeaseId, Open, Progress, Receipt, Window, keeper_mark,
    no_commands_mark, progress_mark,
};

/// Interval at which the workers claim again that a full requester has refused.
const RETURN_INTERVAL: Span = Span::from_ms(200);

impl Leases {
    pub(super) fn on_opened(
        &mut self,
        now: Time,
        stream: StreamId,
        (peer, grant): (PeerId, Option<Grant>),
        open: Open,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(claimant_id) = self.schedule.table.claimants().of_peer(peer) {
            // The peer knows best whether its older stream is alive.
            self.evict(now, claimant_id, (Loss::Closed, "it opened another stream"), effects);
        }
        self.schedule.record_contact(now);
        let wait = match self.schedule.record.reputations().trust(now, Some(peer)) {
            Trust::Nothing(until) => until - now,
            // Thousands may be refused, and few places become free, so they return one after the other.
            _ if self.schedule.table.claimants().len() > limits::CLAIMANTS => {
                let wait = self.last_return + RETURN_INTERVAL - now;
                let wait = wait.clamp(limits::BACKOFF_MAX, limits::CLAIM_RETRY_MAX);
                self.last_return = now + wait;
                wait
            }
            _ => {
                let mut claimant = Claimant::new(now, Some(peer), open.capabilities, open.window);
                if let Some(grant) = grant {
                    (claimant.cohort, claimant.name) = (grant.cohort(), grant.name);
                }
                // Nobody fetches from a volunteer, which would show it the names of other objects.
                let can_keep = claimant.cohort.is_none() && open.holds.contains(&keeper_mark());
                if can_keep {
                    self.schedule.custody.add_keeper(peer);
                }
                if open.holds.contains(&progress_mark()) {
                    (claimant.is_current, claimant.resumes) = (true, claimant.cohort.is_none());
                    let request = FromRequester::Report { resumes: claimant.resumes };
                    effects.push(Effect::Send(stream, request));
                }
                claimant.runs_commands = !open.holds.contains(&no_commands_mark());
                claimant.speed = self.schedule.record.history().speed(Some(peer));
                open.holds.into_iter().for_each(|name| claimant.holds.insert(name));
                self.schedule.table.claimants_mut().insert(stream, claimant);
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
        let Some(claimant) = self.schedule.table.claimant_mut(claimant_id) else { return };
        claimant.last_received = now;
        match message {
            FromWorker::Open(_) => {
                self.evict_for(now, claimant_id, "it opened a stream twice", effects)
            }
            FromWorker::Window(window) => {
                claimant.is_notified = false;
                if claimant.window.slots == 0 && claimant.reserve > 0 {
                    claimant.relieves_from = now + limits::STARVED_MIN;
                }
                claimant.window = window;
            }
            FromWorker::Started(lease) => {
                if let Some(granted) = self.schedule.table.lease_mut(lease)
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
            FromWorker::Progress(Progress { reserve, starved, orphans }) => {
                let (resumer, reserve_opens) =
                    (claimant.peer.filter(|_| claimant.resumes), claimant.opened + RESERVE_WAIT);
                if std::mem::replace(&mut claimant.reserve, reserve) == 0 && reserve > 0 {
                    self.schedule.timers.set(reserve_opens.max(now), Timer::Room);
                }
                self.schedule.on_starved(now, claimant_id, &starved, effects);
                if let Some(peer) = resumer {
                    self.on_orphans(now, (claimant_id, peer), orphans, effects);
                }
            }
        }
    }

    fn on_kept(&mut self, claimant_id: ClaimantId, lease: LeaseId, kept: KeptOutputs) {
        let table = &mut self.schedule.table;
        let open =
            table.lease(lease).filter(|it| it.claimant == claimant_id && it.pending.is_none());
        let task = open.and_then(|granted| table.task(granted.run));
        if task.is_some_and(|it| kept.len() <= it.thunk.spec().outputs.len())
            && let Some(granted) = table.lease_mut(lease)
        {
            granted.kept = kept;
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
            leases.iter().any(|lease| {
                claimant.leases.contains(lease) && self.schedule.table.is_pending(*lease)
            })
        };
        if self.schedule.table.claimant(claimant_id).is_some_and(is_pending) {
            return self.evict_for(
                now,
                claimant_id,
                "it handed back a lease that it had answered",
                effects,
            );
        }
        let Some(claimant) = self.schedule.table.claimant_mut(claimant_id) else { return };
        // Several may arrive for one window, because leases in flight are handed back one by one.
        let had_asked = std::mem::take(&mut claimant.window) != Window::default();
        let had_asked = std::mem::take(&mut claimant.reserve) > 0 || had_asked;
        let peer = claimant.peer;
        let taken: Vec<ActiveLease> = leases
            .iter()
            .filter_map(|lease| self.schedule.table.remove_lease(claimant_id, *lease))
            .collect();
        if had_asked && !taken.is_empty() {
            self.schedule.record.reputations_mut().record_hand_back(now, peer);
        }
        for granted in taken {
            self.schedule.table.requeue(granted.run, peer, "it handed the lease back", effects);
        }
    }

    /// Expires leases that the claimant has not listed for too long.
    fn on_heartbeat(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        listed: &BTreeSet<LeaseId>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(claimant) = self.schedule.table.claimant(claimant_id) else { return };
        let (peer, mut expired) = (claimant.peer, BTreeSet::new());
        for lease in claimant.leases.clone() {
            let Some(granted) = self.schedule.table.lease_mut(lease) else { continue };
            // The worker has done its part of a lease whose result is being checked.
            if listed.contains(&lease) || granted.pending.is_some() {
                granted.listed = now;
            } else if granted.listed + limits::CLAIM_TIMEOUT <= now {
                expired.insert(lease);
            }
        }
        if expired.is_empty() {
            return;
        }
        self.schedule.table.send(now, claimant_id, FromRequester::Cancel(expired.clone()), effects);
        for lease in expired {
            if let Some(granted) = self.schedule.table.remove_lease(claimant_id, lease) {
                self.lose_lease(now, granted.run, peer, "its lease expired", effects);
            }
        }
    }

    fn on_receipt(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        receipt: Receipt,
        effects: &mut Vec<Effect>,
    ) {
        let lease = receipt.lease;
        if self.schedule.table.lease(lease).is_none_or(|granted| granted.claimant != claimant_id) {
            return self.schedule.table.count_unexpected_receipt(lease, effects);
        }
        if self.schedule.table.is_pending(lease) {
            return self.evict_for(now, claimant_id, "it answered a lease twice", effects);
        }
        match receipt.end {
            Ok(signed) => self.check_result(now, lease, signed, receipt.timeline, effects),
            Err(failure) => {
                let peer =
                    self.schedule.table.claimant(claimant_id).and_then(|claimant| claimant.peer);
                self.fail(now, peer, lease, failure, effects);
            }
        }
    }
}
