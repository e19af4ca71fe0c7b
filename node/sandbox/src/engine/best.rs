//! The best engine that works on this machine, which may be none.

use mesh_protocol::thunk::Isolation;
use mesh_store::Store;

use super::{EngineChoice, SandboxEngine, SandboxOptions};
use crate::{Engine, EngineError, RunFuture, SandboxJob, StartGate};

/// The engine that the options select. On a machine that cannot isolate, it refuses every job, so that its user can
/// still send work to other members and use known results.
pub struct BestEngine(Result<SandboxEngine, String>);

impl BestEngine {
    /// Starts the engine. Fails only if the options name one engine, and that one does not work.
    pub fn start(store: Store, options: SandboxOptions) -> Result<Self, EngineError> {
        let is_automatic = !matches!(options.engine, EngineChoice::Only(_));
        match SandboxEngine::start_or_explain(store, options) {
            Ok(engine) => Ok(Self(Ok(engine))),
            Err(failure) if is_automatic => Ok(Self(Err(failure.of_sandbox))),
            Err(failure) => Err(failure.error),
        }
    }

    /// Returns the engine, unless this machine cannot isolate.
    pub fn working(&self) -> Option<&SandboxEngine> {
        self.0.as_ref().ok()
    }

    /// Returns the isolation of the jobs, unless this machine cannot isolate.
    pub fn isolation(&self) -> Option<Isolation> {
        self.working().map(SandboxEngine::isolation)
    }

    /// Returns a line for people if mesh has chosen less than sandboxes by itself.
    pub fn fallback_note(&self) -> Option<String> {
        match &self.0 {
            Ok(engine) => engine.0.sandbox_failure.as_ref().map(|cause| {
                let isolation = engine.isolation();
                format!("steps run with the isolation `{isolation}` instead of `sandbox` ({cause})")
            }),
            Err(cause) => Some(format!(
                "this machine cannot isolate ({cause}), so it runs no steps, but sends its work \
                 and keeps results; see `mesh doctor`"
            )),
        }
    }

    /// Ends the engine with all its jobs: see [`SandboxEngine::stop`].
    pub fn stop(&self) {
        self.working().into_iter().for_each(SandboxEngine::stop);
    }
}

impl From<SandboxEngine> for BestEngine {
    fn from(engine: SandboxEngine) -> Self {
        Self(Ok(engine))
    }
}

impl Engine for BestEngine {
    fn run(&self, job: SandboxJob) -> RunFuture<'_> {
        match &self.0 {
            Ok(engine) => engine.run(job),
            Err(_) => Box::pin(async { Err(EngineError::NoIsolation) }),
        }
    }

    fn run_gated(&self, job: SandboxJob, gate: StartGate) -> RunFuture<'_> {
        match &self.0 {
            Ok(engine) => engine.run_gated(job, gate),
            Err(_) => self.run(job),
        }
    }

    fn freeze_guests(&self, is_frozen: bool) {
        self.working().into_iter().for_each(|engine| engine.freeze_guests(is_frozen));
    }

    fn can_watch(&self) -> bool {
        self.working().is_some_and(Engine::can_watch)
    }
}
