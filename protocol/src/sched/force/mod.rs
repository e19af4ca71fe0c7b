//! Force: reduces demanded outputs to values.
//!
//! Goals: a thunk runs only if its result is needed and no memo has it, and at most once at a time;
//! equal thunks, and thunks that become equal when their dependencies are values, run once (early
//! cut-off); the cost is linear in the size of the graph; every demand is answered, even if thunks
//! depend on each other in a cycle. Non-goals: choosing the machine that runs a thunk, and knowing
//! run times.
//!
//! ```text
//!          Demand               miss              dependencies          values only
//!  Idle ------------> QueryingMemo --> (Fetching) ----------> Waiting -------------> Substituted
//!                       | hit             \  no dependencies                              |
//!                       v                  `-------------> Ready --> Running              |
//!                     Done <--------------------------------------------- + <-------------'
//! ```
//!
//! [`Input::ExternalResult`] leads from any of these states except Idle to Done. A thunk that can
//! be relocated is not ready at once: see [`relocate`].

mod failure;
mod recompute;
mod relocate;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::graph::{
    FailureCause, Graph, GraphNode, GraphNodeId, Outputs, Progress, Resolution, ThunkFailure,
    Waiter,
};
use crate::limits;
use crate::name::{OutputRef, ThunkName, ValueName};
use crate::relocation::Relocation;
use crate::sched::estimate::{Estimates, Kind};
use crate::sched::level::{Level, Levels};
use crate::thunk::{OutputObject, Thunk};
use crate::time::Span;

pub use self::failure::{Failure, FailureClass, ForceError, ForcePolicy};

/// Identifies one run of one thunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RunId(pub u64);

/// Identifies a demand for one output. The caller chooses the number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DemandId(pub u64);

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// The content of a thunk, requested or not.
    Thunk(ThunkName, Arc<Thunk>),
    /// The path of this thunk's project probably does not matter. To be sent before the first demand
    /// for the thunk.
    Relocatable(ThunkName, Arc<Relocation>),
    /// An earlier result of this thunk may be outdated, so the next demand queries the memo again. To be sent before
    /// its content.
    Reopen(ThunkName),
    /// The outputs of a thunk, converted from those of its relocated variant; `None` if the path of
    /// its project does matter.
    Restored(ThunkName, Option<Outputs>),
    /// The requested content was not found.
    Missing(ThunkName),
    /// The memo's answer.
    MemoAnswer(ThunkName, Option<Outputs>),
    /// The outputs of a thunk are known from elsewhere, and available on this machine. May arrive
    /// at any time, requested or not.
    ExternalResult(ThunkName, Outputs),
    /// Reduce this output and report the result.
    Demand(DemandId, OutputRef),
    /// Sets the number of cores that may be busy. Drivers with a lease machine pass
    /// [`limits::LEASE_POOL_CORES`], so that every ready thunk is passed on to it.
    Slots(u32),
    /// A run ended.
    Ended(RunId, Result<Outputs, Failure>),
    /// A run of this thunk took this long, as its executor reports. If it comes at all, it comes
    /// before [`Input::Ended`].
    RunTime(ThunkName, Span),
    /// The executor of all runs is gone, through no fault of the thunks: running thunks are ready
    /// again.
    ExecutorLost,
    /// Start no more thunks, stop the running ones, and fail everything that is not done.
    Cancel(Arc<str>),
    /// No machine has these outputs any more. Their thunks run again if they are still needed.
    Lost(BTreeSet<ValueName>),
    /// No other thunk reads this one. It gets one attempt, its failure stops nothing, and the machine forgets it when
    /// its demands are answered. To be sent before its content.
    Standalone(ThunkName),
}

