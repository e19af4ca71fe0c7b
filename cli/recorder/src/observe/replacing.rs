//! Programs that look at their output only in order to replace it.
//!
//! `cp a b` looks whether `b` exists, but does the same in both cases. If its result depended on that access, it would run
//! again as soon as it had created `b`. The access is only harmless if the same program then writes the file: what it
//! looks for in vain, and another program creates later, is an input. A file that is truncated (`> b`), or is the target of
//! rename(2), is a similar case.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mesh_watch::Pid;

use super::own::Own;
use crate::model::listing::FILE;
use crate::model::observation::{Observation, Status};

/// Paths whose earlier state is of no importance, as far as the command has come. Each has the first process of the
/// program that replaces it, or none if any other program has overwritten it.
#[derive(Default)]
pub(crate) struct Replaced(BTreeMap<PathBuf, Option<Pid>>);

impl Replaced {
    /// Records the first use of a path: an access by a program that replaces its outputs, or overwriting it.
    pub(crate) fn add(&mut self, place: &Path, replacer: Option<Pid>) {
        self.0.insert(place.to_owned(), replacer);
    }

    /// Records an access to the earlier state, or a change of the name or the attributes. Only the same program may make them.
    pub(crate) fn confirm(&mut self, place: &Path, replacer: Option<Pid>) {
        if replacer.is_none() || self.0.get(place) != Some(&replacer) {
            self.0.remove(place);
        }
    }

    /// Returns what matters of the observation of a path that has changed, and notes how to repeat the change.
    pub(crate) fn relax(
        &self,
        place: &Path,
        seen: &Observation,
        own: &mut Own,
    ) -> Option<Observation> {
        let replacer = self.0.get(place)?;
        let may_be_absent = match seen {
            Observation::Absent => true,
            // The assembler writes to an empty file, but removes any other one.
            Observation::Entry { found, .. } if found.length == 0 && replacer.is_some() => {
                return None;
            }
            // Otherwise the file has kept permissions that a new one might not get.
            Observation::Entry { found, content: None, .. } if found.kind == FILE => own.is_entry,
            _ => return None,
        };
        let now = Status::at(place).filter(Status::is_ordinary_file)?;
        // A linker removes its output first, because programs may be running from it.
        own.is_entry |= may_be_absent && replacer.is_some();
        Some(Observation::Replaced { mode: now.mode, may_be_absent })
    }
}
