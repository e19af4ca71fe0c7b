//! The driver: performs the effects of a force machine, with a store, and with an engine or the
//! leasing task of its node.
//!
//! One task owns the machine. Its loop selects the next event (a request, the end of a run),
//! applies it to the machine, and performs the effects one by one. The driver does not decide what
//! runs when.

mod kept;
mod remote;
mod restore;
mod run_failures;
mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::graph::FailureCause;
use mesh_protocol::limits;
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::Relocation;
use mesh_protocol::sched::custody::Custody;
pub use mesh_protocol::sched::custody::OutputPolicy;
use mesh_protocol::sched::force::{
    DemandId, Effect, Failure, FailureClass, Force, ForceError, ForcePolicy, Input, RunId,
    ThunkEvent,
};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk};
use mesh_sandbox::{Engine, EngineError, Outcome};
use mesh_store::{Store, StoreError};
use tokio::sync::{mpsc, oneshot, watch};

use self::remote::LocalFallback;
pub(crate) use self::restore::contains_common_root;
use self::restore::{find_available, restore};
pub use self::restore::{find_result, restore_outputs};
pub use self::run_failures::RunFailures;
use self::runner::{Runner, RunnerEvent};
use crate::control::BuildSession;
use crate::in_place::in_place;
use crate::leasing::{LeaseUpdate, Leasing};
use crate::outcome;

/// Maximum number of queued requests. Further senders wait.
const REQUESTS_MAX: usize = 1024;

/// Progress of a build, for its watcher.
#[derive(Debug)]
pub enum Progress {
    /// The force machine emitted an event.
    Event(ThunkEvent),
    /// A run started on this member; `None` is this machine.
    Started(ThunkName, Arc<Thunk>, Option<PeerId>),
    /// This member received a lease, and with it the thunk and its inputs.
    Sent(ThunkName, Arc<Thunk>, PeerId),
    /// A run ended; its outcome, or the failure of the machine.
    Ended(ThunkName, Result<Outcome, String>),
    /// Something happened to a thunk in the mesh.
    News(LeaseUpdate),
    /// Another member knew the result of a thunk; the member that ran it. If the build still needs
    /// the result, a [`ThunkEvent::Reused`] follows.
    Learned(ThunkName, Option<PeerId>),
    /// The mesh returned no result, for this reason, and the thunk runs in this process.
    FellBack(ThunkName, Arc<str>),
    /// The node ended. The rest of the build runs in this process.
    Alone,
}

/// Receives progress. Called from the driver's loop, so it must be quick.
pub type Watcher = Box<dyn FnMut(Progress) + Send>;

type Answer = Result<OutputObject, ForceError>;

/// Number of cores that thunks use, and that they could use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Thunks that run.
    pub running: u32,
    /// Thunks that are ready and wait for a slot.
    pub wanted: u32,
}

/// Part of a build that other members run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offload {
    /// Thunks for which this machine has no slot.
    Rest,
    /// All thunks that they can run.
    All,
    /// All thunks, because this machine cannot run any. A program that fails there has failed.
    Only,
}

enum DriverRequest {
    Add(ThunkName, Arc<Thunk>),
    Relocate(ThunkName, Arc<Relocation>),
    Reopen(ThunkName),
    Demand(OutputRef, oneshot::Sender<Answer>),
    AskFirst(PeerId),
    Prefetch(ThunkName),
    Slots(u32),
    Outputs(OutputPolicy),
    Withdraw(ThunkName),
    Cancel(Arc<str>),
}

/// Handle on a driver. Dropping the last one stops its runs.
#[derive(Clone)]
pub struct Driver {
    requests: mpsc::Sender<DriverRequest>,
    load: watch::Receiver<Load>,
    has_leasing: bool,
}

impl Driver {
    /// Starts the driver's loop on the current tokio runtime.
    pub fn start(
        store: Store,
        engine: Arc<dyn Engine>,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let mut event_loop = DriverLoop::new(store, policy, Runner::of_engine(engine), watcher);
        event_loop.set_slots(slots);
        event_loop.spawn()
    }

