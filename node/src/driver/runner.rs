//! Runners: run a driver's thunks on its own engine, or through the leasing task of its node.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::custody::OutputPolicy;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::KeptOutputs;
use tokio::task::{AbortHandle, JoinSet};

use super::Load;
use super::remote::{LeasingRunner, LocalFallback};
use crate::leasing::LeaseUpdate;
use crate::leasing::client::Client;
use mesh_sandbox::{Engine, EngineError, Outcome, SandboxJob};

/// Event from a runner.
pub(super) enum RunnerEvent {
    /// A run on the own engine ended. Its outcome is not converted or recorded yet.
    Ran(RunId, ThunkName, Result<Outcome, EngineError>),
    /// An attempt started on this member; `None` is this machine.
    Started(ThunkName, Arc<Thunk>, Option<PeerId>),
    /// This member received a lease.
    Sent(ThunkName, Arc<Thunk>, PeerId),
    /// An attempt ended somewhere in the mesh; its outcome, or the reason why there is none.
    Tried(ThunkName, Result<Outcome, String>),
    /// Final result from the mesh: outputs that are already recorded, or a failure.
    Ended(RunId, Result<Outputs, Failure>),
    /// Something happened to a thunk in the mesh.
    Update(LeaseUpdate),
    /// Another member knew the result, which is now in the store; the member that ran the thunk.
    Learned(ThunkName, Outputs, Option<PeerId>),
    /// The mesh returned no result, for this reason, and the thunk runs in this process after
    /// [`Runner::release`].
    FellBack(RunId, ThunkName, Arc<Thunk>, Arc<str>),
    /// The next result lacks these outputs, which a worker keeps.
    Kept(KeptOutputs),
    /// Kept outputs are in the store now.
    Arrived(Vec<ValueName>),
    /// Kept outputs are on no machine any more.
    Lost(Vec<ValueName>),
    /// The load of this machine changed.
    Load(Load),
    /// The leasing task ended.
    LeasingEnded,
}

pub(super) enum Runner {
    Engine(EngineRunner),
    Leasing(Box<LeasingRunner>),
}

/// Runs of one engine.
pub(super) struct EngineRunner {
    engine: Arc<dyn Engine>,
    runs: JoinSet<(RunId, ThunkName, Result<Outcome, EngineError>)>,
    handles: BTreeMap<RunId, AbortHandle>,
}

impl Runner {
    pub(super) fn of_engine(engine: Arc<dyn Engine>) -> Self {
        Self::Engine(EngineRunner::new(engine))
    }

    pub(super) fn of_client(client: Client, fallback: Option<LocalFallback>) -> Self {
        Self::Leasing(Box::new(LeasingRunner::new(client, fallback)))
    }

    pub(super) fn start(&mut self, run: RunId, name: ThunkName, thunk: Arc<Thunk>, level: Level) {
        match self {
            Self::Engine(engine) => engine.start(run, name, thunk),
            Self::Leasing(leasing) => leasing.start(run, name, thunk, level),
        }
    }

    /// Updates the levels of runs.
    pub(super) fn levels(&mut self, levels: Vec<(RunId, Level)>) {
        if let Self::Leasing(leasing) = self {
            leasing.levels(levels);
        }
    }

    /// Asks other members for the result of a thunk, if there are any, beginning with `first`.
    pub(super) fn look_up(&mut self, name: ThunkName, first: Option<PeerId>) {
        if let Self::Leasing(leasing) = self {
            leasing.look_up(name, first);
        }
    }

    pub(super) fn set_output_policy(&mut self, policy: OutputPolicy) {
        if let Self::Leasing(leasing) = self {
            leasing.set_output_policy(policy);
        }
    }

    /// Requests outputs that workers keep.
    pub(super) fn bring(&mut self, names: &[ValueName]) {
        if let Self::Leasing(leasing) = self {
            leasing.bring(names);
        }
    }

    /// Allows a run that fell back to this process to start.
    pub(super) fn release(&mut self, run: RunId) {
        if let Self::Leasing(leasing) = self {
            leasing.release(run);
        }
    }

    pub(super) fn stop(&mut self, run: RunId) {
        match self {
            Self::Engine(engine) => engine.stop(run),
            Self::Leasing(leasing) => leasing.stop(run),
        }
    }

    /// Stops the run of a thunk that no worker has started, and returns it.
    pub(super) fn withdraw(&mut self, name: ThunkName) -> Option<RunId> {
        match self {
            Self::Engine(_) => None,
            Self::Leasing(leasing) => leasing.withdraw(name),
        }
    }

    /// Returns the local engine of a driver whose leasing task has ended, if there is one.
    pub(super) fn take_engine(&mut self) -> Option<EngineRunner> {
        match self {
            Self::Engine(_) => None,
            Self::Leasing(leasing) => leasing.take_engine(),
        }
    }

    /// Returns the next event. Cancel-safe: no event is lost.
    pub(super) async fn next(&mut self) -> RunnerEvent {
        match self {
            Self::Engine(engine) => engine.next().await,
            Self::Leasing(leasing) => leasing.next().await,
        }
    }
}

impl EngineRunner {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        Self { engine, runs: JoinSet::new(), handles: BTreeMap::new() }
    }

    pub(super) fn stop(&mut self, run: RunId) {
        if let Some(handle) = self.handles.remove(&run) {
            handle.abort();
        }
    }

    pub(super) fn start(&mut self, run: RunId, name: ThunkName, thunk: Arc<Thunk>) {
        let engine = self.engine.clone();
        let handle = self.runs.spawn(async move {
            let end = engine.run(SandboxJob::new(name, thunk)).await;
            (run, name, end)
        });
        self.handles.insert(run, handle);
    }

    pub(super) async fn next(&mut self) -> RunnerEvent {
        loop {
            match self.runs.join_next().await {
                Some(Ok((run, name, end))) => {
                    self.handles.remove(&run);
                    return RunnerEvent::Ran(run, name, end);
                }
                // A run that was stopped has no result. Neither has one that panicked, which is a
                // bug that the panic message shows.
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }
}
