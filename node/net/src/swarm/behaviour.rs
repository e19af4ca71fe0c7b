//! Protocols on admitted connections: streams, gossip and routing; and the search for members on
//! the local network.

use std::collections::HashSet;
use std::time::Duration;

use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::gossipsub::{
    self, IdentTopic, MessageAuthenticity, TopicHash, ValidationMode, WhitelistSubscriptionFilter,
};
use libp2p::identity::Keypair;
use libp2p::kad::store::MemoryStore;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{PeerId, StreamProtocol, kad, mdns};
use mesh_protocol::limits;
use mesh_protocol::wire::admission::MeshId;

use super::super::interfaces;
use super::super::streams::Streams;
use super::relaying::Circuits;
use super::trusted_only::TrustedOnly;
use super::{StartError, SwarmConfig};
use crate::membership::SharedMembership;

/// Gossipsub, restricted to our topics.
pub(super) type Gossipsub =
    gossipsub::Behaviour<gossipsub::IdentityTransform, WhitelistSubscriptionFilter>;

/// Kademlia, used only as a routing table. The team cache keeps the records.
pub(super) type Kademlia = kad::Behaviour<MemoryStore>;

/// Maximum number of message ids in one IHAVE or IWANT. An id takes 73 bytes, and all have to fit into one message.
const GOSSIP_IDS: usize = 60;

/// Time after which a query for the closest members ends with its results so far.
const QUERY_PATIENCE: Duration = Duration::from_secs(5);

/// Maximum number of connections to one peer. Two nodes that dial each other at the same time have
/// two, and as many again when circuits become direct connections.
const CONNECTIONS_PER_PEER: u32 = 6;

/// A topic of gossipsub.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// Revocations, which only those accept who know their author.
    Revocations,
    /// [`mesh_protocol::wire::card::Announcement`].
    Announcements,
}

const SUBJECTS: [(Subject, &str); 2] =
    [(Subject::Revocations, "revocations"), (Subject::Announcements, "announcements")];

#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    limits: connection_limits::Behaviour,
    pub(super) streams: Streams,
    pub(super) gossip: TrustedOnly<Gossipsub>,
    pub(super) kad: TrustedOnly<Kademlia>,
    pub(super) circuits: Circuits,
    mdns: Toggle<mdns::tokio::Behaviour>,
}

impl Behaviour {
    pub(super) fn new(
        keypair: &Keypair,
        membership: &SharedMembership,
        config: &SwarmConfig,
        circuits: Circuits,
    ) -> Result<Self, StartError> {
        let mesh = membership.lock().mesh();
        let limits = ConnectionLimits::default()
            .with_max_pending_incoming(Some(2 * limits::ADMISSIONS as u32))
            .with_max_established_per_peer(Some(CONNECTIONS_PER_PEER))
            .with_max_established(Some(limits::CONNECTIONS));
        let mdns = match config.mdns && interfaces::can_be_watched() {
            true => Some(mdns(keypair.public().to_peer_id())?),
            false => None,
        };
        Ok(Self {
            limits: connection_limits::Behaviour::new(limits),
            streams: Streams::new(mesh, config.patience),
            gossip: TrustedOnly::new(gossip(keypair, mesh, config)?, membership),
            kad: TrustedOnly::new(kad(keypair.public().to_peer_id(), mesh)?, membership),
            circuits,
            mdns: mdns.into(),
        })
    }
}

fn mdns(own: PeerId) -> Result<mdns::tokio::Behaviour, StartError> {
    mdns::tokio::Behaviour::new(mdns::Config::default(), own).map_err(StartError::Mdns)
}

fn kad(own: PeerId, mesh: MeshId) -> Result<Kademlia, StartError> {
    let name = StreamProtocol::try_from_owned(format!("/mesh/{mesh}/kad"))
        .map_err(|error| StartError::Routing(error.to_string()))?;
    let mut config = kad::Config::new(name);
    config
        .set_query_timeout(QUERY_PATIENCE)
        .set_record_filtering(kad::StoreInserts::FilterBoth)
        .set_publication_interval(None)
        .set_replication_interval(None)
        .set_provider_publication_interval(None)
        // Rosters fill the table.
        .set_kbucket_inserts(kad::BucketInserts::Manual)
        .set_periodic_bootstrap_interval(None);
    let mut kad = Kademlia::with_config(own, MemoryStore::new(own), config);
    // Without this, Kademlia waits until another node confirms that this one is reachable, which
    // never happens on a local network.
    kad.set_mode(Some(kad::Mode::Server));
    Ok(kad)
}

fn gossip(keypair: &Keypair, mesh: MeshId, config: &SwarmConfig) -> Result<Gossipsub, StartError> {
    let settings = gossipsub::ConfigBuilder::default()
        .protocol_id_prefix(format!("/mesh/{mesh}/gossip"))
        .validation_mode(ValidationMode::Strict)
        // The event loop decides which messages are accepted: those of known members.
        .validate_messages()
        .max_control_messages_sent(GOSSIP_IDS)
        .heartbeat_interval(config.gossip_heartbeat.into())
        .build()
        .map_err(|error| StartError::Gossip(error.to_string()))?;
    let topics: Vec<IdentTopic> = SUBJECTS.iter().map(|(subject, _)| subject.name(mesh)).collect();
    let allowed: HashSet<TopicHash> = topics.iter().map(|topic| topic.hash()).collect();
    let mut gossip = Gossipsub::new_with_subscription_filter(
        MessageAuthenticity::Signed(keypair.clone()),
        settings,
        WhitelistSubscriptionFilter(allowed),
    )
    .map_err(|error| StartError::Gossip(error.to_owned()))?;
    for topic in topics {
        gossip.subscribe(&topic).map_err(|error| StartError::Gossip(error.to_string()))?;
    }
    Ok(gossip)
}

impl Subject {
    pub(super) fn name(self, mesh: MeshId) -> IdentTopic {
        let name = SUBJECTS.iter().find(|(it, _)| *it == self).map_or("", |(_, name)| name);
        IdentTopic::new(format!("/mesh/{mesh}/{name}"))
    }

    /// Returns the subject with this name.
    pub(super) fn of(mesh: MeshId, hash: &TopicHash) -> Option<Self> {
        SUBJECTS.into_iter().map(|(subject, _)| subject).find(|it| it.name(mesh).hash() == *hash)
    }
}
