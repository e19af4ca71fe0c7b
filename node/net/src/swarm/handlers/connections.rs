//! Connections that open, dials that fail, and releases.

use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use libp2p::swarm::{ConnectionId, DialError};
use mesh_protocol::limits;
use mesh_protocol::membership::renewals;
use mesh_protocol::overlay::roster;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Refusal;

use crate::identity::from_libp2p;
use crate::membership::now_s;
use crate::multiaddrs::bare;
use crate::swarm::dial_error::{away_reason, refusal};
use crate::swarm::event_loop::SwarmLoop;
use crate::swarm::reach::ReachState;
use crate::swarm::rosters::Rosters;
use crate::swarm::routing::Routing;

impl SwarmLoop {
    pub(super) fn on_connected(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
        is_first: bool,
    ) {
        let address = self.reach.dialled_address(peer, endpoint);
        let is_member = {
            let mut membership = self.net.membership();
            membership.record_connection(peer, address, now_s());
            membership.roles(peer, now_s()).is_some()
        };
        if !is_member {
            return self.on_excluded_connected(peer);
        }
        self.net.dialler.stop(peer);
        if self.net.fits_view() {
            // For a connected member in a full bucket, Kademlia would dial another one to test it.
            Routing::add_route(&mut self.net, peer);
        }
        if is_first {
            // Members that lost this node learn from a new card that it is back.
            self.update_card(self.net.view().is_alone());
            if self.net.on_first_opened(peer) {
                self.reach.on_present(peer);
            }
        }
        self.reach.on_route_up(&mut self.net, peer, connection, endpoint);
        self.net.on_link_up(connection, peer);
        self.absences.clear(peer);
        self.upkeep.on_connected(&mut self.net, peer, endpoint.is_dialer());
        self.renew(renewals::Input::Connected(peer));
        self.net.open_waiting(peer);
        self.exchange(if is_first {
            roster::Input::Connected(peer)
        } else {
            roster::Input::Reconnected(peer)
        });
    }

    /// Dials a peer that was found on the local network.
    pub(super) fn on_discovered(&mut self, name: &libp2p::PeerId, address: Multiaddr) {
        if let Some(peer) = from_libp2p(name)
            && self.net.dialler.discover(peer, address)
            && !self.net.is_connected(peer)
        {
            let now = self.net.now();
            self.net.dialler.schedule().schedule_now(peer, now);
        }
    }

    /// Dials all peers that are due.
    pub(in crate::swarm) fn dial_due(&mut self) {
        let now = self.net.now();
        for peer in self.net.dialler.schedule().due(now) {
            if self.net.is_connected(peer) {
                self.net.dialler.schedule().forget(peer);
            } else if let Err(error) = self.net.dialler.dial(&mut self.net.swarm, peer) {
                self.on_dial_failed(peer, &error);
            }
        }
    }

    /// Dials the volunteers that this node has met last, once: it may have a new address that they cannot learn.
    pub(in crate::swarm) fn recall_volunteers(&mut self) {
        let mut known: Vec<(u64, PeerId)> = {
            let membership = self.net.membership();
            let volunteers =
                membership.members().filter(|(peer, _)| membership.is_volunteer(*peer));
            volunteers.map(|(peer, member)| (member.met_s, peer)).collect()
        };
        known.sort_unstable();
        known
            .into_iter()
            .rev()
            .take(limits::PEERS_WANTED)
            .for_each(|(_, peer)| self.dial_once(peer));
    }

    /// Dials a listed or absent member, and does not try again.
    pub(super) fn dial_once(&mut self, peer: PeerId) {
        match self.net.dialler.dial(&mut self.net.swarm, peer) {
            Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => (),
            Err(error) => self.record_failure(peer, &error),
        }
    }

    pub(super) fn on_dial_failed(&mut self, peer: PeerId, error: &DialError) {
        if let DialError::DialPeerConditionFalse(_) = error {
            // There is a connection, or another attempt whose end will be reported.
            let now = self.net.now();
            return self.net.dialler.schedule().failed(peer, now);
        }
        self.record_failure(peer, error);
        let is_known = self.net.membership().member(peer).is_some();
        let is_issuer = self.net.issuer() == Some(peer);
        let now = self.net.now();
        self.net.dialler.schedule().failed(peer, now);
        if is_issuer {
            self.joining.on_issuer_missed(error);
            self.renew(renewals::Input::IssuerMissed);
        } else if is_known && refusal(error) == Some(Refusal::Revoked) {
            self.on_refused_as_revoked(peer);
        } else if !is_known {
            self.net.dialler.forget_stranger(peer);
        } else if let Some(refusal) = refusal(error).filter(|it| it.is_about_version()) {
            self.net.dialler.record_incompatibility(peer, refusal);
        }
        self.net.on_unreachable(peer);
    }

    fn record_failure(&mut self, peer: PeerId, error: &DialError) {
        let why = self.follow_successor(error).unwrap_or_else(|| away_reason(error));
        self.renew(renewals::Input::Missed(peer, why.clone()));
        let (is_listed, is_known) = {
            let membership = self.net.membership();
            (membership.member(peer).is_some(), membership.contact(peer).is_some())
        };
        if is_listed && !self.net.is_connected(peer) {
            self.absences.record(peer, why);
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
        let name = self.net.membership().member(successor)?.name().to_owned();
        if !self.net.is_connected(successor) {
            self.net.membership().record_connection(successor, bare(address.clone()), now_s());
            let now = self.net.now();
            self.net.dialler.schedule().schedule_now(successor, now);
        }
        Some(format!("another member, {name}, now has its address"))
    }

    /// Asks for the release of the idle connections that exceed the view.
    pub(in crate::swarm) fn trim_due(&mut self) {
        for peer in self.net.surplus(|peer| is_pinned(&self.rosters, &self.reach, peer)) {
            self.rosters.release(&mut self.net, peer);
        }
    }

    pub(super) fn agrees_to_release(&mut self, peer: PeerId) -> bool {
        self.net.agrees_to_release(peer, is_pinned(&self.rosters, &self.reach, peer))
    }
}

/// Returns true if even an idle connection must stay.
fn is_pinned(rosters: &Rosters, reach: &ReachState, peer: PeerId) -> bool {
    !rosters.exchange().is_introduced(peer) || reach.is_pinned(peer)
}
