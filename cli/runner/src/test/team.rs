//! Verdicts that outlast a call: those in the memo, and those from and for other members of the project's team.

use mesh_events::Event;
use mesh_recorder::Unshareable;
use mesh_recorder::team::{OwnVerdict, Team};
use mesh_recorder::{InputChecker, Outlines, RecordedCommand};
use mesh_store::{BuildError, Store, Withdrawals};

use super::kind::{Test, Verdict};
use super::record::{LastRun, Record};
use super::rerun::Rerun;
use super::{Run, SuiteRun};

/// Number of suites that wait for other members at the same time.
const SUITES_AT_ONCE: usize = 16;

impl Run<'_> {
    /// Finds verdicts that hold for the selected tests, first in earlier states and then in the team.
    pub(super) fn recall_verdicts(&mut self, selected: &[Vec<usize>], checker: &mut InputChecker) {
        let (mut withdrawals, trust) = (Withdrawals::default(), self.pool.recorder.trust());
        self.suites.iter_mut().for_each(|suite| suite.record.follow_trust(trust));
        if let Some(team) = self.pool.recorder.team() {
            // A node with an unreadable memo has no withdrawals either.
            withdrawals = self.store.copies().withdrawals().unwrap_or_default();
            for SuiteRun { record, suite, .. } in &mut self.suites {
                record.shared_key = team.suite_key(&suite.listing).ok().map(|it| it.digest());
                record.follow_withdrawals(&withdrawals);
            }
        }
        let mut suites = Vec::from_iter(self.suites.iter_mut().map(SuiteRun::shared).zip(selected));
        suites
            .iter_mut()
            .for_each(|(suite, positions)| suite.record.recall_verdicts(positions, checker));
        if let Some(team) = self.pool.recorder.team() {
            for_each(&mut suites, |(suite, positions)| {
                suite.fetch((team, &withdrawals), self.store, &self.outlines, positions)
            });
        }
    }

    /// Stores the records, and publishes the suites of which tests have run.
    pub(super) fn keep_verdicts(&mut self) -> Result<(), BuildError> {
        let team = self.pool.recorder.team();
        let mut new = Vec::new();
        for run in &mut self.suites {
            let key = team.map(|team| {
                team.suite_key(&run.suite.listing).map_err(|reason| reason.to_string())
            });
            let record = &mut run.record;
            record.shared_key = key.clone().and_then(Result::ok).map(|it| it.digest());
            let has_failed = |name: &&String| {
                record.runs.get(*name).is_some_and(|it| it.verdict == Verdict::Failed)
            };
            let refuted = record.marks_of(record.ran.iter().filter(has_failed));
            if let Some(team) = team.filter(|_| self.options.no_cache && !refuted.is_empty()) {
                team.withdraw(&refuted)?;
            }
            run.record.close(self.store, key.as_ref().is_some_and(Result::is_ok))?;
            match key.filter(|_| !run.record.ran.is_empty()) {
                Some(Ok(_)) => new.push((run.suite.name.clone(), run.shared())),
                Some(Err(reason)) => drop(self.events.emit(Event::SuiteUnshared {
                    suite: run.suite.name.clone(),
                    text: reason.to_string(),
                })),
                None => {}
            }
        }
        let Some(team) = team else { return Ok(()) };
        let ends = for_each(&mut new, |(_, suite)| suite.publish(team));
        for ((suite, _), end) in new.into_iter().zip(ends) {
            if let Err(reason) = end {
                drop(self.events.emit(Event::SuiteUnshared { suite, text: reason.to_string() }));
            }
        }
        Ok(())
    }
}

/// Calls `work` for many suites at a time, because each waits for the network.
fn for_each<T: Send, R: Send>(suites: &mut [T], work: impl Fn(&mut T) -> R + Sync) -> Vec<R> {
    let some = suites.chunks_mut(SUITES_AT_ONCE).flat_map(|some| {
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(some.iter_mut().map(|suite| scope.spawn(|| work(suite))));
            let results = threads.into_iter().map(|thread| thread.join());
            Vec::from_iter(
                results.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))),
            )
        })
    });
    some.collect()
}

