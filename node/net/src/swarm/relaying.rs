//! libp2p's protocols for circuits and hole punching, and the limits of this node as a relay.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::multiaddr::Protocol;
use libp2p::relay::StatusCode;
use libp2p::swarm::behaviour::ExternalAddrConfirmed;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::{ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, ToSwarm, dummy};
use libp2p::{Multiaddr, PeerId, dcutr, relay};
use mesh_protocol::limits;
use parking_lot::Mutex;

use crate::identity::from_libp2p;
use crate::membership::{SharedMembership, now_s};
use crate::multiaddrs::{is_circuit, parse_all};

/// Life of reservations and circuits. They end with their connections, which are probed.
const LIFE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Maximum number of circuits of one member: three quarters of the streams of its connection.
const CIRCUITS_PER_MEMBER: usize = 768;

/// Time after which a circuit that is being set up no longer delays others.
const OPENING_PATIENCE: Duration = Duration::from_secs(2);

/// Limits that the owner of a relay sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RelayLimits {
    /// Maximum number of members with a reservation.
    pub members: u32,
    /// Maximum number of circuits.
    pub circuits: u32,
    /// Maximum rate of all circuits together, in bytes per second.
    pub bytes_per_s: Option<u64>,
}

impl Default for RelayLimits {
    fn default() -> Self {
        Self { members: limits::RELAYED_MEMBERS, circuits: limits::CIRCUITS, bytes_per_s: None }
    }
}

#[derive(NetworkBehaviour)]
pub(super) struct Circuits {
    book: AddressBook,
    server: Toggle<relay::Behaviour>,
    client: relay::client::Behaviour,
    pub(super) punching: dcutr::Behaviour,
}

impl Circuits {
    pub(super) fn new(
        (own, membership): (PeerId, &SharedMembership),
        client: relay::client::Behaviour,
        limits: Option<RelayLimits>,
        ledger: &Arc<Mutex<Ledger>>,
    ) -> Self {
        let server = limits.map(|limits| {
            let mut server = relay::Behaviour::new(own, config(limits, membership, ledger));
            // A reservation must name an address. Members know the real ones from rosters.
            let addr = &Protocol::P2p(own).into();
            server.set_status(Some(relay::Status::Enable));
            server.on_swarm_event(FromSwarm::ExternalAddrConfirmed(ExternalAddrConfirmed { addr }));
            server
        });
        let book = AddressBook(membership.clone());
        Self { book, server: server.into(), client, punching: dcutr::Behaviour::new(own) }
    }
}

/// Returns the configuration of the relay. It has no limits per address, because only members
/// connect, and a whole office may have one address.
fn config(
    limits: RelayLimits,
    membership: &SharedMembership,
    ledger: &Arc<Mutex<Ledger>>,
) -> relay::Config {
    // A revoked member stays connected until it has received its revocation.
    let members_only = || {
        let membership = membership.clone();
        Box::new(move |peer: PeerId, _: &Multiaddr, _: Instant| {
            from_libp2p(&peer).is_some_and(|peer| membership.lock().roles(peer, now_s()).is_some())
        })
    };
    let (reserving, opening) = (Arc::clone(ledger), Arc::clone(ledger));
    let may_reserve = move |peer: PeerId, _: &Multiaddr, _: Instant| {
        reserving.lock().reserve(peer, limits.members as usize)
    };
    let may_open = move |peer: PeerId, _: &Multiaddr, now: Instant| opening.lock().open(peer, now);
    relay::Config {
        max_reservations: usize::MAX,
        max_reservations_per_peer: usize::MAX,
        reservation_duration: LIFE,
        reservation_rate_limiters: vec![members_only(), Box::new(may_reserve)],
        max_circuits: limits.circuits as usize,
        max_circuits_per_peer: CIRCUITS_PER_MEMBER,
        max_circuit_duration: LIFE,
        // Stands for no limit.
        max_circuit_bytes: 0,
        circuit_src_rate_limiters: vec![members_only(), Box::new(may_open)],
    }
}

