//! Leasing: a node as requester and as worker, with real streams, stores and engines.
//!
//! [`Leasing`] is the handle on one task that owns the node's lease, offer and claim machines
//! ([`mesh_protocol::sched`]) and performs their effects. Builds send it their ready thunks
//! ([`Driver`](crate::driver::Driver)), and the node its network
//! events ([`Leasing::deliver`]).
//!
//! Goals: before a force machine receives outputs, they are in the store and verified against their
//! names, and the reduction has its executor's valid signature; others' work uses no more cores than
//! the owner allows, and own builds never wait for it; every wait has a deadline; a peer costs bounded memory,
//! whatever it sends. Non-goals: proving that a reduction is correct (only running the thunk can),
//! and more than one claim stream per pair of peers.
//!
//! ```text
//!   drivers ──Ready, Stop──▶ ┌───────────────┐ ◀──offers── network events
//!           ◀──Ended──────── │ the one task: │ ◀──▶ streams: one task per claim stream
//!                            │ select, apply │ ◀──▶ executor: fetch inputs, run, fetch outputs
//!                            └───────────────┘
//! ```

mod checks;
pub mod client;
mod compose;
mod event_loop;
mod executor;
mod free_cores;
mod memo_writer;
pub mod migrate;
mod oversight;
mod own_commands;
mod queries;
mod run_times;
mod runs;
mod served;
mod sign;
mod streams;
mod tasks;
mod withdrawals;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mesh_node_cache::{NodeLoad, TeamCache, Workload};
use mesh_node_net::identity::NodeKey;
use mesh_node_net::{BoxStream, Network, NetworkEvent, Service};
use mesh_node_transfer::Transfers;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::lease::{self, LeasePolicy};
use mesh_protocol::sched::reliability::{Fault, PeerReliability};
use mesh_protocol::sched::sharing::Treatment;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Grant;
use mesh_protocol::wire::claim::{Capabilities, FromRequester, FromWorker, Open};
use mesh_sandbox::Engine;
use mesh_store::Store;
use tokio::sync::{mpsc, oneshot, watch};

pub use self::checks::Summarizer;
use self::client::{BuildSession, ClientId, LeasingRequest};
pub use self::client::{LeaseTimes, LeaseUpdate};
pub use self::event_loop::{RecallCounts, Steps};
pub use self::oversight::Oversight;
pub use self::own_commands::{OwnCommands, Reports};
pub use self::queries::{Environments, Queries, run_answering};
pub use self::run_times::saved_history;
use self::tasks::VolunteerEvent;
pub use self::withdrawals::Notices;
pub use self::withdrawals::{BuildStart, Withdrawal};
use crate::credit::Credit;
use crate::histogram::Durations;
use crate::leasing::client::Load;

/// Maximum number of queued messages. Further senders wait. A peer's message contains at most one
/// reduction (1 MiB); most messages have some hundred bytes.
const INBOX_MAX: usize = 64;

/// Components and options of [`Leasing`].
pub struct LeasingParts {
    /// Store of inputs, outputs and reductions.
    pub store: Store,
    /// Engine that runs thunks of own builds and of other members.
    pub engine: Arc<dyn Engine>,
    /// Network of the members.
    pub network: Arc<dyn Network>,
    /// Transfers over that network.
    pub transfers: Transfers,
    /// The team cache; `None` to share and look up no results.
    pub cache: Option<TeamCache>,
    /// Signs the results of this node, and verifies those of others.
    pub key: Arc<NodeKey>,
    /// Capabilities of this machine.
    pub capabilities: Capabilities,
    /// Number of cores that own builds and others' work may use together.
    pub slots: u32,
    /// Policy for leasing thunks of own builds.
    pub policy: LeasePolicy,
    /// Secret seed that breaks ties between requesters and selects results for audits.
    pub seed: u64,
    /// Share of remote results that are verified by running the thunk again here, in thousandths.
    pub check_permille: u32,
    /// Receives events of leases. Called from the task, so it must be quick.
    pub watcher: Box<dyn FnMut(lease::LeaseEvent) + Send>,
}

/// Facts about the machine of a node.
pub struct Workstation {
    /// Home of the node.
    pub home: PathBuf,
    /// True if guests get only the time that the owner's processes leave.
    pub has_idle_guests: bool,
}

