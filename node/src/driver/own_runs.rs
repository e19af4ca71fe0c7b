//! Runs of thunks on the engine of this process.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::RunId;
use mesh_protocol::thunk::Thunk;
use mesh_sandbox::{Engine, EngineError, Outcome, SandboxJob};
use tokio::task::{AbortHandle, JoinSet};

/// A run that has ended. Its outcome is not converted or recorded yet.
pub(super) type Ran = (RunId, ThunkName, Result<Outcome, EngineError>);

pub(super) struct OwnRuns {
    engine: Arc<dyn Engine>,
    runs: JoinSet<Ran>,
    handles: BTreeMap<RunId, AbortHandle>,
}

impl OwnRuns {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        Self { engine, runs: JoinSet::new(), handles: BTreeMap::new() }
    }

    pub(super) fn start(&mut self, run: RunId, name: ThunkName, thunk: Arc<Thunk>) {
        let engine = Arc::clone(&self.engine);
        let work = async move { (run, name, engine.run(SandboxJob::new(name, thunk)).await) };
        self.handles.insert(run, self.runs.spawn(work));
    }

    pub(super) fn stop(&mut self, run: RunId) {
        if let Some(handle) = self.handles.remove(&run) {
            handle.abort();
        }
    }

    /// Waits for the end of a run; `None` if there is none. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Ran> {
        loop {
            // A run that was stopped has no result. Neither has one that panicked, which is a bug that the panic
            // message shows.
            if let Ok(ran) = self.runs.join_next().await? {
                self.handles.remove(&ran.0);
                return Some(ran);
            }
        }
    }
}
