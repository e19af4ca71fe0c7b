//! Kademlia: finds the members closest to a key in a mesh that is too large to connect to all.
//!
//! The roster is a complete routing table, but does not show who is running. A walk dials the
//! closest members, and asks them for closer ones. Afterwards, the absent ones are marked in the
//! view, and those that the roster lacked are in it.

use libp2p::kad::{self, QueryResult};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use tokio::sync::oneshot;

use super::super::identity::{from_libp2p, to_libp2p};
use super::event_loop::SwarmLoop;

/// Maximum number of simultaneous queries. Further ones are answered from the roster.
const QUERIES: usize = 64;

impl SwarmLoop {
    /// Returns the members closest to a key that this node takes to be running.
    pub(super) fn closest_known(&self, target: Target) -> Closest {
        let (mut peers, now) = (self.others(), self.now());
        if self.is_volunteer(self.own()) {
            return Closest { target, peers: Vec::new(), are_all: true };
        }
        if self.view.fits(peers.len()) || self.view.is_alone() {
            peers.retain(|peer| self.view.is_present(*peer));
            return Closest { target, peers, are_all: true };
        }
        Closest::among(target, peers.into_iter().filter(|peer| !self.view.is_down(*peer, now)))
    }

    pub(super) fn closest(&mut self, target: Target, reply: oneshot::Sender<Closest>) {
        if self.fits_view
            || self.view.is_alone()
            || self.queries.len() >= QUERIES
            || self.is_volunteer(self.own())
        {
            // The caller may have stopped waiting.
            return drop(reply.send(self.closest_known(target)));
        }
        let kad = &mut self.parts.swarm.behaviour_mut().kad;
        let key = kad::KBucketKey::new(target.0.to_vec());
        // The query begins with these members.
        let first: Vec<PeerId> = kad
            .get_closest_local_peers(&key)
            .filter_map(|key| from_libp2p(key.preimage()))
            .take(limits::CLOSEST)
            .collect();
        let query = kad.get_closest_peers(target.0.to_vec());
        self.queries.insert(query, (target, reply));
        first.into_iter().for_each(|peer| self.on_used(peer));
    }

    pub(super) fn on_routing(&mut self, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { id, result, step, .. } = event else { return };
        if let QueryResult::Bootstrap(_) = result {
            // After the walk to its own id, libp2p would walk once per bucket, and dial most members.
            let query = self.parts.swarm.behaviour_mut().kad.query_mut(&id);
            query.into_iter().for_each(|mut query| query.finish());
        } else if step.last
            && let Some((target, reply)) = self.queries.remove(&id)
        {
            let _ = reply.send(self.closest_known(target));
        }
    }

    pub(super) fn remove_route(&mut self, peer: PeerId) {
        if let Some(name) = to_libp2p(peer) {
            self.parts.swarm.behaviour_mut().kad.remove_peer(&name);
        }
    }

    /// Adds a member with known addresses to the routing table.
    pub(super) fn add_route(&mut self, peer: PeerId) {
        let Some(name) = to_libp2p(peer) else { return };
        let is_guest = self.parts.membership.lock().member(peer).is_some_and(|it| it.is_guest());
        if is_guest || self.is_volunteer(self.own()) {
            return;
        }
        for address in self.addresses_of(peer) {
            self.parts.swarm.behaviour_mut().kad.add_address(&name, address);
        }
    }
}
