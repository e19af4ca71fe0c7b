//! Verdicts and durations of earlier runs.
//!
//! Each suite has one record in the memo. Nothing depends on it: without it, tests run again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use mesh_protocol::disclosure::is_of_session;
use mesh_protocol::name::{Digest, ValueName};
use mesh_recorder::{
    InputChecker, Inputs, RecordOptions, RecordedCommand, Role, RunDate, Unshared,
    VariableFingerprints,
};
use mesh_store::{BuildError, Store};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Reason;
use super::failures::{Failures, Surroundings};
use super::kind::{Test, Verdict};
use super::migrate;
use super::rerun::Rerun;

/// Maximum size of a record.
const RECORD_BYTES_MAX: u64 = 256 << 20;

/// Text whose digest is the key of the list of all suites, in which `mesh forget` searches.
const SUITES: &[u8] = b"suites of mesh test";

/// Maximum length of that list.
const SUITES_MAX: usize = 4096;

/// Everything that is known about one suite.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Its key in the memo.
    #[serde(skip)]
    key: Option<Digest>,
    /// Digest of the environment and of all else that its commands inherit.
    pub(super) surroundings: Option<Digest>,
    /// The same without the environment, and the fingerprints of that.
    #[serde(skip_serializing_if = "Option::is_none")]
    variables: Option<Surroundings>,
    pub(super) tests: Vec<Test>,
    /// Inputs and duration of the command that listed them.
    pub(super) listing: Option<Inputs>,
    pub(super) listing_time: Duration,
    /// Its [remarks](super::remarks).
    pub(super) remarks: Option<ValueName>,
    /// Digest of the sources that were edited since, without an effect on the list.
    pub(super) edits: Option<Digest>,
    /// Reason why one command has to run all tests, whatever is known about them.
    pub(super) one_piece: Option<String>,
    /// That reason is a report which can also be [merged](super::reports).
    pub(super) is_mergeable: bool,
    /// Number of failures that end a run.
    pub(super) failures_max: Option<usize>,
    pub(super) runs: BTreeMap<String, LastRun>,
    pub(super) failures: Failures,
    /// Positions of the selected tests that have failed with the inputs of this call, by their names.
    #[serde(skip)]
    suspects: BTreeMap<String, usize>,
    /// The date of this call.
    #[serde(skip)]
    pub(super) date: RunDate,
    /// Key under which the team shares the verdicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shared_key: Option<Digest>,
    /// [State](mesh_store::Trust::state) of the trust in the other members that have run its tests.
    #[serde(skip_serializing_if = "Option::is_none")]
    trust: Option<Digest>,
    /// Tests whose last runs this member may publish.
    pub(super) shared: BTreeSet<String>,
    /// [Earlier states](super::history), the latest first.
    pub(super) earlier: Vec<Self>,
    /// The variables of the session in this call.
    #[serde(skip)]
    session: VariableFingerprints,
    /// Its state before this call.
    #[serde(skip)]
    before: Option<Box<Self>>,
    /// Tests for which this call has found a verdict in an earlier state or in the team. True if it may be published.
    #[serde(skip)]
    pub(super) recalled: BTreeMap<String, bool>,
    /// Reasons why the verdicts of other members do not apply, by test.
    #[serde(skip)]
    pub(super) refusals: BTreeMap<String, Unshared>,
    /// Tests that have run in this call.
    #[serde(skip)]
    pub(super) ran: BTreeSet<String>,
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
    /// Contribution of its process to the [reports](super::reports) of the runner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) part: Option<ValueName>,
    /// Its [remarks](super::remarks).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) remarks: Option<ValueName>,
    /// A verdict that was stored without it has expired.
    #[serde(default)]
    pub(super) date: RunDate,
    /// Inputs with which the verdict holds, or the reason why the test has to run again.
    pub(super) inputs: Result<Inputs, Rerun>,
    /// That reason [lasts](Rerun::is_lasting), and no source has changed since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_lasting_reason: bool,
    /// The variables of the session for which it has looked, with the fingerprints of those that were set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) session: BTreeMap<String, Option<String>>,
}

