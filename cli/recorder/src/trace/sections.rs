//! The [sections](crate::inputs) of the trace of a test.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::Trace;
use crate::inputs::Section;
use crate::system;

impl Trace {
    /// Begins the first or the next section of the trace of a test.
    pub(crate) fn begin_section(&mut self) {
        let chance = self.chance.end_section();
        if let Some(last) = self.sections.last_mut() {
            (last.doubt, last.chance) = (self.doubt.take(), chance);
        }
        // The new section depends on the same links.
        self.ways.clear();
        self.imports.section = self.sections.len();
        self.sections.push(Section::default());
    }

    /// Ends the trace of a test that ran in `directory`, and forgets its temporary files.
    pub(crate) fn end_test(&mut self, directory: &Path, tmpdir: Option<&OsString>) -> Vec<Section> {
        self.begin_section();
        self.sections.pop();
        let places = system::temporary_directories(tmpdir);
        // A project may itself be below such a directory.
        let is_temporary = |path: &Path| {
            let is_inside =
                |place: &PathBuf| !path.starts_with(directory) || place.starts_with(directory);
            places.iter().any(|place| path.starts_with(place) && is_inside(place))
        };
        let new = self.own.iter().filter(|(path, own)| own.before.is_none() && is_temporary(path));
        let new: BTreeSet<PathBuf> = new.map(|(path, _)| path.clone()).collect();
        let is_kept = |path: &Path| !path.ancestors().any(|above| new.contains(above));
        self.seen.retain(|path, _| is_kept(path));
        self.own.retain(|path, _| is_kept(path));
        self.refused.retain(|path| is_kept(path));
        // The files of a test are not repeated.
        self.appended.clear();
        self.narrow_sections();
        self.check();
        if let Some(first) = self.sections.first_mut() {
            first.doubt = first.doubt.take().or(self.doubt.take());
        }
        std::mem::take(&mut self.sections)
    }
}