/// Status of a node's leases and claims.
#[derive(Clone, Debug, Default)]
pub struct LeasingStatus {
    /// Counters of the requester's side.
    pub counts: lease::LeaseCounters,
    /// Number of active leases for own builds, and of their unfinished thunks.
    pub leases: (usize, usize),
    /// Number of leases from other members, and of requesters served.
    pub jobs: (usize, usize),
    /// Age of the oldest lease from another member.
    pub oldest_job: Option<Duration>,
    /// Number of cores busy for own builds, and for other members.
    pub cores: (u32, u32),
    /// Maximum number of busy cores, and of those that run others' work.
    pub slots: (u32, u32),
    /// Number of builds on this machine.
    pub builds: usize,
    /// Requesters served, with their number of leases and of busy cores.
    pub serving: Vec<(PeerId, usize, u32)>,
    /// Connected workers, with their number of leases, the cores of those, and the slots in their
    /// window.
    pub workers: Vec<(PeerId, usize, u32, u32)>,
    /// Number of cores of the connected members that have claimed thunks at any time.
    pub worker_cores: BTreeMap<PeerId, u32>,
    /// Unfinished work of own builds and commands.
    pub backlog: Backlog,
    /// Look-ups of results for builds.
    pub recalls: RecallCounts,
    /// Number of others' thunks that ended here, by result.
    pub ended: JobCounts,
    /// Reliability of workers; `None` is this machine.
    pub scores: Vec<(Option<PeerId>, PeerReliability)>,
    /// Distributions of the durations of thunks.
    pub durations: Durations,
    /// Number of thunks and commands of this machine that wait for a slot.
    pub waiting: u64,
    /// Workers that have failed steps which other machines have passed.
    pub faults: Vec<(PeerId, Fault)>,
}

impl LeasingStatus {
    /// Returns true if there are no builds and no leases.
    pub fn is_idle(&self) -> bool {
        self.builds == 0 && self.leases.0 == 0 && self.jobs.0 == 0
    }
}

/// Number of others' thunks that ended here since the node started, by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct JobCounts {
    /// Thunks that succeeded.
    pub succeeded: u64,
    /// Thunks that failed.
    pub failed: u64,
    /// Thunks that were stopped before they ended.
    pub withdrawn: u64,
}

/// Event of a thunk that this machine runs for another member.
#[derive(Clone, Debug)]
pub enum JobEvent {
    /// The thunk started.
    Started {
        /// Requester.
        peer: PeerId,
        /// Name of the thunk.
        name: ThunkName,
        /// Content of the thunk.
        thunk: Arc<Thunk>,
    },
    /// The thunk ended.
    Ended {
        /// Requester.
        peer: PeerId,
        /// Name of the thunk.
        name: ThunkName,
        /// Reason of the failure; `None` after a success.
        failure: Option<Arc<str>>,
    },
}

/// Handle on a node's leasing task; clones share it. Dropping the last handle and the last driver
/// stops the task and all runs.
#[derive(Clone)]
pub struct Leasing {
    inbox: mpsc::Sender<LeasingMessage>,
    load: watch::Receiver<Load>,
    next_client: Arc<AtomicU64>,
    /// Member whose jobs the drivers of this handle lead, unless it is this one.
    guest: Option<PeerId>,
    credit: Credit,
    has_guests: Arc<AtomicBool>,
    /// Queries of running jobs, and the variables of submitted ones.
    pub queries: Queries,
    /// Commands that run on this machine outside of the node.
    pub commands: Reports,
}

/// Message to the task.
pub(crate) enum LeasingMessage {
    Network(NetworkEvent),
    /// A member with this name and role has opened a claim stream.
    Claim(Box<Grant>, BoxStream),
    Volunteers(VolunteerEvent),
    /// A worker's claim stream has received its first message.
    Opened(StreamId, PeerId, Open),
    FromWorker(StreamId, FromWorker),
    ServedClosed(StreamId),
    FromRequester(StreamId, FromRequester),
    ClaimClosed(StreamId),
    /// A driver, the member whose job it leads, and true if it cannot repeat a thunk that fails.
    Join(ClientId, Option<PeerId>, bool, mpsc::Sender<client::LeasingEvent>),
    Client(ClientId, LeasingRequest),
    Workstation(Workstation),
    ReleaseWorkers,
    Slots(u32),
    /// The number of slots, and the memory in MiB.
    Resize(u32, u64),
    /// The speed of a core, in thousandths of the reference.
    Speed(u32),
    IdleGuests(bool),
    SharedSlots(u32),
    Guests(Treatment),
    Weights(BTreeMap<PeerId, u32>),
    Drain(Span, oneshot::Sender<()>),
    Status(oneshot::Sender<LeasingStatus>),
    Steps(oneshot::Sender<Steps>),
    Trusted(oneshot::Sender<Option<BTreeSet<PeerId>>>),
    Watch(mpsc::Sender<JobEvent>),
}

