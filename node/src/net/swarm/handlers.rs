//! Handlers of the event loop's events and commands.

use std::time::Duration;

use libp2p::core::ConnectedPoint;
use libp2p::gossipsub::{self, MessageAcceptance};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, SwarmEvent};
use libp2p::{Multiaddr, mdns};
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Farewell, PeerRegistry, Refusal, Revocation, Roles};
use mesh_protocol::wire::roster::{Roster, RosterNote};
use tokio::sync::oneshot;

use super::super::identity::{Ed25519, from_libp2p, to_libp2p};
use super::super::member_stream::MemberStream;
use super::super::membership::now_s;
use super::super::roster_exchange::{self, RosterChanges};
use super::super::streams::{Channel, IncomingStream, OpenError, OpenRequest};
use super::super::{NetworkEvent, Service, Topic};
use super::behaviour::{BehaviourEvent, name, topic};
use super::dial_error::{join_state, refusal};
use super::event_loop::{Command, Connected, RosterResult, SwarmLoop};
use super::{JoinState, MemberInfo};

/// Number of queued events above which gossip is dropped, so that incoming streams have space.
const GOSSIP_WAITING: usize = limits::NETWORK_EVENTS / 2;

/// Maximum number of rosters received from one member at the same time.
const ROSTERS_PER_PEER: usize = 8;

/// Maximum duration of sending or receiving a roster. On a connection that loses a fifth of its
/// packets, one takes half of it.
const ROSTER_PATIENCE: Duration = Duration::from_secs(30);

/// Maximum time for a former member to receive its revocation. Its connection is closed afterwards.
const EXCLUSION_PATIENCE: Duration = Duration::from_secs(1);

impl SwarmLoop {
    pub(super) fn on_command(&mut self, command: Command) {
        match command {
            Command::Open { peer, service, reply } => {
                self.open(
                    peer,
                    OpenRequest { channel: Channel::Service(service), user: None, reply },
                );
            }
            Command::Publish(topic, message) => self.publish(topic, message),
            Command::Revoked(revocation) => self.announce_removals(vec![*revocation], vec![]),
            Command::Part(farewell, reply) => self.part(*farewell, reply),
            Command::Forgotten(peer) => self.remove_member(peer),
            Command::Dismiss(peer) => self.send_roster(
                peer,
                Roster { note: Some(RosterNote::Dismissal), ..Roster::default() },
            ),
            Command::Peers(reply) => drop(reply.send(self.peers())),
            Command::Closest(target, reply) => self.closest(target, reply),
            Command::Stop => (),
        }
    }