impl Record {
    /// Reads the record of the suite that this command lists.
    pub(super) fn of(
        store: &Store,
        home: &Path,
        listing: &RecordedCommand,
    ) -> Result<Self, BuildError> {
        let name = Digest::of(format!("{:?}", (&listing.directory, &listing.words)).as_bytes());
        let mut record: Self = read(store, name)
            .or_else(|| migrate::read(home, name, RECORD_BYTES_MAX))
            .unwrap_or_default();
        let earlier = std::mem::take(&mut record.earlier);
        let mut failures = std::mem::take(&mut record.failures);
        failures.drop_collected(store);
        let (before, date) = (Some(Box::new(record.clone())), RunDate::now());
        record = Self { key: Some(name), earlier, failures, before, date, ..record };
        let mut session = listing.environment.clone();
        session.retain(|name, _| is_of_session(&name.to_string_lossy()));
        record.session = VariableFingerprints::of(&session);
        let options = RecordOptions { role: Role::Test, ..RecordOptions::default() };
        let keys = listing.keys_of_many(store, options)?;
        let now = VariableFingerprints::of(&listing.lasting_variables());
        let before = record.variables.replace((keys.bare, now.clone()));
        if record.surroundings.replace(keys.whole) != Some(keys.whole) {
            let before = before.filter(|(bare, _)| *bare == keys.bare);
            let mut changed = before.map(|(_, before)| now.since(&before));
            let mut holds = |inputs: &Inputs| {
                changed.as_mut().is_some_and(|it| it.are_unread_by(store, inputs))
            };
            record.listing.take_if(|inputs| !holds(inputs));
            record.shared.clear();
            for run in record.runs.values_mut() {
                if !run.inputs.as_ref().is_ok_and(&mut holds) {
                    run.inputs = Err(Rerun::OtherSurroundings);
                }
            }
        }
        Ok(record)
    }

    /// Returns the records of all suites.
    pub(super) fn all(store: &Store) -> impl Iterator<Item = Self> {
        let keys: Vec<Digest> = read(store, Digest::of(SUITES)).unwrap_or_default();
        keys.into_iter().filter_map(|key| Some(Self { key: Some(key), ..read(store, key)? }))
    }

    /// Replaces the list of tests. Of one that needs other files, only the duration remains of use.
    pub(super) fn set_tests(&mut self, mut tests: Vec<Test>) {
        let mut names = BTreeSet::new();
        tests.retain(|test| names.insert(test.name.clone()));
        let old = BTreeSet::from_iter(self.tests.iter().map(|test| (&test.name, &test.file)));
        let same = tests.iter().filter(|test| old.contains(&(&test.name, &test.file)));
        let same = BTreeSet::from_iter(same.map(|test| &test.name));
        self.runs.retain(|name, _| names.contains(name));
        for (_, run) in self.runs.iter_mut().filter(|(name, _)| !same.contains(name)) {
            run.inputs = Err(Rerun::OtherFiles);
        }
        self.doubt_reasons();
        self.tests = tests;
    }

    /// Drops the passes of other members if the trust in them has changed. The team then provides those that still count.
    pub(super) fn follow_trust(&mut self, trust: Digest) {
        if self.trust.replace(trust) != Some(trust) {
            self.runs.retain(|_, run| run.member.is_none() || run.verdict == Verdict::Failed);
            let states = self.earlier.iter_mut().chain(self.before.as_deref_mut());
            states.for_each(|state| state.follow_trust(trust));
        }
    }

    /// Has all tests watched again, because they may have changed.
    pub(super) fn doubt_reasons(&mut self) {
        self.runs.values_mut().for_each(|run| run.has_lasting_reason = false);
    }

    /// Returns the reason why a test has to run, if there is one.
    pub(super) fn reason_to_run(
        &self,
        test: &Test,
        keeps_failures: bool,
        checker: &mut InputChecker,
    ) -> Option<Reason> {
        match self.runs.get(&test.name) {
            _ if let Some(refusal) = self.refusals.get(&test.name)
                && self.runs.get(&test.name).is_none_or(|run| run.inputs.is_err()) =>
            {
                Some(Reason::Team(refusal.to_string()))
            }
            None => Some(Reason::New),
            Some(run) if run.verdict == Verdict::Failed && !keeps_failures => Some(Reason::Failed),
            Some(LastRun { inputs: Err(reason), .. }) => Some(Reason::Doubt(reason.to_string())),
            Some(run) if !run.date.lasts_until(self.date) => {
                Some(Reason::Doubt(Rerun::Expired.to_string()))
            }
            Some(run)
                if run.verdict != Verdict::Failed && self.suspects.contains_key(&test.name) =>
            {
                Some(Reason::Doubt(Rerun::Flaky.to_string()))
            }
            Some(run @ LastRun { session, .. }) => {
                let other = session.iter().find(|(name, it)| self.session.get(name) != it.as_ref());
                let variable = other.map(|(name, _)| format!("the variable {name} has changed"));
                variable.or_else(|| Some(run.change(checker)?.to_string())).map(Reason::Changed)
            }
        }
    }

