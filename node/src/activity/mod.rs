//! The activity of the pool, for `mesh top` and `mesh dashboard`.
//!
//! Goals: a node that nobody watches does nothing; any number of watchers cost scheduling two bounded lists a second;
//! a slow watcher skips snapshots, and nothing queues for it; commands stay on the machines that run them; a volunteer
//! neither sends nor receives a report. Non-goal: a history. Each snapshot replaces the last one.
//!
//! ```text
//!   leasing ──status──▶ sampler ──latest report────▶ members that follow this node
//!   followed members ──reports──▶ │ ──latest snapshot──▶ subscriptions of this home's commands
//! ```

mod followed;
mod newcomers;
mod own_report;
mod snapshot;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::pool::Marks;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::activity::Report;
use tokio::sync::{Notify, watch};

use self::followed::Followed;
use self::newcomers::Newcomers;
use self::own_report::OwnReport;
pub use self::snapshot::{CreditRow, MemberRow, Pool, RequesterRow, StepRow};
use crate::control::MemberInfo;
use crate::frame;
use crate::net::served_streams::ServedStreams;
use crate::net::{BoxStream, Network};
use crate::node::Node;

/// Maximum number of commands that watch one node.
const SUBSCRIPTIONS_MAX: usize = 32;

/// Function that returns a short text for a thunk.
pub type Describe = fn(ThunkName, &Thunk) -> String;

/// Handle on the latest report and snapshot; clones share them. Both are `None` while nobody watches.
#[derive(Clone)]
pub(crate) struct Activity(Arc<Shared>);

struct Shared {
    network: Arc<dyn Network>,
    report: watch::Sender<Option<Report>>,
    snapshot: watch::Sender<Option<Arc<str>>>,
    /// Wakes the sampler when a watcher arrives.
    demand: Notify,
    followers: ServedStreams,
    newcomers: Newcomers,
}

/// Receiver of the latest [`Pool`], as JSON.
pub(crate) struct Snapshots(watch::Receiver<Option<Arc<str>>>);

impl Snapshots {
    pub(crate) fn latest(&mut self) -> Option<Arc<str>> {
        self.0.borrow_and_update().clone()
    }

    pub(crate) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.0.changed().await
    }
}

impl Activity {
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

/// Samples a node while commands or members watch it, until the future is dropped.
pub(crate) async fn sample_on_demand(node: Node, describe: Describe) {
    let shared = &node.activity().0;
    loop {
        shared.demand.notified().await;
        let (mut own, mut marks) = (OwnReport::default(), Marks::new(node.swarm().own()));
        let mut followed = Followed::new(Arc::clone(&shared.network));
        while shared.report.receiver_count() + shared.snapshot.receiver_count() > 0 {
            let report = own.sample(&node).await;
            publish(&shared.report, Some(report.clone()));
            let is_subscribed = shared.snapshot.receiver_count() > 0;
            let json = if is_subscribed {
                let pool = Pool::of(&node, report, (&mut followed, &mut marks), describe).await;
                serde_json::to_string(&pool).ok().map(Arc::from)
            } else {
                followed.follow(&[]).await;
                None
            };
            publish(&shared.snapshot, json);
            tokio::time::sleep(limits::ACTIVITY_SAMPLE.into()).await;
        }
        publish(&shared.report, None);
        publish(&shared.snapshot, None);
    }
}

/// Replaces the value of a channel, and wakes its receivers only if it has changed.
fn publish<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
