//! Suites that run in one piece: one command runs all their tests.
//!
//! A report that the runner writes itself (coverage, JUnit) describes one process. Unless it can be
//! [merged](super::reports), it covers the suite only if that process runs every test, so no verdict is reused.
//! The exit status of the process then counts, as without mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::Task;
use mesh_events::Event;
use mesh_recorder::RecordedEnd;

use super::blame::noted;
use super::kind::{Case, SUCCESS, Test, Transcript, Verdict, for_people};
use super::record::LastRun;
use super::rerun::Rerun;
use super::{
    Attempts, Run, Shard, SuiteRun, TestError, TestOptions, TestResult, Way, output_of, shortened,
};

/// Name of the test that stands for a failure outside of all tests, such as too little coverage.
pub(super) const OUTSIDE: &str = "(whole suite)";

/// Lowest exit status that shells and timeout(1) use for themselves.
const TIMED_OUT: u8 = 124;

/// The tests of a suite that run in one piece.
pub(super) struct Piece {
    positions: Vec<usize>,
    /// The command line leaves out no test, so the runner decides alone which ones run.
    is_complete: bool,
    runs: u32,
    attempts: BTreeMap<String, Attempts>,
}

impl Piece {
    pub(super) fn new(positions: Vec<usize>, is_complete: bool) -> Self {
        Self { positions, is_complete, runs: 0, attempts: BTreeMap::new() }
    }

    /// Returns the command that runs it.
    pub(super) fn task(&self, run: &SuiteRun, shard: Shard, options: &TestOptions) -> Task<Shard> {
        let words =
            run.suite.kind.run_in_one_piece(&run.tests(&shard.tests), self.is_complete, options);
        let mut task = run.task(shard, words, options);
        // Nobody needs to follow the system calls of a command whose verdicts are not remembered.
        task.options.has_network |= run.one_piece().is_some();
        task
    }
}

impl Run<'_> {
    /// Queues the piece of a suite, if it has one.
    pub(super) fn start_piece(&mut self, suite: usize) {
        let run = &self.suites[suite];
        if let Some(piece) = &run.piece {
            // Reports are written here, and so are the verdicts that count after a failure.
            let stays = run.one_piece().is_some() || piece.runs > 0;
            let way = if stays { Way::Here } else { Way::Anywhere };
            self.enqueue(Shard::new(suite, piece.positions.clone()), way);
        }
    }

    /// Reports the tests of a piece that has ended, or starts it again.
    pub(super) fn on_end_of_piece(
        &mut self,
        suite: usize,
        mut piece: Piece,
        mut end: RecordedEnd,
        time: Duration,
        member: Option<String>,
    ) -> Result<(), TestError> {
        let (options, run) = (self.options, &mut self.suites[suite]);
        let output = output_of(&mut end, &*run.suite.kind)?;
        let code = (end.signal.is_none() && !end.is_timed_out).then_some(end.code);
        let tests = run.tests(&piece.positions);
        let transcript = run.suite.kind.transcript(&tests, &output, code);
        let failure = (code != Some(SUCCESS)).then(|| end.status());
        let wanted = (!piece.is_complete).then_some(&tests[..]);
        let cases = cases_of(transcript, wanted, failure.as_deref(), &output);
        piece.runs += 1;
        let seen = end.sections.first().and_then(|it| it.clone().ok());
        let failed = cases.iter().filter(|case| is_failed(case)).map(|case| &case.name);
        let failed = BTreeSet::from_iter(failed);
        for at in piece.positions.iter().copied() {
            if failed.contains(&run.record.tests[at].name) {
                run.record.note_failure(at, seen);
            }
        }
        let mut has_failed = false;
        for case in &cases {
            let attempts = piece.attempts.entry(case.name.clone()).or_default();
            attempts.runs += 1;
            if is_failed(case) {
                (attempts.failures, has_failed) = (attempts.failures + 1, true);
                attempts.output = shortened(case.output.clone());
            }
        }
        // The reports are those of the last run, so that run decides.
        let runs_wanted = if has_failed {
            options.retries.saturating_add(1)
        } else {
            options.repeat.unwrap_or(1)
        };
        if piece.runs < runs_wanted {
            run.piece = Some(piece);
            self.start_piece(suite);
            return Ok(());
        }
        let has_reports = run.one_piece().is_some();
        if has_reports {
            let text = run.suite.kind.summary(&output);
            let is_in_result = cases.last().is_some_and(|case| case.name == OUTSIDE);
            self.events.emit(Event::SuiteSummary { text, is_in_result })?;
        }
        if has_failed {
            let own = code.filter(|code| has_reports && (1..TIMED_OUT).contains(code));
            self.code = own.unwrap_or(run.suite.kind.failure_code());
        }
        // The tests that have not begun count as cancelled.
        self.events
            .emit(Event::TestsExpected(cases.len().saturating_sub(piece.positions.len())))?;
        let mean = time.div_f64(cases.len().max(1) as f64);
        let is_steady = piece.attempts.values().all(|it| it.failures == 0);
        let inputs = match end.sections.first() {
            _ if has_reports => Err(Rerun::OnePiece),
            _ if !is_steady || code.is_none() => Err(Rerun::OtherFailure),
            Some(inputs) => inputs.clone().map_err(Rerun::Uncacheable),
            None => Err(Rerun::without_section(&end)),
        };
        for Case { name, verdict, time, .. } in cases {
            let Attempts { runs, failures, output } =
                piece.attempts.remove(&name).unwrap_or_default();
            let (verdict, time) = (verdict.unwrap_or(Verdict::Failed), time.unwrap_or(mean));
            let last = LastRun {
                verdict,
                time,
                output: output.clone(),
                member: member.clone(),
                part: None,
                date: run.record.date,
                remarks: None,
                has_lasting_reason: false,
                session: Default::default(),
                inputs: inputs.clone(),
            };
            run.record.add(name.clone(), last);
            self.events.emit(Event::TestConcluded(TestResult {
                suite: run.suite.name.clone(),
                name,
                verdict,
                cached: false,
                runs,
                failures,
                seconds: time.as_secs_f64(),
                worker: member.clone(),
                output,
            }))?;
        }
        Ok(())
    }

    /// Makes one piece of the selected tests of a suite that has reports of its own, and says why.
    pub(super) fn queue_piece(
        &mut self,
        suite: usize,
        positions: &[usize],
        reason: &str,
    ) -> Result<(), TestError> {
        let is_complete = self.selects_all() || self.suites[suite].is_unlisted;
        let run = &mut self.suites[suite];
        if positions.is_empty() && !is_complete {
            return Ok(());
        }
        run.piece = Some(Piece::new(positions.to_vec(), is_complete));
        self.events.emit(Event::SuiteInOnePiece {
            suite: run.suite.name.clone(),
            is_complete,
            text: reason.to_owned(),
        })
    }

    /// Returns true unless the options of mesh leave out tests.
    pub(super) fn selects_all(&self) -> bool {
        self.options.filter.is_empty() && self.options.shard.is_none_or(|(_, parts)| parts == 1)
    }
}