    /// Returns true if watching a test of an unchanged list would only show what its last run has shown.
    pub(super) fn is_watched_in_vain(&self, test: &Test, checker: &mut InputChecker) -> bool {
        self.runs.get(&test.name).is_some_and(|run| match &run.inputs {
            Ok(_) => run.holds(checker),
            Err(_) => run.has_lasting_reason,
        })
    }

    /// Finds those tests at these positions that have failed with their present inputs.
    pub(super) fn find_suspects(
        &mut self,
        positions: &[usize],
        store: &Store,
        checker: &mut InputChecker,
    ) {
        let Some(around) = &self.variables else { return };
        let mut is_suspect = self.failures.test_of_suspects(around, store, checker);
        let found =
            positions.iter().map(|at| (&self.tests[*at], *at)).filter(|it| is_suspect(it.0));
        self.suspects = found.map(|(test, at)| (test.name.clone(), at)).collect();
    }

    /// Notes that the test at a position fails with these inputs, at least sometimes.
    pub(super) fn note_failure(&mut self, at: usize, inputs: Option<Inputs>) {
        self.suspects.insert(self.tests[at].name.clone(), at);
        if let Some(around) = &self.variables {
            self.failures.add(&self.tests[at], around, inputs);
        }
    }

    /// Returns the inputs with which a test has last failed.
    pub(super) fn last_failure(&self, test: &Test) -> Option<Inputs> {
        self.failures.latest(test, self.variables.as_ref()?)
    }

    /// Replaces the last run of a test.
    pub(super) fn add(&mut self, name: String, mut run: LastRun) {
        // A failure has often read more, such as the sources in its traceback. An edit of that mends nothing.
        if let Some((&at, &inputs)) = self.suspects.get(&name).zip(run.reusable()) {
            self.note_failure(at, Some(inputs));
            run.inputs = Err(Rerun::Flaky);
        }
        self.ran.insert(name.clone());
        self.runs.insert(name, run);
    }

    /// Stores the record at the end of a call, unless that has changed nothing. With `is_shared`, the runs of this call
    /// may be published.
    pub(super) fn close(&mut self, store: &Store, is_shared: bool) -> Result<(), BuildError> {
        let Some(before) = self.before.take() else { return Ok(()) };
        let is_listed_anew = (before.listing, &before.tests) != (self.listing, &self.tests);
        if !is_listed_anew && self.ran.is_empty() && self.recalled.is_empty() {
            return Ok(());
        }
        self.note_session(store);
        let ran = self.ran.iter().map(|name| (name, is_shared));
        for (name, is_shared) in self.recalled.iter().map(|(name, it)| (name, *it)).chain(ran) {
            self.shared.remove(name);
            self.shared.extend(is_shared.then(|| name.clone()));
        }
        let is_general = |run: &LastRun| run.session.values().all(Option::is_none);
        self.shared.retain(|name| self.runs.get(name).is_some_and(is_general));
        self.keep_earlier(*before);
        self.save(store)
    }

    /// Notes which variables of the session the runs of this call have read.
    fn note_session(&mut self, store: &Store) {
        let mut known = BTreeMap::new();
        for (_, run) in self.runs.iter_mut().filter(|(name, _)| self.ran.contains(*name)) {
            let Ok(inputs) = run.inputs else { continue };
            let read = inputs.apart().into_iter().flat_map(|part| {
                let names = || part.traces(store).missed.into_iter().filter(|it| is_of_session(it));
                known.entry(part).or_insert_with(|| Vec::from_iter(names())).clone()
            });
            run.session =
                read.map(|name| (name.clone(), self.session.get(&name).cloned())).collect();
        }
    }

    pub(super) fn save(&self, store: &Store) -> Result<(), BuildError> {
        let Some(key) = self.key else { return Ok(()) };
        write(store, key, self)?;
        let mut keys: Vec<Digest> = read(store, Digest::of(SUITES)).unwrap_or_default();
        if !keys.contains(&key) {
            keys.insert(0, key);
            keys.truncate(SUITES_MAX);
            write(store, Digest::of(SUITES), &keys)?;
        }
        Ok(())
    }
}

fn read<T: DeserializeOwned>(store: &Store, key: Digest) -> Option<T> {
    serde_json::from_slice(&store.read(*store.runs().results(key).first()?, RECORD_BYTES_MAX).ok()?)
        .ok()
}

fn write(store: &Store, key: Digest, value: &impl Serialize) -> Result<(), BuildError> {
    let object = store.put_bytes(&serde_json::to_vec(value).unwrap_or_default())?;
    Ok(store.runs().set_results(key, &[object])?)
}
