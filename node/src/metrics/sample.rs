//! Samples: the state of a node at one moment.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_node_work::histogram::Durations;
use mesh_protocol::wire::cache_use::CacheUse;
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::net::swarm::MembershipDetails;
use crate::node::Node;
use crate::status::NodeStatus;

/// Minimum interval between two measurements of the store, because each one visits all objects.
const MEASURE_EVERY: Duration = Duration::from_secs(60);

/// The status of a node, with the measurements that only its metrics need.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) status: NodeStatus,
    pub(super) start_s: f64,
    /// Numbers of the other members, and of the connected ones.
    pub(super) members: [usize; 2],
    pub(super) membership: MembershipDetails,
    pub(super) durations: Durations,
    /// Number and total size of the objects; `None` if not measured yet.
    pub(super) store: Option<(u64, u64)>,
    /// Use of the cache by the team, measured with the store.
    pub(super) team: Option<CacheUse>,
}

/// Takes samples of a node. Clones share the measurements of its store.
#[derive(Clone)]
pub(super) struct Sampler {
    node: Node,
    start_s: f64,
    store: Arc<Mutex<Measured>>,
}

#[derive(Default)]
struct Measured {
    last: Option<(u64, u64)>,
    team: Option<CacheUse>,
    /// Start of the last measurement. A failed one is not repeated sooner.
    since: Option<Instant>,
}

impl Sampler {
    pub(super) fn new(node: Node) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { node, start_s: since.as_secs_f64(), store: Arc::default() }
    }

    pub(super) async fn sample(&self) -> Sample {
        let node = &self.node;
        let members = node.swarm().peers().await;
        let store = self.measure().await;
        let team = self.store.lock().team.clone();
        Sample {
            status: NodeStatus::of(node).await,
            start_s: self.start_s,
            members: [members.len(), members.iter().filter(|it| it.is_connected).count()],
            membership: node.swarm().details().await,
            durations: node.leasing().status().await.durations,
            store,
            team,
        }
    }

    /// Returns the last measurement of the store. The first caller after the interval waits for a
    /// new one.
    async fn measure(&self) -> Option<(u64, u64)> {
        let is_due = {
            let mut measured = self.store.lock();
            let is_due = measured.since.is_none_or(|since| since.elapsed() >= MEASURE_EVERY);
            if is_due {
                measured.since = Some(Instant::now());
            }
            is_due
        };
        if is_due {
            let (store, sampler) = (self.node.store().clone(), self.clone());
            // The measurement ends by itself, even if the caller stops waiting.
            let measuring = tokio::task::spawn_blocking(move || sampler.keep(&store));
            let team = self.node.cache().cache_use().await;
            self.store.lock().team = Some(team);
            let _ = measuring.await;
        }
        self.store.lock().last
    }

    fn keep(&self, store: &Store) {
        match store.health().stats() {
            Ok(stats) => {
                self.store.lock().last =
                    Some((stats.blobs, stats.blob_bytes + stats.derived_bytes));
            }
            Err(error) => tracing::warn!(%error, "cannot measure the store"),
        }
    }
}
