//! The inputs with which tests have failed. A pass with the same inputs was luck, so such a test runs in every call.

use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::name::Digest;
use mesh_recorder::{InputChecker, Inputs, VariableFingerprints};
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use super::kind::Test;

/// Maximum number of inputs that are kept for a test in one environment, and of environments.
const KEPT_MAX: usize = 16;

/// Digest of all that the commands of a suite inherit besides their variables, and the fingerprints of these.
pub(super) type Surroundings = (Digest, VariableFingerprints);

/// The failures of one suite. Its tests are known by their [keys](key_of).
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Failures {
    /// The latest come first, in both lists.
    known: Vec<(Surroundings, BTreeMap<String, Vec<Inputs>>)>,
    /// Tests that have failed with unknown inputs. Those of their next runs take the place of these.
    unknown: BTreeSet<String>,
}

fn key_of(test: &Test) -> String {
    Digest::of(format!("{:?}", (&test.name, &test.file)).as_bytes()).hex()
}

impl Failures {
    /// Adds the inputs of a test that fails, at least sometimes.
    pub(super) fn add(&mut self, test: &Test, around: &Surroundings, inputs: Option<Inputs>) {
        let Some(inputs) = inputs else {
            self.unknown.insert(key_of(test));
            return;
        };
        self.unknown.remove(&key_of(test));
        let same = self.known.extract_if(.., |(other, _)| other == around).next();
        let (around, mut tests) = same.unwrap_or_else(|| (around.clone(), BTreeMap::new()));
        let all = tests.entry(key_of(test)).or_default();
        all.retain(|it| *it != inputs);
        all.insert(0, inputs);
        all.truncate(KEPT_MAX);
        self.known.insert(0, (around, tests));
        self.known.truncate(KEPT_MAX);
    }

    /// Returns the latest inputs of a test in these surroundings.
    pub(super) fn latest(&self, test: &Test, around: &Surroundings) -> Option<Inputs> {
        let (_, tests) = self.known.iter().find(|(other, _)| other == around)?;
        tests.get(&key_of(test))?.first().copied()
    }

    /// Returns a function that is true for a test which may have failed with its present inputs.
    pub(super) fn test_of_suspects(
        &self,
        (bare, variables): &Surroundings,
        store: &Store,
        checker: &mut InputChecker,
    ) -> impl FnMut(&Test) -> bool {
        let comparable = self.known.iter().filter(|((other, _), _)| other == bare);
        let mut comparable = Vec::from_iter(comparable.map(|((_, before), tests)| {
            (tests, (before != variables).then(|| variables.since(before)))
        }));
        move |test| {
            let key = key_of(test);
            self.unknown.contains(&key)
                || comparable.iter_mut().any(|(tests, changed)| {
                    tests.get(&key).into_iter().flatten().any(|inputs| {
                        checker.changed_file(inputs).is_none()
                            && changed.as_mut().is_none_or(|it| it.are_unread_by(store, inputs))
                    })
                })
        }
    }

    /// Drops the inputs that a function selects. Returns true if there were any.
    pub(super) fn forget(&mut self, mut is_named: impl FnMut(&Inputs) -> bool) -> bool {
        let all = self.known.iter_mut().flat_map(|(_, tests)| tests.values_mut());
        all.map(|inputs| inputs.extract_if(.., |it| is_named(it)).count()).sum::<usize>() > 0
    }

    /// Drops the inputs that the store no longer has. They become unknown.
    pub(super) fn drop_collected(&mut self, store: &Store) {
        for (_, tests) in &mut self.known {
            tests.retain(|key, all| {
                if all.extract_if(.., |it| !it.are_in(store)).count() > 0 {
                    self.unknown.insert(key.clone());
                }
                !all.is_empty()
            });
        }
        self.known.retain(|(_, tests)| !tests.is_empty());
    }
}
