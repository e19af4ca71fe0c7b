//! Everything on which a result depends, for a whole run and for its sections.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use mesh_protocol::name::Digest;
use serde::{Deserialize, Serialize};

use super::fact::Facts;
use super::listing::DIRECTORY;
use super::nondeterminism::Nondeterminism;
use super::observation::{Access, Observation, Observations};
use super::uncacheable::Uncacheable;

/// The observations of a run, and the facts about it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Observed {
    pub(crate) seen: Observations,
    pub(crate) facts: Facts,
}

impl Observed {
    /// Returns the part on which a section depends.
    pub(crate) fn within(&self, section: &Section) -> Self {
        let seen = section.paths.iter().filter_map(|path| {
            let mut seen = self.seen.get(path)?.clone();
            if let Some(narrowing) = section.narrowings.get(path) {
                narrowing.apply(&mut seen);
            }
            Some((path.clone(), seen))
        });
        Self { seen: seen.collect(), facts: section.facts.clone() }
    }
}

impl From<Observations> for Observed {
    fn from(seen: Observations) -> Self {
        Self { seen, facts: Facts::new() }
    }
}

/// Part of the trace of a command that runs several groups of tests.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Section {
    pub(crate) paths: BTreeSet<OsString>,
    /// The paths of which it needs less than the whole run has observed.
    pub(crate) narrowings: BTreeMap<OsString, Narrowing>,
    pub(crate) facts: Facts,
    /// Reason why its tests may have another verdict with the same inputs.
    pub(crate) uncacheable: Option<Uncacheable>,
    /// A further such reason, with which another member may still run them.
    pub(crate) nondeterminism: Option<Nondeterminism>,
}

/// The rest of an observation without the accesses that do not matter: no time, and only the names with this digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Narrowing(pub(crate) Option<Digest>);

impl Narrowing {
    pub(crate) fn apply(self, seen: &mut Observation) {
        if let Observation::Entry { found, access, uses_times, content, .. } = seen {
            *uses_times = false;
            if found.kind == DIRECTORY {
                *content = self.0;
                *access = if self.0.is_some() { *access } else { Access::Metadata.min(*access) };
            }
        }
    }
}
