//! Everything that a test accessed. Its verdict holds as long as all of that stays the same.
//!
//! One command may run several groups of tests, each in a copy of its first process. It then accesses
//! [`SECTION_MARK`](crate::SECTION_MARK) before each group. A group depends on its own *section* of the trace, and on the
//! section before the first mark.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use mesh_protocol::name::Digest;
use mesh_store::{BuildError, Store};
use serde::{Deserialize, Serialize};

use super::check::{ChangedInput, Compared, Tolerance, compare};
use super::outlines::Outlines;
use crate::formats::objects::{put_observed, read_observed};
use crate::model::code::is_concerned;
use crate::model::fact::Fact;
use crate::model::footprint::Footprint;
use crate::model::observed::{Observed, Section};
use crate::model::uncacheable::Uncacheable;

/// Stored observations of a test: those of the first section, and those of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Inputs([Digest; 2]);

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

    /// Returns the first section and the own one, each by itself. Many tests share the first, which is the larger one.
    pub fn apart(&self) -> [Self; 2] {
        self.0.map(|part| Self([part; 2]))
    }

    /// Returns true if the store still has them.
    pub fn are_in(&self, store: &Store) -> bool {
        self.0.iter().all(|part| store.contains(*part))
    }

    fn read(&self, store: &Store) -> impl Iterator<Item = Observed> {
        self.0.chunk_by(Digest::eq).filter_map(|part| read_observed(store, part[0]))
    }

    /// Returns the variables for which the test has looked, and the files that its own section has written.
    pub fn traces(&self, store: &Store) -> Traces {
        let mut traces = Traces::default();
        for (at, observed) in self.read(store).enumerate() {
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
        let seen = self.read(store).flat_map(|it| it.seen);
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

/// Compares inputs with the files of this machine. It checks the parts that tests have in common once.
#[derive(Debug)]
pub struct InputChecker {
    store: Store,
    outlines: Outlines,
    parts: BTreeMap<Digest, Result<Compared, ChangedInput>>,
    known: BTreeMap<Inputs, Option<ChangedInput>>,
}

impl InputChecker {
    /// Creates a checker that has looked at nothing yet.
    pub fn new(store: Store) -> Self {
        Self::with_outlines(store, Outlines::default())
    }

    /// Creates one that accepts edits of code which a test has not used.
    pub fn with_outlines(store: Store, outlines: Outlines) -> Self {
        Self { store, outlines, parts: BTreeMap::new(), known: BTreeMap::new() }
    }

    /// Returns the first input that has changed, if there is one.
    pub fn changed(&mut self, inputs: &Inputs) -> Option<ChangedInput> {
        self.changed_file(inputs).or_else(|| {
            inputs.0.iter().find_map(|part| self.parts.get(part)?.as_ref().ok()?.other.clone())
        })
    }

    /// Returns the same, apart from the date and from the files that the test has left.
    pub fn changed_file(&mut self, inputs: &Inputs) -> Option<ChangedInput> {
        if !self.known.contains_key(inputs) {
            let change = self.check(inputs).err();
            self.known.insert(*inputs, change);
        }
        self.known[inputs].clone()
    }

    /// Returns a digest of the edited sources, if inputs hold despite some.
    pub fn edits(&mut self, inputs: &Inputs) -> Option<Digest> {
        self.compare(inputs).ok()?;
        let edited = inputs.0.iter().flat_map(|it| &self.parts[it]).flat_map(|it| &it.edited);
        let edited = Vec::from_iter(edited);
        (!edited.is_empty()).then(|| Digest::of(format!("{edited:?}").as_bytes()))
    }

    fn compare(&mut self, inputs: &Inputs) -> Result<(), ChangedInput> {
        inputs.0.iter().try_for_each(|part| {
            let compared = self.parts.entry(*part).or_insert_with(|| {
                let observed = read_observed(&self.store, *part).ok_or(ChangedInput::Unknown)?;
                compare(&observed, &self.store, Tolerance::OfTest)
            });
            compared.as_ref().map(drop).map_err(Clone::clone)
        })
    }

    fn check(&mut self, inputs: &Inputs) -> Result<(), ChangedInput> {
        self.compare(inputs)?;
        let [first, own] = inputs.0.map(|it| self.parts[&it].as_ref().map_err(Clone::clone));
        let (first, own) = (first?, own?);
        for (file, content) in first.edited.iter().chain(&own.edited) {
            let remains = |fingerprint| self.outlines.has(file, *content, fingerprint);
            if is_concerned([&first.code, &own.code], file, remains) {
                return Err(ChangedInput::Content(file.clone()));
            }
        }
        Ok(())
    }
}
