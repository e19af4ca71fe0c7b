//! The task that owns the force machine. It selects the next request or report, applies it to the machine, and performs
//! the effects one by one.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_events::{Event, Events, LeaseUpdate};
use mesh_node_net::in_place::in_place;
use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::is_second_key;
use mesh_protocol::sched::force::{DemandId, Effect, Failure, Force, Input, RunId, ThunkEvent};
use mesh_protocol::sched::kept_outputs::{AbsentOutputs, OutputPolicy};
use mesh_protocol::sched::offload::WorkId;
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreError};
use tokio::sync::{mpsc, oneshot, watch};

use super::executors::{Executors, Report};
use super::gate::Gate;
use super::link::{FromNode, NodeLink};
use super::own_runs::{OwnRuns, Ran};
use super::restore::{find_available, restore};
use super::second_keys::SecondKeys;
use super::{Answer, Board, DriverParts, DriverRequest, Load, notes};
use crate::leasing::client::{LeasingEvent, LeasingRequest};
use crate::outcome;

/// A demand whose caller waits.
pub(super) struct Demand {
    pub(super) output: OutputRef,
    pub(super) sender: oneshot::Sender<Answer>,
    /// The force machine's answer, while its objects are on their way.
    pub(super) answer: Option<Answer>,
    pub(super) is_of_command: bool,
}

pub(super) struct DriverLoop {
    pub(super) store: Store,
    pub(super) force: Force,
    pub(super) demands: BTreeMap<DemandId, Demand>,
    pub(super) absent: AbsentOutputs,
    pub(super) outputs: OutputPolicy,
    /// Thunks that are not in the store, and may have to run again.
    pub(super) retained: BTreeMap<ThunkName, Arc<Thunk>>,
    /// Offered commands by their thunks, until the force machine answers.
    pub(super) commands: BTreeMap<ThunkName, Cleared<WorkId>>,
    next_demand: u64,
    pub(super) executors: Executors,
    events: Events,
    /// Member that is asked for results first.
    first: Option<PeerId>,
    /// Number of this machine's cores that thunks may use.
    slots: u32,
    pub(super) load: watch::Sender<Load>,
    gate: Gate,
    second_keys: SecondKeys,
    notes: notes::Awaited,
}

impl DriverLoop {
    pub(super) fn new(parts: DriverParts, board: Arc<Board>) -> Self {
        let node = parts.node.map(NodeLink::new);
        let engine = parts.engine.map(|engine| OwnRuns::new(engine, parts.store.clone()));
        let gate = Gate::new(engine.is_some().then(|| parts.store.clone()), parts.is_private);
        let mut new = Self {
            second_keys: SecondKeys::new(parts.store.clone()),
            notes: notes::Awaited::default(),
            store: parts.store,
            force: Force::new(parts.policy),
            demands: BTreeMap::new(),
            absent: AbsentOutputs::default(),
            outputs: OutputPolicy::Fetch,
            retained: BTreeMap::new(),
            commands: BTreeMap::new(),
            next_demand: 0,
            executors: Executors::new(board, parts.events.clone(), engine, node),
            events: parts.events,
            first: None,
            slots: 0,
            load: watch::Sender::new(Load::default()),
            gate,
        };
        new.set_slots(parts.slots);
        new
    }

    pub(super) async fn serve(mut self, mut inbox: mpsc::Receiver<DriverRequest>) {
        loop {
            tokio::select! {
                request = inbox.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                report = self.executors.next() => self.on_report(report),
            }
        }
    }

    fn on_report(&mut self, report: Report) {
        match report {
            Report::Ran(ran) => self.on_ran(ran),
            Report::Found(name, outputs) => {
                self.gate.on_outputs(name, &outputs);
                self.apply(Input::ExternalResult(name, outputs));
            }
            Report::Failed(run, failure) => self.end(run, Err(failure)),
            Report::Recalled(run, thunk) => self.fall_back(run, &thunk),
            Report::Node(FromNode::Message(message)) => self.on_message(message),
            Report::Node(FromNode::Load(load)) => self.publish_load(load),
            Report::Node(FromNode::Ended) => self.on_node_ended(),
        }
    }

    /// Runs the remaining thunks in this process. Without an engine, current and later demands fail.
    fn on_node_ended(&mut self) {
        if self.executors.leave_node() {
            self.events.emit(&Event::Alone);
        } else {
            self.apply(Input::Cancel("the node of this machine has ended".into()));
        }
        // Nothing may start before the thunks that read kept outputs wait for these again.
        self.apply(Input::Slots(0));
        self.apply(Input::ExecutorLost);
        self.on_lost(self.absent.absent().collect());
        self.set_slots(self.slots);
    }