    /// Like [`Driver::start`], but no other member ever learns of the results.
    pub fn start_private(
        store: Store,
        engine: Arc<dyn Engine>,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let mut event_loop = DriverLoop::new(store, policy, Runner::of_engine(engine), watcher);
        event_loop.executor = Reduction::PRIVATE;
        event_loop.set_slots(slots);
        event_loop.spawn()
    }

    /// Like [`Driver::start`], but this node leases the thunks to members, including this one.
    /// `slots` limits the slots of this machine that the driver's thunks may use. The reported load
    /// is that of this machine.
    pub fn start_in_mesh(
        store: Store,
        leasing: &Leasing,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let runner = Runner::of_client(leasing.client(), None);
        Self::with_leasing(DriverLoop::new(store, policy, runner, watcher), slots)
    }

    /// Like [`Driver::start_in_mesh`], but with this machine's node, which is another process
    /// with the same store. Thunks that fail there, or that no worker claims, run on `engine`. When
    /// that node ends, all remaining thunks do.
    pub fn start_in_session(
        store: Store,
        session: BuildSession,
        engine: Arc<dyn Engine>,
        offload: Offload,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let fallback = LocalFallback { engine: Some(engine), offload };
        let runner = Runner::of_client(session.client, Some(fallback));
        Self::with_leasing(DriverLoop::new(store, policy, runner, watcher), slots)
    }

    /// Like [`Driver::start_in_session`], but nothing runs on this machine. A thunk that no other member runs fails.
    pub fn start_elsewhere(store: Store, session: BuildSession, watcher: Watcher) -> Self {
        let policy =
            ForcePolicy { machine_attempts: 1, keep_going: true, ..ForcePolicy::default() };
        let fallback = LocalFallback { engine: None, offload: Offload::All };
        let runner = Runner::of_client(session.client, Some(fallback));
        Self::with_leasing(DriverLoop::new(store, policy, runner, watcher), 1)
    }

    fn with_leasing(mut event_loop: DriverLoop, slots: u32) -> Self {
        event_loop.apply(Input::Slots(limits::LEASE_POOL_CORES));
        event_loop.set_slots(slots);
        event_loop.spawn()
    }

    /// Returns true if the driver was started with a node, so that other members may run its thunks.
    pub fn has_leasing(&self) -> bool {
        self.has_leasing
    }

    /// Returns a channel with the current load.
    pub fn load(&self) -> watch::Receiver<Load> {
        self.load.clone()
    }

    /// Adds a thunk that is not in the store.
    pub async fn add(&self, name: ThunkName, thunk: Arc<Thunk>) {
        self.send(DriverRequest::Add(name, thunk)).await;
    }

    /// Says that the path of a thunk's project probably does not matter. Call it before the first demand.
    pub async fn relocate(&self, name: ThunkName, relocation: Arc<Relocation>) {
        self.send(DriverRequest::Relocate(name, relocation)).await;
    }

    /// Says that an earlier result of a thunk may be outdated. Call it before the thunk is added again.
    pub async fn reopen(&self, name: ThunkName) {
        self.send(DriverRequest::Reopen(name)).await;
    }

    /// Reduces an output to a value.
    pub async fn demand(&self, output: OutputRef) -> Answer {
        let thunk = output.thunk;
        let (sender, answer) = oneshot::channel();
        self.send(DriverRequest::Demand(output, sender)).await;
        let ended = |_| ForceError {
            reason: "the driver has ended".into(),
            path: vec![thunk],
            cause: FailureCause::Stopped,
        };
        answer.await.map_err(ended)?
    }

    /// Asks this member for results from now on, before searching the mesh. A search may find a member that has left, or
    /// the different result of another run.
    pub(crate) async fn ask_first(&self, member: PeerId) {
        self.send(DriverRequest::AskFirst(member)).await;
    }

    /// Copies the result of a thunk from other members into the memo, in the background.
    pub(crate) async fn prefetch(&self, thunk: ThunkName) {
        self.send(DriverRequest::Prefetch(thunk)).await;
    }

    /// Sets the number of cores that may be in use.
    pub async fn set_slots(&self, slots: u32) {
        self.send(DriverRequest::Slots(slots)).await;
    }

    /// Sets the way in which the outputs of other members reach this machine. Call it before the first thunk is added.
    /// Whatever it is, a demand is answered when all outputs of its thunk are in the store.
    pub async fn set_output_policy(&self, policy: OutputPolicy) {
        self.send(DriverRequest::Outputs(policy)).await;
    }

