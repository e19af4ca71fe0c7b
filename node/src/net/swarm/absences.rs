//! Failed attempts to reach members, what they show, and the search for absent members.

use std::collections::BTreeMap;

use libp2p::swarm::DialError;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Refusal;

use super::super::identity::from_libp2p;
use super::super::membership::now_s;
use super::super::streams::OpenError;
use super::MemberInfo;
use super::addresses::bare;
use super::dial_error::{away_reason, refusal};
use super::event_loop::SwarmLoop;

/// Number of absent members that a node without connections dials in each housekeeping interval.
const DIALS_WHEN_ALONE: usize = 8;

/// Records of the members that could not be reached.
#[derive(Default)]
pub(super) struct Absences {
    /// Time of the last failed dial of each member, in seconds since 1970, and its reason.
    failures: BTreeMap<PeerId, (u64, String)>,
    /// Number of dials of absent members so far.
    turn: usize,
    /// The same for stranded members.
    stranded_turn: usize,
}

impl Absences {
    /// Returns the reason of the last failed dial of a member, unless it was before `since_s`.
    pub(super) fn reason(&self, peer: PeerId, since_s: u64) -> Option<&str> {
        self.failures.get(&peer).filter(|(at_s, _)| *at_s >= since_s).map(|(_, why)| why.as_str())
    }

    pub(super) fn clear(&mut self, peer: PeerId) {
        self.failures.remove(&peer);
    }
}

/// Returns the next members of a round, and advances its position.
fn in_turn(
    all: impl ExactSizeIterator<Item = PeerId> + Clone,
    count: usize,
    turn: &mut usize,
) -> Vec<PeerId> {
    let (first, count) = (*turn % all.len().max(1), count.min(all.len()));
    *turn = first + count;
    all.cycle().skip(first).take(count).collect()
}

impl SwarmLoop {
    pub(super) fn on_dial_failed(&mut self, peer: PeerId, error: &DialError) {
        if let DialError::DialPeerConditionFalse(_) = error {
            // There is a connection, or another attempt whose end will be reported.
            let now = self.now();
            return self.reconnect.failed(peer, now);
        }
        self.record_failure(peer, error);
        let is_known = self.parts.membership.lock().member(peer).is_some();
        let is_issuer = self.issuer() == Some(peer);
        let now = self.now();
        self.reconnect.failed(peer, now);
        if is_issuer {
            self.on_issuer_failed(error);
        } else if is_known && refusal(error) == Some(Refusal::Revoked) {
            self.on_refused_as_revoked(peer);
        } else if !is_known {
            self.reconnect.forget(peer);
            self.neighbours.remove(&peer);
        } else if let Some(refusal) = refusal(error).filter(|it| it.is_about_version()) {
            self.incompatible.insert(peer, refusal);
        }
        self.on_unreachable(peer);
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            let _ = request.reply.send(Err(OpenError::Gone));
        }
    }

    fn record_failure(&mut self, peer: PeerId, error: &DialError) {
        let why = self.follow_successor(error).unwrap_or_else(|| away_reason(error));
        self.on_renewal_failed(peer, &why);
        let (is_listed, is_known) = {
            let membership = self.parts.membership.lock();
            (membership.member(peer).is_some(), membership.contact(peer).is_some())
        };
        if is_listed && !self.connected.contains_key(&peer) {
            self.upkeep.absences.failures.insert(peer, (now_s(), why));
        } else if is_known && !is_listed && refusal(error) == Some(Refusal::Revoked) {
            self.on_refused_as_revoked(peer);
        }
    }

    /// Dials the member that has answered at the address of another one, such as a founder that was restored with a
    /// new key. Returns the reason why the other one is away.
    fn follow_successor(&mut self, error: &DialError) -> Option<String> {
        let DialError::WrongPeerId { obtained, address } = error else { return None };
        let successor = from_libp2p(obtained)?;
        // Its admission has just verified its certificate.
        let name = self.parts.membership.lock().member(successor)?.name().to_owned();
        if !self.connected.contains_key(&successor) {
            self.parts.membership.lock().record_connection(
                successor,
                bare(address.clone()),
                now_s(),
            );
            let now = self.now();
            self.reconnect.schedule_now(successor, now);
        }
        Some(format!("another member, {name}, now has its address"))
    }

    /// Dials absent members in turn: one in each round, or several at once while this node is alone.
    pub(super) fn seek_absent(&mut self, is_round: bool) {
        let count =
            if self.connected.is_empty() { DIALS_WHEN_ALONE } else { usize::from(is_round) };
        let some: Vec<PeerId> = {
            let (membership, absences) = (self.parts.membership.lock(), &mut self.upkeep.absences);
            absences.failures.retain(|peer, _| membership.member(*peer).is_some());
            let absent = membership.absent().map(|(peer, _)| peer);
            // Stranded members are probably running.
            let stranded =
                in_turn(membership.stranded(), count.max(1), &mut absences.stranded_turn);
            [in_turn(absent, count, &mut absences.turn), stranded].concat()
        };
        some.into_iter().for_each(|peer| self.dial_once(peer));
    }

    /// Dials a listed or absent member, and does not try again.
    pub(super) fn dial_once(&mut self, peer: PeerId) {
        match self.dial(peer) {
            Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => (),
            Err(error) => self.record_failure(peer, &error),
        }
    }

    pub(super) fn peers(&self) -> Vec<MemberInfo> {
        let membership = self.parts.membership.lock();
        let members = membership.members().map(|(peer, member)| {
            let connected = self.connected.get(&peer);
            MemberInfo {
                is_connected: connected.is_some(),
                round_trip: connected.and_then(|connected| connected.round_trip),
                profile: self.profile_of(peer),
                incompatibility: self.incompatible.get(&peer).copied(),
                ..MemberInfo::disconnected(peer, member)
            }
        });
        members.collect()
    }
}
