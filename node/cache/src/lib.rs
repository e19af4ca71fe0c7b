//! The team cache: shares the results of this node's builds, keeps those of other members, and finds both.
//!
//! Every kind of work has one signed result, the [attestation](Attestation); one look-up; and one replicator.
//!
//! Goals: a result outlives its builder; it enters the memo only after a build has judged its builder and has its outputs;
//! a withdrawn result, and one of a revoked member, counts nowhere; only the readers of a project learn of its results; no
//! run waits for this. Non-goals: proving that a result is right, and deciding whom to ask or to send a copy, which the
//! machines of [`mesh_protocol::records`] do.
//!
//! ```text
//!   work starts ─▶ expected ─▶ attest ─▶ store ─▶ sender, sweeps ─▶ other keepers
//!        offers of other members ─▶ keeper ─▶ ┘ └─▶ serve ─▶ their look-ups
//!   look-ups ─▶ routing ─▶ keepers, and the members that provider records name ─▶ acceptance ─▶ fetch ─▶ memo
//! ```

mod acceptance;
mod attest;
mod cache_use;
mod client;
mod copies;
mod fetch;
mod keeper;
mod members;
pub mod migrate;
mod provided;
mod results;
mod routing;
mod search;
mod sender;
mod serve;
pub mod steadiness;
mod sweeps;
mod withdrawals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use hashlink::LruCache;
use mesh_node_net::Network;
use mesh_node_net::identity::NodeKey;
use mesh_node_net::served_streams::ServedStreams;
use mesh_node_transfer::Transfers;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::lookup::Scope;
use mesh_protocol::records::providers::Providers;
use mesh_protocol::records::publish::PublishCounters;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::copies::{Attestation, CopyId, Terms};
use mesh_protocol::wire::records::RecordKey;
use mesh_store::{Store, StoreError, Withdrawals};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

pub use self::acceptance::Acceptance;
pub use self::cache_use::{STATISTICS_BYTES, STATISTICS_FILE};
use self::client::CacheClient;
pub use self::copies::has_copies_of_others;
pub use self::fetch::Accepted;
pub use self::members::{Members, NodeLoad, Workload};
pub use self::results::SharedResult;
pub use self::withdrawals::{Imports, follow_revocations, forget_with_users};

/// Maximum number of queued requests. Further publications are dropped.
const REQUESTS_MAX: usize = 1024;

/// Time in which a member has to say which results it has. It bounds the delay of `mesh stop` by a suspended member.
const CHECK_PATIENCE: Span = Span::from_s(4);

/// Components of a [`TeamCache`].
pub struct CacheParts {
    /// Objects and results of this node, and the copies that it keeps.
    pub store: Store,
    /// Network of the members.
    pub network: Arc<dyn Network>,
    /// The members.
    pub members: Arc<dyn Members>,
    /// Fetches outputs.
    pub transfers: Transfers,
    /// Signs the attestations of this node, and verifies those of others.
    pub key: Arc<NodeKey>,
    /// True to keep a copy of every result of the mesh, within the quota of the store.
    pub keeps_all: bool,
}

/// Handle on the team cache; clones share everything. Dropping the last one stops publishing and serving.
#[derive(Clone)]
pub struct TeamCache {
    requests: mpsc::Sender<Request>,
    state: Arc<State>,
}

/// State of the copies of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CopyCounts {
    /// Results that the node has built or keeps for the mesh.
    pub kept: usize,
    /// Results whose copies have yet to travel.
    pub waiting: usize,
    /// Results that no other member has taken, once the node leaves.
    pub alone: Option<usize>,
}

/// State that the tasks of the cache share.
struct State {
    own: PeerId,
    store: Store,
    members: Arc<dyn Members>,
    transfers: Transfers,
    key: Arc<NodeKey>,
    keeps_all: bool,
    started: Instant,
    client: CacheClient,
    served_streams: ServedStreams,
    /// Weak, so that the routing task ends with the last handle.
    requests: mpsc::WeakSender<Request>,
    providers: Mutex<Providers>,
    /// Members that have been connected, with true for those that still are.
    connections: Mutex<BTreeMap<PeerId, bool>>,
    /// Members that have not answered a query in time. Look-ups do not wait for them.
    silent: Mutex<BTreeSet<PeerId>>,
    /// Terms of the members that have named them since they connected.
    terms: Mutex<BTreeMap<PeerId, Terms>>,
    withdrawals: Mutex<Withdrawals>,
    /// False while the store has had no copy.
    has_any: AtomicBool,
    /// Fingerprints of the latest copies that this node has taken for others.
    taken: Mutex<LruCache<u64, ()>>,
    is_leaving: AtomicBool,
    news: Mutex<News>,
    has_news: Notify,
    counts: watch::Sender<CopyCounts>,
}