    pub(super) fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Streams(incoming)) => self.on_stream(incoming),
            SwarmEvent::Behaviour(BehaviourEvent::Gossip(gossipsub::Event::Message {
                propagation_source,
                message_id,
                message,
            })) => {
                let acceptance = self.on_gossip(message);
                let gossip = &mut self.parts.swarm.behaviour_mut().gossip;
                gossip.report_message_validation_result(
                    &message_id,
                    &propagation_source,
                    acceptance,
                );
            }
            SwarmEvent::Behaviour(BehaviourEvent::Kad(event)) => self.on_routing(event),
            SwarmEvent::Behaviour(BehaviourEvent::Mdns(mdns::Event::Discovered(found))) => {
                found.into_iter().for_each(|(peer, address)| self.on_neighbour(&peer, address));
            }
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                num_established,
                ..
            } => {
                if let Some(peer) = from_libp2p(&peer_id) {
                    let is_first = num_established.get() == 1;
                    self.on_connected(peer, connection_id, &endpoint, is_first);
                }
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, num_established, .. } => {
                self.on_link_down(connection_id);
                if let Some(peer) = from_libp2p(&peer_id).filter(|_| num_established == 0) {
                    self.on_disconnected(peer);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id, error, .. } => {
                if let Some(peer) = peer_id.and_then(|peer| from_libp2p(&peer)) {
                    self.on_dial_failed(peer, &error);
                }
            }
            SwarmEvent::NewListenAddr { .. } | SwarmEvent::ExpiredListenAddr { .. } => {
                self.on_addresses();
            }
            SwarmEvent::ListenerClosed { reason: Err(error), .. }
            | SwarmEvent::ListenerError { error, .. } => tracing::error!("cannot listen: {error}"),
            _ => (),
        }
    }

    fn on_connected(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
        is_first: bool,
    ) {
        let address = match endpoint {
            ConnectedPoint::Dialer { address, .. } => bare(address.clone()),
            ConnectedPoint::Listener { .. } => None,
        };
        let is_member = {
            let mut membership = self.parts.membership.lock();
            membership.record_connection(peer, address, now_s());
            membership.roles(peer, now_s()).is_some()
        };
        // The peer was revoked during its admission.
        if !is_member {
            return self.disconnect(peer);
        }
        self.reconnect.forget(peer);
        self.incompatible.remove(&peer);
        self.parts.joined.send_if_modified(|state| {
            let was = std::mem::replace(state, JoinState::Joined);
            was != JoinState::Joined
        });
        self.add_route(peer);
        if is_first {
            self.connected.insert(peer, Connected::default());
            self.outbox.push_back(NetworkEvent::Connected(peer));
        }
        self.on_link_up(connection, peer);
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            self.open(peer, request);
        }
        // Also if there is another connection, which may be left from before the peer restarted.
        self.send_full_roster(peer);
    }

    fn on_disconnected(&mut self, peer: PeerId) {
        if self.connected.remove(&peer).is_some() {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
        self.schedule_dials(vec![peer]);
    }

    fn on_dial_failed(&mut self, peer: PeerId, error: &DialError) {
        if let DialError::DialPeerConditionFalse(_) = error {
            // There is a connection, or another attempt whose end will be reported.
            let now = self.now();
            return self.reconnect.failed(peer, now);
        }
        let is_known = self.parts.membership.lock().member(peer).is_some();
        let is_issuer = self.issuer() == Some(peer);
        let now = self.now();
        self.reconnect.failed(peer, now);
        if is_issuer {
            let state = join_state(error);
            let joined = |known: &JoinState| *known == JoinState::Joined;
            self.parts.joined.send_if_modified(|known| {
                let has_changed = !joined(known) && *known != state;
                if has_changed {
                    *known = state;
                }
                has_changed
            });
        } else if is_known && refusal(error) == Some(Refusal::Revoked) {
            self.on_refused_as_revoked(peer);
        } else if !is_known {
            self.reconnect.forget(peer);
            self.neighbours.remove(&peer);
        } else if let Some(refusal) = refusal(error).filter(|it| it.is_about_version()) {
            self.incompatible.insert(peer, refusal);
        }
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            let _ = request.reply.send(Err(OpenError::Gone));
        }
    }

    /// Handles a member's claim that this node was revoked: disconnects those that may be revoked with it.
    fn on_refused_as_revoked(&mut self, by: PeerId) {
        if self.parts.membership.lock().record_refusal(by) {
            self.save_in_background();
            self.report_own_revocation();
            self.connected_without_roles().into_iter().for_each(|peer| self.remove_member(peer));
        }
    }

    /// Reports to the owner if this node was revoked.
    fn report_own_revocation(&self) {
        let by = self.parts.membership.lock().revoked_by();
        self.parts.revoked_by.send_if_modified(|known| std::mem::replace(known, by) != by);
    }

    fn connected_without_roles(&self) -> Vec<PeerId> {
        let (membership, now_s) = (self.parts.membership.lock(), now_s());
        let connected = self.connected.keys().copied();
        connected.filter(|peer| membership.roles(*peer, now_s).is_none()).collect()
    }

    /// Returns the issuer of this node's ticket; `None` if this node is a member.
    fn issuer(&self) -> Option<PeerId> {
        let membership = self.parts.membership.lock();
        let ticket = membership.ticket().filter(|_| membership.certificate().is_none());
        ticket.map(|ticket| ticket.issuer)
    }

    /// Dials all peers that are due.
    pub(super) fn dial_due(&mut self) {
        let now = self.now();
        for peer in self.reconnect.due(now) {
            if self.connected.contains_key(&peer) {
                self.reconnect.forget(peer);
            } else if let Err(error) = self.dial(peer) {
                self.on_dial_failed(peer, &error);
            }
        }
    }

    fn dial(&mut self, peer: PeerId) -> Result<(), DialError> {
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

    /// Schedules connections to those members that are not connected, until there are enough.
    pub(super) fn schedule_dials(&mut self, peers: Vec<PeerId>) {
        let (now, own) = (self.now(), self.own());
        let mut room = self.peers_wanted.saturating_sub(self.connected.len());
        let issuer = self.issuer();
        for peer in peers.into_iter().chain(issuer) {
            let may =
                issuer == Some(peer) || self.parts.membership.lock().roles(peer, now_s()).is_some();
            if room > 0 && may && peer != own && !self.connected.contains_key(&peer) {
                self.reconnect.schedule(peer, now);
                room -= 1;
            }
        }
    }

    fn open(&mut self, peer: PeerId, mut request: OpenRequest) {
        let connected = to_libp2p(peer).zip(self.connected.get(&peer));
        if let Some((name, connected)) = connected {
            if request.channel.is_use() {
                request.user = Some(connected.usage.user());
                self.on_used(peer);
            }
            return self.parts.swarm.behaviour_mut().streams.open(name, None, request);
        }
        let waiting: usize = self.waiting.values().map(Vec::len).sum();
        let may = self.parts.membership.lock().roles(peer, now_s()).is_some();
        if !may || waiting >= limits::OPENS_WAITING {
            let _ = request.reply.send(Err(OpenError::Gone));
            return;
        }
        self.waiting.entry(peer).or_default().push(request);
        let now = self.now();
        self.reconnect.schedule_now(peer, now);
    }

    fn on_stream(&mut self, IncomingStream { peer, connection, channel, stream }: IncomingStream) {
        let Some(peer) = from_libp2p(&peer) else { return };
        match channel {
            Channel::Roster => self.receive_roster(peer, MemberStream::new(stream, None)),
            Channel::Probe => self.on_probe_stream(connection, stream),
            Channel::Service(service) => {
                let roles = self.parts.membership.lock().roles(peer, now_s());
                // Only workers may claim. A dropped stream is reset.
                let may = roles
                    .is_some_and(|roles| service != Service::Claim || roles.include(Roles::WORKER));
                if may {
                    let user = self.connected.get(&peer).map(|connected| connected.usage.user());
                    self.on_used(peer);
                    let stream = Box::new(MemberStream::new(stream, user));
                    self.outbox.push_back(NetworkEvent::Incoming { peer, service, stream });
                }
            }
        }
    }

    fn on_gossip(&mut self, message: gossipsub::Message) -> MessageAcceptance {
        let topic = topic(self.parts.mesh, &message.topic);
        let author = message.source.as_ref().and_then(from_libp2p);
        let Some((topic, from)) = topic.zip(author) else { return MessageAcceptance::Reject };
        self.on_message(from, topic, message.data)
    }

    fn on_message(&mut self, from: PeerId, topic: Topic, message: Vec<u8>) -> MessageAcceptance {
        let Some(roles) = self.parts.membership.lock().roles(from, now_s()) else {
            // The author may be a member that this node does not know yet.
            return MessageAcceptance::Ignore;
        };
        if message.len() > topic.bytes_max() {
            return MessageAcceptance::Reject;
        }
        match topic {
            Topic::Offers if !roles.include(Roles::SUBMITTER) => MessageAcceptance::Ignore,
            Topic::Offers => {
                if self.outbox.len() < GOSSIP_WAITING {
                    self.outbox.push_back(NetworkEvent::Gossip { from, topic, message });
                }
                MessageAcceptance::Accept
            }
            Topic::Revocations => self.on_revocation(&message),
        }
    }

    fn on_revocation(&mut self, bytes: &[u8]) -> MessageAcceptance {
        let Ok(revocation) = Revocation::decode(bytes) else { return MessageAcceptance::Reject };
        if revocation.verify(self.parts.mesh, now_s(), &Ed25519).is_err() {
            return MessageAcceptance::Reject;
        }
        if self.parts.membership.lock().learn_revocation(&revocation) {
            self.on_revoked(&[revocation]);
        }
        MessageAcceptance::Accept
    }

    fn on_note(&mut self, from: PeerId, note: RosterNote) {
        match note {
            RosterNote::Introduction(profile, offer) => {
                self.connected.entry(from).and_modify(|it| it.profile = Some(profile));
                if let Some(offer) = offer {
                    self.on_message(from, Topic::Offers, offer);
                }
            }
            RosterNote::Dismissal => {
                let membership = self.parts.membership.lock();
                if membership.is_ephemeral()
                    && membership.ticket().is_some_and(|it| it.issuer == from)
                {
                    self.parts.dismissed.send_replace(true);
                }
            }
        }
    }

    pub(super) fn on_roster_changes(&mut self, changes: RosterChanges) {
        changes.note.into_iter().for_each(|(from, note)| self.on_note(from, note));
        self.announce_removals(changes.revocations, changes.farewells);
        let now = self.now();
        for peer in &changes.members {
            self.add_route(*peer);
            let is_wanted = self.connected.len() < self.peers_wanted;
            if is_wanted && !self.connected.contains_key(peer) {
                self.reconnect.schedule_now(*peer, now);
            }
        }
    }

    /// Announces new revocations and farewells, and disconnects the former members. Revocations are
    /// gossiped, and both are sent directly to connected members, because gossip may be lost. A
    /// former member receives its own before it is disconnected.
    fn announce_removals(&mut self, revocations: Vec<Revocation>, farewells: Vec<Farewell>) {
        if revocations.is_empty() && farewells.is_empty() {
            return;
        }
        for revocation in &revocations {
            if let Ok(bytes) = revocation.encode() {
                self.publish(Topic::Revocations, bytes);
            }
        }
        self.on_revoked(&revocations);
        let roster = Roster { revocations, farewells, ..Roster::default() };
        let connected: Vec<PeerId> = self.connected.keys().copied().collect();
        connected.into_iter().for_each(|peer| self.send_roster(peer, roster.clone()));
        for Farewell { peer, .. } in &roster.farewells {
            tracing::info!("{peer} has left the mesh");
            self.remove_member(*peer);
        }
    }

    /// Disconnects revoked members and the machines that they admitted. For the node they are gone at once, but their
    /// connections last until they have the revocations: a machine that had not would keep working with its admin.
    fn on_revoked(&mut self, revocations: &[Revocation]) {
        if revocations.is_empty() {
            return;
        }
        self.report_own_revocation();
        for Revocation { peer, .. } in revocations {
            tracing::info!("{peer} was revoked");
            self.stop_dialling(*peer);
        }
        for peer in self.connected_without_roles() {
            let roster = Roster { revocations: revocations.to_vec(), ..Roster::default() };
            let delivery = self.deliver_roster(peer, roster);
            self.roster_tasks.spawn(async move {
                // A machine that misses it is refused as revoked when it dials again.
                let _ = tokio::time::timeout(EXCLUSION_PATIENCE, delivery).await;
                RosterResult::Excluded(peer)
            });
            self.stop_dialling(peer);
            self.on_disconnected(peer);
        }
    }

    /// Disconnects a member, and does not dial it again.
    pub(super) fn remove_member(&mut self, peer: PeerId) {
        self.stop_dialling(peer);
        self.disconnect(peer);
    }

    fn stop_dialling(&mut self, peer: PeerId) {
        self.incompatible.remove(&peer);
        self.reconnect.forget(peer);
        self.remove_route(peer);
    }

    /// Announces to all connected members that this node leaves, and replies with the number of
    /// members that received it.
    fn part(&mut self, farewell: Farewell, reply: oneshot::Sender<usize>) {
        let roster = Roster { farewells: vec![farewell], ..Roster::default() };
        let connected: Vec<PeerId> = self.connected.keys().copied().collect();
        let deliveries: Vec<_> =
            connected.into_iter().map(|peer| self.deliver_roster(peer, roster.clone())).collect();
        tokio::spawn(async move {
            let delivered = libp2p::futures::future::join_all(deliveries).await;
            // The caller may have stopped waiting.
            let _ = reply.send(delivered.into_iter().filter(|delivered| *delivered).count());
        });
    }

    pub(super) fn disconnect(&mut self, peer: PeerId) {
        if let Some(name) = to_libp2p(peer) {
            // The connection may be closed already.
            let _ = self.parts.swarm.disconnect_peer_id(name);
        }
    }

    fn publish(&mut self, topic: Topic, message: Vec<u8>) {
        if topic == Topic::Offers {
            self.last_offer = Some(message.clone());
        }
        let name = name(self.parts.mesh, topic);
        let gossip = &mut self.parts.swarm.behaviour_mut().gossip;
        // Gossip depends on the members that forward it.
        let forwarders: Vec<PeerId> =
            gossip.mesh_peers(&name.hash()).filter_map(from_libp2p).collect();
        if let Err(error) = gossip.publish(name, message) {
            tracing::debug!("cannot publish gossip: {error}");
        }
        forwarders.into_iter().for_each(|peer| self.on_used(peer));
    }

    /// Records the address of a peer on the local network, and dials it. A node of another mesh
    /// refuses the connection.
    fn on_neighbour(&mut self, name: &libp2p::PeerId, address: Multiaddr) {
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
    fn on_addresses(&mut self) {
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
    fn own_addresses(&self) -> Vec<String> {
        let listeners = self.parts.swarm.listeners().cloned().map(strip);
        let (near, far): (Vec<Multiaddr>, Vec<Multiaddr>) = listeners.partition(is_loopback);
        let listeners = if far.is_empty() { near } else { far };
        let listeners = listeners.iter().map(Multiaddr::to_string);
        let all = self.external.iter().cloned().chain(listeners);
        all.take(limits::ADDRESSES).collect()
    }

    /// Sends a member the whole roster.
    pub(super) fn send_full_roster(&mut self, peer: PeerId) {
        let addresses = self.own_addresses();
        let roster = self.parts.membership.lock().roster(addresses, now_s());
        let note =
            self.profile.clone().map(|it| RosterNote::Introduction(it, self.last_offer.clone()));
        self.send_roster(peer, Roster { note, ..roster });
    }

    fn send_roster(&mut self, peer: PeerId, roster: Roster) {
        let delivery = self.deliver_roster(peer, roster);
        self.roster_tasks.spawn(async move {
            match delivery.await {
                true => RosterResult::Sent,
                false => RosterResult::NotSent(peer),
            }
        });
    }

    /// Sends a member a roster. The future returns true if the member received it.
    fn deliver_roster(
        &mut self,
        peer: PeerId,
        roster: Roster,
    ) -> impl Future<Output = bool> + use<> {
        let (reply, answer) = oneshot::channel();
        self.open(peer, OpenRequest { channel: Channel::Roster, user: None, reply });
        async move {
            if let Ok(Ok(stream)) = answer.await {
                let sent = roster_exchange::send_roster(stream, roster);
                if matches!(tokio::time::timeout(ROSTER_PATIENCE, sent).await, Ok(Ok(()))) {
                    return true;
                }
            }
            tracing::debug!("{peer} did not receive the roster of this node");
            false
        }
    }

    fn receive_roster(&mut self, peer: PeerId, stream: MemberStream) {
        let count = self.incoming_rosters.entry(peer).or_default();
        if *count >= ROSTERS_PER_PEER {
            return;
        }
        *count += 1;
        let membership = self.parts.membership.clone();
        let changes = self.roster_changes_sender.clone();
        self.roster_tasks.spawn(async move {
            let received = roster_exchange::receive_roster(stream, peer, &membership, &changes);
            if !matches!(tokio::time::timeout(ROSTER_PATIENCE, received).await, Ok(Ok(()))) {
                tracing::debug!("the roster of {peer} was incomplete or malformed");
            }
            RosterResult::Received(peer)
        });
    }

    fn peers(&self) -> Vec<MemberInfo> {
        let membership = self.parts.membership.lock();
        let members = membership.members().map(|(peer, member)| {
            let connected = self.connected.get(&peer);
            MemberInfo {
                is_connected: connected.is_some(),
                round_trip: connected.and_then(|connected| connected.round_trip),
                profile: connected.and_then(|connected| connected.profile.clone()),
                incompatibility: self.incompatible.get(&peer).copied(),
                ..MemberInfo::disconnected(peer, member)
            }
        });
        members.collect()
    }
}

/// Returns an address without the id of its peer.
pub(super) fn strip(address: Multiaddr) -> Multiaddr {
    address.into_iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

fn bare(address: Multiaddr) -> Option<String> {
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
