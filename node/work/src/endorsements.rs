//! Shares the reputation of volunteers among the trusted members that submit work.
//!
//! A node sends its [`Endorsement`] to each such member that connects, and to all of them when it changes. It includes
//! what the node has adopted, so that the reputation reaches members that are never connected to its source.

use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::served_streams::ServedStreams;
use mesh_node_net::swarm::SwarmHandle;
use mesh_node_net::{BoxStream, Network, Service};
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::reputation::Endorsement;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use crate::leasing::Leasing;

/// Maximum number of endorsements that are received at once: from one member, and from all.
const RECEIVED_MAX: (usize, usize) = (2, 64);

/// Sends and receives the endorsements of one node. Clones share their state.
#[derive(Clone)]
pub struct Endorsements {
    swarm: SwarmHandle,
    network: Arc<dyn Network>,
    receiving: ServedStreams,
    own: watch::Receiver<Endorsement>,
}

impl Endorsements {
    /// Starts to share the endorsement that the returned sender sets, until that is dropped.
    pub fn start(
        swarm: SwarmHandle,
        network: Arc<dyn Network>,
    ) -> (Self, watch::Sender<Endorsement>) {
        let (sender, own) = watch::channel(Endorsement::default());
        let receiving = ServedStreams::new(RECEIVED_MAX.0, RECEIVED_MAX.1);
        let endorsements = Self { swarm, network, receiving, own };
        tokio::spawn(endorsements.clone().share_changes());
        (endorsements, sender)
    }

    async fn share_changes(mut self) {
        while self.own.changed().await.is_ok() {
            let members = self.swarm.peers().await;
            members.iter().filter(|it| it.is_connected).for_each(|it| self.send(it.peer));
            tokio::time::sleep(limits::ENDORSEMENT_INTERVAL.into()).await;
        }
    }

    /// Sends the endorsement to one member, if it has any use for it.
    pub fn send(&self, peer: PeerId) {
        let submits = |peer| self.swarm.has_roles(peer, Roles::SUBMITTER);
        let endorsement = self.own.borrow().clone();
        if endorsement == Endorsement::default() || !submits(peer) || !submits(self.swarm.own()) {
            return;
        }
        let network = Arc::clone(&self.network);
        tokio::spawn(async move {
            if let Err(error) = deliver(&*network, peer, &endorsement).await {
                tracing::debug!(%peer, %error, "cannot share the reputation of the volunteers");
            }
        });
    }

    /// Reads the endorsement of a member. Like a conviction, it counts only if the member may submit work.
    pub fn receive(&self, peer: PeerId, mut stream: BoxStream, leasing: &Leasing) {
        let may_testify = self.swarm.has_roles(peer, Roles::SUBMITTER);
        let Some(slot) = self.receiving.acquire(peer).filter(|_| may_testify) else { return };
        let leasing = leasing.clone();
        tokio::spawn(async move {
            let read = frame::read(&mut stream, limits::ENDORSEMENT_BYTES, limits::CLAIM_TIMEOUT);
            let bytes = read.await.ok().flatten();
            if let Some(endorsement) = bytes.and_then(|it| Endorsement::decode(&it).ok()) {
                leasing.adopt(peer, endorsement).await;
            }
            drop(slot);
        });
    }
}

async fn deliver(network: &dyn Network, peer: PeerId, endorsement: &Endorsement) -> io::Result<()> {
    let message = endorsement.encode().map_err(io::Error::other)?;
    let mut stream = network.open(peer, Service::Reputation).await.map_err(io::Error::other)?;
    frame::send(&mut stream, &message, limits::CLAIM_TIMEOUT).await?;
    stream.shutdown().await?;
    // A stream that is dropped before the other end has closed it may be reset.
    tokio::time::timeout(limits::CLAIM_TIMEOUT.into(), stream.read(&mut [0])).await?.map(drop)
}
