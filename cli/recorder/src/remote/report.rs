//! Reads the report of another member, and checks that its command has done its work.

use std::path::Path;
use std::time::SystemTime;

use mesh_protocol::thunk::OutputObject;
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;

use super::layout::REPORT;
use crate::formats::report::REPORT_FORMAT;
use crate::model::observation::Observation;
use crate::model::only_here::OnlyHere;
use crate::model::report::Report;
use crate::model::system;
use crate::os::paths::is_writable;

impl Report {
    pub(crate) fn read(store: &Store, output: &OutputObject) -> Result<Self, OnlyHere> {
        let OutputObject::Tree(result) = output else {
            return Err(OnlyHere::NoReport);
        };
        let result = store.trees().read_tree(*result).map_err(OnlyHere::of_error)?;
        let Some(TreeEntry::File { name, .. }) = result.get(REPORT) else {
            return Err(OnlyHere::NoReport);
        };
        let bytes =
            store.read(name.digest(), REPORT_FORMAT.bytes_max).map_err(OnlyHere::of_error)?;
        Self::decode(&bytes).map_err(OnlyHere::of_error)
    }

    pub(crate) fn check_cacheable(&self) -> Result<(), OnlyHere> {
        self.uncacheable.clone().map_or(Ok(()), |reason| Err(reason.into()))
    }

    /// Fails if the command has missed a path that this machine already had at that time. A sandbox that cannot ask
    /// assumes that nothing exists but what was sent.
    pub(crate) fn check_absences(&self, time: SystemTime) -> Result<(), OnlyHere> {
        let absent = self.observed.seen.iter().filter(|(_, seen)| **seen == Observation::Absent);
        let missed = absent.map(|(path, _)| Path::new(path)).find(|path| {
            let born =
                path.symlink_metadata().and_then(|it| it.created().or_else(|_| it.modified()));
            !system::is_python_cache(path) && born.is_ok_and(|born| born <= time)
        });
        missed.map_or(Ok(()), |path| Err(OnlyHere::NotSent(path.into())))
    }

    /// Fails if the sandbox has kept the command from doing what it would do on this machine.
    pub(crate) fn check_completion(&self) -> Result<(), OnlyHere> {
        self.check_cacheable()?;
        if self.sections.len() > Self::SECTIONS_MAX {
            return Err(OnlyHere::TooManySections);
        }
        for path in self.refused.iter().map(Path::new) {
            if is_writable(path, true) || is_writable(path, false) {
                return Err(OnlyHere::BlockedChange(path.into()));
            }
        }
        Ok(())
    }
}
