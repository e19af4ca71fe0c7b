//! Nodes, thunks, and an engine that computes an output from the inputs without running a program.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use mesh_events::{Event, Events};
use mesh_node::cache::{CacheParts, TeamCache};
use mesh_node::driver::{Driver, DriverParts};
use mesh_node::leasing::{Leasing, LeasingParts};
use mesh_node::net::memory::MemoryMesh;
use mesh_node::net::{NetworkEvent, Service};
use mesh_node::transfer::Transfers;
use mesh_protocol::name::{OutputRef, Tag, ThunkName, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_protocol::sched::lease::{self, LeasePolicy};
use mesh_protocol::thunk::{
    Function, Input, InputMode, Limits, Output, OutputObject, Platform, Source, Thunk, ThunkSpec,
    Usage,
};
use mesh_protocol::wire::claim::Capabilities;
use mesh_sandbox::{Engine, EngineError, Exit, Outcome, RunFuture, SandboxJob, StartGate};
use mesh_store::{Store, StoreOptions};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::members::{Connected, Hashing};

pub(crate) const PLATFORM: Platform = Platform::X86_64Linux;

pub(crate) fn tag() -> Tag {
    "out".parse().unwrap()
}

pub(crate) fn path(text: &str) -> AbsPath {
    text.parse().unwrap()
}

/// An engine that simulates jobs. A job takes as many milliseconds as the thunk's first argument, and outputs
/// a file with the other arguments and the content of all inputs, which must be in the store.
pub(crate) struct Pretend {
    store: Store,
    pub(crate) runs: AtomicU64,
    running: AtomicU32,
    pub(crate) running_max: AtomicU32,
    /// Reports outputs that do not exist.
    pub(crate) lies: AtomicBool,
    /// Creates outputs that differ from those of other engines.
    pub(crate) falsifies: AtomicBool,
    /// Creates different outputs in each run.
    pub(crate) varies: AtomicBool,
    pub(crate) never_ends: AtomicBool,
    pub(crate) panics: AtomicBool,
    pub(crate) panics_in_preparation: AtomicBool,
    /// Number of runs that were prepared before they could start.
    pub(crate) prepared: AtomicU64,
    /// Values to look for in the store at the end of each run. `found` has the numbers that were there.
    pub(crate) looks_for: Mutex<BTreeSet<ValueName>>,
    pub(crate) found: Mutex<Vec<usize>>,
}

impl Pretend {
    fn new(store: Store) -> Self {
        Self {
            store,
            runs: AtomicU64::new(0),
            running: AtomicU32::new(0),
            running_max: AtomicU32::new(0),
            lies: AtomicBool::new(false),
            falsifies: AtomicBool::new(false),
            varies: AtomicBool::new(false),
            never_ends: AtomicBool::new(false),
            panics: AtomicBool::new(false),
            panics_in_preparation: AtomicBool::new(false),
            prepared: AtomicU64::new(0),
            looks_for: Mutex::default(),
            found: Mutex::default(),
        }
    }

    async fn pretend(&self, job: SandboxJob) -> Result<Outcome, EngineError> {
        let run = self.runs.fetch_add(1, SeqCst);
        let _running = Running::enter(self);
        let arguments = &job.thunk.spec().function.arguments;
        let took = Duration::from_millis(arguments[1].parse().unwrap());
        tokio::time::sleep(took).await;
        if self.never_ends.load(SeqCst) {
            std::future::pending::<()>().await;
        }
        let sought = self.looks_for.lock();
        let found = sought.iter().filter(|name| self.store.contains(name.digest())).count();
        self.found.lock().push(found);
        drop(sought);
        let mut bytes = output_of(&self.store, &job.thunk);
        if self.falsifies.load(SeqCst) {
            bytes.extend(b"false");
        }
        if self.varies.load(SeqCst) {
            bytes.extend(run.to_le_bytes());
        }
        let empty = ValueName(self.store.put_bytes(b"").unwrap());
        let name = match self.lies.load(SeqCst) {
            true => ValueName::of(&[&bytes, b"not".as_slice()].concat()),
            false => ValueName(self.store.put_bytes(&bytes).unwrap()),
        };
        assert!(!self.panics.load(SeqCst), "this panic is part of the test");
        let failed = arguments.iter().any(|argument| argument == "fail");
        Ok(Outcome {
            exit: Exit::Code(i32::from(failed)),
            outputs: BTreeMap::from([(tag(), OutputObject::File { name, executable: false })]),
            missing: Vec::new(),
            stdout: empty,
            stderr: empty,
            usage: Usage { wall_time: took.into(), ..Usage::default() },
        })
    }
}

struct Running<'a>(&'a Pretend);