impl Leasing {
    /// Starts the task on the current tokio runtime.
    pub fn start(parts: LeasingParts) -> Self {
        Self::start_with(parts, None)
    }

    /// Like [`Leasing::start`], for a node that works with volunteers and remembers its audits.
    pub fn start_with(parts: LeasingParts, oversight: Option<Oversight>) -> Self {
        let (check_permille, seed) = (parts.check_permille, parts.seed);
        let (inbox, messages) = mpsc::channel(INBOX_MAX);
        let (load_sender, load) = watch::channel(Load::default());
        let queries =
            Queries::new(parts.store.clone(), Arc::clone(&parts.network), parts.transfers.clone());
        let mut event_loop =
            event_loop::LeasingLoop::new(parts, queries.clone(), inbox.downgrade(), load_sender);
        let (credit, has_guests) = (event_loop.credit.clone(), Arc::clone(&event_loop.has_guests));
        if let Some(oversight) = oversight {
            tokio::spawn(report_exclusions(oversight.swarm.exclusions(), inbox.downgrade()));
            event_loop.oversee(oversight, check_permille, seed);
        }
        tokio::spawn(event_loop.serve(messages));
        let (next_client, commands) = Default::default();
        Self { inbox, load, next_client, guest: None, credit, has_guests, queries, commands }
    }

    /// Continues with the run times that a home has saved, and follows the load of its owner. Call it before the first build.
    pub fn settle_on(&self, workstation: Workstation) {
        if self.inbox.try_send(LeasingMessage::Workstation(workstation)).is_err() {
            tracing::warn!("cannot read the saved run times: the leasing task is busy");
        }
    }

    /// Returns a handle for a job of another member, whose thunks give way to those of this machine's owner.
    pub fn for_guest(&self, member: PeerId) -> Self {
        Self { guest: Some(member), ..self.clone() }
    }

    /// Returns the work that this node has given and used.
    pub fn credit(&self) -> &Credit {
        &self.credit
    }

    /// Returns true if work of other members runs here, or may start at any moment.
    pub fn has_guests(&self) -> bool {
        self.has_guests.load(Ordering::Relaxed)
    }

    /// Freezes the running thunks of others, hands them back, or lets them continue.
    pub async fn treat_guests(&self, treatment: Treatment) {
        self.send(LeasingMessage::Guests(treatment)).await;
    }

    /// Sets the shares of requesters relative to each other.
    pub async fn set_weights(&self, weights: BTreeMap<PeerId, u32>) {
        self.send(LeasingMessage::Weights(weights)).await;
    }

    /// Processes a network event. Returns events that other components may need, too.
    pub async fn deliver(&self, event: NetworkEvent) -> Option<NetworkEvent> {
        use mesh_node_net::Topic;
        match event {
            NetworkEvent::Incoming { service: Service::Claim, .. }
            | NetworkEvent::Route { .. }
            | NetworkEvent::Gossip { topic: Topic::Offers, .. } => {
                self.send(LeasingMessage::Network(event)).await;
                None
            }
            NetworkEvent::Incoming { peer, service: Service::Queries, stream } => {
                self.queries.serve_worker(peer, stream);
                None
            }
            NetworkEvent::Connected(peer) => {
                self.send(LeasingMessage::Network(NetworkEvent::Connected(peer))).await;
                Some(event)
            }
            NetworkEvent::Disconnected(peer) => {
                self.send(LeasingMessage::Network(NetworkEvent::Disconnected(peer))).await;
                Some(event)
            }
            other => Some(other),
        }
    }

    /// Serves the claim stream of a member whose name and role are known.
    pub async fn serve_claim(&self, grant: Grant, stream: BoxStream) {
        self.send(LeasingMessage::Claim(Box::new(grant), stream)).await;
    }

    /// Returns the recent withdrawals of volunteers' results, and the warnings about other differences.
    pub async fn notices(&self) -> Notices {
        let (sender, notices) = oneshot::channel();
        self.send(LeasingMessage::Volunteers(VolunteerEvent::Notices(sender))).await;
        notices.await.unwrap_or_default()
    }

    /// Sets the number of cores that may be in use. Running thunks continue.
    pub async fn set_slots(&self, slots: u32) {
        self.send(LeasingMessage::Slots(slots)).await;
    }

