//! The addresses of this node, which change with its interfaces and its relays.

use libp2p::Multiaddr;
use libp2p::core::transport::ListenerId;
use mesh_protocol::reach::Input;
use mesh_protocol::reach::addresses::choose;

use super::super::connections::Connections;
use super::ReachState;
use crate::multiaddrs::{ip_of, is_circuit};

impl ReachState {
    /// Publishes the addresses of this node. A ticket reads them as soon as the report shows a relay.
    pub(in crate::swarm) fn publish_addresses(&mut self, net: &mut Connections) {
        let addresses = self.own_addresses(net);
        self.addresses
            .send_if_modified(|known| std::mem::replace(known, addresses.clone()) != addresses);
        self.has_moved = true;
    }

    /// Returns true once after the addresses were published. The neighbours must then receive them.
    pub(in crate::swarm) fn take_moved(&mut self) -> bool {
        std::mem::take(&mut self.has_moved)
    }

    /// Returns the addresses of this node that others can reach, best first.
    pub(in crate::swarm) fn own_addresses(&self, net: &Connections) -> Vec<String> {
        self.addresses_with(net, &self.circuit_addresses(net))
    }

    /// Handles an address that a listener has gained or lost.
    pub(in crate::swarm) fn on_listen_address(
        &mut self,
        net: &mut Connections,
        listener: ListenerId,
        address: &Multiaddr,
        is_new: bool,
    ) {
        match self.relay_of(listener) {
            Some(relay) if is_new => self.handle_reach(net, Input::Reserved(relay)),
            Some(_) => (),
            // The request outlived its connection, and libp2p has dialled the relay again.
            None if is_circuit(address) => drop(net.swarm.remove_listener(listener)),
            None if is_new && self.awaits_interfaces(address) => (),
            None => self.on_interfaces_changed(net),
        }
    }

    /// Returns the addresses of this node that need no relay.
    pub(super) fn direct_addresses(&self, net: &Connections) -> Vec<String> {
        self.addresses_with(net, &[])
    }

    fn addresses_with(&self, net: &Connections, circuits: &[String]) -> Vec<String> {
        let interfaces = self.shared.interfaces.current();
        let listeners = net.swarm.listeners().filter(|address| !is_circuit(address));
        let local = listeners.filter_map(|address| interfaces.describe(address)).collect();
        choose(&self.external, local, circuits)
    }

    /// Returns true for a loopback address that better ones will follow. A ticket must not get it.
    fn awaits_interfaces(&self, address: &Multiaddr) -> bool {
        let interfaces = self.shared.interfaces.current();
        ip_of(address).is_some_and(|ip| ip.is_loopback())
            && self.wildcards.iter().any(|family| interfaces.has_outer(*family))
    }

    fn on_interfaces_changed(&mut self, net: &mut Connections) {
        self.shared.interfaces.forget();
        let addresses = self.direct_addresses(net);
        if addresses != self.known_addresses {
            self.known_addresses = addresses;
            self.seen_at = None;
            self.offer_for_punches(net, None);
            self.handle_reach(net, Input::Moved);
            self.publish_addresses(net);
        }
    }
}
