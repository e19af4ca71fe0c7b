//! Messages from claimants, and their silence.

use std::collections::BTreeSet;

use super::Effect;
use super::absences::Loss;
use super::claimant::{Claimant, ClaimantId};
use super::failures::{evict, evict_for, fail, lose_lease};
use super::schedule::Schedule;
use super::{results, resumption, starvation};
use crate::limits;
use crate::peer::{PeerId, StreamId};
use crate::sched::force::Failure;
use crate::sched::reliability::Trust;
use crate::time::Span;
use crate::wire::admission::Grant;
use crate::wire::claim::{
    FromRequester, FromWorker, LeaseFailure, LeaseId, Open, Progress, Receipt, Window,
};

/// Interval at which the workers claim again that a full requester has refused.
const RETURN_INTERVAL: Span = Span::from_ms(200);

pub(super) fn on_opened(
    s: &mut Schedule,
    (stream, peer): (StreamId, PeerId),
    grant: Option<Grant>,
    open: Open,
) {
    if let Some(id) = s.table.claimants.of(Some(peer)).map(|it| it.id) {
        // The peer knows best whether its older stream is alive.
        evict(s, id, Loss::Closed, "it opened another stream");
    }
    resumption::record_contact(s);
    if let Some(wait) = refusal(s, peer) {
        let wait_ms = u32::try_from(wait.us().div_ceil(1000)).unwrap_or(u32::MAX);
        s.effects.push(Effect::Send(stream, FromRequester::Refuse(wait_ms)));
        return s.effects.push(Effect::Close(stream));
    }
    let mut claimant = Claimant::new(s.now, Some((stream, peer)), open.capabilities, open.window);
    if let Some(grant) = grant {
        (claimant.cohort, claimant.name) = (grant.cohort(), grant.name);
    }
    let is_trusted = claimant.is_trusted();
    // Nobody fetches from a volunteer, which would show it the names of other objects.
    if is_trusted {
        s.kept_outputs.add_keeper(peer);
    }
    s.effects.push(Effect::Send(stream, FromRequester::Report { resumes: is_trusted }));
    open.holds.into_iter().for_each(|name| claimant.holds.insert(name, true));
    s.record.record_claim(&claimant);
    claimant.wave_end =
        s.latecomers.on_claim(s.now, is_trusted.then_some(peer), s.record.history());
    s.table.claimants.insert(claimant);
    s.update_assessment(Some(peer));
}

/// Returns the time after which a worker may claim again, if it is refused.
fn refusal(s: &mut Schedule, peer: PeerId) -> Option<Span> {
    if let Trust::Nothing(until) = s.record.reliability.trust(s.now, Some(peer)) {
        return Some(until - s.now);
    }
    // Thousands may be refused, and few places become free, so they return one after the other.
    (s.table.claimants.workers() as usize >= limits::CLAIMANTS).then(|| {
        let wait = s.last_return + RETURN_INTERVAL - s.now;
        s.last_return = s.now + wait.clamp(limits::BACKOFF_MAX, limits::CLAIM_RETRY_MAX);
        s.last_return - s.now
    })
}

/// Applies a message. Returns false if it changes no choice of a round.
pub(super) fn on_message(s: &mut Schedule, from: ClaimantId, message: FromWorker) -> bool {
    let (now, Some(claimant)) = (s.now, s.table.claimants.get_mut(from)) else { return false };
    claimant.last_received = now;
    match message {
        FromWorker::Open(_) => evict_for(s, from, "it opened a stream twice"),
        FromWorker::Window(window) => {
            if claimant.window.slots == 0 && claimant.reserve > 0 {
                claimant.relieves_from = now + limits::STARVED_MIN;
            }
            (claimant.window, claimant.is_notified) = (window, false);
        }
        FromWorker::Started(id) => {
            s.table.start_lease(now, from, id);
            return false;
        }
        FromWorker::Heartbeat(listed) => return on_heartbeat(s, from, &listed),
        FromWorker::Receipt(receipt) => on_receipt(s, from, *receipt),
        FromWorker::Kept(id, kept) => {
            let is_valid = s.table.parties(id).is_some_and(|(lease, task, holder)| {
                holder.id == from
                    && lease.pending.is_none()
                    && kept.len() <= task.thunk.spec().outputs.len()
            });
            if let Some(lease) = s.table.lease_mut(id).filter(|_| is_valid) {
                lease.kept = kept;
            }
        }
        FromWorker::HandBack(leases) => on_hand_back(s, from, &leases),
        FromWorker::Progress(Progress { reserve, starved, orphans }) => {
            let resumer = claimant.peer.filter(|_| claimant.is_trusted());
            claimant.reserve = reserve;
            starvation::on_starved(s, from, &starved);
            if let Some(peer) = resumer {
                resumption::on_orphans(s, (from, peer), orphans);
            }
        }
    }
    true
}

