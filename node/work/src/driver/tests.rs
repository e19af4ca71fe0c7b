//! Tests of a driver whose leasing task is simulated by the test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_events::{Event, Events};
use mesh_protocol::limits;
use mesh_protocol::name::{OutputRef, ThunkName, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::sched::force::{Failure, FailureClass, ForcePolicy, RunId};
use mesh_protocol::thunk::{
    Function, Limits, Output, OutputObject, Platform, Reduction, Thunk, ThunkSpec, Usage,
};
use mesh_sandbox::{Engine, Exit, Outcome, RunFuture, SandboxJob};
use mesh_store::{Store, StoreOptions};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::*;
use crate::driver::{Driver, DriverParts, Offload};
use crate::leasing::client::{
    BuildSession, LeaseUpdate, LeasingEvent, LeasingRequest, LeasingSender,
};

/// Engine that records the thunks that it runs. Each has the same output.
struct Counting {
    store: Store,
    runs: Mutex<Vec<ThunkName>>,
}

impl Engine for Counting {
    fn run(&self, job: SandboxJob) -> RunFuture<'_> {
        self.runs.lock().push(job.name);
        let outcome = outcome(&self.store, 0);
        Box::pin(async move { Ok(outcome) })
    }
}

fn outcome(store: &Store, code: i32) -> Outcome {
    let [name, empty] = [&b"made"[..], b""].map(|bytes| ValueName(store.put_bytes(bytes).unwrap()));
    let object = OutputObject::File { name, executable: false };
    Outcome {
        exit: Exit::Code(code),
        outputs: BTreeMap::from([("out".parse().unwrap(), object)]),
        missing: Vec::new(),
        stdout: empty,
        stderr: empty,
        usage: Usage::default(),
    }
}

/// A driver, the leasing task's end of its channels, and the reported progress.
struct World {
    _directory: tempfile::TempDir,
    store: Store,
    engine: Arc<Counting>,
    driver: Driver,
    events: mpsc::Sender<LeasingEvent>,
    requests: mpsc::Receiver<LeasingRequest>,
    load: watch::Sender<Load>,
    progress: Arc<Mutex<Vec<String>>>,
}

impl World {
    fn new(offload: Offload) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(directory.path())).unwrap();
        let engine = Arc::new(Counting { store: store.clone(), runs: Mutex::default() });
        let (events, event_receiver) = mpsc::channel(16);
        let (request_sender, requests) = mpsc::channel(16);
        let (load, load_seen) = watch::channel(Load::default());
        let client = BuildSession {
            events: event_receiver,
            requests: LeasingSender::Remote(request_sender),
            load: load_seen,
            can_share: false,
        };
        let progress = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&progress);
        let watcher = Events::new(move |event| {
            let line = match event {
                Event::FellBack { text, .. } => text.clone(),
                Event::Sent(..) => "sent".to_owned(),
                Event::Alone => "alone".to_owned(),
                _ => return,
            };
            seen.lock().push(line);
        });
        let driver = Driver::open(DriverParts {
            node: Some(client),
            engine: Some(Arc::clone(&engine) as Arc<dyn Engine>),
            own_part: offload.into(),
            ..DriverParts::new(store.clone(), watcher, ForcePolicy::default(), 2)
        });
        Self { _directory: directory, store, engine, driver, events, requests, load, progress }
    }

    /// Demands the output of a new thunk. Returns its name, and a task with the success of the
    /// demand.
    async fn demand(&self, label: &str) -> (ThunkName, JoinHandle<bool>) {
        let thunk = thunk(label);
        let (name, _) = thunk.encode().unwrap();
        self.driver.add(name, Arc::new(thunk)).await;
        let driver = self.driver.clone();
        let output = OutputRef { thunk: name, tag: "out".parse().unwrap() };
        (name, tokio::spawn(async move { driver.demand(output).await.is_ok() }))
    }

    /// Returns the next run that the driver requests.
    async fn ready(&mut self) -> RunId {
        loop {
            if let LeasingRequest::Ready { run, .. } = self.requests.recv().await.unwrap() {
                return run;
            }
        }
    }

    async fn fail(&self, run: RunId, class: FailureClass) {
        let failure = Failure { class, reason: "it broke".into() };
        self.events.send(LeasingEvent::Ended(run, Err(failure))).await.unwrap();
    }

    fn runs_here(&self) -> usize {
        self.engine.runs.lock().len()
    }

    fn reasons(&self) -> Vec<String> {
        self.progress.lock().clone()
    }
}

