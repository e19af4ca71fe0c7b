//! Addresses of this node, and of its neighbours on the local network.

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::PeerRegistry as _;

use super::super::identity::from_libp2p;
use super::event_loop::SwarmLoop;

impl SwarmLoop {
    /// Records the address of a peer on the local network, and dials it. A node of another mesh
    /// refuses the connection.
    pub(super) fn on_neighbour(&mut self, name: &libp2p::PeerId, address: Multiaddr) {
        let Some(peer) = from_libp2p(name).filter(|peer| *peer != self.own()) else { return };
        let is_unwanted = {
            let membership = self.parts.membership.lock();
            membership.is_revoked(peer) || membership.avoids(peer)
        };
        if is_unwanted {
            return;
        }
        let is_new = !self.neighbours.contains_key(&peer);
        if is_new && self.neighbours.len() >= limits::PEERS_WANTED {
            return;
        }
        let addresses = self.neighbours.entry(peer).or_default();
        let address = strip(address);
        if !addresses.contains(&address) && addresses.len() < limits::ADDRESSES {
            addresses.push(address);
        }
        if !self.connected.contains_key(&peer) {
            let now = self.now();
            self.reconnect.schedule_now(peer, now);
        }
    }

    /// Announces the new addresses of this node to all connected members.
    pub(super) fn on_addresses(&mut self) {
        let addresses = self.own_addresses();
        self.parts.addresses.send_if_modified(|known| {
            let has_changed = *known != addresses;
            *known = addresses;
            has_changed
        });
        let connected: Vec<PeerId> = self.connected.keys().copied().collect();
        connected.into_iter().for_each(|peer| self.send_full_roster(peer));
    }

    /// Returns the addresses of this node that others can reach: loopback only if there are no
    /// others.
    pub(super) fn own_addresses(&self) -> Vec<String> {
        let listeners = self.parts.swarm.listeners().cloned().map(strip);
        let (near, far): (Vec<Multiaddr>, Vec<Multiaddr>) = listeners.partition(is_loopback);
        let listeners = if far.is_empty() { near } else { far };
        let listeners = listeners.iter().map(Multiaddr::to_string);
        let all = self.external.iter().cloned().chain(listeners);
        all.take(limits::ADDRESSES).collect()
    }
}

/// Returns an address without the id of its peer.
pub(super) fn strip(address: Multiaddr) -> Multiaddr {
    address.into_iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

pub(super) fn bare(address: Multiaddr) -> Option<String> {
    let text = strip(address).to_string();
    (text.len() <= limits::ADDRESS_BYTES).then_some(text)
}

fn is_loopback(address: &Multiaddr) -> bool {
    address.iter().any(|part| match part {
        Protocol::Ip4(ip) => ip.is_loopback(),
        Protocol::Ip6(ip) => ip.is_loopback(),
        _ => false,
    })
}
