//! The engine of a node, whose limits can change. A launcher gets its limits when it starts, so new jobs go to a new
//! engine, and the previous one ends with its last job.

use std::sync::{Arc, Weak};

use mesh_sandbox::{
    BestEngine, Engine, EngineError, RunFuture, SandboxJob, SandboxOptions, StartGate,
};
use parking_lot::Mutex;

pub(crate) struct Engines(Mutex<State>);

struct State {
    current: Arc<BestEngine>,
    options: SandboxOptions,
    /// Earlier engines, which their jobs own.
    retired: Vec<Weak<BestEngine>>,
    is_frozen: bool,
}

impl Engines {
    pub(crate) fn new(engine: BestEngine, options: SandboxOptions) -> Self {
        let current = Arc::new(engine);
        Self(Mutex::new(State { current, options, retired: Vec::new(), is_frozen: false }))
    }

    pub(crate) fn can_isolate(&self) -> bool {
        self.current().working().is_some()
    }

    /// Applies the limits of these options to all later jobs. Blocks while a launcher starts.
    pub(crate) fn set_limits(&self, wanted: &SandboxOptions) -> Result<(), EngineError> {
        let SandboxOptions { files_bytes, memory_bytes, has_idle_guests, ready, .. } = *wanted;
        let (current, known) = (self.current(), self.0.lock().options.clone());
        let is_new = (files_bytes, memory_bytes, has_idle_guests)
            != (known.files_bytes, known.memory_bytes, known.has_idle_guests);
        let Some(engine) = current.working().filter(|_| is_new) else { return Ok(()) };
        let options = SandboxOptions { files_bytes, memory_bytes, has_idle_guests, ready, ..known };
        let next = engine.successor(options.clone())?;
        let mut state = self.0.lock();
        next.freeze_guests(state.is_frozen);
        state.retired.retain(|engine| engine.strong_count() > 0);
        state.retired.push(Arc::downgrade(&current));
        state.current = Arc::new(next.into());
        state.options = options;
        Ok(())
    }

    fn current(&self) -> Arc<BestEngine> {
        Arc::clone(&self.0.lock().current)
    }
}

impl Engine for Engines {
    fn run(&self, job: SandboxJob) -> RunFuture<'_> {
        Box::pin(async move { self.current().run(job).await })
    }

    fn run_gated(&self, job: SandboxJob, gate: StartGate) -> RunFuture<'_> {
        Box::pin(async move { self.current().run_gated(job, gate).await })
    }

    fn freeze_guests(&self, is_frozen: bool) {
        let mut state = self.0.lock();
        state.is_frozen = is_frozen;
        state.current.freeze_guests(is_frozen);
        state.retired.iter().filter_map(Weak::upgrade).for_each(|it| it.freeze_guests(is_frozen));
    }

    fn can_watch(&self) -> bool {
        self.current().can_watch()
    }
}
