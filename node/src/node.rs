//! One node: starts the store, engine, network, transfers and leasing, and enforces the members'
//! roles.
//!
//! ```text
//!   network events ──▶ route ─┬─ Claim, Offers ──▶ leasing     of peers whose role allows it; Queries too
//!                             ├─ Transfer ───────▶ transfer
//!                             ├─ Cache ──────────▶ cache
//!                             ├─ Submissions ────▶ submissions
//!                             ├─ Activity ───────▶ watchers
//!                             └─ events for people ──▶ NodeEvents
//! ```
//!
//! Goals: a worker runs thunks of submitters only, and a submitter leases thunks to workers only,
//! whatever the peer requests; a slow reader of events does not delay the node. Non-goals: reading
//! configuration, and serving the owner's commands ([`crate::control`] does).

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_node_net::in_place::in_place;
use mesh_node_work::endorsements::Endorsements;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::lease;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::sched::sharing::SharingSettings;
use mesh_protocol::thunk::{DeviceCounts, Isolation, Platform};
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::claim::Capabilities;
use mesh_protocol::wire::roster::Profile;
use mesh_sandbox::engine::memory_bytes;
use mesh_sandbox::{BestEngine, Engine, EngineChoice, EngineError, SandboxEngine, SandboxOptions};
use mesh_store::Store;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::cache::{CacheParts, CopyCounts, TeamCache, follow_revocations};
use crate::deputies::Deputies;
use crate::engines::Engines;
use crate::leasing::{Leasing, LeasingParts, Oversight};
use crate::net::identity::NodeKey;
use crate::net::membership::Membership;
use crate::net::swarm::{self, StartError, Started, SwarmConfig, SwarmHandle};
use crate::net::{BoxStream, NetworkEvent, Service, Topic};
use crate::owner::{OwnerOptions, SharingController};
pub use crate::speed::cores;
use crate::submissions::{SubmissionError, Submissions, SubmissionsParts};
use crate::transfer::{CapOptions, Caps, Transfers};
use crate::watchers::Watchers;

/// Maximum number of queued events for people. Further ones are dropped.
const EVENTS_MAX: usize = 1024;

/// Network of a node, and the resources that it shares.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Options of the network.
    pub network: SwarmConfig,
    /// Number of cores that thunks from other members may keep busy.
    pub slots: u32,
    /// Maximum memory of one thunk, and of all together, in bytes.
    pub memory_bytes: u64,
    /// Maximum size of the files and outputs of one thunk, in bytes.
    pub files_bytes: u64,
    /// True to share only while nobody else uses the machine.
    pub only_when_idle: bool,
    /// Further choices of the owner.
    pub owner: OwnerOptions,
    /// Limits on the bandwidth and the disk that other members' work takes.
    pub caps: CapOptions,
    /// Share of remote results that are verified by running the thunk again here, in thousandths.
    pub check_permille: u32,
    /// Reader of the results of watched commands, with which those checks compare them.
    pub summarize: Option<crate::leasing::Summarizer>,
    /// Source of the program that watches commands, which then need not be transferred.
    pub own_program: Option<crate::transfer::OwnProgram>,
    /// Policies for leasing the thunks of this machine's builds.
    pub policies: PolicyNames,
    /// Isolation of the jobs on this machine.
    pub engine: EngineChoice,
    /// True if the node exists only to run thunks of others, so that it must not start without an engine.
    pub only_works: bool,
    /// Weakest isolation of the members that get thunks of this machine's builds.
    pub min_isolation: Isolation,
    /// False to tell no other member what the store had before the node started.
    pub announces_store: bool,
    /// True to give the compilers of build steps [huge pages](mesh_sandbox::huge_pages).
    pub huge_pages: bool,
    /// True to keep a copy of every result of the mesh, within the quota of the store.
    pub keeps_all: bool,
}

impl Default for NodeOptions {
    /// Shares all cores and memory of this machine.
    fn default() -> Self {
        Self {
            network: SwarmConfig::default(),
            slots: cores(),
            memory_bytes: memory_bytes(),
            files_bytes: SandboxOptions::default().files_bytes,
            only_when_idle: false,
            owner: OwnerOptions::default(),
            caps: CapOptions::default(),
            check_permille: 0,
            summarize: None,
            own_program: None,
            policies: PolicyNames::default(),
            engine: EngineChoice::Auto,
            only_works: false,
            min_isolation: Isolation::Container,
            announces_store: true,
            huge_pages: false,
            keeps_all: false,
        }
    }
}