    /// Stops the run of a thunk that waits for another member. Its demands fail. A thunk that runs is not affected.
    pub async fn withdraw(&self, thunk: ThunkName) {
        self.send(DriverRequest::Withdraw(thunk)).await;
    }

    /// Stops all runs. Unfinished demands fail for this reason.
    pub async fn cancel(&self, reason: &str) {
        self.send(DriverRequest::Cancel(reason.into())).await;
    }

    async fn send(&self, request: DriverRequest) {
        // If the loop has ended, the reply's sender is dropped, which the caller notices.
        let _ = self.requests.send(request).await;
    }
}

/// A demand whose caller waits.
struct Demand {
    output: OutputRef,
    sender: oneshot::Sender<Answer>,
    /// The force machine's answer, while its objects are on their way.
    answer: Option<Answer>,
}

struct DriverLoop {
    store: Store,
    force: Force,
    demands: BTreeMap<DemandId, Demand>,
    custody: Custody,
    outputs: OutputPolicy,
    /// Thunks that are not in the store, and may have to run again.
    retained: BTreeMap<ThunkName, Arc<Thunk>>,
    next_demand: u64,
    runner: Runner,
    watcher: Watcher,
    /// Last value of [`Driver::ask_first`].
    first: Option<PeerId>,
    /// Last value of [`Driver::set_slots`].
    slots: u32,
    load: watch::Sender<Load>,
    /// Executor in the results of this process's engine.
    executor: &'static str,
}

impl DriverLoop {
    fn new(store: Store, policy: ForcePolicy, runner: Runner, watcher: Watcher) -> Self {
        Self {
            store,
            force: Force::new(policy),
            demands: BTreeMap::new(),
            custody: Custody::default(),
            outputs: OutputPolicy::Fetch,
            retained: BTreeMap::new(),
            next_demand: 0,
            runner,
            watcher,
            first: None,
            slots: 0,
            load: watch::Sender::new(Load::default()),
            executor: Reduction::LOCAL,
        }
    }

    fn spawn(self) -> Driver {
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let load = self.load.subscribe();
        let has_leasing = matches!(self.runner, Runner::Leasing(_));
        tokio::spawn(self.serve(inbox));
        Driver { requests, load, has_leasing }
    }

    async fn serve(mut self, mut inbox: mpsc::Receiver<DriverRequest>) {
        loop {
            tokio::select! {
                request = inbox.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                event = self.runner.next() => match event {
                    RunnerEvent::LeasingEnded if !self.continue_locally() => break,
                    event => self.on_runner_event(event),
                }
            }
        }
        // Nothing can run any more. Current and later demands fail instead of waiting forever.
        self.apply(Input::Cancel("this node has left the mesh".into()));
        self.on_lost(self.custody.absent().collect());
        while let Some(request) = inbox.recv().await {
            self.on_request(request);
        }
    }

    /// Runs the remaining thunks in this process after the leasing task has ended. Returns false if
    /// there is no engine for them.
    fn continue_locally(&mut self) -> bool {
        let Some(engine) = self.runner.take_engine() else { return false };
        self.runner = Runner::Engine(engine);
        (self.watcher)(Progress::Alone);
        // Nothing may start before the thunks that read kept outputs wait for these again.
        self.apply(Input::Slots(0));
        self.apply(Input::ExecutorLost);
        self.on_lost(self.custody.absent().collect());
        self.apply(Input::Slots(self.slots));
        true
    }

