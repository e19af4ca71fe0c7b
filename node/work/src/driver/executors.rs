//! Takes the runs of a driver to the places that its [`Board`] gives them: to the engine of this process, or to the node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use mesh_events::{Event, Events, LeaseUpdate};
use mesh_node_net::deadline::sleep_until;
use mesh_protocol::graph::Outputs;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::sched::level::Level;
use mesh_protocol::sched::offload::{Effect, Input, Need, Offloader, Recall, WorkId};
use mesh_protocol::thunk::{Isolation, Thunk};
use mesh_store::privacy::Cleared;

use super::Load;
use super::board::Board;
use super::link::{FromNode, NodeLink};
use super::own_runs::{FromEngine, OwnRuns, Ran};
use crate::leasing::client::{LeasingEvent, LeasingRequest};

/// Something that the driver has to apply.
pub(super) enum Report {
    /// A run on the own engine has ended.
    Ran(Ran),
    /// Another build on this machine has made the outputs of a run that has not started.
    Found(ThunkName, Outputs),
    /// A run has failed for good.
    Failed(RunId, Failure),
    /// A thunk has come back, and runs here after [`Executors::release`].
    Recalled(RunId, Arc<Thunk>),
    Node(FromNode),
}

pub(super) struct Executors {
    board: Arc<Board>,
    events: Events,
    engine: Option<OwnRuns>,
    node: Option<NodeLink>,
    runs: BTreeMap<WorkId, Run>,
    by_run: BTreeMap<RunId, WorkId>,
    by_name: BTreeMap<ThunkName, WorkId>,
    reports: VecDeque<Report>,
    /// Last load of the node, and the last one of this machine that was reported.
    loads: (Load, Load),
}

struct Run {
    run: RunId,
    name: ThunkName,
    /// Set if it may go to the node.
    cleared: Option<Cleared<ThunkName>>,
    thunk: Arc<Thunk>,
    level: Level,
    is_at_node: bool,
    has_started: bool,
    /// The failure that the node has reported.
    failure: Option<Failure>,
}

impl Executors {
    pub(super) fn new(
        board: Arc<Board>,
        events: Events,
        engine: Option<OwnRuns>,
        node: Option<NodeLink>,
    ) -> Self {
        if node.is_none() {
            board.apply(Input::Alone);
        }
        let (runs, by_run, by_name, reports, loads) = Default::default();
        Self { board, events, engine, node, runs, by_run, by_name, reports, loads }
    }

    pub(super) fn has_node(&self) -> bool {
        self.node.is_some()
    }

    /// Returns true if there is a node, and it answers each look-up of a key.
    pub(super) fn knows_second_keys(&self) -> bool {
        self.node.as_ref().is_some_and(NodeLink::knows_second_keys)
    }

    /// Sends a request to the node, if there is one.
    pub(super) fn send(&mut self, request: LeasingRequest) {
        if let Some(node) = &mut self.node {
            node.send(request);
        }
    }

    /// Adds the run of a thunk, which may be that of an offered command. The node never gets a withheld one.
    pub(super) fn start(
        &mut self,
        run: RunId,
        (name, thunk): (ThunkName, Arc<Thunk>),
        level: Level,
        command: Option<WorkId>,
        cleared: Option<Cleared<ThunkName>>,
    ) {
        let id = command.unwrap_or_else(|| self.board.new_id());
        // The caller of a command may have given up an earlier offer.
        if let Some(earlier) = self.runs.get(&id) {
            self.fail(earlier.run, Failure::of_machine("it was offered again"));
        }
        let has_devices = !thunk.spec().limits.devices.is_empty();
        let withheld = (cleared.is_none() && self.has_node()).then(|| Arc::clone(&thunk));
        let new = Run {
            run,
            name,
            cleared,
            thunk,
            level,
            is_at_node: false,
            has_started: false,
            failure: None,
        };
        self.runs.insert(id, new);
        self.by_run.insert(run, id);
        self.by_name.insert(name, id);
        self.events.emit(&Event::Ready(name));
        if let Some(thunk) = withheld {
            self.board.withhold(id);
            return self.reports.push_back(Report::Recalled(run, thunk));
        }
        if command.is_none() {
            return self.apply(Input::Submit(id, Need::Thunk { has_devices }));
        }
        self.apply(Input::Posted(id));
        self.perform(Effect::Offer(id));
    }

