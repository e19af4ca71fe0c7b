//! Failed attempts to reach members, and what they show about them and about this node.

use libp2p::swarm::DialError;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Refusal;

use super::super::streams::OpenError;
use super::dial_error::{join_state, refusal};
use super::event_loop::SwarmLoop;
use super::{JoinState, MemberInfo};

impl SwarmLoop {
    pub(super) fn on_dial_failed(&mut self, peer: PeerId, error: &DialError) {
        if let DialError::DialPeerConditionFalse(_) = error {
            // There is a connection, or another attempt whose end will be reported.
            let now = self.now();
            return self.reconnect.failed(peer, now);
        }
        let is_known = self.parts.membership.lock().member(peer).is_some();
        let is_issuer = self.issuer() == Some(peer);
        let now = self.now();
        self.reconnect.failed(peer, now);
        if is_issuer {
            let state = join_state(error);
            let joined = |known: &JoinState| *known == JoinState::Joined;
            self.parts.joined.send_if_modified(|known| {
                let has_changed = !joined(known) && *known != state;
                if has_changed {
                    *known = state;
                }
                has_changed
            });
        } else if is_known && refusal(error) == Some(Refusal::Revoked) {
            self.on_refused_as_revoked(peer);
        } else if !is_known {
            self.reconnect.forget(peer);
            self.neighbours.remove(&peer);
        } else if let Some(refusal) = refusal(error).filter(|it| it.is_about_version()) {
            self.incompatible.insert(peer, refusal);
        }
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            let _ = request.reply.send(Err(OpenError::Gone));
        }
    }

    /// Returns the issuer of this node's ticket; `None` if this node is a member.
    pub(super) fn issuer(&self) -> Option<PeerId> {
        let membership = self.parts.membership.lock();
        let ticket = membership.ticket().filter(|_| membership.certificate().is_none());
        ticket.map(|ticket| ticket.issuer)
    }

    pub(super) fn peers(&self) -> Vec<MemberInfo> {
        let membership = self.parts.membership.lock();
        let members = membership.members().map(|(peer, member)| {
            let connected = self.connected.get(&peer);
            MemberInfo {
                is_connected: connected.is_some(),
                round_trip: connected.and_then(|connected| connected.round_trip),
                profile: connected.and_then(|connected| connected.profile.clone()),
                incompatibility: self.incompatible.get(&peer).copied(),
                ..MemberInfo::disconnected(peer, member)
            }
        });
        members.collect()
    }
}