/// The parts of a suite that concern the team.
struct SharedSuite<'a> {
    record: &'a mut Record,
    listing: &'a RecordedCommand,
}

impl SuiteRun {
    fn shared(&mut self) -> SharedSuite<'_> {
        SharedSuite { record: &mut self.record, listing: &self.suite.listing }
    }
}

fn source_of(test: &Test) -> &str {
    test.file.as_deref().unwrap_or_default()
}

impl SharedSuite<'_> {
    /// Adopts the verdicts of other members for the tests at these positions that would run, and notes why others
    /// do not apply.
    fn fetch(
        &mut self,
        (team, withdrawals): (&Team, &Withdrawals),
        store: &Store,
        outlines: &Outlines,
        positions: &[usize],
    ) {
        let record = &mut *self.record;
        let mut checker = InputChecker::with_outlines(store.clone(), outlines.clone());
        // A failure or an uncacheable run on this machine counts more than a pass on another one.
        let is_open = |at: &&usize| match record.runs.get(&record.tests[**at].name) {
            Some(LastRun { inputs: Err(reason), .. }) => {
                matches!(reason, Rerun::OtherSurroundings | Rerun::OtherFiles)
            }
            Some(run) => !run.holds(&mut checker),
            None => true,
        };
        let open = Vec::from_iter(positions.iter().filter(is_open));
        let is_wanted = !open.is_empty() && record.one_piece.is_none();
        let Some(mut verdicts) =
            is_wanted.then(|| team.verdicts(self.listing, outlines.clone())).flatten()
        else {
            return;
        };
        for test in open.into_iter().map(|at| &record.tests[*at]) {
            match verdicts.find(&test.name, source_of(test)) {
                Some(Ok(found)) if record.is_withdrawn(withdrawals, &test.name, found.date) => {}
                Some(Ok(found)) => {
                    let run = LastRun {
                        verdict: if found.is_skipped { Verdict::Skipped } else { Verdict::Passed },
                        time: found.time,
                        output: String::new(),
                        part: None,
                        date: found.date,
                        remarks: None,
                        has_lasting_reason: false,
                        session: Default::default(),
                        member: Some(found.member),
                        inputs: Ok(found.inputs),
                    };
                    record.runs.insert(test.name.clone(), run);
                    record.recalled.insert(test.name.clone(), false);
                }
                Some(Err(refusal)) => drop(record.refusals.insert(test.name.clone(), refusal)),
                None => {}
            }
        }
    }

    /// Publishes the verdicts that may be shared.
    fn publish(&self, team: &Team) -> Result<(), Unshareable> {
        let tests = self.record.tests.iter().filter(|test| self.record.shared.contains(&test.name));
        let runs = Vec::from_iter(tests.filter_map(|test| {
            let run = self.record.runs.get(&test.name)?;
            let has_failed = run.verdict == Verdict::Failed || run.inputs == Err(Rerun::Flaky);
            // A shared verdict has no room for these.
            let inputs = match run.remarks {
                _ if has_failed => Ok(self.record.last_failure(test)?),
                Some(_) => Err("it has warnings or output to show".into()),
                None => run.inputs.as_ref().copied().map_err(|it| it.to_string().into()),
            };
            Some((test, run, has_failed, inputs))
        }));
        let verdicts = runs.iter().map(|(test, run, has_failed, inputs)| OwnVerdict {
            name: &test.name,
            source: source_of(test),
            is_skipped: run.verdict == Verdict::Skipped,
            has_failed: *has_failed,
            date: run.date,
            time: run.time,
            inputs,
        });
        team.share_verdicts(self.listing, verdicts)
    }
}