/// Effect for the driver to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Query the memo. Answer with [`Input::MemoAnswer`].
    QueryMemo(ThunkName),
    /// Fetch the content of a thunk. Answer with [`Input::Thunk`] or [`Input::Missing`].
    Fetch(ThunkName),
    /// Run a thunk. Answer with [`Input::Ended`].
    Start {
        /// Identifies this run in the answer.
        run: RunId,
        /// Name of the thunk.
        name: ThunkName,
        /// Content of the thunk, whose sources are all values.
        thunk: Arc<Thunk>,
        /// Number of the attempt, from 1.
        attempt: u32,
        /// Known distance of the thunk from a demand.
        level: Level,
    },
    /// Updated levels of these runs, at most [`limits::LEVELS_SENT`].
    Levels(Vec<(RunId, Level)>),
    /// Stop a run. No answer is expected.
    Stop(RunId),
    /// Convert the outputs of a relocated thunk to those of the original one, and record them.
    /// Answer with [`Input::Restored`].
    Restore {
        /// The original thunk.
        thunk: ThunkName,
        /// The relocated thunk, which is reduced.
        relocated: ThunkName,
        /// The relocation.
        relocation: Arc<Relocation>,
    },
    /// `thunk` reduces to the same outputs as `same_as`. The memo should record this.
    Alias {
        /// The original thunk.
        thunk: ThunkName,
        /// The substituted thunk, which names only values.
        same_as: ThunkName,
    },
    /// The answer to a demand.
    Answer(DemandId, Result<OutputObject, ForceError>),
    /// Progress to report to people.
    Event(ThunkEvent),
}

/// Progress of a thunk.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ThunkEvent {
    /// The thunk is needed, and counts from now on.
    Needed(ThunkName),
    /// The memo had the result, or it came from elsewhere ([`Input::ExternalResult`]).
    Reused(ThunkName),
    /// All dependencies of the first thunk are values, and the second thunk, which names them,
    /// replaces it; or the second thunk is the relocated first one. Later events are only about the
    /// second one. (They may have happened already, for another thunk.)
    Substituted(ThunkName, ThunkName),
    /// The path of a project matters for the first thunk: the result of the second one, its
    /// relocated variant, cannot be used. Later events are about the first thunk again.
    PathBound(ThunkName, ThunkName),
    /// The thunk ran and produced its outputs.
    Executed(ThunkName),
    /// The thunk failed and will be tried again.
    Retried(ThunkName, Failure),
    /// The thunk itself failed permanently.
    Failed(ThunkName, Failure),
}

struct ActiveRun {
    node: GraphNodeId,
    cores: u32,
    /// The level that the driver received last.
    level: Level,
}

/// State machine that reduces a graph. One per requester.
pub struct Force {
    policy: ForcePolicy,
    graph: Graph,
    demands: BTreeMap<DemandId, OutputRef>,
    ready: VecDeque<GraphNodeId>,
    runs: BTreeMap<RunId, ActiveRun>,
    /// Runs by their thunks.
    running: BTreeMap<GraphNodeId, RunId>,
    attempts: BTreeMap<GraphNodeId, u32>,
    levels: Levels,
    estimates: Estimates,
    next_run: u64,
    slots: u32,
    busy: u32,
    /// Number of answers expected from memo and store.
    pending_answers: u64,
    ended: VecDeque<Waiter>,
    stopped: Option<Arc<str>>,
    standalone: BTreeSet<GraphNodeId>,
    /// Standalone thunks that have ended during this input.
    spent: Vec<GraphNodeId>,
}

impl Force {
    /// Returns a machine without demands and slots.
    pub fn new(policy: ForcePolicy) -> Self {
        Self {
            policy,
            graph: Graph::default(),
            demands: BTreeMap::new(),
            ready: VecDeque::new(),
            runs: BTreeMap::new(),
            running: BTreeMap::new(),
            attempts: BTreeMap::new(),
            levels: Levels::default(),
            estimates: Estimates::default(),
            next_run: 0,
            slots: 0,
            busy: 0,
            pending_answers: 0,
            ended: VecDeque::new(),
            stopped: None,
            standalone: BTreeSet::new(),
            spent: Vec::new(),
        }
    }

    /// Returns true if every demand is answered and nothing runs.
    pub fn is_idle(&self) -> bool {
        self.demands.is_empty() && self.runs.is_empty()
    }

    /// Returns the number of runs in progress.
    pub fn running(&self) -> usize {
        self.runs.len()
    }

    /// Returns the number of additional cores that ready thunks could use now.
    pub fn wanted_slots(&self) -> usize {
        if self.stopped.is_some() { 0 } else { self.ready.len() }
    }