impl<'a> Running<'a> {
    fn enter(engine: &'a Pretend) -> Self {
        let now = engine.running.fetch_add(1, SeqCst) + 1;
        engine.running_max.fetch_max(now, SeqCst);
        Self(engine)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}

impl Pretend {
    pub(crate) fn running(&self) -> u32 {
        self.running.load(SeqCst)
    }

    pub(crate) fn runs(&self) -> u64 {
        self.runs.load(SeqCst)
    }
}

impl Engine for Pretend {
    fn run(&self, job: SandboxJob) -> RunFuture<'_> {
        Box::pin(self.pretend(job))
    }

    fn run_gated(&self, job: SandboxJob, gate: StartGate) -> RunFuture<'_> {
        self.prepared.fetch_add(1, SeqCst);
        Box::pin(async move {
            assert!(!self.panics_in_preparation.load(SeqCst), "this panic is part of the test");
            gate.wait().await;
            self.pretend(job).await
        })
    }
}

/// Returns the expected output of a thunk.
pub(crate) fn output_of(store: &Store, thunk: &Thunk) -> Vec<u8> {
    let mut bytes = thunk.spec().function.arguments[2..].join(" ").into_bytes();
    for input in thunk.spec().inputs.values() {
        let Source::Value(name) = &input.source else { panic!("an input that is no value") };
        match input.mode {
            InputMode::Tree => assert!(store.closures().contains_tree(*name), "a tree is missing"),
            _ => bytes.extend(store.read(name.digest(), u64::MAX).unwrap()),
        }
    }
    bytes
}

/// A member, with everything that a `mesh` process would have.
pub(crate) struct Node {
    pub(crate) peer: PeerId,
    pub(crate) store: Store,
    pub(crate) engine: Arc<Pretend>,
    pub(crate) transfers: Transfers,
    pub(crate) leasing: Leasing,
    pub(crate) cache: Option<TeamCache>,
    pub(crate) members: Connected,
    pub(crate) events: Arc<Mutex<Vec<lease::LeaseEvent>>>,
    /// Virtual time for which the node stalls before it serves a transfer.
    pub(crate) transfer_delay_s: Arc<AtomicU64>,
    pump: JoinHandle<()>,
    _directory: tempfile::TempDir,
}

pub(crate) fn peer(number: u8) -> PeerId {
    PeerId([number; 32])
}

impl Node {
    pub(crate) async fn start(net: &MemoryMesh, number: u8, slots: u32) -> Self {
        Self::start_as(net, number, slots, false, 0).await
    }

    /// Starts a node that audits every result of others by a run of its own.
    pub(crate) async fn start_auditing(net: &MemoryMesh, number: u8, slots: u32) -> Self {
        Self::start_as(net, number, slots, false, 1000).await
    }

    /// Starts a node that publishes its results and looks up those of others.
    pub(crate) async fn start_with_cache(net: &MemoryMesh, number: u8, slots: u32) -> Self {
        Self::start_as(net, number, slots, true, 0).await
    }

    async fn start_as(
        net: &MemoryMesh,
        number: u8,
        slots: u32,
        with_cache: bool,
        check_permille: u32,
    ) -> Self {
        let own = peer(number);
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(directory.path())).unwrap();
        let engine = Arc::new(Pretend::new(store.clone()));
        let (network, mut events) = net.join(own).await;
        let transfers = Transfers::new(store.clone(), Arc::clone(&network));
        let all = Connected::of(own);
        let cache = with_cache.then(|| {
            let parts = CacheParts {
                store: store.clone(),
                network: Arc::clone(&network),
                members: Arc::new(all.clone()),
                transfers: transfers.clone(),
                key: Arc::new(Hashing(own)),
                keeps_all: false,
            };
            TeamCache::start(parts).unwrap()
        });
        let lease_events = Arc::new(Mutex::new(Vec::new()));
        let watched = Arc::clone(&lease_events);
        let leasing = Leasing::start(LeasingParts {
            store: store.clone(),
            engine: engine.clone(),
            network: Arc::clone(&network),
            transfers: transfers.clone(),
            cache: cache.clone(),
            key: Arc::new(Hashing(own)),
            capabilities: Capabilities::new(PLATFORM, 8, 1024),
            slots,
            policy: LeasePolicy::default(),
            check_permille,
            seed: u64::from(number),
            watcher: Box::new(move |event| watched.lock().push(event)),
        });
        let (deliverer, served, serving, members) =
            (leasing.clone(), transfers.clone(), cache.clone(), all.clone());
        let transfer_delay_s = Arc::new(AtomicU64::new(0));
        let delay_s = Arc::clone(&transfer_delay_s);
        let pump = tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                all.update(&event, serving.as_ref());
                match deliverer.deliver(event).await {
                    Some(NetworkEvent::Incoming {
                        peer,
                        service: service @ (Service::Transfer | Service::Relay),
                        stream,
                    }) => {
                        let seconds = delay_s.load(SeqCst);
                        if seconds > 0 {
                            tokio::time::sleep(Duration::from_secs(seconds)).await;
                        }
                        match service {
                            Service::Relay => served.serve_forwarded(peer, stream),
                            _ => served.serve(peer, stream),
                        }
                    }
                    Some(NetworkEvent::Incoming { peer, service: Service::Cache, stream }) => {
                        if let Some(cache) = &serving {
                            cache.serve(peer, stream, Arc::new(deliverer.clone()));
                        }
                    }
                    _ => {}
                }
            }
        });
        let events = lease_events;
        let _directory = directory;
        Self {
            peer: own,
            store,
            engine,
            transfers,
            leasing,
            cache,
            members,
            events,
            transfer_delay_s,
            pump,
            _directory,
        }
    }

    /// Stops the node like `kill -9`: it sends no message, and its connections break.
    pub(crate) async fn kill(self, net: &MemoryMesh) {
        self.pump.abort();
        net.leave(self.peer).await;
    }

    pub(crate) fn driver(&self, slots: u32) -> Driver {
        self.watched_driver(slots, |_| {})
    }

    pub(crate) fn watched_driver(
        &self,
        slots: u32,
        watch: impl Fn(&Event) + Send + Sync + 'static,
    ) -> Driver {
        let policy = ForcePolicy { keep_going: true, ..ForcePolicy::default() };
        Driver::open(
            DriverParts::new(self.store.clone(), Events::new(watch), policy, slots)
                .within(&self.leasing),
        )
    }

    pub(crate) fn put(&self, bytes: &[u8]) -> ValueName {
        ValueName(self.store.put_bytes(bytes).unwrap())
    }

    pub(crate) fn received_from(&self, peer: PeerId) -> u64 {
        let all = self.transfers.traffic();
        all.iter().find(|(other, _)| *other == peer).map_or(0, |(_, t)| t.received_bytes)
    }
}