    fn on_message(&mut self, message: LeasingEvent) {
        match message {
            LeasingEvent::Kept(kept) => self.absent.record_kept(kept),
            LeasingEvent::Arrived(names) => self.on_arrived(&names),
            LeasingEvent::Lost(names) => self.on_lost(names),
            LeasingEvent::Ended(run, Ok(outputs)) if self.has_lost_output(&outputs) => {
                self.end(run, Err(Failure::of_machine("its outputs were lost with their worker")));
            }
            LeasingEvent::Ended(run, end) => self.end(run, end),
            LeasingEvent::LookedUp(key) => self.notes.end(key),
            LeasingEvent::Learned(_, outputs, _) if self.has_lost_output(&outputs) => {}
            LeasingEvent::Learned(key, _, by) if is_second_key(key) => {
                let Some(name) = self.second_keys.step_of(key) else { return };
                let Some(outputs) = self.second_keys.find(name) else {
                    // The node holds the run until a look-up has failed.
                    let again =
                        self.gate.for_look_up(name).map(|it| LeasingRequest::LookUp(it, None));
                    return again.into_iter().for_each(|it| self.executors.send(it));
                };
                self.gate.on_result(name, &outputs);
                self.events.emit(&Event::Learned(name, by));
                self.apply(Input::ExternalResult(name, outputs));
            }
            LeasingEvent::Learned(name, outputs, by) => {
                // The run was that of another build on this machine.
                let is_of_twin = by.is_none() && self.executors.has_started(name);
                if !self.commands.contains_key(&name) && !is_of_twin {
                    self.events.emit(&Event::Learned(name, by));
                }
                self.apply(Input::ExternalResult(name, outputs));
            }
            LeasingEvent::Update(update) => {
                if let LeaseUpdate::Ran { thunk, busy, .. } = &update {
                    self.apply(Input::RunTime(*thunk, *busy));
                }
                self.events.emit(&Event::Lease(update));
            }
            LeasingEvent::Started(..) | LeasingEvent::Tried(..) => {}
        }
    }

    fn end(&mut self, run: RunId, end: Result<Outputs, Failure>) {
        if let (Some(name), Ok(outputs)) = (self.executors.name_of(run), &end)
            && !self.commands.contains_key(&name)
        {
            self.gate.on_result(name, outputs);
            let is_confirmed = self.second_keys.on_result(name);
            if !self.executors.has_node()
                && let Some(name) = self.gate.for_look_up(name)
            {
                self.share_result(name);
            }
            if is_confirmed {
                // The sample has confirmed the result that was found, which therefore counts as reused.
                self.apply(Input::ExternalResult(name, Arc::clone(outputs)));
                for (name, outputs) in self.second_keys.find_again() {
                    self.gate.on_result(name, &outputs);
                    self.apply(Input::ExternalResult(name, outputs));
                }
                return;
            }
        }
        self.executors.settle(run);
        self.apply(Input::Ended(run, end));
    }

    /// Lets the node attest and copy the result of a thunk, and its second key. With a node, call it before the run: a
    /// build may end before the node has read its last messages.
    fn share_result(&mut self, name: Cleared<ThunkName>) {
        for entry in [*name].into_iter().chain(self.second_keys.key_of(*name)) {
            self.share(*name, name.with(entry));
        }
    }

    /// Lets the node attest and copy an entry of the memo that the run of a thunk makes.
    fn share(&mut self, thunk: ThunkName, entry: Cleared<ThunkName>) {
        if self.gate.executor(thunk) == Reduction::PRIVATE {
            return;
        }
        if self.executors.has_node() {
            return self.executors.send(LeasingRequest::Share(entry));
        }
        let readers = self.gate.audience.readers();
        if let Err(error) = in_place(|| self.store.copies().note_unattested(*entry, &readers)) {
            tracing::warn!(entry = %*entry, %error, "cannot note a result for other members");
        }
    }

    fn set_slots(&mut self, slots: u32) {
        self.slots = slots;
        self.executors.set_cores(slots);
        // The node chooses from all ready thunks.
        let has_node = self.executors.has_node();
        self.apply(Input::Slots(if has_node { limits::LEASE_POOL_CORES } else { slots }));
    }

    fn publish_load(&self, load: Load) {
        self.load.send_if_modified(|known| std::mem::replace(known, load) != load);
    }

