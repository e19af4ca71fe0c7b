//! Publishes gossip, and decides which messages of others are accepted and passed on.

use libp2p::gossipsub::{self, MessageAcceptance};
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::card::Announcement;

use super::super::identity::from_libp2p;
use super::super::membership::now_s;
use super::super::{NetworkEvent, Topic};
use super::behaviour::Subject;
use super::event_loop::SwarmLoop;

/// Number of queued events above which gossip is dropped, so that incoming streams have space.
const GOSSIP_WAITING: usize = limits::NETWORK_EVENTS / 2;

/// Time that a node waits before it dials a member that has announced itself. That member is
/// dialling too, and they would get two connections.
const ANNOUNCED_PATIENCE: Span = Span::from_s(2);

impl SwarmLoop {
    pub(super) fn publish(&mut self, topic: Topic, message: Vec<u8>) {
        if topic == Topic::Offers {
            self.last_offer = Some(message.clone());
            self.announce(Some(message.clone()));
            let has_old_neighbour = self.connected.values().any(|it| it.is_upgraded != Some(true));
            if !has_old_neighbour && !self.directory.has_cardless_member() {
                return;
            }
        }
        self.send_gossip(Subject::Plain(topic), message);
    }

    /// Signs a new card if this node needs one, or if `is_forced`, and announces it.
    pub(super) fn update_card(&mut self, is_forced: bool) {
        let (addresses, profile) = (self.own_addresses(), self.profile.clone());
        self.is_unannounced |= self.directory.update_own_card(addresses, profile, is_forced);
        self.announce_card();
    }

    /// Announces a new card, if there is a neighbour to pass it on.
    pub(super) fn announce_card(&mut self) {
        if self.is_unannounced {
            let is_guest =
                self.directory.own_card().is_some_and(|it| it.certificate.member.grant.is_guest());
            self.is_unannounced = !is_guest && !self.announce(None);
        }
    }

    /// Gossips this node's card, with an offer or alone. Returns true if it was sent.
    fn announce(&mut self, offer: Option<Vec<u8>>) -> bool {
        let announcement = self.directory.own_card().map(|card| Announcement { card, offer });
        let bytes = announcement.and_then(|it| it.encode().ok());
        bytes.is_some_and(|bytes| self.send_gossip(Subject::Announcements, bytes))
    }

    fn send_gossip(&mut self, subject: Subject, message: Vec<u8>) -> bool {
        let name = subject.name(self.parts.mesh);
        let gossip = &mut self.parts.swarm.behaviour_mut().gossip;
        // Gossip depends on the members that forward it.
        let forwarders: Vec<PeerId> =
            gossip.mesh_peers(&name.hash()).filter_map(from_libp2p).collect();
        let published = gossip.publish(name, message);
        forwarders.into_iter().for_each(|peer| self.on_used(peer));
        published.inspect_err(|error| tracing::debug!("cannot publish gossip: {error}")).is_ok()
    }

    pub(super) fn on_gossip(&mut self, message: gossipsub::Message) -> MessageAcceptance {
        let subject = Subject::of(self.parts.mesh, &message.topic);
        let author = message.source.as_ref().and_then(from_libp2p);
        let Some((subject, from)) = subject.zip(author) else { return MessageAcceptance::Reject };
        match subject {
            // It would break the streams to nodes of release 0.1.0.
            Subject::Plain(topic) if message.data.len() > topic.bytes_max() => {
                MessageAcceptance::Reject
            }
            Subject::Announcements => self.on_announcement(from, &message.data),
            Subject::Plain(Topic::Offers) => self.on_offer(from, message.data),
            // The author may be a member that this node does not know yet.
            Subject::Plain(_) if self.roles(from).is_none() => MessageAcceptance::Ignore,
            Subject::Plain(Topic::Revocations) => self.on_revocation(&message.data),
            Subject::Plain(Topic::PublicOffers) => MessageAcceptance::Reject,
        }
    }

    fn on_announcement(&mut self, from: PeerId, bytes: &[u8]) -> MessageAcceptance {
        let announcement = Announcement::decode(bytes).ok();
        let Some(Announcement { mut card, offer }) =
            announcement.filter(|it| it.card.certificate.peer() == from)
        else {
            return MessageAcceptance::Reject;
        };
        card.seen_s = now_s();
        // The clocks may differ, so an invalid certificate is no fault of the neighbour.
        let Ok(is_news) = self.directory.learn_card(card, false) else {
            return MessageAcceptance::Ignore;
        };
        if is_news {
            self.on_news_of(&[from], self.now() + ANNOUNCED_PATIENCE);
        }
        match offer {
            Some(offer) => self.on_offer(from, offer),
            None if self.roles(from).is_some() => MessageAcceptance::Accept,
            None => MessageAcceptance::Ignore,
        }
    }

    pub(super) fn on_offer(&mut self, from: PeerId, message: Vec<u8>) -> MessageAcceptance {
        if !self.roles(from).is_some_and(|roles| roles.include(Roles::SUBMITTER)) {
            return MessageAcceptance::Ignore;
        }
        if message.len() > Topic::Offers.bytes_max() {
            return MessageAcceptance::Reject;
        }
        if self.outbox.len() < GOSSIP_WAITING {
            self.outbox.push_back(NetworkEvent::Gossip { from, topic: Topic::Offers, message });
        }
        MessageAcceptance::Accept
    }

    pub(super) fn roles(&self, peer: PeerId) -> Option<Roles> {
        self.parts.membership.lock().roles(peer, now_s())
    }
}
