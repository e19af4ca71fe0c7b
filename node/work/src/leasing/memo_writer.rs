//! Records the reductions of workers in the memo, and delays the ends of their runs until then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::thunk::Reduction;

use super::client::ClientId;
use super::executor::{self, ThunkExecutor};
use super::runs::{Remembered, Runs};
use super::tasks::{TaskResult, Tasks};

/// Writes reductions in batches. A write takes as long as another process locks the log.
pub(super) struct MemoWriter {
    executor: ThunkExecutor,
    recording: BTreeMap<ThunkName, Recording>,
    /// Reductions to record next. Only one task records at a time: several would wait for each
    /// other, and occupy threads that other tasks need.
    unrecorded: Vec<Reduction>,
    is_recording: bool,
}

#[derive(Default)]
struct Recording {
    /// Number of pending writes.
    writes: u32,
    runs: Vec<(RunId, Outputs)>,
    remembered: Option<Remembered>,
    /// Drivers that know which outputs of the next reduction its worker keeps.
    kept_for: Option<BTreeSet<ClientId>>,
}

impl MemoWriter {
    pub(super) fn new(executor: ThunkExecutor) -> Self {
        Self { executor, recording: BTreeMap::new(), unrecorded: Vec::new(), is_recording: false }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.is_recording
    }

    /// Sets the drivers that know which outputs of a thunk's next reduction its worker keeps.
    pub(super) fn set_kept_for(&mut self, thunk: ThunkName, clients: BTreeSet<ClientId>) {
        self.recording.entry(thunk).or_default().kept_for = Some(clients);
    }

    /// Marks the next reduction as one from an earlier run on this member. Drivers learn it once it is recorded.
    pub(super) fn set_remembered(&mut self, reduction: &Reduction, by: Option<PeerId>) {
        let recording = self.recording.entry(reduction.thunk).or_default();
        let outputs = Arc::new(reduction.outputs.clone());
        recording.remembered =
            Some(Remembered { outputs, by, kept_for: recording.kept_for.take() });
    }

    pub(super) fn record(&mut self, reduction: Reduction, tasks: &mut Tasks) {
        let recording = self.recording.entry(reduction.thunk).or_default();
        recording.writes += 1;
        recording.kept_for = None;
        self.unrecorded.push(reduction);
        self.record_next(tasks);
    }

    fn record_next(&mut self, tasks: &mut Tasks) {
        if self.is_recording || self.unrecorded.is_empty() {
            return;
        }
        self.is_recording = true;
        let reductions = std::mem::take(&mut self.unrecorded);
        let executor = self.executor.clone();
        let broken = |reduction: &Reduction| (reduction.thunk, Err(executor::broken()));
        let broken = TaskResult::Recorded(reductions.iter().map(broken).collect());
        tasks
            .spawn_blocking(broken, move || TaskResult::Recorded(executor.record_all(&reductions)));
    }

    pub(super) fn on_recorded(
        &mut self,
        all: Vec<(ThunkName, Result<(), Failure>)>,
        runs: &mut Runs,
        tasks: &mut Tasks,
    ) {
        self.is_recording = false;
        self.record_next(tasks);
        all.into_iter().for_each(|(thunk, recorded)| self.on_recorded_one(thunk, recorded, runs));
    }

    /// Ends the runs of a thunk after its reduction was recorded: the force machine receives only
    /// outputs that are in the store, or that it knows to be kept.
    fn on_recorded_one(
        &mut self,
        thunk: ThunkName,
        recorded: Result<(), Failure>,
        runs: &mut Runs,
    ) {
        let Some(recording) = self.recording.get_mut(&thunk) else { return };
        recording.writes -= 1;
        // Another write may succeed, and one is enough.
        if recorded.is_err() && recording.writes > 0 {
            return;
        }
        if let (Some(remembered), Ok(())) = (recording.remembered.take(), &recorded) {
            runs.record_reuse(thunk, &remembered);
        }
        let ended = std::mem::take(&mut recording.runs);
        if recording.writes == 0 {
            self.recording.remove(&thunk);
        }
        for (run, outputs) in ended {
            runs.ended(run, recorded.clone().map(|()| outputs));
        }
    }

    /// Ends a run, now or when its reduction is recorded.
    pub(super) fn end_run(&mut self, run: RunId, end: Result<Outputs, Failure>, runs: &mut Runs) {
        let name = runs.name(run);
        let recording = name.and_then(|name| self.recording.get_mut(&name));
        match (recording, end) {
            (Some(recording), Ok(outputs)) => recording.runs.push((run, outputs)),
            (_, end) => runs.ended(run, end),
        }
    }
}
