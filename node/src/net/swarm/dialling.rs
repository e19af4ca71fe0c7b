//! Dials members at their known addresses.

use libp2p::Multiaddr;
use libp2p::swarm::DialError;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use mesh_protocol::peer::PeerId;

use super::super::identity::{from_libp2p, to_libp2p};
use super::super::multiaddrs::{is_circuit, peer_of, relay_of};
use super::event_loop::SwarmLoop;

impl SwarmLoop {
    /// Dials a member that is not connected. The connector chooses the ports.
    pub(super) fn dial(&mut self, peer: PeerId) -> Result<(), DialError> {
        let addresses = self.addresses_to_dial(peer);
        let name = to_libp2p(peer).filter(|_| !addresses.is_empty());
        let Some(name) = name else { return Err(DialError::NoAddresses) };
        let options = DialOpts::peer_id(name)
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .addresses(addresses.clone())
            .build();
        self.parts.swarm.dial(options)?;
        self.reach.dialled.insert(peer, addresses);
        Ok(())
    }

    /// Records a dial that libp2p has started by itself, and that keeps this node from dialling.
    pub(super) fn on_dialling(&mut self, name: &libp2p::PeerId) {
        if let Some(peer) = from_libp2p(name).filter(|it| !self.connected.contains_key(it)) {
            let addresses = self.addresses_of(peer);
            self.reach.dialled.entry(peer).or_insert(addresses);
        }
    }

    /// Adds the new addresses of a member to a dial that is under way. The old ones may be behind NAT,
    /// and stay silent until their time is up.
    pub(super) fn dial_news(&mut self, peer: PeerId) {
        let Some(known) = self.reach.dialled.get(&peer) else { return };
        let mut addresses = self.addresses_to_dial(peer);
        addresses.retain(|address| !known.contains(address));
        if let Some(name) = to_libp2p(peer).filter(|_| !addresses.is_empty()) {
            self.reach.dialled.entry(peer).or_default().extend(addresses.clone());
            let options = DialOpts::peer_id(name).condition(PeerCondition::Disconnected);
            // The first dial reports the failure.
            let _ = self.parts.swarm.dial(options.addresses(addresses).build());
        }
    }

    /// Dials a member that has only relayed connections: directly, and perhaps through a new circuit.
    pub(super) fn dial_again(&mut self, peer: PeerId, with_circuits: bool) {
        let Some(name) = to_libp2p(peer) else { return };
        let mut addresses = self.addresses_to_dial(peer);
        addresses.retain(|address| with_circuits || !is_circuit(address));
        let options = DialOpts::peer_id(name)
            .condition(PeerCondition::Always)
            .addresses(addresses)
            // A punch may need the listening port at the same time.
            .allocate_new_port()
            .build();
        // The relayed connection remains.
        let _ = self.parts.swarm.dial(options);
    }

    /// Returns the direct addresses first. One circuit for each relay is enough for a member, which
    /// knows all addresses of the relay.
    fn addresses_to_dial(&self, peer: PeerId) -> Vec<Multiaddr> {
        let mut addresses = self.addresses_of(peer);
        addresses.sort_by_key(is_circuit);
        let relay =
            |address: &Multiaddr| peer_of(&relay_of(address)).filter(|_| is_circuit(address));
        let membership = self.parts.membership.lock();
        let is_known = |relay: &libp2p::PeerId| {
            from_libp2p(relay).is_some_and(|relay| membership.member(relay).is_some())
        };
        if membership.issuer() != Some(peer) {
            addresses.dedup_by(|one, two| {
                relay(one).filter(is_known).is_some_and(|it| relay(two) == Some(it))
            });
        }
        addresses
    }

    pub(super) fn addresses_of(&self, peer: PeerId) -> Vec<Multiaddr> {
        let membership = self.parts.membership.lock();
        let ticket = membership.ticket().filter(|ticket| ticket.issuer == peer);
        let ticket = ticket.into_iter().flat_map(|ticket| &ticket.addresses);
        let stranded = || membership.stranded_member(peer).map(|(member, _)| member);
        let known = membership
            .contact(peer)
            .or_else(stranded)
            .into_iter()
            .flat_map(|member| &member.addresses);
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
