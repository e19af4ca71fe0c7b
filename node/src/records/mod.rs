//! Records: publishes this node's objects and reductions, stores records of other members, and
//! looks records up.
//!
//! Goals: nothing waits for publication, and records that exceed the queue are dropped; a look-up
//! does not delay the run of its thunk; a build receives a reduction only if a member signed it and
//! its outputs have been fetched and verified. Non-goals: proving that a reduction is correct (its
//! publisher claims that, and the reduction names its executor), and moving objects
//! ([`crate::transfer`] does).
//!
//! ```text
//!   publish_* ─▶ ┌───────────────┐ ─▶ own_records: signed ─▶ client: streams to other members
//!   look-ups  ─▶ │ the one task: │ ◀── verified answers
//!                │ select, apply │ ─▶ neighbours: closest members
//!                └───────────────┘
//!   streams of others ─▶ serve ─▶ stored records, and this node's own store
//! ```
//!
//! A node also answers queries about its own objects and reductions that it has not published yet, and keeps
//! [`copies`].

mod client;
pub(crate) mod copies;
mod event_loop;
mod fetch;
mod known;
mod neighbours;
mod own_records;
mod results;
mod search;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::publish::PublishCounters;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::records::{MemberRegistry, RecordKey};
use mesh_store::record_store::{RecordLimits, RecordStore};
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

pub use self::copies::{
    COPIES_FILE, CopyCounts, Imports, STATISTICS_BYTES, STATISTICS_FILE, forget_with_users,
    has_copies_of_others,
};
pub use self::fetch::FetchedReduction;
pub(crate) use self::known::Acceptance;
use self::known::Known;
pub use self::neighbours::{MembersAndKademlia, SwarmRegistry};
use crate::leasing::Signer;
use crate::net::membership::now_s;
use crate::net::served_streams::ServedStreams;
use crate::net::{BoxStream, Network, Service};
use crate::transfer::Transfers;

/// Maximum number of queued requests. Further publications are dropped.
const REQUESTS_MAX: usize = 1024;

/// Future returned by [`Neighbours::closest`].
pub type ClosestFuture<'a> = Pin<Box<dyn Future<Output = Closest> + Send + 'a>>;

/// Finds the members closest to a key.
pub trait Neighbours: Send + Sync {
    /// Returns the closest reachable members except this node, or none if the query fails. Must
    /// have a timeout of its own.
    fn closest(&self, target: Target) -> ClosestFuture<'_>;

    /// Like [`Self::closest`], but without waiting for other members, some of which may be absent.
    fn closest_known(&self, target: Target) -> ClosestFuture<'_> {
        self.closest(target)
    }
}

/// Components of [`Records`].
pub struct RecordsParts {
    /// Objects and reductions of this node.
    pub store: Store,
    /// Records of other members.
    pub kept: RecordStore,
    /// Network of the members.
    pub network: Arc<dyn Network>,
    /// Finds the members closest to a key.
    pub neighbours: Arc<dyn Neighbours>,
    /// Fetches the outputs of reductions.
    pub transfers: Transfers,
    /// Signs records of this node.
    pub signer: Arc<dyn Signer>,
    /// Verifies members and their signatures.
    pub registry: Arc<dyn MemberRegistry + Send + Sync>,
    /// Seed that differs between nodes.
    pub seed: u64,
}

/// Default limits for stored records of other members.
pub const KEPT: RecordLimits = RecordLimits {
    records: limits::RECORDS_KEPT,
    bytes: limits::RECORDS_KEPT_BYTES,
    publisher_records: limits::RECORDS_KEPT_PER_PUBLISHER,
    publisher_bytes: limits::RECORDS_KEPT_PER_PUBLISHER_BYTES,
    key_publishers: limits::PROVIDERS,
    record_bytes: limits::RECORD_BYTES as usize,
};

/// Opens the record store in a node's home.
pub fn open_kept(home: &Path) -> Result<RecordStore, StoreError> {
    RecordStore::open(&home.join(KEPT_FILE), KEPT, now_s())
}

/// File in a home with the records that its node keeps for others.
pub const KEPT_FILE: &str = "records";

/// Handle for records; clones share everything. Dropping the last one stops publishing and serving.
#[derive(Clone)]
pub struct Records {
    requests: mpsc::Sender<Request>,
    shared: Arc<RecordsState>,
}

/// Components that several tasks share.
struct RecordsState {
    store: Store,
    kept: Mutex<RecordStore>,
    transfers: Transfers,
    signer: Arc<dyn Signer>,
    registry: Arc<dyn MemberRegistry + Send + Sync>,
    own: PeerId,
    connected: Mutex<BTreeSet<PeerId>>,
    /// Members that disconnected.
    disconnected: Mutex<BTreeSet<PeerId>>,
    /// Members that have not answered a query in time. Look-ups do not wait for them.
    silent: Mutex<BTreeSet<PeerId>>,
    client: client::RecordsClient,
    /// Set in a whole node.
    copies: OnceLock<Arc<copies::Copies>>,
    neighbours: Arc<dyn Neighbours>,
    served_streams: ServedStreams,
    /// Weak, so that the task ends with the last handle.
    requests: mpsc::WeakSender<Request>,
}

