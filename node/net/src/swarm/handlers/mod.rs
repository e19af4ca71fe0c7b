//! Handlers of the event loop: they pass each event to the parts that it concerns.

mod certificate;
mod connections;
mod news;
mod removals;

use libp2p::mdns;
use libp2p::swarm::SwarmEvent;
use mesh_protocol::membership::renewals;
use mesh_protocol::overlay::roster;
use mesh_protocol::wire::roster::{Roster, RosterNote};

use crate::Topic;
use crate::identity::from_libp2p;
use crate::member_stream::MemberStream;
use crate::membership::now_s;
use crate::streams::{Channel, IncomingStream, OpenError, OpenRequest};
use crate::swarm::behaviour::BehaviourEvent;
use crate::swarm::event_loop::{Command, SwarmLoop};
use crate::swarm::routing::Routing;

impl SwarmLoop {
    pub(in crate::swarm) fn on_command(&mut self, command: Command) {
        match command {
            Command::Open { peer, service, reply }
                if !self.net.may_open(self.net.own(), peer, service) =>
            {
                let _ = reply.send(Err(OpenError::Refused));
            }
            Command::Open { peer, service, reply } => {
                self.net.open(
                    peer,
                    OpenRequest { channel: Channel::Service(service), user: None, reply },
                );
            }
            Command::Publish(Topic::PublicOffers, offer) => self.offer_to_volunteers(offer),
            Command::Publish(topic, message) => self.gossip.publish(&mut self.net, topic, message),
            Command::Revoked(revocation) => self.on_own_revocation(*revocation),
            Command::Convicted => self.on_convictions(),
            Command::Part(farewell, reply) => self.rosters.part(&mut self.net, *farewell, reply),
            Command::Forgotten(peer) => self.remove_member(peer),
            Command::Dismiss(peer) => self.rosters.send_roster(
                &mut self.net,
                peer,
                Roster { note: Some(RosterNote::Dismissal), ..Roster::default() },
            ),
            Command::Peers(reply) => drop(reply.send(self.peers())),
            Command::Closest(target, reply) => self.routing.closest(&mut self.net, target, reply),
            Command::Details(reply) => drop(reply.send(self.details())),
            Command::Redeem(ticket, name, reply) => self.redeem(*ticket, name.as_deref(), reply),
            Command::ClosestKnown(target, reply) => {
                drop(reply.send(Routing::closest_known(&self.net, target)))
            }
            Command::Stop => (),
        }
    }

    pub(in crate::swarm) fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Streams(incoming)) => self.on_stream(incoming),
            SwarmEvent::Behaviour(BehaviourEvent::Gossip(event)) => self.on_gossip(event),
            SwarmEvent::Behaviour(BehaviourEvent::Kad(event)) => {
                self.routing.on_routing(&mut self.net, event)
            }
            SwarmEvent::Behaviour(BehaviourEvent::Circuits(event)) => {
                self.reach.on_circuits(&mut self.net, event)
            }
            SwarmEvent::Behaviour(BehaviourEvent::Mdns(mdns::Event::Discovered(found))) => {
                found.into_iter().for_each(|(peer, address)| self.on_discovered(&peer, address));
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
                let last_of = from_libp2p(&peer_id).filter(|_| num_established == 0);
                self.net.on_link_down(connection_id, last_of);
                if let Some(peer) = last_of {
                    self.exchange(roster::Input::Disconnected(peer));
                }
                self.reach.on_route_down(&mut self.net, connection_id);
            }
            SwarmEvent::Dialing { peer_id: Some(name), .. } => {
                if let Some(peer) = from_libp2p(&name).filter(|it| !self.net.is_connected(*it)) {
                    self.net.dialler.on_dialling(peer);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id, error, .. } => {
                if let Some(peer) = peer_id.and_then(|peer| from_libp2p(&peer))
                    && !self.reach.on_missed(&mut self.net, peer, &error)
                {
                    self.on_dial_failed(peer, &error);
                }
            }
            SwarmEvent::NewListenAddr { listener_id, address } => {
                self.reach.on_listen_address(&mut self.net, listener_id, &address, true);
            }
            SwarmEvent::ExpiredListenAddr { listener_id, address } => {
                self.reach.on_listen_address(&mut self.net, listener_id, &address, false);
            }
            SwarmEvent::ListenerClosed { listener_id, .. }
                if self.reach.is_reservation(listener_id) =>
            {
                self.reach.on_reservation_closed(&mut self.net, listener_id);
            }
            SwarmEvent::ListenerClosed { reason: Err(error), .. }
            | SwarmEvent::ListenerError { error, .. } => tracing::error!("cannot listen: {error}"),
            _ => (),
        }
    }

    fn on_stream(&mut self, IncomingStream { peer, connection, channel, stream }: IncomingStream) {
        let Some(peer) = from_libp2p(&peer) else { return };
        match channel {
            Channel::Roster => self.rosters.serve(peer, MemberStream::new(stream, None)),
            Channel::Upkeep => self.upkeep.on_stream(peer, MemberStream::new(stream, None)),
            Channel::Probe => self.net.on_probe_stream(connection, stream),
            Channel::Reach => self.reach.on_check_stream(&mut self.net, connection, stream),
            Channel::Introduction => self.reach.on_introduction(peer, stream),
            Channel::Service(service) => self.net.accept(peer, service, stream),
        }
    }

    pub(in crate::swarm) fn on_housekeeping(&mut self) {
        let now_s = now_s();
        let absent = self.directory.locked(|registry, directory| {
            self.net.peers().for_each(|peer| registry.record_seen(peer, now_s));
            let absent = registry.forget_absent(now_s);
            directory.forget_former(registry);
            absent
        });
        absent.into_iter().for_each(|peer| self.remove_member(peer));
        self.net.connected_without_roles().into_iter().for_each(|peer| self.net.disconnect(peer));
        self.update_card(false);
        self.net.tend_view();
        self.exchange(roster::Input::Tick);
        for peer in self.net.swarm.behaviour().gossip.outdated() {
            // A role has changed, and with it the protocols of the connection. It may be closed already.
            let _ = self.net.swarm.disconnect_peer_id(peer);
        }
        self.reach.watch_relays(&mut self.net);
        self.directory.membership.save_in_background();
        let is_round = self.upkeep.on_tick(&mut self.net);
        self.follow_revocations();
        let sought =
            self.absences.due(&self.net.membership(), self.net.view().is_alone(), is_round);
        sought.into_iter().for_each(|peer| self.dial_once(peer));
        self.renew(renewals::Input::Tick);
        self.publish_warnings();
    }
}
