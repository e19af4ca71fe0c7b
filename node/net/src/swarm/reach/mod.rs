//! Reaches members that accept no connections, and lets this node be reached if it is one of them.
//! [`mesh_protocol::reach`] decides; this module performs its effects.

mod addresses;
mod checks;
mod upgrades;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::core::transport::ListenerId;
use libp2p::swarm::{ConnectionId, DialError};
use libp2p::{Multiaddr, relay};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;
use mesh_protocol::reach::{Effect, Finding, Input, Reach};
use mesh_protocol::time::{Span, Time};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use self::upgrades::{Link, Upgrade};
use super::SwarmConfig;
use super::connections::Connections;
use crate::connector::{Connector, Shared};
use crate::identity::to_libp2p;
use crate::membership::{Member, now_s};
use crate::multiaddrs::{circuit, ip_of, is_circuit, parse_all};
use crate::streams::{Channel, OpenRequest};
use crate::swarm::relaying::Ledger;
use crate::swarm::relaying::RelayLimits;
use crate::swarm::relaying::{Circuits, CircuitsEvent};
use crate::transport::ConnectionAdmission;
use crate::transport::openings::InviterRequest;

/// Time after its start in which a node without connections expects to meet its relays again.
const STARTING: Span = Span::from_s(2);

/// The ways in which this node and the members reach each other.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReachReport {
    /// True if some members cannot dial this node; `None` if no other machine has tried.
    pub is_hidden: Option<bool>,
    /// IP address at which members see this node, if a router translates its own.
    pub seen_at: Option<String>,
    /// Relays at which this node has a reservation.
    pub relays: Vec<PeerId>,
    /// Members that are connected only through a relay.
    pub relayed: BTreeSet<PeerId>,
    /// Numbers of the reservations and circuits at this node; `None` if it does not relay.
    pub relaying: Option<(usize, usize)>,
    /// True while this node may be about to get its first relay.
    pub is_undecided: bool,
}

/// State of reachability in the event loop.
pub(super) struct ReachState {
    machine: Reach,
    shared: Shared,
    limits: Option<RelayLimits>,
    ledger: Arc<Mutex<Ledger>>,
    links: BTreeMap<ConnectionId, Link>,
    /// Members that have only relayed connections.
    upgrades: BTreeMap<PeerId, Upgrade>,
    /// Members that the node takes to be relayed. A connection that rests keeps its state.
    reported: BTreeSet<PeerId>,
    /// Addresses that the owner has named.
    external: Vec<String>,
    addresses: watch::Sender<Vec<String>>,
    has_moved: bool,
    /// Time of the next check of relayed connections.
    tick: Option<Time>,
    /// Listener of each reservation that is requested or held.
    reservations: BTreeMap<PeerId, ListenerId>,
    /// Addresses of the listeners on all interfaces.
    wildcards: Vec<IpAddr>,
    /// Direct addresses of this node at their last change.
    known_addresses: Vec<String>,
    seen_at: Option<Multiaddr>,
    tasks: JoinSet<ReachEvent>,
    served: Arc<Semaphore>,
    inviters: mpsc::Receiver<InviterRequest>,
    report: watch::Sender<ReachReport>,
    random: Random,
}

/// Result of a task, or request of a connection.
pub(super) enum ReachEvent {
    Checked { peer: PeerId, finding: Option<Finding>, seen_at: Option<Multiaddr> },
    Input(Input),
    Inviter(InviterRequest),
    Done,
}

impl ReachState {
    /// Returns the state, with the transport and the behaviour that belong to it.
    pub(super) fn new(
        (own, seed): (libp2p::PeerId, u64),
        admission: ConnectionAdmission,
        inviters: mpsc::Receiver<InviterRequest>,
        config: &SwarmConfig,
    ) -> (Self, Connector, Circuits) {
        let (transport, client) = relay::client::new(own);
        let (limits, ledger) = (config.relay, Arc::default());
        let circuits = Circuits::new((own, &admission.membership), client, limits, &ledger);
        let connector = Connector::new(admission, transport, limits.and_then(|it| it.bytes_per_s));
        let mut random = Random::new(seed);
        let state = Self {
            machine: Reach::new(random.bits()),
            shared: connector.shared.clone(),
            limits,
            ledger,
            links: BTreeMap::new(),
            upgrades: BTreeMap::new(),
            reported: BTreeSet::new(),
            external: config.external.clone(),
            addresses: watch::Sender::new(config.external.clone()),
            has_moved: false,
            tick: None,
            reservations: BTreeMap::new(),
            wildcards: Vec::new(),
            known_addresses: Vec::new(),
            seen_at: None,
            tasks: JoinSet::new(),
            served: Arc::new(Semaphore::new(limits::REACH_SERVED)),
            inviters,
            report: watch::Sender::default(),
            random,
        };
        (state, connector, circuits)
    }

    pub(super) fn with_wildcards(self, wildcards: Vec<IpAddr>) -> Self {
        Self { wildcards, ..self }
    }

    pub(super) fn report(&self) -> watch::Receiver<ReachReport> {
        self.report.subscribe()
    }