/// Request to the task.
enum Request {
    Publish(Vec<RecordKey>),
    /// With peers, the search also asks those, and waits for all answers.
    LookUp(RecordKey, Option<Vec<PeerId>>, oneshot::Sender<Vec<Known>>),
    Keepers(Vec<PeerId>),
    AskedBy(PeerId),
    Joined(usize),
    Counts(oneshot::Sender<PublishCounters>),
}

impl Records {
    /// Starts the task on the current tokio runtime.
    pub fn start(parts: RecordsParts) -> Self {
        let own = parts.network.own();
        let (request_sender, requests) = mpsc::channel(REQUESTS_MAX);
        let shared = Arc::new(RecordsState {
            store: parts.store,
            kept: Mutex::new(parts.kept),
            transfers: parts.transfers,
            signer: parts.signer,
            registry: parts.registry,
            own,
            connected: Mutex::default(),
            disconnected: Mutex::default(),
            silent: Mutex::default(),
            client: client::RecordsClient::new(parts.network, Service::Records),
            copies: OnceLock::new(),
            neighbours: parts.neighbours,
            served_streams: ServedStreams::new(
                limits::RECORDS_SERVED_PER_PEER,
                limits::RECORDS_SERVED,
            ),
            requests: request_sender.downgrade(),
        });
        let event_loop = event_loop::RecordsLoop::new(Arc::clone(&shared), parts.seed);
        tokio::spawn(event_loop.serve(requests));
        Self { requests: request_sender, shared }
    }

    /// Publishes in the background that this node has these objects.
    pub fn publish_objects(&self, names: impl IntoIterator<Item = Digest>) {
        self.publish(own_records::providers(names.into_iter()).collect());
    }

    /// Like [`Self::publish_objects`], but waits for space in the queue: a person who puts an
    /// object into the store expects other members to find it.
    pub async fn publish_put(&self, names: Vec<Digest>) {
        self.publish_all(own_records::providers(names.into_iter()).collect()).await;
    }

    /// Publishes in the background that this node has an object.
    pub fn publish_provider(&self, name: ValueName) {
        self.publish(own_records::providers(std::iter::once(name.digest())).collect());
    }

    /// Publishes a reduction in the background, and that this node has its outputs.
    pub fn publish_reduction(&self, reduction: &Reduction) {
        if self.shared.store.readers_of(reduction).is_some() {
            self.publish(own_records::keys(&self.shared.store, reduction));
        }
    }

    /// Publishes the objects that people put into the store, and the memo's latest reductions.
    pub async fn publish_store(&self) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let listed =
            tokio::task::spawn_blocking(move || own_records::all_keys(&shared.store)).await;
        let Ok(keys) = listed else { return Ok(()) };
        self.publish_all(keys?).await;
        Ok(())
    }

    async fn publish_all(&self, keys: Vec<RecordKey>) {
        for some in keys.chunks(limits::RECORDS_SWEEP) {
            if self.requests.send(Request::Publish(some.to_vec())).await.is_err() {
                break;
            }
        }
    }

    fn publish(&self, keys: Vec<RecordKey>) {
        if !keys.is_empty() && self.requests.try_send(Request::Publish(keys)).is_err() {
            tracing::debug!("the queue is full: dropping records to publish");
        }
    }

    /// Serves a member's stream: stores its records and answers its queries. Closes streams in
    /// excess of [`limits::RECORDS_SERVED_PER_PEER`].
    pub fn serve(&self, peer: PeerId, stream: BoxStream) {
        serve::accept(&self.shared, peer, stream);
    }

    /// Records that a member connected. `others` is the number of members that are connected now.
    pub fn connected(&self, peer: PeerId, others: usize) {
        self.shared.disconnected.lock().remove(&peer);
        self.shared.connected.lock().insert(peer);
        self.shared.copies.get().inspect(|copies| copies.on_connected(peer));
        // If the queue is full, the member receives records in the next round.
        let _ = self.requests.try_send(Request::Joined(others));
    }

    /// Records that a member disconnected, so that it no longer counts as a provider.
    pub fn disconnected(&self, peer: PeerId) {
        self.shared.disconnected.lock().insert(peer);
        self.shared.connected.lock().remove(&peer);
        self.shared.client.forget(peer);
        self.shared.silent.lock().remove(&peer);
        self.shared.copies.get().inspect(|copies| copies.on_disconnected(peer));
    }

    /// Returns the counters of publication.
    pub async fn counts(&self) -> PublishCounters {
        let (sender, counts) = oneshot::channel();
        let _ = self.requests.send(Request::Counts(sender)).await;
        counts.await.unwrap_or_default()
    }

    /// Returns the number of stored records of other members, and their size in bytes.
    pub fn kept(&self) -> (usize, u64) {
        self.shared.kept.lock().size()
    }
}

impl RecordsState {
    fn is_disconnected(&self, peer: PeerId) -> bool {
        self.disconnected.lock().contains(&peer)
    }

    /// Passes a hint to the task. If its queue is full, look-ups only ask other members than they could.
    fn tell_lookups(&self, request: Request) {
        let _ = self.requests.upgrade().map(|it| it.try_send(request));
    }
}
