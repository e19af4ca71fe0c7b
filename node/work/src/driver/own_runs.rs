//! Runs of thunks on the engine of this process. Each waits until the [other builds](super::neighbours) leave it room.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mesh_events::{Event, Events};
use mesh_node_net::in_place::in_place;
use mesh_protocol::graph::Outputs;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::RunId;
use mesh_protocol::thunk::Thunk;
use mesh_sandbox::{Engine, EngineError, Outcome, SandboxJob};
use mesh_store::Store;
use tokio::task::{AbortHandle, JoinSet};

use super::neighbours::{Neighbours, RENEWAL};

/// Time between two looks at the other builds while a run waits for them.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A run that has ended. Its outcome is not converted or recorded yet.
pub(super) type Ran = (RunId, ThunkName, Result<Outcome, EngineError>);

pub(super) enum FromEngine {
    /// The memo has got the result since the driver has asked.
    Found(ThunkName, Outputs),
    Ran(Ran),
}

pub(super) struct OwnRuns {
    engine: Arc<dyn Engine>,
    store: Store,
    neighbours: Neighbours,
    waiting: VecDeque<(RunId, ThunkName, Arc<Thunk>)>,
    runs: JoinSet<Ran>,
    /// Runs that have their marks: from their start until their results are recorded.
    started: BTreeMap<RunId, (ThunkName, AbortHandle)>,
}

impl OwnRuns {
    pub(super) fn new(engine: Arc<dyn Engine>, store: Store) -> Self {
        let neighbours = Neighbours::of(store.root());
        let (waiting, runs, started) = Default::default();
        Self { engine, store, neighbours, waiting, runs, started }
    }

    /// Notes that the user allows this number of runs at once, which may exceed the cores.
    pub(super) fn allow(&mut self, cores: u32) {
        self.neighbours.allow(cores as usize);
    }

    pub(super) fn add(&mut self, run: RunId, name: ThunkName, thunk: Arc<Thunk>) {
        self.waiting.push_back((run, name, thunk));
    }

    /// Forgets a run, and stops it if it has not ended.
    pub(super) fn stop(&mut self, run: RunId) {
        self.waiting.retain(|(waiting, ..)| *waiting != run);
        if let Some((name, handle)) = self.started.remove(&run) {
            handle.abort();
            self.neighbours.unmark(name);
        }
    }

    /// Starts runs, and waits for the end of one; `None` if there is none. Cancel-safe.
    pub(super) async fn next(&mut self, events: &Events) -> Option<FromEngine> {
        while !self.waiting.is_empty() || !self.runs.is_empty() {
            self.neighbours.renew();
            if let Some(news) = self.start_waiting(events) {
                return Some(news);
            }
            let pause = if self.waiting.is_empty() { RENEWAL } else { LOOK_INTERVAL };
            tokio::select! {
                // A run that was stopped has no result. Neither has one that panicked, which is a bug that the panic
                // message shows.
                Some(ended) = self.runs.join_next() => if let Ok(ran) = ended {
                    return Some(FromEngine::Ran(ran));
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
        None
    }

    /// Starts the runs that have room, up to one whose result is known.
    fn start_waiting(&mut self, events: &Events) -> Option<FromEngine> {
        loop {
            let at = self.neighbours.mark_first(self.waiting.iter().map(|(_, name, _)| *name))?;
            let (run, name, thunk) = self.waiting.remove(at)?;
            if let Ok(Some(known)) = in_place(|| self.store.find_reduction(name)) {
                self.neighbours.unmark(name);
                return Some(FromEngine::Found(name, Arc::new(known.outputs.clone())));
            }
            // The time of the event counts as the start, so another thread must not begin the run before it.
            events.emit(&Event::Started(name, Arc::clone(&thunk), None));
            let (engine, job) = (Arc::clone(&self.engine), SandboxJob::new(name, thunk));
            let handle = self.runs.spawn(async move { (run, name, engine.run(job).await) });
            self.started.insert(run, (name, handle));
        }
    }
}