    fn on_request(&mut self, request: DriverRequest) {
        match request {
            DriverRequest::Add(name, thunk) => {
                self.retain(name, &thunk);
                self.gate.add(name, &thunk);
                self.apply(Input::Thunk(name, thunk));
            }
            DriverRequest::Outputs(policy) => {
                self.outputs = policy;
                self.executors.send(LeasingRequest::Outputs(policy));
            }
            DriverRequest::Relocate(name, it) => self.apply(Input::Relocatable(name, it)),
            DriverRequest::SecondKey(name, key) => self.second_keys.add(name, *key),
            DriverRequest::FetchNote(key, caller) => {
                if self.executors.knows_second_keys() && !self.is_forgotten(*key) {
                    self.notes.add(*key, caller);
                    self.executors.send(LeasingRequest::LookUp(key, None));
                }
            }
            DriverRequest::FileNote(step, note) => {
                let cleared = self
                    .gate
                    .for_look_up(step)
                    .filter(|_| self.gate.executor(step) != Reduction::PRIVATE);
                if in_place(|| notes::file(&self.store, step, note, cleared.is_some())).is_some()
                    && let Some(cleared) = cleared
                {
                    self.share(step, cleared.with(note.0));
                }
            }
            DriverRequest::Reopen(name) => self.apply(Input::Reopen(name)),
            DriverRequest::AskFirst(member) => self.first = Some(member),
            DriverRequest::Audience(audience) => self.gate.audience = *audience,
            DriverRequest::Prefetch(thunk) => drop(self.query_memo(thunk)),
            DriverRequest::Slots(slots) => self.set_slots(slots),
            DriverRequest::Abandon(thunk) => self.executors.abandon(thunk),
            DriverRequest::Cancel(reason) => {
                self.apply(Input::Cancel(Arc::clone(&reason)));
                self.fail_waiting(&reason);
            }
            DriverRequest::Demand(output, sender) => self.demand(output, sender),
            DriverRequest::Offer(command, thunk, output, sender) => {
                self.commands.entry(output.thunk).or_insert(command);
                self.events.emit(&Event::CommandOffered(*command, output.thunk));
                self.apply(Input::Standalone(output.thunk));
                self.apply(Input::Thunk(output.thunk, thunk));
                self.demand(output, sender);
            }
        }
    }

    fn demand(&mut self, output: OutputRef, sender: oneshot::Sender<Answer>) {
        let id = DemandId(self.next_demand);
        self.next_demand += 1;
        let is_of_command = self.commands.contains_key(&output.thunk);
        self.demands
            .insert(id, Demand { output: output.clone(), sender, answer: None, is_of_command });
        self.apply(Input::Demand(id, output));
    }

    fn on_ran(&mut self, (run, name, end): Ran) {
        let recorded = in_place(|| {
            let reduction = match &end {
                Ok(outcome) => {
                    outcome::to_reduction(&self.store, name, outcome, self.gate.executor(name))?
                }
                Err(error) => return Err(outcome::failure(error)),
            };
            match self.store.record(&reduction) {
                Ok(()) => Ok(Arc::new(reduction.outputs)),
                Err(error) => Err(outcome::failure(&error)),
            }
        });
        self.events.emit(&Event::Ended(
            name,
            end.map_err(|error| mesh_protocol::typed::text::error_chain(&error)),
        ));
        self.end(run, recorded);
    }

