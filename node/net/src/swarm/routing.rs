//! Kademlia: finds the members closest to a key in a mesh that is too large to connect to all.
//!
//! The roster is a complete routing table, but does not show who is running. A walk dials the
//! closest members, and asks them for closer ones. Afterwards, the absent ones are marked in the
//! view, and those that the roster lacked are in it.

use std::collections::HashMap;

use libp2p::kad;
use libp2p::kad::{QueryId, QueryResult};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use tokio::sync::oneshot;

use super::connections::Connections;
use crate::identity::{from_libp2p, to_libp2p};

/// Maximum number of simultaneous queries. Further ones are answered from the roster.
const QUERIES: usize = 64;

/// The walks of Kademlia.
#[derive(Default)]
pub(super) struct Routing {
    /// Running queries for the closest members, with the callers that wait for them.
    queries: HashMap<QueryId, (Target, oneshot::Sender<Closest>)>,
}

impl Routing {
    /// Returns the members closest to a key that this node takes to be running.
    pub(super) fn closest_known(net: &Connections, target: Target) -> Closest {
        let (mut peers, now) = (net.others(), net.now());
        if net.is_volunteer(net.own()) {
            return Closest { target, peers: Vec::new(), are_all: true };
        }
        if net.view().fits(peers.len()) || net.view().is_alone() {
            peers.retain(|peer| net.view().is_present(*peer));
            return Closest { target, peers, are_all: true };
        }
        Closest::among(target, peers.into_iter().filter(|peer| !net.view().is_down(*peer, now)))
    }

    pub(super) fn closest(
        &mut self,
        net: &mut Connections,
        target: Target,
        reply: oneshot::Sender<Closest>,
    ) {
        if net.fits_view()
            || net.view().is_alone()
            || self.queries.len() >= QUERIES
            || net.is_volunteer(net.own())
        {
            // The caller may have stopped waiting.
            return drop(reply.send(Self::closest_known(net, target)));
        }
        let kad = &mut net.swarm.behaviour_mut().kad;
        let key = kad::KBucketKey::new(target.0.to_vec());
        // The query begins with these members.
        let first: Vec<PeerId> = kad
            .get_closest_local_peers(&key)
            .filter_map(|key| from_libp2p(key.preimage()))
            .take(limits::CLOSEST)
            .collect();
        let query = kad.get_closest_peers(target.0.to_vec());
        self.queries.insert(query, (target, reply));
        first.into_iter().for_each(|peer| net.on_used(peer));
    }

    pub(super) fn on_routing(&mut self, net: &mut Connections, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { id, result, step, .. } = event else { return };
        if let QueryResult::Bootstrap(_) = result {
            // After the walk to its own id, libp2p would walk once per bucket, and dial most members.
            let query = net.swarm.behaviour_mut().kad.query_mut(&id);
            query.into_iter().for_each(|mut query| query.finish());
        } else if step.last
            && let Some((target, reply)) = self.queries.remove(&id)
        {
            let _ = reply.send(Self::closest_known(net, target));
        }
    }

    pub(super) fn remove_route(net: &mut Connections, peer: PeerId) {
        if let Some(name) = to_libp2p(peer) {
            net.swarm.behaviour_mut().kad.remove_peer(&name);
        }
    }

    /// Adds a member with known addresses to the routing table.
    pub(super) fn add_route(net: &mut Connections, peer: PeerId) {
        let Some(name) = to_libp2p(peer) else { return };
        let is_guest = net.membership().member(peer).is_some_and(|it| it.is_guest());
        if is_guest || net.is_volunteer(net.own()) {
            return;
        }
        for address in net.dialler.addresses_of(peer) {
            net.swarm.behaviour_mut().kad.add_address(&name, address);
        }
    }
}
