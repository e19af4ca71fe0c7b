//! Verification and statistics of the whole store.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_protocol::name::{Digest, ValueName};

use crate::Store;
use crate::blob::{CheckResult, FileForm};
use crate::durability::recovery::for_each_object;
use crate::error::{Context, StoreError};
use crate::gc::{session, tree_size};
use crate::layout;
use crate::memo::tables::Table;
use crate::sys;

/// Progress of a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct VerifyProgress {
    /// Number of files hashed so far.
    pub checked: u64,
    /// Number of files at the start.
    pub total: u64,
    /// Number of bytes hashed so far.
    pub checked_bytes: u64,
    /// Total size of all files, in bytes.
    pub total_bytes: u64,
}

/// Result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VerifyReport {
    /// Number of files hashed, including executable twins.
    pub checked: u64,
    /// Total size of those, in bytes.
    pub checked_bytes: u64,
    /// Damaged objects, which are in `quarantine/` now.
    pub corrupt: Vec<Digest>,
    /// Number of damaged executable twins that were removed. They are created again on demand.
    pub twins_removed: u64,
    /// Number of materialised trees that were removed, because they are damaged or cannot be checked.
    pub trees_removed: u64,
    /// Number of files that are not objects. They are in `quarantine/`, too.
    pub strays: u64,
}

/// Statistics of the store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreStats {
    /// Number of objects.
    pub blobs: u64,
    /// Total size of the objects, in bytes.
    pub blob_bytes: u64,
    /// Total size of the executable twins and of the directories and copies in materialised trees, in bytes.
    pub derived_bytes: u64,
    /// Number of materialised trees.
    pub trees: u64,
    /// Number of thunks with a known reduction.
    pub reductions: u64,
    /// Number of pinned objects.
    pub pins: u64,
    /// Size of the log, in bytes.
    pub log_bytes: u64,
    /// Number of damaged files kept for inspection.
    pub quarantined: u64,
    /// Number of processes that have the store open, including this one.
    pub sessions: u64,
    /// Index that this process uses: `sled` or `memory`.
    pub index: &'static str,
}

/// One file to verify.
struct Candidate {
    form: FileForm,
    path: PathBuf,
    /// `None` if its name is not that of an object.
    digest: Option<Digest>,
    length: u64,
}

/// The checks and the statistics of a store.
#[derive(Clone, Copy, Debug)]
pub struct Health<'a>(pub(crate) &'a Store);

impl Health<'_> {
    /// Hashes every object, and moves damaged ones to quarantine. They count as missing then, and
    /// are created again when needed. Removes damaged materialised trees, too.
    pub fn verify(
        self,
        progress: &mut dyn FnMut(VerifyProgress),
    ) -> Result<VerifyReport, StoreError> {
        let candidates = self.candidates()?;
        let mut state = VerifyProgress {
            total: candidates.len() as u64,
            total_bytes: candidates.iter().map(|candidate| candidate.length).sum(),
            ..Default::default()
        };
        let mut report = VerifyReport::default();
        progress(state);
        for candidate in &candidates {
            self.verify_one(candidate, &mut report)?;
            state.checked += 1;
            state.checked_bytes += candidate.length;
            progress(state);
        }
        report.trees_removed = self.verify_trees()?;
        report.checked = state.checked;
        report.checked_bytes = state.checked_bytes;
        Ok(report)
    }

    /// Makes this process verify every object and extracted tree again before its next use, and creates the
    /// directories of the store that have vanished.
    pub fn doubt_verified(self) {
        self.0.inner().blobs.forget_verified();
        // The next use of such a directory reports the error.
        let _ = self.0.inner().layout.make_directories();
    }

    fn verify_one(self, file: &Candidate, report: &mut VerifyReport) -> Result<(), StoreError> {
        let inner = self.0.inner();
        let Some(digest) = file.digest else {
            sys::move_aside(&file.path, &inner.layout.path("quarantine"), "stray-")?;
            report.strays += 1;
            return Ok(());
        };
        match (inner.blobs.check(file.form, digest)?, file.form) {
            (CheckResult::Good | CheckResult::Gone, _) => {}
            (CheckResult::Bad, FileForm::Executable) => report.twins_removed += 1,
            (CheckResult::Bad, _) => report.corrupt.push(digest),
        }
        Ok(())
    }

    /// Returns the number of trees that were removed.
    fn verify_trees(self) -> Result<u64, StoreError> {
        let (layout, mut removed) = (&self.0.inner().layout, 0);
        let top = layout.path("trees");
        for entry in fs::read_dir(&top).with_path("list", &top)? {
            let path = entry.with_path("list", &top)?.path();
            let name = path.file_name().and_then(|name| name.to_str()?.parse().ok()).map(ValueName);
            if !name
                .is_some_and(|name| self.0.trees().is_tree_intact(name, &path, 0).unwrap_or(false))
            {
                sys::move_aside(&path, &layout.tmp(), "tree-")?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    fn candidates(self) -> Result<Vec<Candidate>, StoreError> {
        let mut candidates = Vec::new();
        for (top, form) in [("blobs", FileForm::Blob), ("exec", FileForm::Executable)] {
            let top = self.0.inner().layout.path(top);
            for_each_object(&top, None, &mut |prefix, path, metadata| {
                let rest = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let digest = layout::digest_of_entry(prefix, rest);
                let (path, length) = (path.to_owned(), metadata.len());
                candidates.push(Candidate { form, path, digest, length });
                Ok(())
            })?;
        }
        Ok(candidates)
    }

    /// Returns statistics of the store. Looks up the metadata of every file once.
    pub fn stats(self) -> Result<StoreStats, StoreError> {
        let layout = &self.0.inner().layout;
        let mut stats = StoreStats::default();
        for_each_object(&layout.path("blobs"), None, &mut |_, _, metadata| {
            stats.blobs += 1;
            stats.blob_bytes += metadata.len();
            Ok(())
        })?;
        for_each_object(&layout.path("exec"), None, &mut |_, _, metadata| {
            stats.derived_bytes += metadata.len();
            Ok(())
        })?;
        let trees = layout.path("trees");
        for entry in fs::read_dir(&trees).with_path("list", &trees)? {
            let path = entry.with_path("list", &trees)?.path();
            stats.trees += 1;
            stats.derived_bytes += tree_size::measure(&path, &mut |_| {})?;
        }
        stats.quarantined = count(&layout.path("quarantine"))?;
        stats.sessions = session::find_live_sessions(layout, None)?.count;
        stats.pins = self.0.pins()?.len() as u64;
        self.0.inner().memo.for_each(Table::Reductions, &mut |entry| {
            stats.reductions += u64::from(!entry.is_revocation());
            Ok(())
        })?;
        (stats.log_bytes, stats.index) = self.0.inner().memo.describe()?;
        Ok(stats)
    }
}

fn count(directory: &Path) -> Result<u64, StoreError> {
    Ok(fs::read_dir(directory).with_path("list", directory)?.count() as u64)
}