    /// Allows a recalled thunk to start.
    pub(super) fn release(&mut self, run: RunId) {
        if let Some(id) = self.by_run.get(&run) {
            self.apply(Input::Fetched(*id));
        }
    }

    pub(super) fn name_of(&self, run: RunId) -> Option<ThunkName> {
        Some(self.runs.get(self.by_run.get(&run)?)?.name)
    }

    /// Returns true if the node has reported the start of a thunk, and no failure since.
    pub(super) fn has_started(&self, name: ThunkName) -> bool {
        self.by_name.get(&name).and_then(|id| self.runs.get(id)).is_some_and(|it| it.has_started)
    }

    /// Sets the number of this machine's cores that thunks may use.
    pub(super) fn set_cores(&mut self, cores: u32) {
        self.engine.iter_mut().for_each(|engine| engine.allow(cores));
        self.apply(Input::Cores(cores));
    }

    /// Forgets a run, and stops it if it has not ended.
    pub(super) fn settle(&mut self, run: RunId) {
        let Some(id) = self.by_run.remove(&run) else { return };
        let Some(Run { name, is_at_node, .. }) = self.runs.remove(&id) else { return };
        self.by_name.remove(&name);
        if is_at_node {
            self.send(LeasingRequest::Stop(run));
        }
        self.engine.iter_mut().for_each(|engine| engine.stop(run));
        self.events.emit(&Event::Settled(name));
        self.board.apply(Input::Settled(id));
    }

    /// Fails the run of a thunk, wherever it is.
    pub(super) fn abandon(&mut self, name: ThunkName) {
        if let Some(entry) = self.by_name.get(&name).and_then(|id| self.runs.get(id)) {
            self.fail(entry.run, Failure::of_machine("nobody waits for it any more"));
        }
    }

    /// Forgets the node and all runs. Returns false if there is no engine for later ones.
    pub(super) fn leave_node(&mut self) -> bool {
        self.node = None;
        self.board.apply(Input::Alone);
        for run in Vec::from_iter(self.by_run.keys().copied()) {
            self.settle(run);
        }
        self.engine.is_some()
    }

    fn apply(&mut self, input: Input) {
        self.board.apply(input);
        self.perform_all();
    }

    /// Returns the next report. Cancel-safe.
    pub(super) async fn next(&mut self) -> Report {
        loop {
            self.perform_all();
            if let Some(report) = self.reports.pop_front() {
                return report;
            }
            let Self { engine, node, board, events, .. } = self;
            tokio::select! {
                Some(news) = async { engine.as_mut()?.next(events).await } => match news {
                    FromEngine::Found(name, outputs) => return Report::Found(name, outputs),
                    FromEngine::Ran(ran) => return Report::Ran(ran),
                },
                Some(news) = async { Some(node.as_mut()?.next().await) } => self.on_news(news),
                () = sleep_until(board.recall_deadline()) => self.board.apply(Input::Tick),
                () = board.due.notified() => {}
            }
        }
    }