    /// Like [`Leasing::set_slots`], and changes the capabilities of this machine too.
    pub async fn resize(&self, slots: u32, memory_mib: u64) {
        self.send(LeasingMessage::Resize(slots, memory_mib)).await;
    }

    /// Returns a function that sets the speed of this machine, and returns false once the task has ended. It does not
    /// keep the task alive.
    pub fn speed_setter(&self) -> impl Fn(u32) -> bool + use<> {
        let inbox = self.inbox.downgrade();
        // If the inbox is full, the next measurement serves as well.
        move |speed| {
            inbox.upgrade().map(|it| _ = it.try_send(LeasingMessage::Speed(speed))).is_some()
        }
    }

    /// Changes [`Workstation::has_idle_guests`].
    pub async fn set_idle_guests(&self, has_idle_guests: bool) {
        self.send(LeasingMessage::IdleGuests(has_idle_guests)).await;
    }

    /// Sets the number of cores that others' work may use; initially, all. Running thunks continue.
    pub async fn set_shared_slots(&self, slots: u32) {
        self.send(LeasingMessage::SharedSlots(slots)).await;
    }

    /// Stops claiming thunks, and waits until those of other members are finished or handed back:
    /// at most `grace`.
    pub async fn drain(&self, grace: Span) {
        let (sender, drained) = oneshot::channel();
        self.send(LeasingMessage::Drain(grace, sender)).await;
        // If the task has ended, there is nothing to drain.
        let _ = drained.await;
    }

    /// Closes the streams of all workers if this node leads a job. Their long runs continue, and the next leader adopts
    /// them. The end of the job on this node would cancel them.
    pub async fn release_workers(&self) {
        self.send(LeasingMessage::ReleaseWorkers).await;
    }

    /// Sends events of others' thunks to a channel. Drops events while the channel is full.
    pub async fn watch_jobs(&self, watcher: mpsc::Sender<JobEvent>) {
        self.send(LeasingMessage::Watch(watcher)).await;
    }

    /// Returns the current status.
    pub async fn status(&self) -> LeasingStatus {
        let (sender, status) = oneshot::channel();
        self.send(LeasingMessage::Status(sender)).await;
        let mut status = status.await.unwrap_or_default();
        let commands = self.commands.current();
        status.cores.0 =
            commands.iter().fold(status.cores.0, |sum, it| sum.saturating_add(it.count));
        status
    }

    /// Returns some of the unfinished thunks.
    pub async fn steps(&self) -> Steps {
        let (sender, steps) = oneshot::channel();
        self.send(LeasingMessage::Steps(sender)).await;
        steps.await.unwrap_or_default()
    }

    /// Returns the only members whose published results count, if results are audited.
    pub async fn trusted(&self) -> Option<BTreeSet<PeerId>> {
        let (sender, trusted) = oneshot::channel();
        self.send(LeasingMessage::Trusted(sender)).await;
        trusted.await.unwrap_or(Some(BTreeSet::new()))
    }

    /// Returns the channels for one more build.
    pub fn client(&self) -> BuildSession {
        BuildSession::new(self.next_id(), self.guest, self.inbox.clone(), self.load.clone())
    }

    /// Like [`Leasing::client`], for a build that chooses its workers.
    pub async fn client_for(&self, audience: Audience) -> BuildSession {
        let id = self.next_id();
        self.send(LeasingMessage::Volunteers(VolunteerEvent::Audience(id, audience))).await;
        BuildSession::new(id, self.guest, self.inbox.clone(), self.load.clone())
    }

    fn next_id(&self) -> ClientId {
        ClientId(self.next_client.fetch_add(1, Ordering::Relaxed))
    }

    async fn send(&self, message: LeasingMessage) {
        // A task that has ended needs no messages.
        let _ = self.inbox.send(message).await;
    }
}

impl Workload for Leasing {
    fn load(&self) -> Pin<Box<dyn Future<Output = NodeLoad> + Send + '_>> {
        Box::pin(async {
            let status = self.status().await;
            NodeLoad { is_idle: status.is_idle(), has_builds: status.builds > 0 }
        })
    }
}

/// Reports new convictions and revocations to the task, until the network or the task ends.
async fn report_exclusions(
    mut exclusions: watch::Receiver<()>,
    inbox: mpsc::WeakSender<LeasingMessage>,
) {
    while exclusions.changed().await.is_ok()
        && let Some(inbox) = inbox.upgrade()
    {
        let _ = inbox.send(LeasingMessage::Volunteers(VolunteerEvent::Exclusions)).await;
    }
}