impl NodeOptions {
    fn sandbox(&self) -> SandboxOptions {
        SandboxOptions {
            files_bytes: self.files_bytes,
            memory_bytes: Some(self.memory_bytes.min(memory_bytes() / 16 * 15)),
            // At normal priority, guests would count as the owner's use of the machine.
            has_idle_guests: self.slots > 0 && (self.owner.has_idle_guests || self.only_when_idle),
            ready: self.slots,
            engine: self.engine,
            is_temporary: self.only_works,
            huge_pages: self.huge_pages,
            ..SandboxOptions::default()
        }
    }

    fn sharing(&self, can_isolate: bool) -> SharingSettings {
        SharingSettings { slots: self.slots, only_when_idle: self.only_when_idle, can_isolate }
    }

    fn start_engine(&self, store: Store) -> Result<BestEngine, EngineError> {
        // Without an engine, results that the owner wants verified would pass unchecked.
        match self.only_works || self.check_permille > 0 {
            true => SandboxEngine::start(store, self.sandbox()).map(BestEngine::from),
            false => BestEngine::start(store, self.sandbox()),
        }
    }
}

/// Reason why a node cannot start.
#[derive(Debug, Error)]
pub enum NodeError {
    /// The network cannot start.
    #[error(transparent)]
    Network(#[from] StartError),
    /// Sandboxes do not work on this machine, so that it cannot run thunks.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The saved jobs cannot be read.
    #[error(transparent)]
    Submissions(#[from] SubmissionError),
    /// The file with the copies of results cannot be opened.
    #[error(transparent)]
    Store(#[from] mesh_store::StoreError),
    /// No thunk can run on this platform.
    #[error("this machine cannot run steps: mesh needs Linux on x86-64 or aarch64")]
    Platform,
}

/// Events for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeEvent {
    /// A member connected; its name.
    Connected(PeerId, String),
    /// A member disconnected.
    Disconnected(PeerId),
    /// A member requested a service that its roles, or those of this node, do not allow.
    Declined(PeerId, Service),
    /// The way to a connected member changed; its name, and true if it passes through a relay.
    Route(PeerId, String, bool),
}

/// A handle on a running node; clones share it.
#[derive(Clone)]
pub struct Node {
    store: Store,
    engines: Arc<Engines>,
    leasing: Leasing,
    transfers: Transfers,
    cache: TeamCache,
    submissions: Submissions,
    watchers: Watchers,
    deputies: Deputies,
    endorsements: Endorsements,
    swarm: SwarmHandle,
    own: PeerId,
    owner: SharingController,
    policies: PolicyNames,
    profile: Arc<Profile>,
    /// Number of connected members.
    connected: Arc<AtomicUsize>,
}

/// Result of [`Node::start`].
pub struct StartedNode {
    /// Handle for commands.
    pub node: Node,
    /// Events for people. The channel closes when the network ends.
    pub events: mpsc::Receiver<NodeEvent>,
    /// Task of the network, which ends with it.
    pub network: JoinHandle<()>,
    /// Messages about a weaker engine, and about devices that are ignored.
    pub notes: Vec<String>,
}

impl Node {
    /// Starts a node on the current tokio runtime. The program must call
    /// [`run_launcher_if_asked`](mesh_sandbox::run_launcher_if_asked) at the beginning of `main`.
    pub fn start(
        membership: Membership,
        store: Store,
        jobs_directory: PathBuf,
        options: NodeOptions,
    ) -> Result<StartedNode, NodeError> {
        let benchmark = std::thread::spawn(crate::speed::measure);
        let engine = std::thread::scope(|scope| {
            // Opens the index meanwhile. Its next use reports a failure.
            scope.spawn(|| drop(store.copies().summary()));
            options.start_engine(store.clone())
        })?;
        let platform = Platform::host().ok_or(NodeError::Platform)?;
        let key = membership.key().clone();
        let reputation = membership.reputation_file();
        let profile = Profile {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            // A node without an engine claims nothing.
            isolation: engine.isolation().unwrap_or(Isolation::Bare),
            devices: engine.working().map_or_default(|it| it.devices().counts(&store)),
        };
        let (notes, can_isolate) = (notes_on(&engine), engine.working().is_some());
        let engines = Arc::new(Engines::new(engine, options.sandbox()));
        let settings = options.sharing(can_isolate);
        raise_open_files();
        let started = swarm::start(
            membership,
            SwarmConfig { profile: Some(profile.clone()), ..options.network },
        )?;
        let Started { network, events, handle, task } = started;
        let caps = Caps::new(options.caps);
        let network = caps.network(network);
        let transfers =
            Transfers::of_node(store.clone(), Arc::clone(&network), caps, options.own_program);
        let own = network.own();
        let slots = options.slots.max(cores());
        let key: Arc<NodeKey> = Arc::new(key);
        let home = jobs_directory.parent().unwrap_or(&jobs_directory);
        crate::cache::migrate::migrate(home, &store)?;
        let cache = TeamCache::start(CacheParts {
            store: store.clone(),
            network: Arc::clone(&network),
            members: Arc::new(handle.clone()),
            transfers: transfers.clone(),
            key: Arc::clone(&key),
            keeps_all: options.keeps_all,
        })?;
        if options.min_isolation == Isolation::Mapped {
            crate::leasing::migrate::sweep(home, own, &store, &cache)?;
        }
        let speed = benchmark.join().ok().flatten();
        let machine = Capabilities::new(platform, slots, options.memory_bytes / (1024 * 1024));
        let parts = LeasingParts {
            store: store.clone(),
            engine: Arc::<Engines>::clone(&engines),
            network: Arc::clone(&network),
            transfers: transfers.clone(),
            cache: Some(cache.clone()),
            key,
            capabilities: Capabilities {
                isolation: profile.isolation,
                devices: DeviceCounts::of(&profile.devices),
                ..speed.map_or(machine, |speed| machine.with_speed(speed))
            },
            slots: if can_isolate { slots } else { 0 },
            policy: lease::LeasePolicy {
                isolation: options.min_isolation,
                ..options.policies.make(random_seed())
            },
            seed: random_seed(),
            check_permille: options.check_permille,
            watcher: Box::new(log),
        };
        let (endorsements, endorsement) = Endorsements::start(handle.clone(), Arc::clone(&network));
        let oversight = Oversight {
            swarm: handle.clone(),
            file: reputation,
            summarize: options.summarize,
            endorsement,
        };
        let leasing = Leasing::start_with(parts, Some(oversight));
        tokio::spawn(crate::speed::follow(speed, leasing.speed_setter()));
        let owner = SharingController::start(
            settings,
            options.owner,
            home,
            leasing.clone(),
            store.clone(),
            Arc::clone(transfers.room()),
        );
        let watchers = Watchers::new(Arc::clone(&network));
        let deputies = Deputies::new(handle.clone(), Arc::clone(&network));
        let submissions = Submissions::start(SubmissionsParts {
            directory: jobs_directory,
            store: store.clone(),
            network,
            swarm: handle.clone(),
            transfers: transfers.clone(),
            leasing: leasing.clone(),
            cache: cache.clone(),
            sharing: owner.clone(),
            isolation: profile.isolation,
            min_isolation: options.min_isolation,
            checks_all: options.check_permille >= 1000,
        })?;
        let connected = Arc::default();
        let policies = options.policies;
        let node = Self {
            store,
            engines,
            leasing,
            transfers,
            cache,
            submissions,
            watchers,
            deputies,
            endorsements,
            swarm: handle,
            own,
            owner,
            policies,
            profile: Arc::new(profile),
            connected,
        };
        #[cfg(target_env = "gnu")]
        tokio::spawn(crate::heap::return_freed_memory());
        if options.announces_store {
            tokio::spawn(publish_store(node.cache.clone()));
        }
        let (event_sender, node_events) = mpsc::channel(EVENTS_MAX);
        tokio::spawn(node.clone().pump(events, event_sender));
        Ok(StartedNode { node, events: node_events, network: task, notes })
    }

    /// Applies the quota of the store, and `slots`, `memory_bytes`, `files_bytes`, `only_when_idle`, `owner` and `caps`
    /// of these options. Running thunks continue with the limits that they have. After an error, nothing has changed.
    pub async fn set_limits(
        &self,
        options: &NodeOptions,
        quota_bytes: u64,
    ) -> Result<(), NodeError> {
        in_place(|| self.engines.set_limits(&options.sandbox()))?;
        self.store
            .space()
            .set_quota_bytes(quota_bytes.min(options.caps.disk_bytes.unwrap_or(u64::MAX)));
        self.transfers.caps().set(options.caps);
        self.transfers.room().set_cap(options.caps.disk_bytes);
        let can_isolate = self.engines.can_isolate();
        let slots = if can_isolate { options.slots.max(cores()) } else { 0 };
        self.leasing.resize(slots, options.memory_bytes / (1024 * 1024)).await;
        self.owner.set(options.sharing(can_isolate), options.owner.clone()).await;
        Ok(())
    }

    /// Returns the store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the handle for leases and claims.
    pub fn leasing(&self) -> &Leasing {
        &self.leasing
    }

    /// Returns the handle for transfers.
    pub fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    /// Returns the handle on the team cache.
    pub fn cache(&self) -> &TeamCache {
        &self.cache
    }

    /// Returns the handle for submitted jobs.
    pub(crate) fn submissions(&self) -> &Submissions {
        &self.submissions
    }

    /// Returns the handle for those who watch the pool.
    pub(crate) fn watchers(&self) -> &Watchers {
        &self.watchers
    }

    /// Returns the handle for the other admins.
    pub(crate) fn deputies(&self) -> &Deputies {
        &self.deputies
    }

    /// Sends copies of results and tickets to other members, and applies revocations, until the future is dropped.
    pub(crate) async fn keep_team_informed(self) {
        tokio::join!(
            self.cache.replicate(&self.leasing),
            self.deputies.keep_informed(),
            follow_revocations(self.store.clone(), self.swarm.clone()),
        );
    }

    /// Returns the handle for the network.
    pub fn swarm(&self) -> &SwarmHandle {
        &self.swarm
    }

    /// Returns the handle for the owner's policy.
    pub fn owner(&self) -> &SharingController {
        &self.owner
    }

    /// Returns the names of its leasing policies.
    pub fn policies(&self) -> PolicyNames {
        self.policies
    }

    /// Returns the description that the node advertises.
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Leaves submitted jobs to their other keepers, and finishes the running thunks of others.
    pub(crate) async fn drain(&self, grace: Span) {
        self.leasing.release_workers().await;
        self.submissions.stop();
        self.leasing.drain(grace).await;
    }

    /// Hands the results that only this node has to other members, for at most this time.
    pub(crate) async fn hand_over(&self, time: Span) -> CopyCounts {
        // The counts show what is left.
        let _ = tokio::time::timeout(time.into(), self.cache.hand_over()).await;
        self.cache.copy_counts()
    }

    /// Disconnects from the network. An ephemeral node leaves the mesh permanently.
    pub(crate) async fn disconnect(&self) {
        self.submissions.stop();
        if self.swarm.is_ephemeral()
            && let Err(error) = self.swarm.part().await
        {
            tracing::warn!(%error, "cannot announce to other members that this node leaves");
        }
        self.swarm.stop().await;
    }

    async fn pump(self, mut events: mpsc::Receiver<NetworkEvent>, sender: mpsc::Sender<NodeEvent>) {
        while let Some(event) = events.recv().await {
            if let Some(event) = self.route(event).await {
                // A slow reader loses events, and does not delay the node.
                let _ = sender.try_send(event);
            }
        }
    }

    /// Routes an event to the component that handles it. Returns the event for people, if any.
    async fn route(&self, event: NetworkEvent) -> Option<NodeEvent> {
        match event {
            NetworkEvent::Incoming { peer, service, stream } => {
                let stream = self.transfers.caps().incoming(peer, service, stream);
                self.on_stream(peer, service, stream).await
            }
            NetworkEvent::Gossip { from, topic: Topic::Offers, .. } => {
                if self.swarm.roles(self.own).is_some_and(Roles::can_work)
                    && self.swarm.has_roles(from, Roles::SUBMITTER)
                {
                    self.leasing.deliver(event).await;
                }
                None
            }
            NetworkEvent::Gossip { .. } => None,
            NetworkEvent::Connected(peer) => {
                let others = self.connected.fetch_add(1, Ordering::Relaxed) + 1;
                self.cache.connected(peer, others);
                self.endorsements.send(peer);
                self.deputies.on_arrival();
                self.leasing.deliver(NetworkEvent::Connected(peer)).await;
                let name = self.swarm.name_of(peer).unwrap_or_else(|| "unnamed".to_owned());
                tracing::info!(%peer, ?name, "a member connected");
                Some(NodeEvent::Connected(peer, name))
            }
            NetworkEvent::Route { peer, is_relayed } => {
                self.leasing.deliver(event).await;
                let name = self.swarm.name_of(peer).unwrap_or_else(|| "unnamed".to_owned());
                Some(NodeEvent::Route(peer, name, is_relayed))
            }
            NetworkEvent::Disconnected(peer) => {
                self.connected.fetch_sub(1, Ordering::Relaxed);
                tracing::info!(%peer, "a member disconnected");
                self.cache.disconnected(peer);
                self.leasing.deliver(NetworkEvent::Disconnected(peer)).await;
                Some(NodeEvent::Disconnected(peer))
            }
        }
    }

    /// Routes a stream. One that is not allowed is dropped, which resets it.
    async fn on_stream(
        &self,
        peer: PeerId,
        service: Service,
        stream: BoxStream,
    ) -> Option<NodeEvent> {
        // One look at the role decides, because a volunteer may be excluded at any moment.
        let grant = self.swarm.grant_of(peer)?;
        match service {
            Service::Transfer if grant.roles == Roles::VOLUNTEER => {
                self.transfers.serve_volunteer(peer, stream);
                None
            }
            Service::Claim | Service::Queries => {
                if !(self.swarm.has_roles(self.own, Roles::SUBMITTER) && grant.roles.can_work()) {
                    tracing::debug!(%peer, ?service, "declined");
                    return Some(NodeEvent::Declined(peer, service));
                }
                match service {
                    Service::Claim => self.leasing.serve_claim(grant, stream).await,
                    _ => drop(
                        self.leasing
                            .deliver(NetworkEvent::Incoming { peer, service, stream })
                            .await,
                    ),
                }
                None
            }
            Service::Transfer => {
                self.transfers.serve(peer, stream);
                None
            }
            Service::Relay => {
                self.transfers.serve_forwarded(peer, stream);
                None
            }
            Service::Submissions => {
                self.submissions.serve(peer, stream);
                None
            }
            Service::Variables => {
                self.submissions.serve_variables(peer, stream);
                None
            }
            Service::Activity => {
                self.watchers.serve_follower(peer, stream);
                None
            }
            Service::Reputation => {
                self.endorsements.receive(peer, stream, &self.leasing);
                None
            }
            Service::Cache => {
                if grant.roles != Roles::VOLUNTEER {
                    self.cache.serve(peer, stream, Arc::new(self.leasing.clone()));
                }
                None
            }
            Service::Tickets => {
                self.deputies.serve(peer, stream);
                None
            }
        }
    }
}

/// Raises the limit of open files as far as allowed: systemd's 1,024 would limit the connections.
/// Returns the previous limit, for programs that work badly with a high one.
pub fn raise_open_files() -> Rlimit {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, large builds reach the limit and report it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    limit
}

/// Returns what the owner should know about an engine.
fn notes_on(engine: &BestEngine) -> Vec<String> {
    let chosen = engine.isolation().filter(|it| *it != Isolation::Sandbox);
    let chosen =
        chosen.map(|it| format!("steps run with the isolation `{it}` instead of `sandbox`"));
    let devices = engine.working().into_iter().flat_map(|it| it.devices().notes.iter().cloned());
    let weak = engine.isolation().filter(|it| *it < Isolation::Container);
    let weak = weak.map(|it| {
        let weaker = if it > Isolation::Mapped { " or mapped" } else { "" };
        format!("only members that have joined with --min-isolation {it}{weaker} send steps here")
    });
    let is_blind = engine.isolation() == Some(Isolation::Sandbox) && !engine.can_watch();
    let blind = is_blind.then(|| {
        "this machine cannot watch system calls, so it runs steps with known inputs, but no commands \
         or tests of other members; see `mesh doctor`"
            .to_owned()
    });
    engine.fallback_note().or(chosen).into_iter().chain(weak).chain(blind).chain(devices).collect()
}

/// Publishes the objects and reductions that other processes add to the store, or added before this
/// node started.
async fn publish_store(cache: TeamCache) {
    if let Err(error) = cache.publish_store().await {
        tracing::warn!(%error, "cannot publish the content of the store");
    }
}

/// Returns a different number each time.
fn random_seed() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Logs an event of a lease that this node granted.
fn log(event: lease::LeaseEvent) {
    match event {
        lease::LeaseEvent::Requeued(thunk, peer, reason) => {
            let peer = peer.map(tracing::field::display);
            tracing::info!(%thunk, peer, %reason, "a lease returned without a result");
        }
        lease::LeaseEvent::Misbehaved(peer, rule) => {
            tracing::warn!(%peer, rule, "a peer broke a rule")
        }
        event => tracing::debug!(?event, "lease"),
    }
}
