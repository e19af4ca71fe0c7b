//! Handlers of the event loop's events and commands.

use libp2p::core::ConnectedPoint;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{gossipsub, mdns};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;

use mesh_protocol::wire::roster::{Roster, RosterNote};

use super::super::identity::{from_libp2p, to_libp2p};
use super::super::member_stream::MemberStream;
use super::super::membership::now_s;
use super::super::streams::{Channel, IncomingStream, OpenError, OpenRequest};
use super::super::{NetworkEvent, Service, Topic};
use super::behaviour::BehaviourEvent;
use super::event_loop::{Command, Connected, SwarmLoop};

impl SwarmLoop {
    pub(super) fn on_command(&mut self, command: Command) {
        match command {
            Command::Open { peer, service, reply } if !self.may_open(self.own(), peer, service) => {
                let _ = reply.send(Err(OpenError::Refused));
            }
            Command::Open { peer, service, reply } => {
                self.open(
                    peer,
                    OpenRequest { channel: Channel::Service(service), user: None, reply },
                );
            }
            Command::Publish(Topic::PublicOffers, offer) => self.offer_to_volunteers(offer),
            Command::Publish(topic, message) => self.publish(topic, message),
            Command::Revoked(revocation) => self.on_own_revocation(*revocation),
            Command::Convicted => self.on_convictions(),
            Command::Part(farewell, reply) => self.part(*farewell, reply),
            Command::Forgotten(peer) => self.remove_member(peer),
            Command::Dismiss(peer) => self.send_roster(
                peer,
                Roster { note: Some(RosterNote::Dismissal), ..Roster::default() },
            ),
            Command::Peers(reply) => drop(reply.send(self.peers())),
            Command::Closest(target, reply) => self.closest(target, reply),
            Command::Upkeep(command) => self.on_upkeep_command(command),
            Command::ClosestKnown(target, reply) => drop(reply.send(self.closest_known(target))),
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
            SwarmEvent::Behaviour(BehaviourEvent::Gossip(gossipsub::Event::Subscribed {
                ..
            })) => {
                self.announce_card();
            }
            SwarmEvent::Behaviour(BehaviourEvent::Kad(event)) => self.on_routing(event),
            SwarmEvent::Behaviour(BehaviourEvent::Circuits(event)) => self.on_circuits(event),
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
                    self.on_last_closed(peer);
                }
                self.on_route_down(connection_id);
            }
            SwarmEvent::Dialing { peer_id: Some(name), .. } => self.on_dialling(&name),
            SwarmEvent::OutgoingConnectionError { peer_id, error, .. } => {
                if let Some(peer) = peer_id.and_then(|peer| from_libp2p(&peer))
                    && !self.on_missed(peer, &error)
                {
                    self.on_dial_failed(peer, &error);
                }
            }
            SwarmEvent::NewListenAddr { listener_id, address } => {
                self.on_listen_address(listener_id, &address, true);
            }
            SwarmEvent::ExpiredListenAddr { listener_id, address } => {
                self.on_listen_address(listener_id, &address, false);
            }
            SwarmEvent::ListenerClosed { listener_id, .. }
                if self.reach.is_reservation(listener_id) =>
            {
                self.on_reservation_closed(listener_id);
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
        let address = self.dialled_address(peer, endpoint);
        let is_member = {
            let mut membership = self.parts.membership.lock();
            membership.record_connection(peer, address, now_s());
            membership.roles(peer, now_s()).is_some()
        };
        if !is_member {
            return self.on_excluded_connected(peer);
        }
        self.reconnect.forget(peer);
        self.incompatible.remove(&peer);
        if self.fits_view {
            // For a connected member in a full bucket, Kademlia would dial another one to test it.
            self.add_route(peer);
        }
        if is_first {
            self.connected.insert(peer, Connected::default());
            // Members that lost this node learn from a new card that it is back.
            self.update_card(self.view.is_alone());
            if self.view.opened(peer, self.now()) {
                self.outbox.push_back(NetworkEvent::Connected(peer));
                self.reach.reported.remove(&peer);
            }
        }
        self.on_route_up(peer, connection, endpoint);
        self.on_link_up(connection, peer);
        self.on_upkeep_connected(peer, endpoint.is_dialer());
        self.open_waiting(peer);
        // Also if there is another connection, which may be left from before the peer restarted.
        self.introduce(peer);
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

    /// Handles the requests for streams to a peer again, after its connection has changed.
    pub(super) fn open_waiting(&mut self, peer: PeerId) {
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            self.open(peer, request);
        }
    }

    pub(super) fn open(&mut self, peer: PeerId, mut request: OpenRequest) {
        let connected = to_libp2p(peer).zip(self.connected.get(&peer));
        let is_held = request.channel.is_use() && self.view.holds_streams(peer);
        if let Some((name, connected)) = connected.filter(|_| !is_held) {
            if request.channel.is_use() {
                request.user = Some(connected.usage.user());
                self.on_used(peer);
            }
            return self.parts.swarm.behaviour_mut().streams.open(name, None, request);
        }
        // A stranded member has a connection, but is not among the connected ones.
        let stranded = to_libp2p(peer).filter(|name| self.parts.swarm.is_connected(name));
        if let Some(name) = stranded.filter(|_| request.channel == Channel::Roster) {
            return self.parts.swarm.behaviour_mut().streams.open(name, None, request);
        }
        let waiting: usize = self.waiting.values().map(Vec::len).sum();
        let may = self.parts.membership.lock().roles(peer, now_s()).is_some();
        if !may || waiting >= limits::OPENS_WAITING {
            let _ = request.reply.send(Err(OpenError::Gone));
            return;
        }
        self.waiting.entry(peer).or_default().push(request);
        self.reconnect.schedule_needed(peer, self.now());
    }

    fn on_stream(&mut self, IncomingStream { peer, connection, channel, stream }: IncomingStream) {
        let Some(peer) = from_libp2p(&peer) else { return };
        match channel {
            Channel::Roster => self.receive_roster(peer, MemberStream::new(stream, None)),
            Channel::Upkeep => self.on_upkeep_stream(peer, MemberStream::new(stream, None)),
            Channel::Probe => self.on_probe_stream(connection, stream),
            Channel::Reach => self.on_check_stream(connection, stream),
            Channel::Introduction => self.on_introduction(peer, stream),
            Channel::Service(service) => {
                let roles = self.parts.membership.lock().roles(peer, now_s());
                // Only workers may claim. A dropped stream is reset.
                let may = roles.is_some_and(|roles| service != Service::Claim || roles.can_work());
                if may && self.may_open(peer, self.own(), service) {
                    let user = self.connected.get(&peer).map(|connected| connected.usage.user());
                    self.on_used(peer);
                    let stream = Box::new(MemberStream::new(stream, user));
                    self.outbox.push_back(NetworkEvent::Incoming { peer, service, stream });
                }
            }
        }
    }

    pub(super) fn disconnect(&mut self, peer: PeerId) {
        if let Some(name) = to_libp2p(peer) {
            // The connection may be closed already.
            let _ = self.parts.swarm.disconnect_peer_id(name);
        }
    }
}
