//! Publishes gossip, and decides which messages of others are accepted and passed on.

use libp2p::gossipsub::{self, MessageAcceptance};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Roles;

use super::super::identity::from_libp2p;
use super::super::membership::now_s;
use super::super::{NetworkEvent, Topic};
use super::behaviour::{name, topic};
use super::event_loop::SwarmLoop;

/// Number of queued events above which gossip is dropped, so that incoming streams have space.
const GOSSIP_WAITING: usize = limits::NETWORK_EVENTS / 2;

impl SwarmLoop {
    pub(super) fn publish(&mut self, topic: Topic, message: Vec<u8>) {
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

    pub(super) fn on_gossip(&mut self, message: gossipsub::Message) -> MessageAcceptance {
        let topic = topic(self.parts.mesh, &message.topic);
        let author = message.source.as_ref().and_then(from_libp2p);
        let Some((topic, from)) = topic.zip(author) else { return MessageAcceptance::Reject };
        self.on_message(from, topic, message.data)
    }

    pub(super) fn on_message(
        &mut self,
        from: PeerId,
        topic: Topic,
        message: Vec<u8>,
    ) -> MessageAcceptance {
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
}