    pub(super) fn addresses(&self) -> watch::Receiver<Vec<String>> {
        self.addresses.subscribe()
    }

    /// Records that the node has learned of a member anew, and takes its route to be direct.
    pub(super) fn on_present(&mut self, peer: PeerId) {
        self.reported.remove(&peer);
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.machine.next_deadline().into_iter().chain(self.tick).min()
    }

    /// Returns the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<ReachEvent> {
        tokio::select! {
            Some(ended) = self.tasks.join_next() => Some(ended.unwrap_or(ReachEvent::Done)),
            request = self.inviters.recv() => request.map(ReachEvent::Inviter),
        }
    }

    fn task_patience(&self) -> Duration {
        (self.shared.admission.patience.saturating_mul(2) + limits::KNOCK_PATIENCE).into()
    }

    /// Runs a task for another member, unless there are too many. A dropped stream is reset.
    fn serve(&mut self, task: impl Future<Output = Option<()>> + Send + 'static) {
        let Ok(permit) = Arc::clone(&self.served).try_acquire_owned() else { return };
        let task = tokio::time::timeout(self.task_patience(), task);
        self.tasks.spawn(async move {
            // The other member handles a missing answer.
            let _ = task.await;
            drop(permit);
            ReachEvent::Done
        });
    }

    fn links_of(&self, peer: PeerId) -> impl Iterator<Item = (ConnectionId, &Link)> {
        self.links.iter().filter(move |(_, it)| it.peer == peer).map(|(id, link)| (*id, link))
    }

    /// Returns a direct connection to a member; one that this node dialled if there is one.
    fn direct_link(&self, peer: PeerId) -> Option<(ConnectionId, &Link)> {
        self.links_of(peer).filter(|(_, it)| !it.is_relayed).max_by_key(|(_, it)| it.is_dialled)
    }

    pub(super) fn is_reservation(&self, listener: ListenerId) -> bool {
        self.relay_of(listener).is_some()
    }

    fn relay_of(&self, listener: ListenerId) -> Option<PeerId> {
        self.reservations.iter().find(|(_, it)| **it == listener).map(|(relay, _)| *relay)
    }

    /// Returns true while a reservation or a circuit needs the connection to a member.
    pub(super) fn is_pinned(&self, peer: PeerId) -> bool {
        self.machine.needs(peer)
            || self.links.values().any(|it| it.relay == Some(peer))
            || to_libp2p(peer).is_some_and(|name| self.ledger.lock().serves(name))
    }

    pub(super) fn on_reach(&mut self, net: &mut Connections, event: ReachEvent) {
        match event {
            ReachEvent::Checked { peer, finding, seen_at } => {
                if seen_at.is_some() {
                    self.offer_for_punches(net, seen_at.as_ref());
                    self.seen_at = seen_at;
                }
                self.handle_reach(net, Input::Checked(peer, finding));
            }
            ReachEvent::Input(input) => self.handle_reach(net, input),
            ReachEvent::Inviter(InviterRequest { inviter, reply }) => {
                let ledger = &self.ledger;
                if to_libp2p(inviter).is_some_and(|name| ledger.lock().has_reservation(name)) {
                    let channel = Channel::Introduction;
                    net.open(inviter, OpenRequest { channel, user: None, reply });
                }
            }
            ReachEvent::Done => (),
        }
    }

    pub(super) fn on_circuits(&mut self, net: &mut Connections, event: CircuitsEvent) {
        match event {
            CircuitsEvent::Server(event) => {
                self.ledger.lock().apply(&event);
                self.publish_reach(net);
            }
            CircuitsEvent::Punching(event) => tracing::debug!(?event, "a punch has ended"),
            CircuitsEvent::Client(_) => (),
            CircuitsEvent::Book(never) => match never {},
        }
    }

    pub(super) fn on_reservation_closed(&mut self, net: &mut Connections, listener: ListenerId) {
        if let Some(relay) = self.relay_of(listener) {
            self.forget_reservation(relay);
            self.handle_reach(net, Input::Lost(relay));
        }
    }

    /// Forgets a listener that libp2p closes by itself. Removing one whose request is under way
    /// would make libp2p panic when the answer arrives.
    fn forget_reservation(&mut self, relay: PeerId) {
        self.reservations.remove(&relay);
    }

    /// Returns true if the failed dial was one for a better connection, and shows nothing about the
    /// member. Otherwise asks if the member is on another network.
    pub(super) fn on_missed(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        error: &DialError,
    ) -> bool {
        net.dialler.on_dial_ended(peer);
        if net.is_connected(peer) {
            return true;
        }
        let is_far = net.membership().member(peer).is_some_and(|it| self.is_far(it));
        if is_far && matches!(error, DialError::Transport(_)) {
            self.handle_reach(net, Input::Missed(peer));
        }
        false
    }

    fn is_far(&self, member: &Member) -> bool {
        let best = parse_all(&member.addresses).next();
        best.is_some_and(|best| !self.shared.interfaces.current().is_near(&best))
    }

    /// Performs the checks and closes the connections that are due.
    pub(super) fn reach_due(&mut self, net: &mut Connections) {
        let now = net.now();
        if self.tick.is_some_and(|due| due <= now) {
            self.on_route_tick(net);
        }
        if self.machine.next_deadline().is_some_and(|due| due <= now) {
            self.step_reach(net, |machine, effects| machine.handle_timeout(now, effects));
        }
    }

    /// Keeps the connections to this node's relays probed, and with them their NAT mappings.
    pub(super) fn watch_relays(&mut self, net: &mut Connections) {
        self.reported.retain(|peer| net.view().is_present(*peer));
        let relays: Vec<PeerId> = self.reservations.keys().copied().collect();
        relays.into_iter().for_each(|relay| net.on_used(relay));
    }

    fn handle_reach(&mut self, net: &mut Connections, input: Input) {
        let now = net.now();
        self.step_reach(net, |machine, effects| machine.handle(now, input, effects));
    }

    fn step_reach(
        &mut self,
        net: &mut Connections,
        step: impl FnOnce(&mut Reach, &mut Vec<Effect>),
    ) {
        let (before, mut effects) = (Vec::from_iter(self.machine.relays()), Vec::new());
        step(&mut self.machine, &mut effects);
        if !self.machine.relays().eq(before) {
            self.publish_addresses(net);
        }
        for effect in effects {
            match effect {
                Effect::Check(peer) => self.check(net, peer),
                Effect::Inquire { witness, missed } => self.inquire(net, witness, missed),
                Effect::Reserve(relay) => self.reserve(net, relay),
                Effect::Release(relay) => {
                    if let Some(listener) = self.reservations.remove(&relay) {
                        net.swarm.remove_listener(listener);
                    }
                }
                Effect::Search { is_far_only } => self.search(net, is_far_only),
            }
        }
        self.publish_reach(net);
    }

    fn reserve(&mut self, net: &mut Connections, relay: PeerId) {
        let address = self.circuits_through(net, relay).into_iter().next();
        match address.and_then(|address| net.swarm.listen_on(address).ok()) {
            Some(listener) => drop(self.reservations.insert(relay, listener)),
            None => self.handle_reach(net, Input::Lost(relay)),
        }
    }

    /// Returns the addresses of circuits to this node.
    fn circuit_addresses(&self, net: &Connections) -> Vec<String> {
        let circuits = self.machine.relays().flat_map(|relay| self.circuits_through(net, relay));
        circuits.map(|address| address.to_string()).collect()
    }

    /// Returns the circuit at the address by which this node reached a relay, and one of the other
    /// IP family. Members know the relay's other addresses, but holders of tickets do not.
    fn circuits_through(&self, net: &Connections, relay: PeerId) -> Vec<Multiaddr> {
        let Some(name) = to_libp2p(relay) else { return Vec::new() };
        let dialled = self.direct_link(relay).filter(|(_, it)| it.is_dialled);
        let dialled = dialled.map(|(_, link)| link.address.clone());
        let mut known = dialled.into_iter().chain(net.dialler.addresses_of(relay));
        let Some(first) = known.find(|it| !is_circuit(it)) else { return Vec::new() };
        let family = |address: &Multiaddr| ip_of(address).map(|ip| ip.is_ipv4());
        let second = known.find(|it| !is_circuit(it) && family(it) != family(&first));
        [first].into_iter().chain(second).map(|address| circuit(address, name)).collect()
    }

    /// Dials a member that announces no circuits, and so may accept connections.
    fn search(&mut self, net: &mut Connections, is_far_only: bool) {
        let candidates: Vec<PeerId> = {
            let (membership, now_s) = (net.membership(), now_s());
            let candidates = membership.members().filter(|(peer, member)| {
                !net.is_connected(*peer)
                    && !member.is_guest()
                    && !member.addresses.iter().any(|it| it.ends_with("/p2p-circuit"))
                    && (!is_far_only || self.is_far(member))
                    && membership.roles(*peer, now_s).is_some()
            });
            candidates.map(|(peer, _)| peer).collect()
        };
        for _ in 0..candidates.len().min(limits::RESERVATIONS) {
            let drawn = self.random.below(candidates.len() as u64) as usize;
            // The next search draws another member.
            let _ = net.dialler.dial(&mut net.swarm, candidates[drawn]);
        }
    }

    fn publish_reach(&self, net: &Connections) {
        let ReachState { machine, upgrades, limits, ledger, seen_at, .. } = self;
        let is_starting = net.now() < Time::ZERO + STARTING
            && self.links.is_empty()
            && net.membership().members().any(|(_, it)| self.is_far(it));
        self.report.send_replace(ReachReport {
            is_hidden: machine.is_known().then(|| machine.is_hidden()),
            seen_at: seen_at.as_ref().and_then(ip_of).map(|ip| ip.to_string()),
            relays: machine.relays().collect(),
            relayed: upgrades.keys().copied().collect(),
            relaying: limits.map(|_| ledger.lock().load()),
            is_undecided: is_starting || machine.is_undecided(),
        });
    }
}
