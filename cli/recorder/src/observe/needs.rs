//! Counts the accesses that would make a result depend on more than [Python's importer](super::python) needs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::model::listing::{Entries, FILE, Names};
use crate::model::observation::Observation;
use crate::model::observed::Narrowing;

/// The accesses to the times of files, and to the names in directories.
#[derive(Default)]
pub(super) struct Needs {
    /// Number of the current section of the trace.
    section: usize,
    /// Needs by place and section.
    needs: BTreeMap<(PathBuf, usize), Need>,
    /// Place of a counted access in the current call.
    latest: Option<PathBuf>,
    /// Entries of the directories with explained listings, at the time of the first one.
    listed: BTreeMap<PathBuf, Entries>,
}

/// The accesses to the time of a file, or to the names in a directory.
#[derive(Clone, Copy, Default)]
struct Need {
    /// Number of those that nothing has explained.
    unexplained: u32,
    /// The names that the others need.
    names: Option<Names>,
}

impl Needs {
    pub(super) fn begin_section(&mut self, number: usize) {
        self.section = number;
    }

    /// Returns the place of the access that was counted since the last call.
    pub(super) fn take_latest(&mut self) -> Option<PathBuf> {
        self.latest.take()
    }

    /// Counts an access to the time of a file, or to the names in a directory.
    pub(super) fn count(&mut self, place: &Path) {
        let need = self.need(place);
        need.unexplained = need.unexplained.saturating_add(1);
        self.latest = Some(place.to_owned());
    }

    fn need(&mut self, place: &Path) -> &mut Need {
        self.needs.entry((place.to_owned(), self.section)).or_default()
    }

    pub(super) fn explain(&mut self, place: &Path, accesses: u32) {
        let need = self.need(place);
        need.unexplained = need.unexplained.saturating_sub(accesses);
    }

    /// Explains some calls that have listed a directory for these names.
    pub(super) fn explain_listing(
        &mut self,
        place: &Path,
        calls: u32,
        names: Names,
        entries: impl FnOnce() -> Option<Entries>,
    ) {
        self.explain(place, calls);
        let need = self.need(place);
        need.names = need.names.max(Some(names));
        if !self.listed.contains_key(place) {
            self.listed.extend(entries().map(|entries| (place.to_owned(), entries)));
        }
    }

    /// Returns what remains of an observation in some sections, if that may be less than all.
    pub(super) fn narrowing(
        &self,
        place: &Path,
        seen: &Observation,
        sections: RangeInclusive<usize>,
    ) -> Option<Narrowing> {
        let Observation::Entry { found, uses_times, content, .. } = seen else { return None };
        if !uses_times && (found.kind == FILE || content.is_none()) {
            return None;
        }
        let key = |section: &usize| (place.to_owned(), *section);
        let needs =
            self.needs.range(key(sections.start())..=key(sections.end())).map(|(_, need)| need);
        let names = needs.clone().filter_map(|need| need.names).max();
        let digest = match names {
            Some(names) => Some(names.digest(self.listed.get(place)?)),
            None => None,
        };
        needs.into_iter().all(|need| need.unexplained == 0).then_some(Narrowing(digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observation_narrows_only_where_all_accesses_are_explained() {
        let place = Path::new("/");
        let entries = Entries::from([("a.py".into(), FILE), ("notes".into(), FILE)]);
        let digest = Names::OfModules.digest(&entries);
        let seen = Observation::of(place).with_content(digest);
        let mut needs = Needs::default();
        needs.count(place);
        needs.explain_listing(place, 1, Names::OfModules, || Some(entries));
        needs.begin_section(1);
        needs.count(place);
        assert_eq!(needs.narrowing(place, &seen, 0..=0), Some(Narrowing(Some(digest))));
        assert_eq!(needs.narrowing(place, &seen, 0..=1), None);
    }
}