    fn on_runner_event(&mut self, event: RunnerEvent) {
        match event {
            RunnerEvent::Ran(run, name, end) => self.on_ran(run, name, end),
            RunnerEvent::Started(name, thunk, at) => {
                (self.watcher)(Progress::Started(name, thunk, at));
            }
            RunnerEvent::Sent(name, thunk, to) => (self.watcher)(Progress::Sent(name, thunk, to)),
            RunnerEvent::Tried(name, end) => (self.watcher)(Progress::Ended(name, end)),
            RunnerEvent::Kept(kept) => self.custody.record_kept(kept),
            RunnerEvent::Arrived(names) => self.on_arrived(&names),
            RunnerEvent::Lost(names) => self.on_lost(names),
            RunnerEvent::Ended(run, Ok(outputs)) if self.has_lost_output(&outputs) => {
                let failure = Failure::of_machine("its outputs were lost with their worker");
                self.apply(Input::Ended(run, Err(failure)));
            }
            RunnerEvent::Learned(_, outputs, _) if self.has_lost_output(&outputs) => {}
            RunnerEvent::Ended(run, end) => self.apply(Input::Ended(run, end)),
            RunnerEvent::Learned(name, outputs, by) => {
                (self.watcher)(Progress::Learned(name, by));
                self.apply(Input::ExternalResult(name, outputs));
            }
            RunnerEvent::Update(update) => {
                if let LeaseUpdate::Ran { thunk, busy, .. } = &update {
                    self.apply(Input::RunTime(*thunk, *busy));
                }
                (self.watcher)(Progress::News(update));
            }
            RunnerEvent::FellBack(run, name, thunk, why) => {
                (self.watcher)(Progress::FellBack(name, why));
                self.fall_back(run, &thunk);
            }
            RunnerEvent::Load(load) => self.publish_load(load),
            RunnerEvent::LeasingEnded => {}
        }
    }

    fn set_slots(&mut self, slots: u32) {
        self.slots = slots;
        match &mut self.runner {
            Runner::Engine(_) => self.apply(Input::Slots(slots)),
            Runner::Leasing(leasing) => leasing.set_slots(slots),
        }
    }

    fn publish_load(&self, load: Load) {
        self.load.send_if_modified(|known| std::mem::replace(known, load) != load);
    }

    fn on_request(&mut self, request: DriverRequest) {
        match request {
            DriverRequest::Add(name, thunk) => {
                self.retain(name, &thunk);
                self.apply(Input::Thunk(name, thunk));
            }
            DriverRequest::Outputs(policy) => {
                self.outputs = policy;
                self.runner.set_output_policy(policy);
            }
            DriverRequest::Relocate(name, it) => self.apply(Input::Relocatable(name, it)),
            DriverRequest::Reopen(name) => self.apply(Input::Reopen(name)),
            DriverRequest::AskFirst(member) => self.first = Some(member),
            DriverRequest::Prefetch(thunk) => drop(self.query_memo(thunk)),
            DriverRequest::Slots(slots) => self.set_slots(slots),
            DriverRequest::Withdraw(thunk) => {
                if let Some(run) = self.runner.withdraw(thunk) {
                    let reason = "it was withdrawn".into();
                    let failure = Failure { class: FailureClass::Machine, reason };
                    self.apply(Input::Ended(run, Err(failure)));
                }
            }
            DriverRequest::Cancel(reason) => {
                self.apply(Input::Cancel(Arc::clone(&reason)));
                self.fail_waiting(&reason);
            }
            DriverRequest::Demand(output, sender) => {
                let demand = DemandId(self.next_demand);
                self.next_demand += 1;
                self.demands
                    .insert(demand, Demand { output: output.clone(), sender, answer: None });
                self.apply(Input::Demand(demand, output));
            }
        }
    }

    fn on_ran(&mut self, run: RunId, name: ThunkName, end: Result<Outcome, EngineError>) {
        let recorded = in_place(|| {
            let reduction = match &end {
                Ok(outcome) => outcome::to_reduction(&self.store, name, outcome, self.executor)?,
                Err(error) => return Err(outcome::failure(error)),
            };
            match self.store.record(&reduction) {
                Ok(()) => Ok(Arc::new(reduction.outputs)),
                Err(error) => Err(outcome::failure(&error)),
            }
        });
        (self.watcher)(Progress::Ended(name, end.map_err(|error| outcome::chain(&error))));
        self.apply(Input::Ended(run, recorded));
    }

    /// Applies an input to the machine, and performs all resulting effects.
    fn apply(&mut self, input: Input) {
        let mut inputs = vec![input];
        let mut effects = Vec::new();
        while let Some(input) = inputs.pop() {
            self.force.handle(input, &mut effects);
            inputs.extend(effects.drain(..).filter_map(|effect| self.perform(effect)));
        }
        if matches!(self.runner, Runner::Leasing(_)) {
            return;
        }
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let load =
            Load { running: count(self.force.running()), wanted: count(self.force.wanted_slots()) };
        self.publish_load(load);
    }

