//! Verdicts and durations of earlier runs.
//!
//! Each suite has one file in `MESH_HOME/tests`. Nothing depends on these files: without them, tests run again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_protocol::name::Digest;
use mesh_recorder::{BuildError, InputChecker, Inputs, RecordOptions, RecordedCommand, Role};
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use super::Reason;
use super::kind::{Test, Verdict};
use crate::notes;

/// Maximum number of suites. The files of others are removed, the oldest first.
const SUITES_MAX: usize = 1000;

/// Variables that number a window or a login. A verdict depends on whether they are set, and not on their values.
const SERIAL_NUMBERS: [&str; 11] = [
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "SSH_CLIENT",
    "SSH_CONNECTION",
    "SSH_TTY",
    "STY",
    "TERM_SESSION_ID",
    "TMUX",
    "TMUX_PANE",
    "WINDOWID",
    "XDG_SESSION_ID",
];

/// Everything that is known about one suite.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(skip)]
    path: PathBuf,
    /// Digest of the environment and of all else that its commands inherit.
    surroundings: Option<Digest>,
    pub(super) tests: Vec<Test>,
    /// Inputs and duration of the command that listed them.
    pub(super) listing: Option<Inputs>,
    pub(super) listing_time: Duration,
    /// Reason why one command has to run all tests, whatever is known about them.
    #[serde(default)]
    pub(super) one_piece: Option<String>,
    pub(super) runs: BTreeMap<String, LastRun>,
}

/// The last run of a test.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct LastRun {
    pub(super) verdict: Verdict,
    pub(super) time: Duration,
    /// Its output, if it failed.
    pub(super) output: String,
    /// Name of the other member that ran it.
    pub(super) member: Option<String>,
    /// Inputs with which the verdict holds, or the reason why the test has to run again.
    pub(super) inputs: Result<Inputs, String>,
}

impl Record {
    /// Reads the record of the suite that this command lists.
    pub(super) fn of(
        store: &Store,
        home: &Path,
        listing: &RecordedCommand,
    ) -> Result<Self, BuildError> {
        let name = Digest::of(format!("{:?}", (&listing.directory, &listing.words)).as_bytes());
        let path = home.join("tests").join(name.hex());
        let mut record = Self { path: path.clone(), ..notes::read(&path) };
        let mut command = listing.clone();
        for name in SERIAL_NUMBERS {
            command.environment.entry(name.into()).and_modify(|value| value.clear());
        }
        let options = RecordOptions { role: Role::Test, ..RecordOptions::default() };
        let surroundings = command.key_of_many(store, options)?;
        if record.surroundings.replace(surroundings) != Some(surroundings) {
            record.listing = None;
            for run in record.runs.values_mut() {
                run.inputs =
                    Err("the environment or the limits of the process have changed".to_owned());
            }
        }
        Ok(record)
    }

    /// Replaces the list of tests, and forgets those that no longer exist, or need other files.
    pub(super) fn set_tests(&mut self, mut tests: Vec<Test>) {
        let mut names = BTreeSet::new();
        tests.retain(|test| names.insert(test.name.clone()));
        let old = BTreeSet::from_iter(self.tests.iter().map(|test| (&test.name, &test.file)));
        let same = tests.iter().filter(|test| old.contains(&(&test.name, &test.file)));
        let same = BTreeSet::from_iter(same.map(|test| &test.name));
        self.runs.retain(|name, _| same.contains(name));
        self.tests = tests;
    }

    /// Returns the reason why a test has to run, if there is one.
    pub(super) fn reason_to_run(
        &self,
        test: &Test,
        keeps_failures: bool,
        checker: &mut InputChecker,
    ) -> Option<Reason> {
        match self.runs.get(&test.name) {
            None => Some(Reason::New),
            Some(run) if run.verdict == Verdict::Failed && !keeps_failures => Some(Reason::Failed),
            Some(LastRun { inputs: Err(doubt), .. }) => Some(Reason::Doubt(doubt.clone())),
            Some(LastRun { inputs: Ok(inputs), .. }) => checker.change(inputs).map(Reason::Changed),
        }
    }

    /// Returns the files of those tests at these positions whose last run failed.
    pub(super) fn files_with_failures(&self, positions: &[usize]) -> BTreeSet<&String> {
        let has_failed = |test: &&Test| {
            self.runs.get(&test.name).is_some_and(|run| run.verdict == Verdict::Failed)
        };
        positions
            .iter()
            .map(|at| &self.tests[*at])
            .filter(has_failed)
            .flat_map(|test| &test.file)
            .collect()
    }

    pub(super) fn write(&self) -> Result<(), BuildError> {
        notes::write(&self.path, self, SUITES_MAX)
    }
}
