//! Shares the standing of volunteers among the trusted members that submit work.
//!
//! A node sends its [`Testimony`] to each such member that connects, and to all of them when it changes. It includes
//! what the node has adopted, so that the standing reaches members that are never connected to its source.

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
use mesh_protocol::wire::standing::Testimony;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use crate::leasing::Leasing;

/// Maximum number of testimonies that are received at once: from one member, and from all.
const RECEIVED_MAX: (usize, usize) = (2, 64);

/// Sends and receives the testimonies of one node. Clones share their state.
#[derive(Clone)]
pub struct Testimonies {
    swarm: SwarmHandle,
    network: Arc<dyn Network>,
    receiving: ServedStreams,
    own: watch::Receiver<Testimony>,
}

impl Testimonies {
    /// Starts to share the testimony that the returned sender sets, until that is dropped.
    pub fn start(
        swarm: SwarmHandle,
        network: Arc<dyn Network>,
    ) -> (Self, watch::Sender<Testimony>) {
        let (sender, own) = watch::channel(Testimony::default());
        let receiving = ServedStreams::new(RECEIVED_MAX.0, RECEIVED_MAX.1);
        let testimonies = Self { swarm, network, receiving, own };
        tokio::spawn(testimonies.clone().share_changes());
        (testimonies, sender)
    }

    async fn share_changes(mut self) {
        while self.own.changed().await.is_ok() {
            let members = self.swarm.peers().await;
            members.iter().filter(|it| it.is_connected).for_each(|it| self.send(it.peer));
            tokio::time::sleep(limits::TESTIMONY_INTERVAL.into()).await;
        }
    }

    /// Sends the testimony to one member, if it has any use for it.
    pub fn send(&self, peer: PeerId) {
        let submits = |peer| self.swarm.has_roles(peer, Roles::SUBMITTER);
        let testimony = self.own.borrow().clone();
        if testimony == Testimony::default() || !submits(peer) || !submits(self.swarm.own()) {
            return;
        }
        let network = Arc::clone(&self.network);
        tokio::spawn(async move {
            if let Err(error) = deliver(&*network, peer, &testimony).await {
                tracing::debug!(%peer, %error, "cannot share the standing of the volunteers");
            }
        });
    }

    /// Reads the testimony of a member. Like a conviction, it counts only if the member may submit work.
    pub fn receive(&self, peer: PeerId, mut stream: BoxStream, leasing: &Leasing) {
        let may_testify = self.swarm.has_roles(peer, Roles::SUBMITTER);
        let Some(slot) = self.receiving.acquire(peer).filter(|_| may_testify) else { return };
        let leasing = leasing.clone();
        tokio::spawn(async move {
            let read = frame::read(&mut stream, limits::TESTIMONY_BYTES, limits::CLAIM_TIMEOUT);
            let bytes = read.await.ok().flatten();
            if let Some(testimony) = bytes.and_then(|it| Testimony::decode(&it).ok()) {
                leasing.adopt(peer, testimony).await;
            }
            drop(slot);
        });
    }
}

async fn deliver(network: &dyn Network, peer: PeerId, testimony: &Testimony) -> io::Result<()> {
    let message = testimony.encode().map_err(io::Error::other)?;
    let mut stream = network.open(peer, Service::Standing).await.map_err(io::Error::other)?;
    frame::send(&mut stream, &message, limits::CLAIM_TIMEOUT).await?;
    stream.shutdown().await?;
    // A stream that is dropped before the other end has closed it may be reset.
    tokio::time::timeout(limits::CLAIM_TIMEOUT.into(), stream.read(&mut [0])).await?.map(drop)
}