    fn perform(&mut self, effect: Effect) -> Option<Input> {
        match effect {
            Effect::QueryMemo(name) => return Some(Input::MemoAnswer(name, self.query_memo(name))),
            Effect::Fetch(name) => {
                return Some(match self.fetch(name) {
                    Some(thunk) => Input::Thunk(name, thunk),
                    None => Input::Missing(name),
                });
            }
            Effect::Start { run, name, thunk, level, .. } => {
                if matches!(self.runner, Runner::Engine(_)) {
                    (self.watcher)(Progress::Started(name, thunk.clone(), None));
                }
                self.runner.start(run, name, thunk, level);
            }
            Effect::Levels(levels) => self.runner.levels(levels),
            Effect::Stop(run) => self.runner.stop(run),
            Effect::Alias { thunk, same_as } => {
                if let Err(error) = self.alias(thunk, same_as) {
                    tracing::warn!(%thunk, %error, "cannot record the result of a thunk");
                }
            }
            Effect::Restore { thunk, relocated, relocation } => {
                let restored =
                    in_place(|| restore(&self.store, &self.custody, &relocation, thunk, relocated));
                let outputs = restored.unwrap_or_else(|error| {
                    // The thunk then runs at its own path.
                    tracing::warn!(%thunk, %error, "cannot convert the result of a relocated thunk");
                    None
                });
                let outputs = outputs.map(|reduction| Arc::new(reduction.outputs.clone()));
                return Some(Input::Restored(thunk, outputs));
            }
            Effect::Answer(demand, answer) => self.answer(demand, answer),
            Effect::Event(event) => {
                if let ThunkEvent::Substituted(name, by) = &event {
                    self.forget_variant(*name, *by);
                }
                (self.watcher)(Progress::Event(event));
            }
        }
        None
    }

    /// Returns the outputs of a thunk if the memo has them, and asks other members otherwise.
    fn query_memo(&mut self, name: ThunkName) -> Option<mesh_protocol::graph::Outputs> {
        let known = self.find_outputs(name);
        if known.is_none() && !self.is_forgotten(name) {
            // The answer may arrive at any time. The node waits for it only briefly.
            self.runner.look_up(name, self.first);
        }
        known
    }

    fn is_forgotten(&self, name: ThunkName) -> bool {
        in_place(|| self.store.is_forgotten(name)).unwrap_or(false)
    }

    /// Revokes the result of a thunk that takes the place of one whose result was revoked, unless it has ended in
    /// this build.
    fn forget_variant(&self, name: ThunkName, variant: ThunkName) {
        let graph = self.force.graph();
        let is_new = graph.find(&variant).is_some_and(|id| {
            matches!(graph.get(id).progress, mesh_protocol::graph::Progress::QueryingMemo)
        });
        if is_new
            && self.is_forgotten(name)
            && let Err(error) = in_place(|| self.store.forget(variant))
        {
            tracing::warn!(%variant, %error, "cannot revoke the result of a thunk");
        }
    }

    fn find_outputs(&self, name: ThunkName) -> Option<mesh_protocol::graph::Outputs> {
        match in_place(|| self.store.find_reduction(name)) {
            Ok(found) => found.map(|reduction| Arc::new(reduction.outputs.clone())),
            Err(error) => {
                // Without the memo, the thunk runs again, but the build succeeds.
                tracing::warn!(%name, %error, "cannot read the memo; the thunk runs again");
                None
            }
        }
    }

    fn fetch(&self, name: ThunkName) -> Option<Arc<Thunk>> {
        let stored = || in_place(|| self.store.read_thunk(name)).ok().map(Arc::new);
        self.retained.get(&name).cloned().or_else(stored)
    }

    fn alias(&self, thunk: ThunkName, same_as: ThunkName) -> Result<(), StoreError> {
        in_place(|| match find_available(&self.store, &self.custody, same_as)? {
            Some(known) => {
                let mut alias = Reduction { thunk, ..(*known).clone() };
                if self.store.accepts_unconfirmed() {
                    // It is true only if the results that gave the thunk its inputs are.
                    alias.mark_unconfirmed(&[]);
                }
                self.store.record(&alias)
            }
            None => Ok(()),
        })
    }
}
