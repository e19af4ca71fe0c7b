//! Verdicts that a member has withdrawn from the whole team. Those of one file go together, and later runs count again.

use std::collections::BTreeSet;

use mesh_protocol::name::Digest;
use mesh_protocol::wire::copies::RunMark;
use mesh_recorder::RunDate;
use mesh_store::Withdrawals;

use super::kind::Verdict;
use super::record::Record;
use super::rerun::Rerun;

/// Number of files above which a whole suite is withdrawn instead, because each withdrawal travels with every greeting.
const FILES_MAX: usize = 64;

/// Returns the mark of the file or module of a test, in the suite with this shared key.
fn mark_of(suite: Digest, test: &str) -> RunMark {
    let file = test.split_once("::").map_or(test, |(file, _)| file);
    RunMark::named(Digest::of(&[&suite.sha256, file.as_bytes()].concat()))
}

/// Returns the date up to which the verdicts of a test were withdrawn.
fn withdrawn_until(all: &Withdrawals, suite: Digest, test: &str) -> Option<u64> {
    all.time_of(RunMark::named(suite)).max(all.time_of(mark_of(suite, test)))
}

impl Record {
    /// Returns the marks that withdraw the verdicts of these tests, if the suite is shared.
    pub(super) fn marks_of<'a>(&self, tests: impl Iterator<Item = &'a String>) -> Vec<RunMark> {
        let Some(suite) = self.shared_key else { return Vec::new() };
        let marks = BTreeSet::from_iter(tests.map(|test| mark_of(suite, test)));
        if marks.len() > FILES_MAX { vec![RunMark::named(suite)] } else { Vec::from_iter(marks) }
    }

    /// Returns true if a verdict of this date was withdrawn.
    pub(super) fn is_withdrawn(&self, all: &Withdrawals, test: &str, date: RunDate) -> bool {
        self.shared_key.and_then(|suite| withdrawn_until(all, suite, test)) >= Some(date.0)
    }

    /// Drops the passes that were withdrawn. The runs of this call count as later, whatever the clocks say.
    pub(super) fn follow_withdrawals(&mut self, all: &Withdrawals) {
        let Some(suite) = self.shared_key else { return };
        let until = |test: &str| withdrawn_until(all, suite, test);
        for (name, run) in &mut self.runs {
            if run.verdict != Verdict::Failed
                && run.inputs.is_ok()
                && until(name) >= Some(run.date.0)
            {
                run.inputs = Err(Rerun::Forgotten);
            }
        }
        for state in &mut self.earlier {
            state.runs.retain(|name, run| until(name) < Some(run.date.0));
        }
        let latest = self.tests.iter().filter_map(|test| until(&test.name)).max();
        self.date.0 = self.date.0.max(latest.map_or(0, |at_s| at_s + 1));
    }
}
