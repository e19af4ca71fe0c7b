//! Addresses of this node, and of its neighbours on the local network.

use libp2p::Multiaddr;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::reach::addresses::choose;
use mesh_protocol::wire::admission::PeerRegistry as _;

use super::super::identity::from_libp2p;
use super::super::multiaddrs::{is_circuit, strip};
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
        connected.into_iter().for_each(|peer| self.introduce(peer));
    }

    /// Returns the addresses of this node that others can reach, best first.
    pub(super) fn own_addresses(&self) -> Vec<String> {
        self.addresses_with(&self.circuit_addresses())
    }

    /// Returns the addresses of this node that need no relay.
    pub(super) fn direct_addresses(&self) -> Vec<String> {
        self.addresses_with(&[])
    }

    fn addresses_with(&self, circuits: &[String]) -> Vec<String> {
        let interfaces = self.reach.shared.interfaces.current();
        let listeners = self.parts.swarm.listeners().filter(|address| !is_circuit(address));
        let local = listeners.filter_map(|address| interfaces.describe(address)).collect();
        choose(&self.external, local, circuits)
    }
}

pub(super) fn bare(address: Multiaddr) -> Option<String> {
    let text = strip(address).to_string();
    (text.len() <= limits::ADDRESS_BYTES).then_some(text)
}