fn on_hand_back(s: &mut Schedule, from: ClaimantId, leases: &BTreeSet<LeaseId>) {
    let mut held = leases.iter().filter_map(|id| s.table.lease(*id));
    if held.any(|it| it.claimant == from && it.pending.is_some()) {
        return evict_for(s, from, "it handed back a lease that it had answered");
    }
    let Some(claimant) = s.table.claimants.get_mut(from) else { return };
    // Several may arrive for one window, because leases in flight are handed back one by one.
    let had_asked = std::mem::take(&mut claimant.window) != Window::default();
    let (had_asked, peer) = (std::mem::take(&mut claimant.reserve) > 0 || had_asked, claimant.peer);
    let taken = Vec::from_iter(leases.iter().filter_map(|id| s.table.remove_lease_of(from, *id)));
    if had_asked && !taken.is_empty() {
        s.record.reliability.record_hand_back(s.now, peer);
    }
    taken.into_iter().for_each(|lease| s.requeue(lease.run, peer, "it handed the lease back"));
}

/// Expires the leases that a claimant has not listed for too long. Returns false if there are none.
fn on_heartbeat(s: &mut Schedule, from: ClaimantId, listed: &BTreeSet<LeaseId>) -> bool {
    let Some(claimant) = s.table.claimants.get(from) else { return false };
    let (peer, mut expired) = (claimant.peer, BTreeSet::new());
    for id in claimant.leases.clone() {
        let Some(lease) = s.table.lease_mut(id) else { continue };
        // The worker has done its part of a lease whose result is being checked.
        if listed.contains(&id) || lease.pending.is_some() {
            lease.listed = s.now;
        } else if lease.listed + limits::CLAIM_TIMEOUT <= s.now {
            expired.insert(id);
        }
    }
    if expired.is_empty() {
        return false;
    }
    s.send(from, FromRequester::Cancel(expired.clone()));
    for id in expired {
        if let Some(lease) = s.table.remove_lease(id) {
            lose_lease(s, lease.run, peer, "its lease expired");
        }
    }
    true
}

fn on_receipt(
    s: &mut Schedule,
    from: ClaimantId,
    Receipt { lease: id, end, timeline, .. }: Receipt,
) {
    let Some((lease, _, holder)) = s.table.parties(id).filter(|(.., holder)| holder.id == from)
    else {
        return s.count_unexpected_receipt(id);
    };
    match end {
        _ if lease.pending.is_some() => evict_for(s, from, "it answered a lease twice"),
        Ok(signed) => results::check_result(s, id, signed, timeline),
        Err(LeaseFailure { class, reason }) => {
            fail(s, id, holder.peer, Failure { class, reason: reason.into() })
        }
    }
}

/// Evicts the claimants that have been silent for too long, and shows the others that this machine is alive. Returns
/// false if none was evicted.
pub(super) fn on_silence(s: &mut Schedule) -> bool {
    let mut has_evicted = false;
    for id in s.table.claimants.due(s.now) {
        let Some(claimant) = s.table.claimants.get(id) else { continue };
        // A quiet machine has no other deadlines of claimants.
        if s.table.claimants.is_quiet || claimant.last_received + limits::CLAIM_TIMEOUT <= s.now {
            evict(s, id, Loss::Silent, "it stopped responding");
            has_evicted = true;
        } else if claimant.last_sent + limits::HEARTBEAT <= s.now {
            s.send(id, FromRequester::Alive);
        }
    }
    has_evicted
}