/// Creates a thunk that takes `ms` milliseconds. `inputs` are files, and `trees` are trees.
pub(crate) fn thunk(ms: u64, label: &str, inputs: &[ValueName], trees: &[ValueName]) -> Thunk {
    let files = inputs.iter().map(|name| Input::file(*name));
    let trees = trees.iter().map(|name| Input::tree(*name));
    let numbered = files.chain(trees).enumerate();
    let spec = ThunkSpec {
        function: Function {
            executable: path("/f"),
            arguments: vec!["f".to_owned(), ms.to_string(), label.to_owned()],
            environment: BTreeMap::new(),
            working_directory: AbsPath::root(),
        },
        inputs: numbered.map(|(i, input)| (path(&format!("/in/{i:03}")), input)).collect(),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(tag(), Output::required(path("/out")))]),
        stdin: None,
        limits: Limits::for_platform(PLATFORM),
    };
    Thunk::try_from(spec).unwrap()
}

/// Demands the outputs of all thunks, and checks the bytes of each in the requester's store.
pub(crate) async fn build(node: &Node, driver: &Driver, thunks: Vec<Thunk>) {
    for (index, answer) in answers(driver, &thunks).await.into_iter().enumerate() {
        let Ok(OutputObject::File { name, .. }) = answer else { panic!("{index}: {answer:?}") };
        let bytes = node.store.read(name.digest(), u64::MAX).unwrap();
        assert_eq!(bytes, output_of(&node.store, &thunks[index]));
    }
}

pub(crate) async fn answers(
    driver: &Driver,
    thunks: &[Thunk],
) -> Vec<Result<OutputObject, mesh_protocol::sched::force::ForceError>> {
    let mut names: Vec<ThunkName> = Vec::new();
    for thunk in thunks {
        let (name, _) = thunk.encode().unwrap();
        driver.add(name, Arc::new(thunk.clone())).await;
        names.push(name);
    }
    let mut demands = tokio::task::JoinSet::new();
    for (index, thunk) in names.into_iter().enumerate() {
        let driver = driver.clone();
        demands.spawn(async move { (index, driver.demand(OutputRef { thunk, tag: tag() }).await) });
    }
    let mut all = demands.join_all().await;
    all.sort_by_key(|(index, _)| *index);
    all.into_iter().map(|(_, answer)| answer).collect()
}

/// Creates `count` thunks, each with one small input of its own and one that all share.
pub(crate) fn many(node: &Node, count: usize, ms: u64) -> Vec<Thunk> {
    let shared = node.put(b"shared");
    let make = |i: usize| {
        let own = node.put(format!("input {i} of {:?}", node.peer).as_bytes());
        thunk(ms, &format!("label {i}"), &[shared, own], &[])
    };
    (0..count).map(make).collect()
}

/// Lets other tasks run until a condition holds.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..1_000_000 {
        if holds() {
            return;
        }
        // The paused clock only advances when no other task can run.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("this condition never held: {what}");
}
