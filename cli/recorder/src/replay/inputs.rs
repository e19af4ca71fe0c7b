//! Everything that a test accessed. Its verdict holds as long as all of that stays the same.
//!
//! One command may run several groups of tests, each in a copy of its first process. It then accesses
//! [`SECTION_MARK`](crate::SECTION_MARK) before each group. A group depends on its own *section* of the trace, and on the
//! section before the first mark.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_store::{BuildError, Store};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::formats::objects::{put_observed, read_observed};
use crate::model::fact::Fact;
use crate::model::footprint::Footprint;
use crate::model::listing::{digest_of, entries_of};
use crate::model::observation::{Observation, Observations};
use crate::model::observed::{Observed, Section};
use crate::model::system::{PYTHON_CACHE, is_python_cache};
use crate::model::uncacheable::Uncacheable;

/// Stored observations of a test: those of the first section, and those of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Inputs([Digest; 2]);

/// Inputs of each section, or the text of the reason why they are not known.
pub type SectionInputs = Vec<Result<Inputs, String>>;

impl Inputs {
    /// Stores the inputs of all sections.
    pub(crate) fn of_sections(
        store: &Store,
        observed: &Observed,
        sections: &[Section],
    ) -> Result<Vec<Result<Self, Uncacheable>>, BuildError> {
        let mut parts = Vec::new();
        for section in sections {
            let nondeterminism = section.nondeterminism.clone().map(Uncacheable::from);
            parts.push(match section.uncacheable.clone().or(nondeterminism) {
                None => Ok(put_observed(store, &observed.within(section))?),
                Some(reason) => Err(reason),
            });
        }
        Ok(parts.iter().map(|own| Ok(Self([parts[0].clone()?, own.clone()?]))).collect())
    }

    pub(crate) fn of_parts(parts: [Digest; 2]) -> Self {
        Self(parts)
    }

    pub(crate) fn parts(self) -> [Digest; 2] {
        self.0
    }

    /// Returns the variables for which the test has looked, and the files that its own section has written.
    pub fn traces(&self, store: &Store) -> Traces {
        let mut traces = Traces::default();
        for (at, observed) in
            self.0.iter().filter_map(|part| read_observed(store, *part)).enumerate()
        {
            for fact in observed.facts {
                match fact {
                    Fact::Variable(name) => _ = traces.missed.insert(name),
                    Fact::Wrote(file) if at > 0 || self.0[0] == self.0[1] => {
                        _ = traces.written.insert(file)
                    }
                    _ => {}
                }
            }
        }
        traces
    }

    /// Returns the paths that another member needs to run the test.
    pub fn footprint(&self, store: &Store) -> Footprint {
        let seen =
            self.0.iter().filter_map(|part| read_observed(store, *part)).flat_map(|it| it.seen);
        seen.map(|(path, seen)| (path.into(), seen.use_made())).collect()
    }
}

/// Effects of a test besides its verdict.
#[derive(Clone, Debug, Default)]
pub struct Traces {
    /// Names of the variables for which it has looked.
    pub missed: BTreeSet<String>,
    /// Files that it has created or replaced, except for temporary ones.
    pub written: BTreeSet<PathBuf>,
}

/// Reason why the inputs of a test no longer hold.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum ChangedInput {
    /// Nothing was at this path.
    #[error("{0} is new")]
    New(PathBuf),
    /// Nothing is at this path now.
    #[error("{0} was removed")]
    Removed(PathBuf),
    /// A listed directory has other names.
    #[error("{0} has other entries")]
    Entries(PathBuf),
    /// A file has another content, or other metadata.
    #[error("{0} has changed")]
    Content(PathBuf),
    /// The user could reach this path either then or now.
    #[error("{0} is in a directory with other permissions")]
    Permissions(PathBuf),
    /// They cannot be compared.
    #[error("the store no longer has the list of inputs")]
    Unknown,
}

/// Compares inputs with the files of this machine. It checks the parts that tests have in common once.
#[derive(Debug)]
pub struct InputChecker {
    store: Store,
    known: BTreeMap<Digest, Option<ChangedInput>>,
}

impl InputChecker {
    /// Creates a checker that has looked at nothing yet.
    pub fn new(store: Store) -> Self {
        Self { store, known: BTreeMap::new() }
    }

    /// Returns the first input that has changed, if there is one.
    pub fn changed(&mut self, inputs: &Inputs) -> Option<ChangedInput> {
        inputs.0.iter().find_map(|part| {
            let check = || match read_observed(&self.store, *part) {
                Some(observed) => first_change(&observed.seen, &self.store),
                None => Some(ChangedInput::Unknown),
            };
            self.known.entry(*part).or_insert_with(check).clone()
        })
    }
}

fn first_change(seen: &Observations, store: &Store) -> Option<ChangedInput> {
    let (path, seen) =
        seen.iter().map(|(path, seen)| (Path::new(path), seen)).find(|(path, seen)| {
            !is_python_cache(path) && !seen.holds(path, store) && !has_only_new_cache(path, seen)
        })?;
    let change = match seen {
        _ if [seen, &Observation::of(path)].contains(&&Observation::DENIED) => {
            ChangedInput::Permissions
        }
        Observation::Absent => ChangedInput::New,
        _ if path.symlink_metadata().is_err() => ChangedInput::Removed,
        Observation::Entry { content: Some(_), .. } if path.is_dir() => ChangedInput::Entries,
        _ => ChangedInput::Content,
    };
    Some(change(path.into()))
}

/// Returns true for a listed directory to which Python has added its cache.
fn has_only_new_cache(directory: &Path, seen: &Observation) -> bool {
    let Observation::Entry { content: Some(listing), .. } = seen else { return false };
    entries_of(directory).is_ok_and(|mut entries| {
        entries.remove(OsStr::new(PYTHON_CACHE)).is_some() && digest_of(&entries) == *listing
    })
}