/// Work for the sender.
#[derive(Default)]
struct News {
    /// Work that has started here, with its readers and the number of its announcements.
    expected: BTreeMap<ThunkName, (Readers, u64)>,
    /// Thunks of other members whose outputs are only here, with those members.
    parting: VecDeque<(ThunkName, PeerId)>,
    /// New copies in the store.
    held: Vec<(CopyId, u64, Readers)>,
    /// True if there were more of them than the replicator takes.
    has_overflowed: bool,
    /// True if a command waits for a handover that has not begun.
    wants_hand_over: bool,
    /// Members that have connected.
    newcomers: BTreeSet<PeerId>,
    have_members_changed: bool,
    has_withdrawals: bool,
}

/// An answer to a look-up.
#[derive(Clone, Debug)]
struct Answer {
    /// The member that has the object, or the outputs of the result.
    holder: PeerId,
    /// The result. It is verified only if it is needed, because all keepers send the same one.
    result: Option<Arc<Attestation>>,
}

/// Request to the routing task.
enum Request {
    Publish(Vec<RecordKey>),
    LookUp(RecordKey, Scope, oneshot::Sender<Vec<Answer>>),
    Keepers(Vec<PeerId>),
    AskedBy(PeerId),
    Joined(usize),
    Counts(oneshot::Sender<PublishCounters>),
}

impl TeamCache {
    /// Starts to answer and to look up on the current tokio runtime. Copies travel while [`Self::replicate`] runs.
    pub fn start(parts: CacheParts) -> Result<Self, StoreError> {
        let CacheParts { store, network, members, transfers, key, keeps_all } = parts;
        // A later job in the same home has another identity.
        if !members.is_ephemeral() {
            store.copies().begin_membership()?;
        }
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let state = Arc::new(State {
            own: network.own(),
            withdrawals: Mutex::new(store.copies().withdrawals()?),
            has_any: copies::summary_of(&store).days().next().is_some().into(),
            store,
            members,
            transfers,
            key,
            keeps_all,
            started: Instant::now(),
            client: CacheClient::new(network),
            served_streams: ServedStreams::new(
                limits::RECORDS_SERVED_PER_PEER,
                limits::RECORDS_SERVED,
            ),
            requests: requests.downgrade(),
            providers: Mutex::default(),
            connections: Mutex::default(),
            silent: Mutex::default(),
            terms: Mutex::default(),
            taken: Mutex::new(LruCache::new(limits::COPIES_KEPT)),
            is_leaving: AtomicBool::new(false),
            news: Mutex::default(),
            has_news: Notify::new(),
            counts: watch::Sender::default(),
        });
        state.tell_routing(Request::Keepers(Vec::new()));
        tokio::spawn(routing::Routing::new(Arc::clone(&state)).serve(inbox));
        Ok(Self { requests, state })
    }

    /// Records that a member connected. `others` is the number of members that are connected now.
    pub fn connected(&self, peer: PeerId, others: usize) {
        self.state.connections.lock().insert(peer, true);
        self.state.tell_sender(|news| {
            news.newcomers.insert(peer);
            news.have_members_changed = true;
        });
        self.state.tell_routing(Request::Joined(others));
    }

    /// Records that a member disconnected, so that it no longer counts as a provider or a keeper.
    pub fn disconnected(&self, peer: PeerId) {
        let state = &self.state;
        state.connections.lock().insert(peer, false);
        state.client.forget(peer);
        state.silent.lock().remove(&peer);
        state.terms.lock().remove(&peer);
        state.tell_sender(|news| {
            news.newcomers.remove(&peer);
            news.have_members_changed = true;
        });
    }

    /// Returns the counters of publication.
    pub async fn counts(&self) -> PublishCounters {
        let (sender, counts) = oneshot::channel();
        let _ = self.requests.send(Request::Counts(sender)).await;
        counts.await.unwrap_or_default()
    }

    /// Returns the number of the provider records that this node stores for others.
    pub fn provider_records(&self) -> usize {
        self.state.providers.lock().count()
    }
}

impl State {
    fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed().into()
    }

    fn is_disconnected(&self, peer: PeerId) -> bool {
        self.connections.lock().get(&peer) == Some(&false)
    }

    /// Passes a hint to the routing task. If its queue is full, records wait for a later round, and look-ups ask other
    /// members than they could.
    fn tell_routing(&self, request: Request) {
        let _ = self.requests.upgrade().map(|it| it.try_send(request));
    }

    fn tell_sender(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        self.has_news.notify_one();
    }
}