    /// Returns the current graph.
    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Thunk(name, thunk) => self.on_thunk(name, thunk, effects),
            Input::Relocatable(name, relocation) => self.on_relocatable(name, relocation),
            Input::Reopen(name) => {
                let id = self.graph.node(name);
                self.graph.reopen(id);
            }
            Input::Restored(name, outputs) => self.on_restored(name, outputs, effects),
            Input::Standalone(name) => drop(self.standalone.insert(self.graph.node(name))),
            Input::Missing(name) => self.on_missing(name),
            Input::MemoAnswer(name, outputs) => self.on_memo_answer(name, outputs, effects),
            Input::ExternalResult(name, outputs) => self.on_external_result(name, outputs, effects),
            Input::Demand(demand, output) => self.on_demand(demand, output, effects),
            Input::Slots(slots) => self.slots = slots,
            Input::Ended(run_id, end) => self.on_ended(run_id, end, effects),
            Input::RunTime(name, took) => return self.on_run_time(name, took, effects),
            Input::ExecutorLost => self.requeue_runs(),
            Input::Lost(lost) => self.on_lost(&lost, effects),
            Input::Cancel(reason) => self.on_cancel(reason, effects),
        }
        self.notify_waiters(effects);
        self.spent.drain(..).for_each(|id| self.graph.remove(id));
        self.start_ready(effects);
        self.break_stall(effects);
        self.check_invariants();
    }

    /// Checks the invariants after each event, in builds with assertions and for small graphs,
    /// because each check visits the whole graph.
    fn check_invariants(&self) {
        const CHECKED_MAX: usize = 64;
        if !cfg!(debug_assertions) || self.graph.len() > CHECKED_MAX {
            return;
        }
        let count = |is: fn(&Progress) -> bool| {
            self.graph.nodes().filter(|(_, node)| is(&node.progress)).count()
        };
        let pending_answers = count(|it| {
            matches!(it, Progress::QueryingMemo | Progress::Fetching | Progress::Restoring(_))
        });
        debug_assert_eq!(
            pending_answers as u64, self.pending_answers,
            "every pending answer belongs to a thunk"
        );
        let running = count(|it| matches!(it, Progress::Running));
        debug_assert_eq!((running, running), (self.runs.len(), self.running.len()));
        let is_known =
            |(run_id, run): (&RunId, &ActiveRun)| self.running.get(&run.node) == Some(run_id);
        debug_assert!(self.runs.iter().all(is_known));
        debug_assert_eq!(self.runs.values().map(|run| run.cores).sum::<u32>(), self.busy);
        let waits = |(id, node): (GraphNodeId, &GraphNode)| {
            !matches!(node.progress, Progress::Ready) || self.ready.contains(&id)
        };
        debug_assert!(self.graph.nodes().all(waits), "every ready thunk is queued");
        let is_stuck = self.runs.is_empty() && self.pending_answers == 0 && self.ready.is_empty();
        debug_assert!(self.demands.is_empty() || !is_stuck, "every demand makes progress");
    }

    fn on_thunk(&mut self, name: ThunkName, thunk: Arc<Thunk>, effects: &mut Vec<Effect>) {
        let id = self.graph.node(name);
        let node = self.graph.get_mut(id);
        match node.progress {
            Progress::Done(_) | Progress::Failed(_) => return,
            _ => node.thunk = Some(thunk),
        }
        if matches!(node.progress, Progress::Fetching) {
            self.pending_answers -= 1;
            self.expand(id, effects);
        }
    }

    fn on_missing(&mut self, name: ThunkName) {
        let id = self.graph.node(name);
        if matches!(self.graph.get(id).progress, Progress::Fetching) {
            self.pending_answers -= 1;
            let reason =
                format!("{name} is needed, but neither the store nor a connected member has it")
                    .into();
            self.fail(id, ThunkFailure { reason, because_of: None, cause: FailureCause::NotFound });
        }
    }

    fn on_memo_answer(
        &mut self,
        name: ThunkName,
        outputs: Option<Outputs>,
        effects: &mut Vec<Effect>,
    ) {
        let id = self.graph.node(name);
        if !matches!(self.graph.get(id).progress, Progress::QueryingMemo) {
            return;
        }
        self.pending_answers -= 1;
        match outputs {
            Some(outputs) => {
                effects.push(Effect::Event(ThunkEvent::Reused(name)));
                self.finish(id, Ok(outputs));
            }
            None if self.graph.get(id).thunk.is_some() => self.expand(id, effects),
            None => {
                self.graph.get_mut(id).progress = Progress::Fetching;
                self.pending_answers += 1;
                effects.push(Effect::Fetch(name));
            }
        }
    }

    /// Finishes a thunk whose outputs are known from elsewhere. Thunks that are not needed, or
    /// done, do not change. A run in progress is stopped.
    fn on_external_result(&mut self, name: ThunkName, outputs: Outputs, effects: &mut Vec<Effect>) {
        let Some(id) = self.graph.find(&name) else { return };
        match self.graph.get(id).progress {
            Progress::Idle | Progress::Done(_) | Progress::Failed(_) => return,
            Progress::QueryingMemo | Progress::Fetching | Progress::Restoring(_) => {
                self.pending_answers -= 1;
            }
            Progress::Running => self.stop_run(id, effects),
            Progress::Ready => self.ready.retain(|ready| *ready != id),
            Progress::Waiting(_) | Progress::Substituted(_) | Progress::Relocated(_) => {}
        }
        effects.push(Effect::Event(ThunkEvent::Reused(name)));
        self.finish(id, Ok(outputs));
    }

    fn stop_run(&mut self, id: GraphNodeId, effects: &mut Vec<Effect>) {
        let run_id = self.running.remove(&id);
        if let Some((run_id, run)) = run_id.and_then(|run_id| self.runs.remove_entry(&run_id)) {
            self.busy -= run.cores;
            effects.push(Effect::Stop(run_id));
        }
    }

    fn on_demand(&mut self, demand: DemandId, output: OutputRef, effects: &mut Vec<Effect>) {
        self.demands.insert(demand, output);
        self.resolve_demand(demand, effects);
    }

    fn on_ended(
        &mut self,
        run_id: RunId,
        end: Result<Outputs, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(run) = self.runs.remove(&run_id) else { return };
        self.busy -= run.cores;
        let id = run.node;
        self.running.remove(&id);
        let name = self.graph.get(id).name;
        if !matches!(self.graph.get(id).progress, Progress::Running) {
            return;
        }
        match end {
            Ok(outputs) => {
                effects.push(Effect::Event(ThunkEvent::Executed(name)));
                self.finish(id, Ok(outputs));
            }
            Err(failure) => self.on_failure(id, failure, effects),
        }
    }

    fn on_run_time(&mut self, name: ThunkName, took: Span, effects: &mut Vec<Effect>) {
        let node = self.graph.find(&name).map(|id| self.graph.get(id));
        let Some(thunk) = node.and_then(|node| node.thunk.as_ref()) else { return };
        if !self.estimates.record(Kind::of(thunk), took) {
            return;
        }
        self.estimates.renew();
        self.levels.sweep(&self.graph, &self.estimates);
        let mut updates = Vec::new();
        for (run_id, run) in &mut self.runs {
            let level = self.levels.of(&self.graph, &self.estimates, run.node);
            if std::mem::replace(&mut run.level, level) != level {
                updates.push((*run_id, level));
            }
        }
        effects
            .extend(updates.chunks(limits::LEVELS_SENT).map(|some| Effect::Levels(some.to_vec())));
    }

    fn on_failure(&mut self, id: GraphNodeId, failure: Failure, effects: &mut Vec<Effect>) {
        let name = self.graph.get(id).name;
        let allowed = match failure.class {
            FailureClass::Program => self.policy.program_attempts,
            FailureClass::Machine => self.policy.machine_attempts,
            // The disk will still be full, and the engine and its limits the same.
            FailureClass::DiskFull | FailureClass::NeedsSandbox | FailureClass::Limit => 1,
        };
        let tried = self.attempts.get(&id).copied().unwrap_or(0);
        let is_standalone = self.standalone.contains(&id);
        if tried < allowed && self.stopped.is_none() && !is_standalone {
            effects.push(Effect::Event(ThunkEvent::Retried(name, failure)));
            self.graph.get_mut(id).progress = Progress::Ready;
            self.ready.push_back(id);
            return;
        }
        let cause = match failure.class {
            FailureClass::Program => FailureCause::Program,
            FailureClass::Machine | FailureClass::NeedsSandbox | FailureClass::Limit => {
                FailureCause::Machine
            }
            FailureClass::DiskFull => FailureCause::DiskFull,
        };
        let reason = failure.reason.clone();
        effects.push(Effect::Event(ThunkEvent::Failed(name, failure)));
        self.fail(id, ThunkFailure { reason, because_of: None, cause });
        if !self.policy.keep_going && self.stopped.is_none() && !is_standalone {
            self.stopped = Some("not tried, because another step failed".into());
        }
    }

    fn on_cancel(&mut self, reason: Arc<str>, effects: &mut Vec<Effect>) {
        self.stopped.get_or_insert(reason);
        effects.extend(self.runs.keys().map(|run_id| Effect::Stop(*run_id)));
        self.requeue_runs();
    }

    /// Requeues all running thunks, the oldest first, before those that have not been tried.
    fn requeue_runs(&mut self) {
        self.running.clear();
        for (_, run) in std::mem::take(&mut self.runs).into_iter().rev() {
            self.busy -= run.cores;
            self.graph.get_mut(run.node).progress = Progress::Ready;
            self.ready.push_front(run.node);
            if let Some(attempts) = self.attempts.get_mut(&run.node) {
                *attempts = attempts.saturating_sub(1);
            }
        }
    }

    /// Queries the memo for the result of `id`, if no one has demanded it before.
    fn query_result(&mut self, id: GraphNodeId, effects: &mut Vec<Effect>) {
        let node = self.graph.get_mut(id);
        if matches!(node.progress, Progress::Idle) {
            node.progress = Progress::QueryingMemo;
            self.pending_answers += 1;
            effects.push(Effect::Event(ThunkEvent::Needed(node.name)));
            effects.push(Effect::QueryMemo(node.name));
        }
    }

    /// Answers a demand if its output is known, and otherwise registers it as a waiter.
    fn resolve_demand(&mut self, demand: DemandId, effects: &mut Vec<Effect>) {
        let Some(output) = self.demands.get(&demand).cloned() else { return };
        let answer = match self.graph.resolve(&output) {
            Resolution::Value(object) => Ok(object),
            Resolution::Failed(failure) => Err(self.error(&output, failure)),
            Resolution::Unfinished(id) => {
                self.graph.add_waiter(id, Waiter::Demand(demand.0));
                return self.query_result(id, effects);
            }
        };
        self.demands.remove(&demand);
        effects.push(Effect::Answer(demand, answer));
    }

    fn error(&self, output: &OutputRef, failure: ThunkFailure) -> ForceError {
        let mut path = failure.because_of.map_or_default(|cause| self.graph.failure_path(cause));
        if path.first() != Some(&output.thunk) {
            path.insert(0, output.thunk);
        }
        ForceError { reason: failure.reason, path, cause: failure.cause }
    }

    /// Waits for the dependencies of a thunk, or marks it as ready. Its content is known, and the
    /// memo does not have its result.
    fn expand(&mut self, id: GraphNodeId, effects: &mut Vec<Effect>) {
        let Some(thunk) = self.graph.get(id).thunk.clone() else { return };
        let mut waiting = 0;
        let mut reduced = BTreeMap::new();
        for output in thunk.dependencies() {
            match self.graph.resolve(output) {
                Resolution::Value(object) => {
                    reduced.insert(output.clone(), object);
                }
                Resolution::Failed(failure) => return self.fail(id, failure),
                Resolution::Unfinished(other) => {
                    waiting += 1;
                    self.graph.add_waiter(other, Waiter::Node(id));
                    self.query_result(other, effects);
                }
            }
        }
        match waiting {
            0 if reduced.is_empty() => self.relocate(id, &thunk, effects),
            0 => self.substitute(id, &thunk, &reduced, effects),
            _ => self.graph.get_mut(id).progress = Progress::Waiting(waiting),
        }
    }

    fn substitute(
        &mut self,
        id: GraphNodeId,
        thunk: &Thunk,
        reduced: &BTreeMap<OutputRef, OutputObject>,
        effects: &mut Vec<Effect>,
    ) {
        let substituted = thunk.substitute(reduced).map_err(|error| error.to_string());
        let encoded = substituted.and_then(|thunk| match thunk.encode() {
            Ok((name, _)) => Ok((name, thunk)),
            Err(error) => Err(error.to_string()),
        });
        let (name, thunk) = match encoded {
            Ok(encoded) => encoded,
            Err(reason) => {
                let (reason, cause) = (reason.into(), FailureCause::Graph);
                return self.fail(id, ThunkFailure { reason, because_of: None, cause });
            }
        };
        let other = self.graph.node(name);
        let relocation = self.graph.get(id).relocation.clone();
        self.graph.get_mut(other).relocation = relocation;
        self.graph.get_mut(id).progress = Progress::Substituted(other);
        self.wait_for_variant(id, other, thunk, effects);
    }

    /// Waits for another thunk that takes the place of this one.
    fn wait_for_variant(
        &mut self,
        id: GraphNodeId,
        other: GraphNodeId,
        thunk: Thunk,
        effects: &mut Vec<Effect>,
    ) {
        let names = (self.graph.get(id).name, self.graph.get(other).name);
        effects.push(Effect::Event(ThunkEvent::Substituted(names.0, names.1)));
        if std::mem::take(&mut self.graph.get_mut(id).is_reopened) {
            self.graph.reopen(other);
        }
        match &self.graph.get(other).progress {
            Progress::Done(_) | Progress::Failed(_) => self.ended.push_back(Waiter::Node(id)),
            _ => {
                self.graph.get_mut(other).thunk.get_or_insert(Arc::new(thunk));
                self.graph.add_waiter(other, Waiter::Node(id));
                self.query_result(other, effects);
            }
        }
    }

    fn finish(&mut self, id: GraphNodeId, end: Result<Outputs, ThunkFailure>) {
        self.attempts.remove(&id);
        self.spent.extend(self.standalone.take(&id));
        self.ended.extend(self.graph.finish(id, end));
    }

    fn fail(&mut self, id: GraphNodeId, failure: ThunkFailure) {
        self.finish(id, Err(failure));
    }

    /// Notifies the waiters of all finished thunks, until none is left.
    fn notify_waiters(&mut self, effects: &mut Vec<Effect>) {
        while let Some(waiter) = self.ended.pop_front() {
            match waiter {
                Waiter::Demand(demand) => self.resolve_demand(DemandId(demand), effects),
                Waiter::Node(id) => self.wake(id, effects),
            }
        }
    }

    fn wake(&mut self, id: GraphNodeId, effects: &mut Vec<Effect>) {
        match self.graph.get(id).progress {
            Progress::Substituted(other) => {
                let end = match &self.graph.get(other).progress {
                    Progress::Done(outputs) => Ok(outputs.clone()),
                    Progress::Failed(failure) => Err(failure.clone()),
                    _ => return,
                };
                if end.is_ok() {
                    let (thunk, same_as) = (self.graph.get(id).name, self.graph.get(other).name);
                    effects.push(Effect::Alias { thunk, same_as });
                }
                self.finish(id, end);
            }
            Progress::Relocated(other) => self.on_relocated_end(id, other, effects),
            Progress::Waiting(1) => self.expand(id, effects),
            Progress::Waiting(more) => {
                self.graph.get_mut(id).progress = Progress::Waiting(more - 1);
            }
            _ => {}
        }
    }

    fn start_ready(&mut self, effects: &mut Vec<Effect>) {
        while self.stopped.is_none() && self.busy < self.slots {
            let Some(id) = self.ready.pop_front() else { return };
            let node = self.graph.get_mut(id);
            let (Progress::Ready, Some(thunk)) = (&node.progress, node.thunk.clone()) else {
                continue;
            };
            // A thunk that wants more cores than there are gets all of them, alone.
            let cores = u32::from(thunk.spec().limits.cpus).min(self.slots);
            if self.busy + cores > self.slots {
                return self.ready.push_front(id);
            }
            node.progress = Progress::Running;
            let name = node.name;
            let attempt = self.attempts.entry(id).or_insert(0);
            *attempt += 1;
            let run = RunId(self.next_run);
            self.next_run += 1;
            self.busy += cores;
            let attempt = *attempt;
            let level = self.levels.of(&self.graph, &self.estimates, id);
            self.runs.insert(run, ActiveRun { node: id, cores, level });
            self.running.insert(id, run);
            effects.push(Effect::Start { run, name, thunk, attempt, level });
        }
    }

    /// Answers the remaining demands when no progress is possible: the build was stopped, or thunks
    /// wait in a cycle.
    fn break_stall(&mut self, effects: &mut Vec<Effect>) {
        while !self.demands.is_empty() && self.runs.is_empty() && self.pending_answers == 0 {
            if self.stopped.is_none() && !self.ready.is_empty() {
                return;
            }
            let Some((demand, output)) = self.demands.pop_first() else { return };
            let error = match self.stopped.clone() {
                Some(reason) => {
                    ForceError { reason, path: vec![output.thunk], cause: FailureCause::Stopped }
                }
                None => ForceError {
                    reason: "thunks depend on each other in a cycle".into(),
                    path: self.cycle_of(&output).unwrap_or_else(|| vec![output.thunk]),
                    cause: FailureCause::Graph,
                },
            };
            effects.push(Effect::Answer(demand, Err(error)));
        }
    }

    fn cycle_of(&mut self, output: &OutputRef) -> Option<Vec<ThunkName>> {
        let Resolution::Unfinished(id) = self.graph.resolve(output) else { return None };
        let cycle = self.graph.find_cycle(id)?;
        Some(cycle.into_iter().map(|id| self.graph.get(id).name).collect())
    }
}

#[cfg(test)]
mod tests;
