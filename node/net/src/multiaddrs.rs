//! Parts of multiaddresses. That of a circuit is `RELAY_ADDRESS/p2p/RELAY/p2p-circuit`.

use std::net::IpAddr;

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Returns the IP address with which the multiaddress begins.
pub(super) fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

pub(super) fn port_of(address: &Multiaddr) -> Option<u16> {
    match address.iter().nth(1)? {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    }
}

pub(super) fn is_circuit(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Returns the id with which the address ends.
pub(super) fn peer_of(address: &Multiaddr) -> Option<libp2p::PeerId> {
    match address.iter().last()? {
        Protocol::P2p(peer) => Some(peer),
        _ => None,
    }
}

/// Returns the address of a circuit's relay, with its id.
pub(super) fn relay_of(circuit: &Multiaddr) -> Multiaddr {
    circuit.iter().take_while(|part| *part != Protocol::P2pCircuit).collect()
}

/// Returns the address of circuits through a relay.
pub(super) fn circuit(address: Multiaddr, relay: libp2p::PeerId) -> Multiaddr {
    strip(address).with(Protocol::P2p(relay)).with(Protocol::P2pCircuit)
}

/// Returns an address without the id of its peer.
pub(super) fn strip(mut address: Multiaddr) -> Multiaddr {
    if peer_of(&address).is_some() {
        address.pop();
    }
    address
}

/// Returns the texts that are multiaddresses.
pub(super) fn parse_all(texts: &[String]) -> impl Iterator<Item = Multiaddr> {
    texts.iter().filter_map(|text| text.parse().ok())
}

/// Returns an address as a roster has it; `None` if it is too long for that.
pub(super) fn bare(address: Multiaddr) -> Option<String> {
    let text = strip(address).to_string();
    (text.len() <= mesh_protocol::limits::ADDRESS_BYTES).then_some(text)
}