/// Reservations and circuits at this node.
#[derive(Default)]
pub(super) struct Ledger {
    reservations: HashSet<PeerId>,
    /// For each member, the other ends of its circuits.
    circuits: HashMap<PeerId, Vec<PeerId>>,
    /// Dialers of the circuits that are being set up.
    opening: Vec<(PeerId, Instant)>,
}

impl Ledger {
    fn reserve(&mut self, peer: PeerId, most: usize) -> bool {
        if self.reservations.len() < most {
            self.reservations.insert(peer);
        }
        self.reservations.contains(&peer)
    }

    fn open(&mut self, peer: PeerId, now: Instant) -> bool {
        self.opening.retain(|(_, since)| now < *since + OPENING_PATIENCE);
        let has_room = self.opening.len() < limits::CIRCUITS_OPENING;
        if has_room {
            self.opening.push((peer, now));
        }
        has_room
    }

    pub(super) fn apply(&mut self, event: &relay::Event) {
        match *event {
            relay::Event::CircuitReqAccepted { src_peer_id, dst_peer_id } => {
                self.end_opening(src_peer_id);
                self.circuits.entry(src_peer_id).or_default().push(dst_peer_id);
                self.circuits.entry(dst_peer_id).or_default().push(src_peer_id);
            }
            relay::Event::CircuitReqDenied { src_peer_id, ref status, .. }
                if !matches!(status, StatusCode::ResourceLimitExceeded) =>
            {
                self.end_opening(src_peer_id);
            }
            relay::Event::CircuitClosed { src_peer_id, dst_peer_id, .. } => {
                self.remove_end(src_peer_id, dst_peer_id);
                self.remove_end(dst_peer_id, src_peer_id);
            }
            _ => (),
        }
    }

    fn end_opening(&mut self, peer: PeerId) {
        if let Some(at) = self.opening.iter().position(|(it, _)| *it == peer) {
            self.opening.remove(at);
        }
    }

    fn remove_end(&mut self, of: PeerId, other: PeerId) {
        if let Some(ends) = self.circuits.get_mut(&of)
            && let Some(at) = ends.iter().position(|it| *it == other)
        {
            ends.swap_remove(at);
        }
    }

    /// Removes a member whose last direct connection was closed.
    pub(super) fn remove(&mut self, peer: PeerId) {
        self.reservations.remove(&peer);
        for other in self.circuits.remove(&peer).unwrap_or_default() {
            self.remove_end(other, peer);
        }
    }

    pub(super) fn has_reservation(&self, peer: PeerId) -> bool {
        self.reservations.contains(&peer)
    }

    pub(super) fn serves(&self, peer: PeerId) -> bool {
        self.has_reservation(peer) || self.circuits.get(&peer).is_some_and(|it| !it.is_empty())
    }

    /// Returns the numbers of reservations and of circuits.
    pub(super) fn load(&self) -> (usize, usize) {
        (self.reservations.len(), self.circuits.values().map(Vec::len).sum::<usize>() / 2)
    }
}

/// Adds the current addresses of a member to the dials that libp2p starts by itself.
pub(super) struct AddressBook(SharedMembership);

impl NetworkBehaviour for AddressBook {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = !;

    fn handle_pending_outbound_connection(
        &mut self,
        _: ConnectionId,
        peer: Option<PeerId>,
        given: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let membership = self.0.lock();
        let member = peer.and_then(|peer| membership.member(from_libp2p(&peer)?));
        let known = member.into_iter().flat_map(|member| parse_all(&member.addresses));
        // The dial of a relay names one address, and must be direct. Those of Kademlia name none.
        Ok(known.filter(|address| given.is_empty() || !is_circuit(address)).collect())
    }

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<dummy::ConnectionHandler, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<dummy::ConnectionHandler, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, never: !) {
        match never {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<!, !>> {
        Poll::Pending
    }
}