fn is_failed(case: &Case) -> bool {
    matches!(case.verdict, None | Some(Verdict::Failed))
}

/// Returns one case for each test that has begun, or for those among them that are `wanted`, and another one for a
/// `failure` of the command that no test explains.
fn cases_of(
    transcript: Transcript,
    wanted: Option<&[&Test]>,
    failure: Option<&str>,
    output: &str,
) -> Vec<Case> {
    let mut cases = BTreeMap::<String, Case>::new();
    for case in transcript.cases {
        if cases.get(&case.name).is_none_or(|known| known.verdict != Some(Verdict::Failed)) {
            cases.insert(case.name.clone(), case);
        }
    }
    let how = failure.unwrap_or("exit status 0");
    let is_stray =
        transcript.has_stray_failure || failure.is_some() && !cases.values().any(is_failed);
    let wanted = wanted.map(|tests| BTreeSet::from_iter(tests.iter().map(|test| &test.name)));
    let mut cases = Vec::from_iter(cases.into_values().filter(|case| {
        case.is_outside || wanted.as_ref().is_none_or(|names| names.contains(&case.name))
    }));
    for case in cases.iter_mut().filter(|case| case.verdict.is_none()) {
        case.output = noted(std::mem::take(&mut case.output), &format!("{how} during the test"));
    }
    cases.extend(is_stray.then(|| Case {
        name: OUTSIDE.to_owned(),
        verdict: Some(Verdict::Failed),
        output: noted(for_people(output), &format!("{how} outside of all tests")),
        ..Case::default()
    }));
    cases
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_failure_is_hidden_and_no_test_is_reported_twice(
            cases in prop::collection::vec(("[0-3]", 0..4_usize), 0..8),
            (has_failed, has_stray_failure) in any::<(bool, bool)>(),
        ) {
            let verdicts = [Verdict::Passed, Verdict::Skipped, Verdict::Failed];
            let cases = cases.into_iter().map(|(name, at)| Case { name, verdict: verdicts.get(at).copied(), ..Case::default() });
            let transcript = Transcript { cases: cases.collect(), has_stray_failure };
            let is_red = has_failed || has_stray_failure || transcript.cases.iter().any(|it| it.verdict == Some(Verdict::Failed));
            let found = cases_of(transcript, None, has_failed.then_some("exit status 1"), "");
            prop_assert!(!is_red || found.iter().any(is_failed));
            prop_assert_eq!(BTreeSet::from_iter(found.iter().map(|it| &it.name)).len(), found.len());
        }
    }
}
