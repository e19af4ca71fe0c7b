//! Publishes gossip, and decides which messages of others are accepted and passed on.

use libp2p::gossipsub;
use libp2p::gossipsub::MessageAcceptance;
use mesh_protocol::codec::Message as _;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Revocation, Roles};
use mesh_protocol::wire::card::Announcement;
use mesh_protocol::wire::roster::{Profile, RosterNote};

use super::behaviour::Subject;
use super::connections::Connections;
use crate::directory::SharedDirectory;
use crate::identity::{Ed25519, from_libp2p};
use crate::membership::now_s;
use crate::{NetworkEvent, Topic};

/// The statements of this node to all members: its card and its offers.
pub(super) struct Gossip {
    directory: SharedDirectory,
    profile: Option<Profile>,
    /// True if this node has a card that it has not gossiped yet.
    is_unannounced: bool,
    last_offer: Option<Vec<u8>>,
    last_public_offer: Option<Vec<u8>>,
}

/// An entry that gossip has added to the roster.
pub(super) enum Heard {
    Card(PeerId),
    Revocation(Box<Revocation>),
}

impl Gossip {
    pub(super) fn new(directory: SharedDirectory, profile: Option<Profile>) -> Self {
        Self {
            directory,
            profile,
            is_unannounced: false,
            last_offer: None,
            last_public_offer: None,
        }
    }

    pub(super) fn on_event(
        &mut self,
        net: &mut Connections,
        event: gossipsub::Event,
    ) -> Option<Heard> {
        let mut heard = None;
        match event {
            gossipsub::Event::Message { propagation_source, message_id, message } => {
                let acceptance = self.validate(net, message, &mut heard);
                let gossip = &mut net.swarm.behaviour_mut().gossip;
                gossip.report_message_validation_result(
                    &message_id,
                    &propagation_source,
                    acceptance,
                );
            }
            gossipsub::Event::Subscribed { .. } => self.announce_card(net),
            _ => (),
        }
        heard
    }

    /// Sets the offer in the introductions to volunteers, which take no part in gossip.
    pub(super) fn set_public_offer(&mut self, offer: Vec<u8>) {
        self.last_public_offer = Some(offer);
    }

    /// Gossips a message. An offer travels with the card.
    pub(super) fn publish(&mut self, net: &mut Connections, topic: Topic, message: Vec<u8>) {
        if topic == Topic::Revocations {
            self.send_gossip(net, Subject::Revocations, message);
        } else {
            self.last_offer = Some(message.clone());
            self.announce(net, Some(message));
        }
    }

    /// Signs a new card if this node needs one, or if `is_forced`, and announces it.
    pub(super) fn update_card(
        &mut self,
        net: &mut Connections,
        addresses: Vec<String>,
        is_forced: bool,
    ) {
        let profile = self.profile.clone();
        self.is_unannounced |= self.directory.locked(|registry, it| {
            it.update_own_card(registry, addresses, profile, is_forced, now_s())
        });
        self.announce_card(net);
    }

    /// Announces a new card, if there is a neighbour to pass it on.
    fn announce_card(&mut self, net: &mut Connections) {
        if self.is_unannounced {
            let is_guest =
                self.directory.own_card().is_some_and(|it| it.certificate.member.grant.is_guest());
            self.is_unannounced = !is_guest && !self.announce(net, None);
        }
    }

    /// Gossips this node's card, with an offer or alone. Returns true if it was sent.
    fn announce(&mut self, net: &mut Connections, offer: Option<Vec<u8>>) -> bool {
        let announcement = self.directory.own_card().map(|card| Announcement { card, offer });
        let bytes = announcement.and_then(|it| it.encode().ok());
        bytes.is_some_and(|bytes| self.send_gossip(net, Subject::Announcements, bytes))
    }

    fn send_gossip(&mut self, net: &mut Connections, subject: Subject, message: Vec<u8>) -> bool {
        let name = subject.name(net.mesh());
        let gossip = &mut net.swarm.behaviour_mut().gossip;
        // Gossip depends on the members that pass it on.
        let carriers: Vec<PeerId> =
            gossip.mesh_peers(&name.hash()).filter_map(from_libp2p).collect();
        let published = gossip.publish(name, message);
        carriers.into_iter().for_each(|peer| net.on_used(peer));
        published.inspect_err(|error| tracing::debug!("cannot publish gossip: {error}")).is_ok()
    }

    fn validate(
        &mut self,
        net: &mut Connections,
        message: gossipsub::Message,
        heard: &mut Option<Heard>,
    ) -> MessageAcceptance {
        let subject = Subject::of(net.mesh(), &message.topic);
        let author = message.source.as_ref().and_then(from_libp2p);
        let Some((subject, from)) = subject.zip(author) else { return MessageAcceptance::Reject };
        match subject {
            Subject::Announcements => self.on_announcement(net, from, &message.data, heard),
            // The author may be a member that this node does not know yet.
            Subject::Revocations if net.roles(from).is_none() => MessageAcceptance::Ignore,
            Subject::Revocations => self.on_revocation(net, &message.data, heard),
        }
    }

    fn on_announcement(
        &mut self,
        net: &mut Connections,
        from: PeerId,
        bytes: &[u8],
        heard: &mut Option<Heard>,
    ) -> MessageAcceptance {
        let announcement = Announcement::decode(bytes).ok();
        let Some(Announcement { card, offer }) =
            announcement.filter(|it| it.card.certificate.peer() == from)
        else {
            return MessageAcceptance::Reject;
        };
        // The clocks may differ, so an invalid certificate is no fault of the neighbour.
        let Ok(is_news) = self.directory.intake(from).announced(card) else {
            return MessageAcceptance::Ignore;
        };
        if is_news {
            *heard = Some(Heard::Card(from));
        }
        match offer {
            Some(offer) => self.on_offer(net, from, offer),
            None if net.roles(from).is_some() => MessageAcceptance::Accept,
            None => MessageAcceptance::Ignore,
        }
    }

    pub(super) fn on_offer(
        &mut self,
        net: &mut Connections,
        from: PeerId,
        message: Vec<u8>,
    ) -> MessageAcceptance {
        if !net.roles(from).is_some_and(|roles| roles.include(Roles::SUBMITTER)) {
            return MessageAcceptance::Ignore;
        }
        if message.len() > Topic::Offers.bytes_max() {
            return MessageAcceptance::Reject;
        }

        net.emit(NetworkEvent::Gossip { from, topic: Topic::Offers, message });
        MessageAcceptance::Accept
    }

    fn on_revocation(
        &mut self,
        net: &mut Connections,
        bytes: &[u8],
        heard: &mut Option<Heard>,
    ) -> MessageAcceptance {
        let Ok(revocation) = Revocation::decode(bytes) else { return MessageAcceptance::Reject };
        if revocation.verify(net.mesh(), now_s(), &Ed25519).is_err() {
            return MessageAcceptance::Reject;
        }
        if net.membership().learn_revocation(&revocation) {
            *heard = Some(Heard::Revocation(Box::new(revocation)));
        }
        MessageAcceptance::Accept
    }

    /// Returns the description of this node, with the last offer that a member may see.
    pub(super) fn introduction_for(&self, net: &Connections, peer: PeerId) -> Option<RosterNote> {
        let is_trusted = net.roles(peer).is_some() && !net.is_volunteer(peer);
        let offer = if is_trusted { &self.last_offer } else { &self.last_public_offer };
        self.profile.clone().map(|profile| RosterNote::Introduction(profile, offer.clone()))
    }
}
