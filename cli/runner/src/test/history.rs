//! Earlier states of a suite, so that a reverted edit or a switch of branches runs no test.
//!
//! A state is a [`Record`] with the list and the verdicts that one call has replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesh_protocol::limits;
use mesh_protocol::wire::copies::RunMark;
use mesh_recorder::{ChangedInput, InputChecker, Inputs, RunDate, Use};
use mesh_store::{BuildError, Store};

use super::kind::{Test, Verdict};
use super::record::{LastRun, Record};
use super::rerun::Rerun;

/// Number of earlier verdicts of a suite above which older states are dropped. Each takes half a kilobyte.
const VERDICTS_MAX: usize = 50_000;

impl LastRun {
    /// Returns the first of its inputs that has changed, if they are known.
    pub(super) fn change(&self, checker: &mut InputChecker) -> Option<ChangedInput> {
        checker.changed(self.inputs.as_ref().ok()?)
    }

    /// Returns true if it has not expired, and its inputs are known and have not changed.
    pub(super) fn holds(&self, checker: &mut InputChecker) -> bool {
        self.date.lasts_until(RunDate::now())
            && self.inputs.is_ok()
            && self.change(checker).is_none()
    }

    /// Returns the inputs with which a test need not run again.
    pub(super) fn reusable(&self) -> Option<&Inputs> {
        self.inputs.as_ref().ok().filter(|_| self.verdict != Verdict::Failed)
    }
}

impl Record {
    /// Returns the inputs of a list of tests that holds. Returns to an earlier list if only that one does.
    pub(super) fn recall_listing(&mut self, checker: &mut InputChecker) -> Option<Inputs> {
        let mut holds =
            |state: &Self| state.listing.is_some_and(|it| checker.changed(&it).is_none());
        if !holds(self) {
            let mut states = self.earlier.iter().filter(|it| it.surroundings == self.surroundings);
            let state = states.find(|state| holds(state))?.clone();
            self.set_tests(state.tests);
            (self.listing, self.listing_time, self.one_piece) =
                (state.listing, state.listing_time, state.one_piece);
            (self.is_mergeable, self.remarks, self.failures_max) =
                (state.is_mergeable, state.remarks, state.failures_max);
        }
        let edits = checker.edits(&self.listing?);
        if std::mem::replace(&mut self.edits, edits) != edits {
            self.doubt_reasons();
        }
        self.listing
    }

    /// Returns to earlier verdicts that hold, for the tests at these positions whose last ones do not.
    pub(super) fn recall_verdicts(&mut self, positions: &[usize], checker: &mut InputChecker) {
        let mut holds = |run: &LastRun| run.holds(checker);
        let tests = positions.iter().map(|at| &self.tests[*at]);
        let due = tests.filter(|test| !self.runs.get(&test.name).is_some_and(&mut holds));
        let mut due = BTreeSet::from_iter(due.map(identity));
        for state in self.earlier.iter().filter(|it| it.surroundings == self.surroundings) {
            for test in &state.tests {
                let run = state.runs.get(&test.name).filter(|_| due.contains(&identity(test)));
                let Some(run) = run.filter(|run| holds(run)) else { continue };
                due.remove(&identity(test));
                self.runs.insert(test.name.clone(), run.clone());
                self.recalled.insert(test.name.clone(), state.shared.contains(&test.name));
            }
        }
    }

    /// Keeps what this call has replaced of the record `before`.
    pub(super) fn keep_earlier(&mut self, before: Self) {
        let mut counts = BTreeMap::new();
        let (mut listings, mut total) = (0, 0);
        let mut states = std::mem::take(&mut self.earlier);
        states.insert(0, before);
        states.retain_mut(|state| {
            let is_comparable = state.surroundings == self.surroundings;
            state.runs.retain(|name, run| {
                let Some(inputs) = run.reusable() else { return false };
                let last = self.runs.get(name).filter(|_| is_comparable);
                let is_kept = run.date.lasts_until(self.date)
                    && last.and_then(LastRun::reusable) != Some(inputs);
                let count = counts.entry(name.clone()).or_insert(1);
                *count += usize::from(is_kept);
                is_kept && *count <= limits::RESULTS_KEPT
            });
            state.listing.take_if(|it| is_comparable && Some(*it) == self.listing);
            listings += usize::from(state.listing.is_some());
            state.listing.take_if(|_| listings >= limits::RESULTS_KEPT);
            if state.listing.is_none() {
                state.tests.retain(|test| state.runs.contains_key(&test.name));
            }
            state.shared.retain(|name| state.runs.contains_key(name));
            let has_room = total < VERDICTS_MAX;
            total += state.tests.len();
            has_room && !state.tests.is_empty()
        });
        self.earlier = states;
    }
}

fn identity(test: &Test) -> (&String, &Option<String>) {
    (&test.name, &test.file)
}

/// Drops the verdicts of the tests that have read a file at or below a path without links, and returns their number.
/// They run again, whatever other members know.
pub fn forget(store: &Store, path: &Path) -> Result<(usize, Vec<RunMark>), BuildError> {
    let (mut total, mut marks) = (0, Vec::new());
    for mut record in Record::all(store) {
        let mut known = BTreeMap::new();
        let mut reads_it = |inputs: &Inputs| {
            let is_read = |(file, used): (&std::path::PathBuf, &Use)| {
                *used == Use::Read && file.starts_with(path)
            };
            inputs.apart().iter().any(|it| {
                *known.entry(*it).or_insert_with(|| it.footprint(store).iter().any(is_read))
            })
        };
        let runs = record.runs.iter().chain(record.earlier.iter().flat_map(|state| &state.runs));
        let named = runs.filter(|(_, run)| run.inputs.as_ref().is_ok_and(&mut reads_it));
        let named = BTreeSet::from_iter(named.map(|(name, _)| name.clone()));
        total += named.len();
        marks.extend(record.marks_of(named.iter()));
        if record.failures.forget(reads_it) || !named.is_empty() {
            for name in &named {
                record.runs.entry(name.clone()).and_modify(|it| it.inputs = Err(Rerun::Forgotten));
                record.earlier.iter_mut().for_each(|state| drop(state.runs.remove(name)));
            }
            record.save(store)?;
        }
    }
    Ok((total, marks))
}
