//! The commands and members that watch this node, and the members that it follows for them.

pub(crate) mod followed;
mod newcomers;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_node_net::served_streams::ServedStreams;
use mesh_node_net::swarm::MemberInfo;
use mesh_node_net::{BoxStream, Network, frame};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::activity::Report;
use tokio::sync::{Notify, watch};

use self::newcomers::Newcomers;

/// Maximum number of commands that watch one node.
const SUBSCRIPTIONS_MAX: usize = 32;

/// Handle on the latest report and snapshot; clones share them. Both are `None` while nobody watches.
#[derive(Clone)]
pub(crate) struct Watchers(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) report: watch::Sender<Option<Report>>,
    pub(crate) snapshot: watch::Sender<Option<Arc<str>>>,
    /// Wakes the sampler when a watcher arrives.
    pub(crate) demand: Notify,
    followers: ServedStreams,
    newcomers: Newcomers,
}

/// Receiver of the latest [`Pool`](crate::activity::Pool), as JSON.
pub(crate) struct Snapshots(watch::Receiver<Option<Arc<str>>>);

impl Snapshots {
    pub(crate) fn latest(&mut self) -> Option<Arc<str>> {
        self.0.borrow_and_update().clone()
    }

    pub(crate) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.0.changed().await
    }
}

impl Watchers {
    pub(crate) fn new(network: Arc<dyn Network>) -> Self {
        Self(Arc::new(Shared {
            network,
            report: watch::Sender::default(),
            snapshot: watch::Sender::default(),
            demand: Notify::new(),
            // A follower's new stream may arrive before its last one is seen to be closed.
            followers: ServedStreams::new(4, limits::ACTIVITY_FOLLOWERS),
            newcomers: Newcomers::default(),
        }))
    }

    /// Subscribes to the snapshots; `None` if there are too many subscriptions.
    pub(crate) fn subscribe(&self) -> Option<Snapshots> {
        let has_room = self.0.snapshot.receiver_count() < SUBSCRIPTIONS_MAX;
        let snapshots = has_room.then(|| Snapshots(self.0.snapshot.subscribe()));
        self.0.demand.notify_one();
        snapshots
    }

    /// Returns the slots that workers without a claim report.
    pub(crate) async fn slots_of(&self, workers: Vec<MemberInfo>) -> BTreeMap<PeerId, u32> {
        self.0.newcomers.slots(&self.0.network, workers).await
    }

    /// Serves the stream of a member that follows this node.
    pub(crate) fn serve_follower(&self, peer: PeerId, stream: BoxStream) {
        let Some(slot) = self.0.followers.acquire(peer) else { return };
        let reports = self.0.report.subscribe();
        self.0.demand.notify_one();
        tokio::spawn(async move {
            if let Err(error) = send_reports(stream, reports).await {
                tracing::debug!(%peer, %error, "a member no longer follows this node");
            }
            drop(slot);
        });
    }
}

async fn send_reports(
    mut stream: BoxStream,
    mut reports: watch::Receiver<Option<Report>>,
) -> io::Result<()> {
    let mut last = None;
    while frame::read(&mut stream, 0, limits::ACTIVITY_REPEAT).await?.is_some() {
        let changed = async { reports.wait_for(|it| *it != last).await.is_ok() };
        tokio::select! {
            _ = tokio::time::timeout(limits::ACTIVITY_REPEAT.into(), changed) => {}
            // Before the report, a follower can only close the stream.
            _ = tokio::io::AsyncReadExt::read_u8(&mut stream) => break,
        }
        last = reports.borrow().clone();
        let Some(report) = &last else { break };
        let bytes = report.encode().map_err(io::Error::other)?;
        frame::send(&mut stream, &bytes, limits::LINK_PATIENCE).await?;
    }
    Ok(())
}
