//! Collects the changes that a command left behind.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mesh_store::times::{rest_of, time_of};

use super::own::Own;
use crate::model::change::{Attributes, Change, Changes};
use crate::model::observation::{Contents, Observation, Observations, Status};
use crate::model::uncacheable::Uncacheable;
use crate::os::attributes::{check_directory_of, has_attributes};

/// Maximum number of files and directories that one result may have.
const CHANGES_MAX: usize = 100_000;

/// Size of a file whose holes matter. mesh would store and write them as zeros.
const SPARSE_BYTES_MIN: u64 = 1 << 20;

/// Unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Free space below which a write of the command may have failed, unseen by mesh.
const SPACE_BYTES_MIN: u64 = 4 << 20;

/// Collects what a command has changed, and stores the content of its files.
pub(crate) fn collect_changes(
    own: &BTreeMap<PathBuf, Own>,
    seen: &Observations,
    contents: &dyn Contents,
    started: SystemTime,
) -> Result<Changes, Uncacheable> {
    let mut collector = Collector { own, contents, started, changes: Changes::new() };
    for (path, own) in own {
        collector.add(path, own, seen.get(path.as_os_str()))?;
    }
    Ok(collector.changes)
}

struct Collector<'s> {
    own: &'s BTreeMap<PathBuf, Own>,
    contents: &'s dyn Contents,
    started: SystemTime,
    changes: Changes,
}

impl Collector<'_> {
    fn add(
        &mut self,
        path: &Path,
        own: &Own,
        seen: Option<&Observation>,
    ) -> Result<(), Uncacheable> {
        let Ok(found) = fs::symlink_metadata(path) else {
            if own.before.is_some() {
                self.insert(path, Change::Removed)?;
            }
            return Ok(());
        };
        let status = Status::of(&found);
        let is_touched = found.is_dir() && (own.has_mode || own.has_owner);
        let is_old = own.before.is_some_and(|before| before.is_same(&status));
        if is_old && !is_touched {
            return Ok(());
        }
        let change = self.state(path, &found, own)?;
        let is_same = match (&change, seen, own.before) {
            // A file that the command opened for writing, but did not change, or that had another name for a while.
            (
                Change::File { content, .. },
                Some(Observation::Entry { content: Some(known), .. }),
                Some(before),
            ) => {
                !own.is_entry
                    && content == known
                    && (before.mode, before.owner, before.modified)
                        == (status.mode, status.owner, status.modified)
            }
            _ => false,
        };
        if !is_same {
            self.insert(path, change)?;
        }
        if found.is_dir() && own.is_entry && !is_old {
            self.add_entries(path)?;
        }
        Ok(())
    }

    /// Returns true if the command has created an entry, by itself or with a directory that it moved.
    fn is_creator(&self, path: &Path) -> bool {
        let own = self.own;
        own.contains_key(path)
            || path.ancestors().any(|it| own.get(it).is_some_and(|it| it.is_moved))
    }

    /// Adds everything in a new directory.
    fn add_entries(&mut self, directory: &Path) -> Result<(), Uncacheable> {
        let failed =
            |error: io::Error| Uncacheable::Unreadable(directory.into(), error.to_string().into());
        let own = Own::of_new_entry();
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if !self.is_creator(&path) {
                return Err(Uncacheable::CreatedMeanwhile(path.into()));
            }
            let found = fs::symlink_metadata(&path).map_err(failed)?;
            let change = self.state(&path, &found, &own)?;
            self.insert(&path, change)?;
            if found.is_dir() {
                self.add_entries(&path)?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, path: &Path, change: Change) -> Result<(), Uncacheable> {
        if self.changes.len() >= CHANGES_MAX {
            return Err(Uncacheable::TooManyChanges(CHANGES_MAX));
        }
        self.changes.insert(path.into(), change);
        Ok(())
    }

    fn state(&self, path: &Path, found: &Metadata, own: &Own) -> Result<Change, Uncacheable> {
        let failed = |error: &dyn std::fmt::Display| {
            Uncacheable::Unreadable(path.into(), error.to_string().into())
        };
        let kind = found.file_type();
        if has_attributes(path) {
            return Err(Uncacheable::ExtendedAttributes(path.into()));
        }
        check_directory_of(path)?;
        let Status { mode, owner, modified, changed, .. } = Status::of(found);
        let attributes = Attributes {
            mode,
            has_mode: own.has_mode,
            owner: Some(owner),
            has_owner: own.has_owner,
            modified,
            // The clock of files runs up to a tick behind.
            has_time: time_of(modified) + rest_of(modified, changed) < self.started
                || time_of(modified) > SystemTime::now(),
        };
        if kind.is_symlink() {
            let text = fs::read_link(path).map_err(|error| failed(&error))?;
            return Ok(Change::Link(text.into(), attributes));
        }
        if kind.is_dir() {
            return Ok(Change::Directory(attributes));
        }
        if !kind.is_file() {
            return Err(Uncacheable::SpecialOutput(path.into()));
        }
        if found.nlink() > 1 {
            return Err(Uncacheable::HardLink(path.into()));
        }
        if found.len() > SPARSE_BYTES_MIN && found.blocks() * BLOCK_BYTES < found.len() / 2 {
            return Err(Uncacheable::SparseFile(path.into()));
        }
        if is_nearly_full(path) {
            return Err(Uncacheable::DiskAlmostFull(path.into()));
        }
        let content = self.contents.keep(path).map_err(|error| failed(&error))?;
        Ok(Change::File { content, is_entry: own.is_entry, attributes })
    }
}

/// Returns true if a write may have failed for lack of space.
fn is_nearly_full(path: &Path) -> bool {
    let parent = path.parent().unwrap_or(path);
    rustix::fs::statvfs(parent).is_ok_and(|found| found.f_bavail * found.f_frsize < SPACE_BYTES_MIN)
}
