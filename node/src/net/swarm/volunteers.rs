//! Connections with volunteers: the streams that they may carry, the offers for them, and convictions.
//!
//! A volunteer takes no part in gossip, so each requester sends it offers and news of the roster directly.

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Grant, PeerRegistry as _};
use mesh_protocol::wire::roster::{Roster, RosterNote};
use tokio::sync::watch;

use super::SwarmHandle;
use super::event_loop::{Command, SwarmLoop};
use crate::net::Service;
use crate::net::membership::{MembershipError, now_s};

impl SwarmHandle {
    /// Returns the name and the roles of another member; `None` if the peer is not a member.
    pub(crate) fn grant_of(&self, peer: PeerId) -> Option<Grant> {
        let membership = self.membership.lock();
        membership.roles(peer, now_s())?;
        Some(membership.member(peer)?.certificate.member.grant.clone())
    }

    /// Signs a conviction of a volunteer, and announces it to the mesh.
    pub(crate) async fn convict(&self, peer: PeerId) -> Result<(), MembershipError> {
        let now_s = now_s();
        self.membership.commit(move |membership| membership.convict(peer, now_s)).await?;
        let _ = self.commands.send(Command::Convicted).await;
        Ok(())
    }

    /// Returns true if a conviction or a revocation excludes this volunteer.
    pub(crate) fn is_excluded(&self, volunteer: PeerId) -> bool {
        let membership = self.membership.lock();
        membership.is_convicted(volunteer) || membership.is_revoked(volunteer)
    }

    /// Returns a channel that changes with each conviction and revocation.
    pub(crate) fn exclusions(&self) -> watch::Receiver<()> {
        self.exclusions.clone()
    }
}

impl SwarmLoop {
    pub(super) fn is_volunteer(&self, peer: PeerId) -> bool {
        self.parts.membership.lock().is_volunteer(peer)
    }

    /// Returns true if one member may open a stream to another. A volunteer claims thunks, fetches their inputs and
    /// serves their outputs. Every other service is closed to it, in both directions.
    pub(super) fn may_open(&self, from: PeerId, to: PeerId, service: Service) -> bool {
        match (self.is_volunteer(from), self.is_volunteer(to)) {
            (false, false) => true,
            (true, false) => matches!(service, Service::Claim | Service::Transfer),
            (false, true) => service == Service::Transfer,
            (true, true) => false,
        }
    }

    fn connected_volunteers(&self) -> Vec<PeerId> {
        self.connected.keys().copied().filter(|peer| self.is_volunteer(*peer)).collect()
    }

    /// Dials the volunteers that this node has met last, once: it may have a new address that they cannot learn.
    pub(super) fn recall_volunteers(&mut self) {
        let mut known: Vec<(u64, PeerId)> = {
            let membership = self.parts.membership.lock();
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

    pub(super) fn offer_to_volunteers(&mut self, offer: Vec<u8>) {
        self.last_public_offer = Some(offer);
        for peer in self.connected_volunteers() {
            self.send_roster(
                peer,
                Roster { note: self.introduction_for(peer), ..Roster::default() },
            );
        }
    }

    /// Returns the description of this node, with the last offer that a member may see.
    pub(super) fn introduction_for(&self, peer: PeerId) -> Option<RosterNote> {
        let is_trusted = self.roles(peer).is_some() && !self.is_volunteer(peer);
        let offer = if is_trusted { &self.last_offer } else { &self.last_public_offer };
        self.profile.clone().map(|profile| RosterNote::Introduction(profile, offer.clone()))
    }

    /// Lets the volunteers pull news of members, and closes connections on which a role has changed.
    pub(super) fn tend_volunteers(&mut self) {
        if std::mem::take(&mut self.has_news_for_volunteers) {
            self.connected_volunteers().into_iter().for_each(|peer| self.introduce(peer));
        }
        for peer in self.parts.swarm.behaviour().gossip.outdated() {
            // The connection may be closed already.
            let _ = self.parts.swarm.disconnect_peer_id(peer);
        }
    }

    /// Disconnects the volunteers that new convictions exclude, and lets the neighbours pull the convictions.
    pub(super) fn on_convictions(&mut self) {
        self.connected_without_roles().into_iter().for_each(|peer| self.remove_member(peer));
        self.parts.exclusions.send_replace(());
        self.has_silent_news = true;
        self.spread_silent_news();
    }
}
