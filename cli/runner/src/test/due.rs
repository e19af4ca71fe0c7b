//! Decides which tests of a suite have to run, and why.

use std::collections::{BTreeMap, BTreeSet};

use mesh_events::Event;
use mesh_recorder::InputChecker;

use super::kind::{Test, Verdict};
use super::piece::Piece;
use super::rerun::Rerun;
use super::shards::{self, Shards};
use super::{Reason, Run, TestError};
use crate::Stage;

impl Run<'_> {
    /// Reports the tests whose verdicts are known, and queues the others.
    pub(super) fn queue(
        &mut self,
        suite: usize,
        positions: &[usize],
        checker: &mut InputChecker,
        stage: &Stage,
    ) -> Result<(), TestError> {
        let is_complete = self.selects_all();
        let (options, run) = (self.options, &mut self.suites[suite]);
        let (record, tests, merges) = (&run.record, &run.record.tests, run.merges);
        let mut misses_variable = |test: &Test| {
            let inputs = record.runs.get(&test.name)?.inputs.as_ref().ok()?;
            run.withheld
                .are_missed(self.store, inputs)
                .then(|| Reason::Doubt(Rerun::Withheld.to_string()))
        };
        // A test that is not part of a job has had its run when the job was submitted.
        let submitted = match stage {
            Stage::Resume(commands, _) => Some(BTreeSet::from_iter(
                commands.iter().flat_map(|it| &it.items).filter_map(|it| it.to_str()),
            )),
            _ => None,
        };
        let is_remembered = |test: &Test| {
            options.cache_failures
                || submitted.as_ref().is_some_and(|all| !all.contains(&*test.name))
        };
        let lacks_part = |test: &Test| {
            let last = record.runs.get(&test.name)?;
            let is_lost = merges && !last.has_part(self.store)
                || last.remarks.is_some_and(|it| !self.store.contains(it.digest()));
            is_lost.then(|| Reason::Doubt("its part of the reports is not known".to_owned()))
        };
        let mut reason = |at: &usize| match options.no_cache || options.repeat.is_some() {
            true => Some(Reason::Asked),
            false => record
                .reason_to_run(&tests[*at], is_remembered(&tests[*at]), checker)
                .or_else(|| misses_variable(&tests[*at]))
                .or_else(|| lacks_part(&tests[*at])),
        };
        let (mut known, mut due, mut reasons) =
            (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let last = |at: &usize| record.runs.get(&tests[*at].name);
        let has_failed = |at: &usize| last(at).is_some_and(|it| it.verdict == Verdict::Failed);
        // These run here in the end, and cannot be reused.
        let mut bound = Vec::new();
        for unit in shards::units(tests, positions) {
            let Some(reason) = unit.iter().find_map(&mut reason) else {
                known.extend(unit);
                continue;
            };
            for at in unit {
                let is_beside = reason == Reason::Failed && !has_failed(at);
                let reason = if is_beside { Reason::BesideFailure } else { reason.clone() };
                reasons.entry(reason).or_default().push(tests[*at].name.clone());
            }
            due.extend(unit);
            if unit
                .iter()
                .any(|at| has_failed(at) || last(at).is_some_and(|it| it.has_lasting_reason))
            {
                bound.extend(unit);
            }
        }
        if !options.no_cache && options.repeat.is_none() && matches!(stage, Stage::Whole) {
            let vain = bound.iter().filter(|at: &&usize| {
                let test = &tests[**at];
                record.is_watched_in_vain(test, checker) && misses_variable(test).is_none()
            });
            run.unwatched = vain.copied().collect();
            if !due.is_empty() && run.unwatched.len() == due.len() {
                run.limit = Some(run.limit.unwrap_or(self.jobs).min(self.jobs).max(1));
            }
        }
        for (reason, tests) in reasons {
            self.events.emit(Event::TestsDue { suite: run.suite.name.clone(), reason, tests })?;
        }
        // Other members need what these tests used last time.
        let earlier = due
            .iter()
            .filter_map(|at: &usize| record.runs.get(&tests[*at].name)?.inputs.clone().ok());
        for inputs in earlier.flat_map(|it| it.apart()).collect::<BTreeSet<_>>() {
            self.pool.expect(|| inputs.footprint(self.store));
        }
        if !run.suite.kind.is_divisible() && !due.is_empty() {
            run.piece = Some(Piece::new(std::mem::take(&mut due), is_complete));
        }
        let start =
            run.suite.kind.runs_several().then(|| shards::start_of(tests, record.listing_time));
        run.shards =
            Shards::new(tests, &due, start, |test| Some(record.runs.get(&test.name)?.time));
        known.into_iter().try_for_each(|at| self.conclude(suite, at))
    }
}
