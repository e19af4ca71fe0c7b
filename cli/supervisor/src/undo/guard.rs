//! Protects the work of other programs from the second run of a build that was rolled back.
//!
//! A file with a conflict still has the change of the first run. Running that command again could append its line twice,
//! or overwrite the user's edit, so the second run may not change the file. Other files that a user has saved may change,
//! as they would in a later build, but a copy of each remains.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::conflicts::{Cause, Conflict, KeptFiles};
use super::resolve;

/// The paths that need protection after one rollback.
#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// Files and directories that no program may change.
    closed: BTreeSet<PathBuf>,
    refused: Mutex<BTreeSet<PathBuf>>,
    /// Files of other programs, each with its copy.
    copies: Vec<(PathBuf, PathBuf)>,
    kept: Option<KeptFiles>,
}

impl Guard {
    /// Closes the paths `closed`, and copies the files at `foreign`.
    pub(super) fn new(
        mut closed: BTreeSet<PathBuf>,
        foreign: BTreeSet<PathBuf>,
        kept: KeptFiles,
    ) -> Self {
        let mut copies = Vec::new();
        for path in foreign.into_iter().filter(|path| path.is_file()) {
            match kept.copy(&path, &path) {
                Ok(copy) => copies.push((path, copy)),
                Err(_) => drop(closed.insert(path)),
            }
        }
        closed.retain(|path| path.symlink_metadata().is_ok());
        Self { closed, refused: Mutex::default(), copies, kept: Some(kept) }
    }

    /// Returns true if no other program has changed a file of the build.
    pub(crate) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.copies.is_empty()
    }

    /// Returns true if some changes have to be refused.
    pub(crate) fn is_active(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Returns true if the existing entry at this path may not change. `follow`: the change follows a symbolic link.
    pub(crate) fn refuses(&self, path: &Path, follow: bool) -> bool {
        let path = self.is_active().then(|| resolve(path, follow)).flatten();
        let is_closed = |path: &PathBuf| {
            path.ancestors().any(|it| self.closed.contains(it)) && path.symlink_metadata().is_ok()
        };
        path.filter(is_closed).map(|path| self.refused.lock().insert(path)).is_some()
    }

    /// Returns the paths whose change was refused.
    pub(crate) fn refused(&self) -> BTreeSet<PathBuf> {
        self.refused.lock().clone()
    }

    /// Removes the copies of files that the second run has left alone, and returns the others.
    pub(crate) fn finish(&self) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        for (path, copy) in &self.copies {
            if are_equal(path, copy) {
                self.kept.iter().for_each(|kept| kept.discard(copy));
            } else {
                let (path, kept) = (path.clone(), Some(copy.clone()));
                conflicts.push(Conflict { path, cause: Cause::Overwritten, kept });
            }
        }
        conflicts
    }
}

fn are_equal(one: &Path, other: &Path) -> bool {
    let bytes =
        |path| File::open(path).map(|file| BufReader::new(file).bytes().map_while(Result::ok));
    one.is_file() && bytes(one).and_then(|one| Ok(one.eq(bytes(other)?))).unwrap_or(false)
}
