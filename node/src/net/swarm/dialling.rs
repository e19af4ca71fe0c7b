//! Dials members at their known addresses.

use libp2p::Multiaddr;
use libp2p::swarm::DialError;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use mesh_protocol::peer::PeerId;

use super::super::identity::to_libp2p;
use super::event_loop::SwarmLoop;

impl SwarmLoop {
    pub(super) fn dial(&mut self, peer: PeerId) -> Result<(), DialError> {
        let addresses = self.addresses_of(peer);
        let name = to_libp2p(peer).filter(|_| !addresses.is_empty());
        let Some(name) = name else { return Err(DialError::NoAddresses) };
        let options = DialOpts::peer_id(name)
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .addresses(addresses)
            // If two nodes dialled each other from the ports on which they listen, TCP would make
            // one connection of both (simultaneous open, RFC 9293, 3.5), and both ends would act as
            // the dialer.
            .allocate_new_port()
            .build();
        self.parts.swarm.dial(options)
    }

    pub(super) fn addresses_of(&self, peer: PeerId) -> Vec<Multiaddr> {
        let membership = self.parts.membership.lock();
        let ticket = membership.ticket().filter(|ticket| ticket.issuer == peer);
        let ticket = ticket.into_iter().flat_map(|ticket| &ticket.addresses);
        let known = membership.member(peer).into_iter().flat_map(|member| &member.addresses);
        let known = known.chain(ticket).filter_map(|address| address.parse().ok());
        let mut addresses: Vec<Multiaddr> = Vec::new();
        let neighbour = self.neighbours.get(&peer).into_iter().flatten().cloned();
        for address in known.chain(neighbour) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }
}
