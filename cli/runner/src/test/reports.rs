//! Reports of a runner, such as coverage, that are merged from the processes of many shards.
//!
//! Each process returns a *part*, which is stored and named by the verdicts of its tests. A last command on this machine
//! gets the parts of all tests, reused ones included, and writes the reports. Its exit status counts, as without mesh.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_events::Event;
use mesh_protocol::name::{Digest, ValueName};
use mesh_recorder::BuildError;
use mesh_store::Store;

use super::blame::noted;
use super::kind::{SUCCESS, Verdict, for_people};
use super::piece::OUTSIDE;
use super::record::LastRun;
use super::{Run, Shard, SuiteRun, TestError, TestResult, output_of, shortened};
use crate::{Finished, Need, Stage};

/// Maximum size of a part.
const PART_BYTES_MAX: u64 = 256 << 20;

impl LastRun {
    /// Returns true if the store has the part of this run.
    pub(super) fn has_part(&self, store: &Store) -> bool {
        self.part.is_some_and(|part| store.contains(part.digest()))
    }
}

/// Stores the parts of a command. Its tests have few different ones.
#[derive(Default)]
pub(super) struct PartWriter(Option<(Arc<str>, ValueName)>);

impl PartWriter {
    pub(super) fn put(&mut self, store: &Store, part: Arc<str>) -> Result<ValueName, BuildError> {
        if let Some((_, name)) = self.0.as_ref().filter(|(last, _)| Arc::ptr_eq(last, &part)) {
            return Ok(*name);
        }
        let name = ValueName(store.put_bytes(part.as_bytes())?);
        self.0 = Some((part, name));
        Ok(name)
    }
}

impl SuiteRun {
    /// Returns the reason why one command has to run all its tests, if there is one.
    pub(super) fn one_piece(&self) -> Option<&String> {
        self.record.one_piece.as_ref().filter(|_| !self.merges)
    }

    /// Returns the parts as JSON, and for each test its name, the position of its part and the output of its failure.
    fn parts(&self, store: &Store) -> Result<Vec<u8>, BuildError> {
        let (mut positions, mut parts, mut tests) =
            (BTreeMap::<Digest, usize>::new(), Vec::new(), Vec::new());
        for test in &self.record.tests {
            let Some(run) = self.record.runs.get(&test.name) else { continue };
            let digest = run.part.map(|part| part.digest());
            if let Some(digest) = digest.filter(|it| !positions.contains_key(it)) {
                positions.insert(digest, parts.len());
                parts.push(
                    String::from_utf8_lossy(&store.read(digest, PART_BYTES_MAX)?).into_owned(),
                );
            }
            let failure = (run.verdict == Verdict::Failed).then_some(&run.output);
            tests.push((&test.name, digest.map(|it| positions[&it]), failure));
        }
        Ok(serde_json::to_vec(&(parts, tests)).unwrap_or_default())
    }
}

impl Run<'_> {
    /// Returns true if the reports of a suite can be merged. A part covers all tests of its process and one run of each.
    pub(super) fn can_merge(&self, run: &SuiteRun, stage: &Stage) -> bool {
        let options = self.options;
        let runs_each_once = options.retries == 0 && options.repeat.is_none();
        run.record.is_mergeable
            && !run.is_unlisted
            && self.selects_all()
            && runs_each_once
            && !self.fails_fast()
            && run.record.failures_max.is_none()
            && matches!(stage, Stage::Whole)
    }

    /// Writes the reports of a suite whose tests have ended.
    pub(super) async fn merge_reports(&mut self, suite: usize) -> Result<(), TestError> {
        let run = &self.suites[suite];
        if !run.merges || self.pool.is_halted() {
            return Ok(());
        }
        let file = tempfile::NamedTempFile::new().map_err(BuildError::io("a temporary file"))?;
        std::fs::write(&file, run.parts(self.store)?).map_err(BuildError::io(file.path()))?;
        let shard = Shard { has_withheld: true, ..Shard::new(suite, Vec::new()) };
        let mut task = run.task(shard, run.suite.kind.merge(file.path()), self.options);
        task.options.is_unwatched = true;
        self.pool.submit(task, Need::Here);
        while !self.pool.is_idle() {
            let finished = self.pool.next(true).await?.filter(|_| !self.pool.is_halted());
            let Some(Finished { end, time, .. }) = finished else { continue };
            let (run, mut end) = (&self.suites[suite], end?);
            let output = output_of(&mut end, &*run.suite.kind)?;
            let has_failure = run.record.runs.values().any(|it| it.verdict == Verdict::Failed);
            let is_stray = end.code != SUCCESS && !has_failure;
            let text = run.suite.kind.summary(&output);
            self.events.emit(Event::SuiteSummary { text, is_in_result: is_stray })?;
            if is_stray {
                self.code = end.code;
                let note = format!("{} outside of all tests", end.status());
                self.events.emit(Event::TestsExpected(1))?;
                self.events.emit(Event::TestConcluded(TestResult {
                    suite: run.suite.name.clone(),
                    name: OUTSIDE.to_owned(),
                    verdict: Verdict::Failed,
                    cached: false,
                    runs: 1,
                    failures: 1,
                    seconds: time.as_secs_f64(),
                    worker: None,
                    output: shortened(noted(for_people(&output), &note)),
                }))?;
            }
        }
        Ok(())
    }
}