    /// Applies an input to the machine, and performs all resulting effects.
    pub(super) fn apply(&mut self, input: Input) {
        let mut inputs = vec![input];
        let mut effects = Vec::new();
        while let Some(input) = inputs.pop() {
            self.force.handle(input, &mut effects);
            inputs.extend(effects.drain(..).filter_map(|effect| self.perform(effect)));
        }
        if self.executors.has_node() {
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
                let command = self.commands.get(&name).copied();
                // The recorder has checked each file of a command.
                let cleared =
                    command.map(|it| it.with(name)).or_else(|| self.gate.admit(name, &thunk));
                if let Some(name) =
                    cleared.filter(|_| command.is_none() && self.executors.has_node())
                {
                    self.share_result(name);
                }
                self.executors.start(run, (name, thunk), level, command.map(|it| *it), cleared);
            }
            Effect::Levels(levels) => self.executors.send(LeasingRequest::Levels(levels)),
            Effect::Stop(run) => self.executors.settle(run),
            Effect::Alias { thunk, same_as } => {
                if let Err(error) = self.alias(thunk, same_as) {
                    tracing::warn!(%thunk, %error, "cannot record the result of a step");
                }
            }
            Effect::Restore { thunk, relocated, relocation } => {
                let restored =
                    in_place(|| restore(&self.store, &self.absent, &relocation, thunk, relocated));
                let outputs = restored.unwrap_or_else(|error| {
                    // The thunk then runs at its own path.
                    tracing::warn!(%thunk, %error, "cannot convert the result of a relocated step");
                    None
                });
                let outputs = outputs.map(|reduction| Arc::new(reduction.outputs.clone()));
                return Some(Input::Restored(thunk, outputs));
            }
            Effect::Answer(demand, answer) => self.answer(demand, answer),
            Effect::Event(event) => self.on_graph_event(event),
        }
        None
    }

    fn on_graph_event(&mut self, event: ThunkEvent) {
        match event {
            // A command has events of its own.
            ThunkEvent::Needed(name)
            | ThunkEvent::Reused(name)
            | ThunkEvent::Executed(name)
            | ThunkEvent::Failed(name, _)
                if self.commands.contains_key(&name) =>
            {
                return;
            }
            ThunkEvent::Substituted(name, by) => {
                self.gate.add_variant(name, by);
                self.forget_variant(name, by);
            }
            ThunkEvent::Executed(thunk) | ThunkEvent::Failed(thunk, _) => {
                self.second_keys.close(self.gate.original(thunk), thunk);
            }
            ThunkEvent::Reused(thunk) => {
                // A sample has saved no time.
                if !self.second_keys.close(self.gate.original(thunk), thunk)
                    && let Ok(Some(known)) = in_place(|| self.store.find_recorded(thunk))
                {
                    let executor = known.executor.clone();
                    self.events.emit(&Event::Found { thunk, usage: known.usage, executor });
                }
            }
            _ => {}
        }
        self.events.emit(&Event::Graph(event));
    }

    /// Returns the outputs of a thunk if the memo has them, and asks other members otherwise.
    fn query_memo(&mut self, name: ThunkName) -> Option<Outputs> {
        let known = self.find_outputs(name).or_else(|| self.find_by_second_key(name));
        known.iter().for_each(|outputs| self.gate.on_outputs(name, outputs));
        if known.is_none()
            && self.executors.has_node()
            && !self.is_forgotten(name)
            && let Some(cleared) = self
                .commands
                .get(&name)
                .map(|it| it.with(name))
                .or_else(|| self.gate.for_look_up(name))
        {
            // The answer may arrive at any time. The node waits for it only briefly.
            self.executors.send(match self.second_keys.wanted(name) {
                Some(key) => LeasingRequest::LookUpEither(cleared, key),
                None => LeasingRequest::LookUp(cleared, self.first),
            });
        }
        known
    }

    /// Returns the outputs that the memo has under the second key of a thunk, if this is the variant that would run.
    fn find_by_second_key(&mut self, name: ThunkName) -> Option<Outputs> {
        let graph = self.force.graph();
        let node =
            graph.find(&name).map(|id| graph.get(id)).filter(|it| it.relocation.is_none())?;
        self.second_keys.open(self.gate.original(name), name, node.thunk.as_deref()?)?;
        let outputs = (!self.is_forgotten(name)).then(|| self.second_keys.find(name))??;
        self.gate.on_result(name, &outputs);
        Some(outputs)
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
            && let Err(error) = in_place(|| self.store.copies().set_aside(variant))
        {
            tracing::warn!(%variant, %error, "cannot revoke the result of a step");
        }
    }

    fn find_outputs(&self, name: ThunkName) -> Option<Outputs> {
        match in_place(|| self.store.find_reduction(name)) {
            Ok(found) => found.map(|reduction| Arc::new(reduction.outputs.clone())),
            Err(error) => {
                // Without the memo, the thunk runs again, but the build succeeds.
                tracing::warn!(%name, %error, "cannot read the cache; the step runs again");
                None
            }
        }
    }

    fn fetch(&self, name: ThunkName) -> Option<Arc<Thunk>> {
        let stored = || in_place(|| self.store.read_thunk(name)).ok().map(Arc::new);
        self.retained.get(&name).cloned().or_else(stored)
    }

    fn alias(&self, thunk: ThunkName, same_as: ThunkName) -> Result<(), StoreError> {
        in_place(|| match find_available(&self.store, &self.absent, same_as)? {
            Some(known) => {
                let mut alias = Reduction { thunk, ..(*known).clone() };
                if self.store.trust().accepts_unconfirmed() {
                    // It is true only if the results that gave the thunk its inputs are.
                    alias.mark_unconfirmed(&[]);
                }
                self.store.record(&alias)
            }
            None => Ok(()),
        })
    }
}
