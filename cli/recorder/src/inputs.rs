//! Everything that a test looked at. Its verdict holds as long as all of that stays the same.
//!
//! One command may run several groups of tests, each in a copy of its first process. It then looks at
//! [`SECTION_MARK`] before each group. A group depends on its own *section* of the trace, and on the section before the
//! first mark.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use super::elsewhere::Footprint;
use super::manifest::{Observations, put_observations, read_observations};
use super::names::Narrowing;
use super::observation::{Observation, digest_of, entries_of};
use super::system::{PYTHON_CACHE, is_python_cache};
use crate::BuildError;

/// Path at which a command looks when a new section begins. Nothing is there.
pub const SECTION_MARK: &str = "/.mesh/section";

/// Part of a trace.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Section {
    pub(super) paths: BTreeSet<OsString>,
    /// Reason why its tests may have another verdict with the same inputs.
    pub(super) doubt: Option<String>,
    /// The same for chance, with which another member may still run them. A report has it in `doubt`.
    #[serde(skip)]
    pub(super) chance: Option<String>,
}

/// Stored observations of a test: those of the first section, and those of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Inputs([Digest; 2]);

/// Inputs of each section, or the reason why they are not known.
pub type SectionInputs = Vec<Result<Inputs, String>>;

impl Inputs {
    /// Stores the inputs of all sections.
    pub(super) fn of_sections(
        store: &Store,
        seen: &BTreeMap<PathBuf, Observation>,
        sections: Vec<Section>,
    ) -> Result<SectionInputs, BuildError> {
        let mut parts = Vec::new();
        for Section { paths, doubt, chance } in sections {
            let own = paths
                .iter()
                .filter_map(|path| Some((path.clone(), seen.get(Path::new(path))?.clone())));
            let mut own: Observations = own.collect();
            for (path, narrowing) in paths.iter().filter_map(|note| Narrowing::in_note(note)) {
                own.entry(path.to_owned()).and_modify(|seen| narrowing.apply(seen));
            }
            parts.push(match doubt.or(chance) {
                None => Ok(put_observations(store, &own)?),
                Some(doubt) => Err(doubt),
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

    /// Returns the paths that another member needs to run the test.
    pub fn footprint(&self, store: &Store) -> Footprint {
        let seen = self.0.iter().filter_map(|part| read_observations(store, *part)).flatten();
        let seen = seen.filter(|(path, _)| !crate::team::is_mark(path.as_ref()));
        seen.map(|(path, seen)| (path.into(), seen.use_made())).collect()
    }
}

/// Compares inputs with the files of this machine. It checks the parts that tests have in common once.
#[derive(Debug)]
pub struct InputChecker {
    store: Store,
    known: BTreeMap<Digest, Option<String>>,
}

impl InputChecker {
    /// Creates a checker that has looked at nothing yet.
    pub fn new(store: Store) -> Self {
        Self { store, known: BTreeMap::new() }
    }

    /// Describes the first input that has changed, if there is one.
    pub fn change(&mut self, inputs: &Inputs) -> Option<String> {
        inputs.0.iter().find_map(|part| {
            let check = || match read_observations(&self.store, *part) {
                Some(seen) => first_change(&seen, &self.store),
                None => Some("the store no longer has the list of inputs".to_owned()),
            };
            self.known.entry(*part).or_insert_with(check).clone()
        })
    }
}

fn first_change(seen: &Observations, store: &Store) -> Option<String> {
    let (path, seen) =
        seen.iter().map(|(path, seen)| (Path::new(path), seen)).find(|(path, seen)| {
            !is_python_cache(path) && !seen.holds(path, store) && !has_only_new_cache(path, seen)
        })?;
    let change = match seen {
        _ if [seen, &Observation::of(path)].contains(&&Observation::DENIED) => {
            "is in a directory with other permissions"
        }
        Observation::Absent => "is new",
        _ if path.symlink_metadata().is_err() => "was removed",
        Observation::Entry { content: Some(_), .. } if path.is_dir() => "has other entries",
        _ => "has changed",
    };
    Some(format!("{} {change}", path.display()))
}

/// Returns true for a listed directory to which Python has added its cache.
fn has_only_new_cache(directory: &Path, seen: &Observation) -> bool {
    let Observation::Entry { content: Some(listing), .. } = seen else { return false };
    entries_of(directory).is_ok_and(|mut entries| {
        entries.remove(OsStr::new(PYTHON_CACHE)).is_some() && digest_of(&entries) == *listing
    })
}