fn thunk(label: &str) -> Thunk {
    let path = |text: &str| text.parse::<AbsPath>().unwrap();
    Thunk::try_from(ThunkSpec {
        function: Function {
            executable: path("/f"),
            arguments: vec![label.to_owned()],
            environment: BTreeMap::new(),
            working_directory: AbsPath::root(),
        },
        inputs: BTreeMap::new(),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([("out".parse().unwrap(), Output::required(path("/out")))]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    })
    .unwrap()
}

#[tokio::test]
async fn a_thunk_that_a_member_ran_does_not_run_here() {
    let mut world = World::new(Offload::Overflow);
    let (name, demand) = world.demand("a").await;
    let run = world.ready().await;
    let made = outcome(&world.store, 0);
    let reduction = Reduction {
        thunk: name,
        outputs: made.outputs.clone(),
        stdout: made.stdout,
        stderr: made.stderr,
        usage: made.usage,
        executor: "a worker".to_owned(),
        finished_at_s: 0,
    };
    world.store.record(&reduction).unwrap();
    world.events.send(LeasingEvent::Ended(run, Ok(Arc::new(made.outputs)))).await.unwrap();
    assert!(demand.await.unwrap());
    assert_eq!((world.runs_here(), world.reasons()), (0, vec![]));
}

#[tokio::test]
async fn a_thunk_that_fails_elsewhere_is_retried_here_whatever_the_cause() {
    for class in [FailureClass::Program, FailureClass::Machine] {
        let mut world = World::new(Offload::Overflow);
        let (_, demand) = world.demand("a").await;
        let run = world.ready().await;
        world.fail(run, class).await;
        assert!(demand.await.unwrap());
        assert_eq!((world.runs_here(), world.reasons()), (1, vec!["it broke".to_owned()]));
    }
}

#[tokio::test]
async fn a_program_that_failed_on_this_machines_node_is_not_retried() {
    let mut world = World::new(Offload::Overflow);
    let (name, demand) = world.demand("a").await;
    let run = world.ready().await;
    world.events.send(LeasingEvent::Started(name, None)).await.unwrap();
    let failed = LeasingEvent::Tried(name, Ok(outcome(&world.store, 1)));
    world.events.send(failed).await.unwrap();
    world.fail(run, FailureClass::Program).await;
    assert!(!demand.await.unwrap());
    assert_eq!((world.runs_here(), world.reasons()), (0, vec![]));
}

#[tokio::test]
async fn a_build_continues_after_its_node_ended() {
    let mut world = World::new(Offload::All);
    let mut demands = Vec::new();
    for label in ["a", "b", "c", "d"] {
        demands.push(world.demand(label).await.1);
        world.ready().await;
    }
    // The first one already runs here.
    world.fail(RunId(0), FailureClass::Machine).await;
    let World { driver, events, requests, load, engine, progress, .. } = world;
    drop((events, requests, load));
    for demand in demands {
        assert!(demand.await.unwrap());
    }
    let ran: BTreeSet<ThunkName> = engine.runs.lock().iter().copied().collect();
    assert_eq!(ran.len(), 4);
    assert_eq!(progress.lock().last().map(String::as_str), Some("alone"));
    drop(driver);
}

#[tokio::test(start_paused = true)]
async fn an_unclaimed_thunk_runs_here() {
    let mut world = World::new(Offload::All);
    let before = tokio::time::Instant::now();
    let (_, demand) = world.demand("a").await;
    let run = world.ready().await;
    assert!(demand.await.unwrap());
    assert!(before.elapsed() >= limits::LOCAL_FALLBACK.into());
    assert_eq!((world.runs_here(), world.reasons().len()), (1, 1));
    let stopped = world.requests.recv().await;
    assert!(matches!(stopped, Some(LeasingRequest::Stop(stopped)) if stopped == run));
}

#[tokio::test(start_paused = true)]
async fn a_worker_may_fetch_inputs_before_thunks_run_here() {
    let mut world = World::new(Offload::All);
    let before = tokio::time::Instant::now();
    let (name, demand) = world.demand("a").await;
    world.ready().await;
    let leased = LeasingEvent::Update(LeaseUpdate::Leased(name, PeerId([1; 32])));
    world.events.send(leased).await.unwrap();
    assert!(demand.await.unwrap());
    assert!(before.elapsed() >= limits::LEASED_FALLBACK.into());
}

#[tokio::test]
async fn a_build_that_runs_elsewhere_wants_no_slots_here() {
    for (offload, slots, load) in [
        (Offload::All, 0, Load { running: 0, wanted: 0 }),
        (Offload::Overflow, 2, Load { running: 1, wanted: 7 }),
    ] {
        let mut world = World::new(offload);
        let request = world.requests.recv().await;
        assert!(matches!(request, Some(LeasingRequest::Slots(sent)) if sent == slots));
        let mut seen = world.driver.load();
        world.load.send_replace(Load { running: 1, wanted: 7 });
        let reached = seen.wait_for(|seen| *seen == load).await;
        assert!(reached.is_ok());
    }
}