    fn perform_all(&mut self) {
        let (effects, lent) = self.board.take_effects();
        effects.into_iter().for_each(|effect| self.perform(effect));
        self.node.iter_mut().for_each(|node| node.lend(lent));
        let load = self.board.query(|it| own_load(it, self.loads.0));
        if self.has_node() && std::mem::replace(&mut self.loads.1, load) != load {
            self.reports.push_back(Report::Node(FromNode::Load(load)));
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (Effect::Run(id)
        | Effect::Offer(id)
        | Effect::Withdraw(id)
        | Effect::Drop(id)
        | Effect::Recall(id, _)
        | Effect::Fail(id, _)) = effect;
        let Some(entry) = self.runs.get_mut(&id) else { return };
        let Run { run, name, level, .. } = *entry;
        let thunk = Arc::clone(&entry.thunk);
        match effect {
            Effect::Run(_) => match &mut self.engine {
                Some(engine) => engine.add(run, name, thunk),
                None => self.fail(run, Failure::of_machine("no node runs")),
            },
            Effect::Offer(_) if let Some(name) = entry.cleared => {
                entry.is_at_node = true;
                self.send(LeasingRequest::Ready { run, name, thunk, level });
            }
            Effect::Offer(_) => {
                self.fail(run, Failure::of_machine("it may not leave this machine"))
            }
            Effect::Withdraw(_) | Effect::Drop(_) if entry.has_started => {}
            Effect::Withdraw(_) | Effect::Drop(_) => {
                self.fail(run, Failure::of_machine("it was withdrawn"));
            }
            Effect::Recall(_, cause) => {
                let text = entry.failure(cause).reason.to_string();
                if std::mem::take(&mut entry.is_at_node) {
                    self.send(LeasingRequest::Stop(run));
                }
                self.events.emit(&Event::FellBack { thunk: name, cause, text });
                self.reports.push_back(Report::Recalled(run, thunk));
            }
            Effect::Fail(_, cause) => {
                let failure = entry.failure(cause);
                self.fail(run, failure);
            }
        }
    }

    fn fail(&mut self, run: RunId, failure: Failure) {
        self.settle(run);
        self.reports.push_back(Report::Failed(run, failure));
    }

    fn on_news(&mut self, news: FromNode) {
        let news = match news {
            FromNode::Message(message) => self.on_message(message).map(FromNode::Message),
            FromNode::Load(load) => {
                self.loads.0 = load;
                None
            }
            FromNode::Ended => Some(news),
        };
        self.reports.extend(news.map(Report::Node));
    }

    /// Applies a message to the places. Returns it if it concerns the driver too.
    fn on_message(&mut self, message: LeasingEvent) -> Option<LeasingEvent> {
        match message {
            LeasingEvent::Started(name, at) => {
                let run = self.advance(name, Input::Started)?;
                run.has_started = true;
                let event = Event::Started(name, Arc::clone(&run.thunk), at);
                self.events.emit(&event);
            }
            LeasingEvent::Tried(name, end) => {
                // Work whose result is on its way still counts as started: withdrawn, it would run again.
                let input = if end.is_ok() { Input::Tried } else { Input::Stopped };
                self.advance(name, input)?.has_started = end.is_ok();
                self.events.emit(&Event::Ended(name, end));
            }
            LeasingEvent::Update(LeaseUpdate::Leased(name, to)) => {
                self.advance(name, Input::Sent);
                let thunk = &self.runs.get(self.by_name.get(&name)?)?.thunk;
                self.events.emit(&Event::Sent(name, Arc::clone(thunk), to));
            }
            LeasingEvent::Update(LeaseUpdate::PutBack { thunk, .. }) => {
                if let Some(run) = self.advance(thunk, Input::Stopped) {
                    run.has_started = false;
                }
                return Some(message);
            }
            LeasingEvent::Ended(run, ref end) => {
                let id = *self.by_run.get(&run)?;
                let entry = self.runs.get_mut(&id)?;
                entry.is_at_node = false;
                let Err(failure) = end else { return Some(message) };
                entry.failure = Some(failure.clone());
                self.board.apply(Input::Failed(id, failure.class));
            }
            message => return Some(message),
        }
        None
    }

    /// Reports the next stage of a thunk that the node has.
    fn advance(&mut self, name: ThunkName, stage: fn(WorkId) -> Input) -> Option<&mut Run> {
        let id = *self.by_name.get(&name)?;
        let run = self.runs.get_mut(&id).filter(|run| run.is_at_node)?;
        self.board.apply(stage(id));
        Some(run)
    }
}

impl Run {
    /// Explains why the node has no result.
    fn failure(&mut self, cause: Recall) -> Failure {
        let is_demanding = self.thunk.spec().limits.isolation > Isolation::Bare;
        self.failure.take().unwrap_or_else(|| {
            Failure::of_machine(match cause {
                Recall::Unclaimed if is_demanding => {
                    "no worker with the isolation that it demands claimed it"
                }
                Recall::Unclaimed => "no worker claimed it",
                Recall::Unstarted | Recall::Failed => "no worker started it",
            })
        })
    }
}

/// Returns the load of this machine, given that of its node.
fn own_load(machine: &Offloader, node: Load) -> Load {
    let running = u32::try_from(machine.recalled_running()).unwrap_or(u32::MAX);
    // Thunks for other members neither use nor want slots of this machine.
    let node = if machine.lends_to_thunks() { node } else { Load::default() };
    let waiting = u32::try_from(machine.withheld_waiting()).unwrap_or(u32::MAX);
    Load {
        running: node.running.saturating_add(running),
        wanted: node.wanted.saturating_add(waiting),
    }
}
