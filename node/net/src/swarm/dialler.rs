//! Dials members at their known addresses.

use std::collections::BTreeMap;

use libp2p::swarm::DialError;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, Swarm};
use mesh_protocol::limits;
use mesh_protocol::overlay::reconnect::{Backoff, Reconnect};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::PeerRegistry as _;
use mesh_protocol::wire::admission::Refusal;

use super::SwarmConfig;
use super::behaviour::Behaviour;
use crate::identity::{from_libp2p, to_libp2p};
use crate::membership::SharedMembership;
use crate::multiaddrs::{is_circuit, peer_of, relay_of, strip};

/// The addresses of other members, and the attempts to connect to them.
pub(super) struct Dialler {
    membership: SharedMembership,
    reconnect: Reconnect,
    /// Addresses of peers on the local network.
    local: BTreeMap<PeerId, Vec<Multiaddr>>,
    /// Addresses of the dials that are under way.
    dialled: BTreeMap<PeerId, Vec<Multiaddr>>,
    /// Members whose last connection failed because of their version.
    incompatible: BTreeMap<PeerId, Refusal>,
}

impl Dialler {
    pub(super) fn new(membership: SharedMembership, config: &SwarmConfig, seed: u64) -> Self {
        let backoff = Backoff { min: config.backoff_min, max: config.backoff_max };
        Self {
            membership,
            reconnect: Reconnect::new(backoff, seed),
            local: BTreeMap::new(),
            dialled: BTreeMap::new(),
            incompatible: BTreeMap::new(),
        }
    }

    /// Returns the machine that decides when each peer is dialled.
    pub(super) fn schedule(&mut self) -> &mut Reconnect {
        &mut self.reconnect
    }

    /// Ends the attempts to reach a member that is connected, or should not be.
    pub(super) fn stop(&mut self, peer: PeerId) {
        self.reconnect.forget(peer);
        self.incompatible.remove(&peer);
    }

    /// Forgets a peer that has turned out to be no member.
    pub(super) fn forget_stranger(&mut self, peer: PeerId) {
        self.reconnect.forget(peer);
        self.local.remove(&peer);
    }

    pub(super) fn record_incompatibility(&mut self, peer: PeerId, refusal: Refusal) {
        self.incompatible.insert(peer, refusal);
    }

    pub(super) fn incompatibility(&self, peer: PeerId) -> Option<Refusal> {
        self.incompatible.get(&peer).copied()
    }

    /// Records the address of a peer on the local network. Returns true if the peer is worth a dial. A node of another
    /// mesh refuses the connection.
    pub(super) fn discover(&mut self, peer: PeerId, address: Multiaddr) -> bool {
        let membership = self.membership.lock();
        let is_unwanted =
            peer == membership.own() || membership.is_revoked(peer) || membership.avoids(peer);
        if is_unwanted
            || !self.local.contains_key(&peer) && self.local.len() >= limits::PEERS_WANTED
        {
            return false;
        }
        let addresses = self.local.entry(peer).or_default();
        let address = strip(address);
        if !addresses.contains(&address) && addresses.len() < limits::ADDRESSES {
            addresses.push(address);
        }
        true
    }

    /// Records a dial that libp2p has started by itself, and that keeps this node from dialling.
    pub(super) fn on_dialling(&mut self, peer: PeerId) {
        let addresses = self.addresses_of(peer);
        self.dialled.entry(peer).or_insert(addresses);
    }

    pub(super) fn on_dial_ended(&mut self, peer: PeerId) {
        self.dialled.remove(&peer);
    }

    /// Dials a member that is not connected. The connector chooses the ports.
    pub(super) fn dial(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        peer: PeerId,
    ) -> Result<(), DialError> {
        let addresses = self.addresses_to_dial(peer);
        let name = to_libp2p(peer).filter(|_| !addresses.is_empty());
        let Some(name) = name else { return Err(DialError::NoAddresses) };
        let options = DialOpts::peer_id(name)
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .addresses(addresses.clone())
            .build();
        swarm.dial(options)?;
        self.dialled.insert(peer, addresses);
        Ok(())
    }

    /// Adds the new addresses of a member to a dial that is under way. The old ones may be behind NAT,
    /// and stay silent until their time is up.
    pub(super) fn dial_news(&mut self, swarm: &mut Swarm<Behaviour>, peer: PeerId) {
        let Some(known) = self.dialled.get(&peer) else { return };
        let mut addresses = self.addresses_to_dial(peer);
        addresses.retain(|address| !known.contains(address));
        if let Some(name) = to_libp2p(peer).filter(|_| !addresses.is_empty()) {
            self.dialled.entry(peer).or_default().extend(addresses.clone());
            let options = DialOpts::peer_id(name).condition(PeerCondition::Disconnected);
            // The first dial reports the failure.
            let _ = swarm.dial(options.addresses(addresses).build());
        }
    }

    /// Dials a member that has only relayed connections: directly, and perhaps through a new circuit.
    pub(super) fn dial_again(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        peer: PeerId,
        with_circuits: bool,
    ) {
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
        let _ = swarm.dial(options);
    }

    /// Returns the direct addresses first. One circuit for each relay is enough for a member, which
    /// knows all addresses of the relay.
    fn addresses_to_dial(&self, peer: PeerId) -> Vec<Multiaddr> {
        let mut addresses = self.addresses_of(peer);
        addresses.sort_by_key(is_circuit);
        let relay =
            |address: &Multiaddr| peer_of(&relay_of(address)).filter(|_| is_circuit(address));
        let membership = self.membership.lock();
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
        let membership = self.membership.lock();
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
        let local = self.local.get(&peer).into_iter().flatten().cloned();
        for address in known.chain(local) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{Membership, now_s};

    #[test]
    fn the_local_network_adds_a_bounded_number_of_peers_and_addresses() {
        let home = tempfile::tempdir().unwrap();
        let mut membership = Membership::found(home.path(), "founder", now_s()).unwrap();
        let unwanted =
            [membership.own(), membership.revoke(PeerId([255; 32]), now_s()).unwrap().peer];
        let mut dialler =
            Dialler::new(SharedMembership::new(membership), &SwarmConfig::default(), 1);
        let address = |port: u8| format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap();
        assert_eq!(unwanted.map(|peer| dialler.discover(peer, address(1))), [false; 2]);
        let found = (0..200).filter(|it| dialler.discover(PeerId([*it; 32]), address(1)));
        assert_eq!(found.count(), limits::PEERS_WANTED);
        let first = PeerId([0; 32]);
        assert!((1..200).all(|port| dialler.discover(first, address(port))));
        assert_eq!(dialler.addresses_of(first).len(), limits::ADDRESSES);
        dialler.forget_stranger(first);
        assert!(
            dialler.addresses_of(first).is_empty()
                && dialler.discover(PeerId([201; 32]), address(1))
        );
    }
}
