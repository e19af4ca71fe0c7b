//! Forces the graph of a job on its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::sched::force::{ForceError, ThunkEvent};
use mesh_protocol::wire::submission::{SubmissionId, ThunkCounts};
use mesh_sandbox::Outcome;
use mesh_store::Store;
use tokio::task::JoinSet;

use super::objects::roots;
use super::{SubmissionError, SubmissionFailure, SubmissionResult, read_submission};
use crate::driver::{Driver, Progress};
use crate::in_place::in_place;

/// Record of a driver's progress; clones share it.
#[derive(Clone, Default)]
pub(super) struct Tally(Arc<Mutex<TallyState>>);

#[derive(Default)]
struct TallyState {
    left: BTreeSet<ThunkName>,
    finished: BTreeSet<ThunkName>,
    substitutes: BTreeMap<ThunkName, ThunkName>,
    failed: BTreeMap<ThunkName, Outcome>,
}

impl Tally {
    /// Records an event. Returns the thunk that has a result now, if any.
    pub(super) fn record(&self, progress: Progress) -> Option<ThunkName> {
        let mut state = self.lock();
        match progress {
            Progress::Event(ThunkEvent::Needed(name)) => state.need(name),
            Progress::Event(ThunkEvent::Substituted(name, by)) => {
                state.left.remove(&name);
                state.substitutes.insert(name, by);
                state.need(by);
            }
            Progress::Event(ThunkEvent::Reused(name) | ThunkEvent::Executed(name)) => {
                state.left.remove(&name);
                state.finished.insert(name);
                return Some(name);
            }
            Progress::Ended(name, Ok(outcome)) if !outcome.is_success() => {
                state.failed.insert(name, outcome);
            }
            _ => {}
        }
        None
    }

    pub(super) fn counts(&self) -> ThunkCounts {
        let state = self.lock();
        let [finished, left] =
            [&state.finished, &state.left].map(|it| it.len().try_into().unwrap_or(u32::MAX));
        ThunkCounts { finished, left }
    }

    /// Returns the run that caused an error, if it took place on this machine.
    fn failed_run(&self, error: &ForceError) -> Option<Outcome> {
        let (state, name) = (self.lock(), error.path.last()?);
        state.failed.get(state.substitutes.get(name).unwrap_or(name)).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, TallyState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TallyState {
    fn need(&mut self, name: ThunkName) {
        if !self.finished.contains(&name) {
            self.left.insert(name);
        }
    }
}

/// Forces all targets, and returns the name of the [`SubmissionResult`].
pub(super) async fn force(
    store: Store,
    driver: Driver,
    tally: Tally,
    id: SubmissionId,
) -> Result<ValueName, SubmissionError> {
    let submission = in_place(|| read_submission(&store, id))?;
    let mut demands = JoinSet::new();
    for (index, (output, _)) in submission.targets.iter().enumerate() {
        let (driver, output) = (driver.clone(), output.clone());
        demands.spawn(async move { (index, driver.demand(output).await) });
    }
    let mut result =
        SubmissionResult { id, outputs: vec![None; demands.len()], streams: None, failure: None };
    while let Some(joined) = demands.join_next().await {
        let (index, answer) =
            joined.map_err(|_| SubmissionError::Refused("the node is stopping"))?;
        match answer {
            Ok(output) => result.outputs[index] = Some(output),
            Err(error) if error.is_absence() && !submission.targets[index].1.is_required() => {}
            Err(error) if result.failure.is_none() => {
                let run = tally.failed_run(&error);
                result.streams = run.as_ref().map(|run| [run.stdout, run.stderr]);
                result.failure = Some(SubmissionFailure {
                    reason: error.to_string(),
                    exit: run.map(|run| run.exit),
                });
            }
            Err(_) => {}
        }
    }
    in_place(|| {
        if let ([only], None) = (&Vec::from_iter(roots(&submission))[..], result.streams) {
            result.streams = store.find_reduction(*only)?.map(|known| [known.stdout, known.stderr]);
        }
        result.put(&store)
    })
}
