//! Forces the graph of a job on its leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_events::Event;
use mesh_node_net::in_place::in_place;
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::{ForceError, ThunkEvent};
use mesh_protocol::time::Span;
use mesh_protocol::wire::submission::{Destination, SubmissionId, ThunkCounts};
use mesh_sandbox::Exit;
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::objects::{Effort, roots};
use super::{SubmissionError, SubmissionFailure, SubmissionResult, read_submission};
use crate::driver::{Driver, RunFailures};

/// Record of a driver's progress; clones share it.
#[derive(Clone, Default)]
pub(super) struct Tally {
    state: Arc<Mutex<TallyState>>,
    failures: RunFailures,
}

#[derive(Default)]
struct TallyState {
    left: BTreeSet<ThunkName>,
    finished: BTreeSet<ThunkName>,
    /// Number of successful runs, and their processor time.
    runs: u32,
    cpu_time: Span,
}

impl Tally {
    /// Records an event. Returns the thunk that has a result now, if any.
    pub(super) fn record(&self, event: &Event) -> Option<ThunkName> {
        self.failures.add(event);
        let mut state = self.state.lock();
        match *event {
            Event::Graph(ThunkEvent::Needed(name)) => state.need(name),
            Event::Graph(ThunkEvent::Substituted(name, by)) => {
                state.left.remove(&name);
                state.need(by);
            }
            Event::Graph(ThunkEvent::Reused(name) | ThunkEvent::Executed(name)) => {
                state.left.remove(&name);
                state.finished.insert(name);
                return Some(name);
            }
            Event::Ended(_, Ok(ref run)) if run.exit == Exit::Code(0) && run.missing.is_empty() => {
                state.runs = state.runs.saturating_add(1);
                state.cpu_time += run.usage.cpu_time;
            }
            _ => {}
        }
        None
    }

    /// Returns the thunks that have a result.
    pub(super) fn finished(&self) -> Vec<ThunkName> {
        self.state.lock().finished.iter().copied().collect()
    }

    fn effort(&self, leader: PeerId) -> Effort {
        let state = self.state.lock();
        Effort { leader, thunks: state.runs, cpu_time: state.cpu_time }
    }

    pub(super) fn counts(&self) -> ThunkCounts {
        let state = self.state.lock();
        let [finished, left] =
            [&state.finished, &state.left].map(|it| it.len().try_into().unwrap_or(u32::MAX));
        ThunkCounts { finished, left }
    }
}

impl TallyState {
    fn need(&mut self, name: ThunkName) {
        if !self.finished.contains(&name) {
            self.left.insert(name);
        }
    }
}

fn is_of_machine(error: &ForceError) -> bool {
    matches!(error.cause, FailureCause::DiskFull | FailureCause::Machine)
}

/// Forces all targets, and returns the name of the [`SubmissionResult`]. With `may_resign`, a failure that another
/// keeper might not have is an error, instead of a part of the result. `leader` is the name of this member, `own`.
pub(super) async fn force(
    store: Store,
    driver: Driver,
    tally: Tally,
    id: SubmissionId,
    (own, leader): (PeerId, String),
    may_resign: bool,
) -> Result<ValueName, SubmissionError> {
    let submission = in_place(|| read_submission(&store, id))?;
    let mut demands = JoinSet::new();
    for (index, (output, _)) in submission.targets.iter().enumerate() {
        let (driver, output) = (driver.clone(), output.clone());
        demands.spawn(async move { (index, driver.demand(output).await) });
    }
    let mut result = SubmissionResult {
        id,
        outputs: vec![None; demands.len()],
        streams: Vec::new(),
        failure: None,
    };
    while let Some(joined) = demands.join_next().await {
        let (index, answer) =
            joined.map_err(|_| SubmissionError::Refused("the node is stopping"))?;
        let (output, destination) = &submission.targets[index];
        match answer {
            Ok(object) => result.outputs[index] = Some(object),
            Err(error) if error.is_absence() && !destination.is_required() => {}
            Err(error) if is_of_machine(&error) && may_resign => return Err(error.into()),
            Err(error) => {
                let run = tally.failures.to_blame(&error).map(|(_, run)| run);
                let failure = result.failure.get_or_insert_with(|| {
                    result
                        .streams
                        .extend(run.as_ref().map(|run| (output.thunk, [run.stdout, run.stderr])));
                    SubmissionFailure {
                        reason: match is_of_machine(&error) {
                            true => format!("on {leader}: {error}"),
                            false => error.to_string(),
                        },
                        exit: run.as_ref().map(|run| run.exit),
                    }
                });
                // A command leaves its files even if it fails.
                if let (Destination::Path { path, .. }, Some(run)) = (destination, run) {
                    result.outputs[index] = run.outputs.get(&output.tag).cloned();
                    if run.exit == Exit::Code(0) && run.missing.contains(&output.tag) {
                        failure.reason = format!("the command did not write {path}");
                    }
                }
            }
        }
    }
    in_place(|| {
        for thunk in roots(&submission) {
            result.streams.extend(
                store.find_reduction(thunk)?.map(|known| (thunk, [known.stdout, known.stderr])),
            );
        }
        result.streams.reverse();
        result.put(&store, tally.effort(own))
    })
}
