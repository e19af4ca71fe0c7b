//! Collection: chooses the objects to remove, and removes them.

use std::collections::{BinaryHeap, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use mesh_protocol::name::Digest;

use super::Space;
use crate::durability::recovery::for_each_object;
use crate::error::{Context, StoreError};
use crate::gc::free_space::FreeSpace;
use crate::gc::session::{self, Live, StoreSession};
use crate::gc::{overhead, tree_size};
use crate::layout::{self, Layout};
use crate::sys;
use crate::sys::lock::FileLock;

/// Options of a collection.
#[derive(Clone, Debug)]
pub struct GcOptions {
    /// Maximum size of the store, in bytes. A collection removes more if the file system is nearly
    /// full.
    pub quota_bytes: u64,
    /// True to report only, and remove nothing.
    pub dry_run: bool,
}

/// Result of a collection. Executable twins and materialised trees count as objects. Sizes are
/// those on the disk, in whole blocks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GcReport {
    /// Number of objects removed.
    pub removed: u64,
    /// Total size of those, in bytes.
    pub removed_bytes: u64,
    /// Number of objects kept.
    pub kept: u64,
    /// Total size of those, in bytes.
    pub kept_bytes: u64,
    /// Bytes that were to be removed too, but are pinned or in use.
    pub excess_bytes: u64,
    /// Total size of those that are pinned, or that a live session may use, in bytes.
    pub held_bytes: u64,
    /// Number of temporary files of dead processes that were removed.
    pub leftovers: u64,
}

/// An object that may be removed. The first to go is the least.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct GcCandidate {
    /// Time at which it counts as last used.
    rank: SystemTime,
    path: PathBuf,
    /// `None` for something that is not an object, but takes the place of one.
    digest: Option<Digest>,
    bytes: u64,
    used: SystemTime,
}

/// Maximum number of objects that one listing chooses: about 25 MB of memory.
const BATCH: usize = 100_000;

/// Maximum time between the first file of a process and its session.
const SESSION_BEGIN_MAX: Duration = Duration::from_secs(10);

impl Space<'_> {
    /// Reduces the store to the quota in `options`, as far as pins and running builds allow. Only
    /// one process collects at a time; this call waits up to a minute for another one.
    pub fn gc(self, options: &GcOptions) -> Result<GcReport, StoreError> {
        let (file, path) = self.collection_lock()?;
        let _lock = FileLock::acquire(&file, &path)?;
        self.collect_since(&|_| options.quota_bytes, options.dry_run, Some(&self.0.inner().session))
    }

    /// Opens the lock file of collections.
    pub(crate) fn collection_lock(self) -> Result<(File, PathBuf), StoreError> {
        let path = self.0.inner().layout.path("gc.lock");
        Ok((sys::open_lock_file(&path)?, path))
    }

    /// Collects like [`gc`](crate::Space::gc), for a caller that has the lock. Keeps what was used just before
    /// this process began, because a script may pass it from one command to the next.
    /// `quota_bytes` gets the counts before the collection.
    pub(crate) fn collect(
        self,
        quota_bytes: &dyn Fn(&GcReport) -> u64,
    ) -> Result<GcReport, StoreError> {
        self.collect_since(quota_bytes, false, None)
    }

    /// Collects; see [`session::find_live_sessions`] for `exact`.
    fn collect_since(
        self,
        quota_bytes: &dyn Fn(&GcReport) -> u64,
        dry_run: bool,
        exact: Option<&StoreSession>,
    ) -> Result<GcReport, StoreError> {
        let inner = self.0.inner();
        let added_before = inner.blobs.growth.added();
        let live = session::find_live_sessions(&inner.layout, exact)?;
        let pins = self.0.pins()?.into_keys().collect();
        let kept = self.0.closures().reachable(pins)?;
        let trees = trees_in(&inner.layout)?;
        let is_held = |it: &GcCandidate| {
            it.used >= live.oldest || it.digest.is_some_and(|digest| kept.contains(&digest))
        };
        let mut report = GcReport::default();
        for_each_candidate(&inner.layout, &trees, &mut |candidate| {
            report.kept += 1;
            report.kept_bytes += candidate.bytes;
            report.held_bytes += if is_held(&candidate) { candidate.bytes } else { 0 };
        })?;
        let quota_bytes = quota_bytes(&report);
        let bytes_max = quota_bytes.min(report.kept_bytes.saturating_sub(self.missing_bytes()));
        let worth = (report.kept_bytes > bytes_max).then(|| self.worth()).transpose()?;
        let mut last = None;
        while let Some(worth) = worth.as_ref().filter(|_| report.kept_bytes > bytes_max) {
            let mut batch = BinaryHeap::new();
            for_each_candidate(&inner.layout, &trees, &mut |mut candidate| {
                candidate.rank = worth.last_use(candidate.digest, candidate.used);
                if !is_held(&candidate) && last.as_ref().is_none_or(|it| *it < candidate) {
                    batch.push(candidate);
                }
                if batch.len() > BATCH {
                    batch.pop();
                }
            })?;
            let mut batch = batch.into_sorted_vec();
            for candidate in &batch {
                // The empty object frees nothing, and goes only with the last one.
                if (report.kept_bytes > bytes_max || report.kept_bytes == 0)
                    && (dry_run || self.sweep(candidate, live.oldest)?)
                {
                    report.kept = report.kept.saturating_sub(1);
                    report.kept_bytes = report.kept_bytes.saturating_sub(candidate.bytes);
                    report.removed += 1;
                    report.removed_bytes += candidate.bytes;
                }
            }
            if batch.len() < BATCH {
                break;
            }
            last = batch.pop();
        }
        drop(worth);
        report.excess_bytes = report.kept_bytes.saturating_sub(bytes_max);
        if !dry_run {
            report.leftovers = self.sweep_leftovers(&live)?;
            self.note_usage(report.kept_bytes, added_before)?;
            if report.removed > 0 {
                inner.memo.sweep(self.0, quota_bytes)?;
                self.0.steps().sweep_marks()?;
                self.remove_large_caches(quota_bytes)?;
                overhead::measure(&inner.layout);
            }
        }
        Ok(report)
    }

    /// Removes all results from the memo, except the reductions that pinned thunks need. Returns their number. With
    /// `dry_run`, removes nothing.
    pub fn clear_memo(self, dry_run: bool) -> Result<u64, StoreError> {
        let pinned = self.0.closures().reachable(self.0.pins()?.into_keys().collect())?;
        let removed = self.0.inner().memo.clear(pinned, dry_run)? + self.0.inner().recorded.count();
        if !dry_run {
            self.0.inner().recorded.retain(|_| false);
        }
        Ok(removed)
    }

    pub(crate) fn free_space(self) -> Option<FreeSpace> {
        FreeSpace::of(self.0.inner().layout.root())
    }

    /// Returns the bytes to free for the reserve of the file system, and for the last write that
    /// failed.
    pub(crate) fn missing_bytes(self) -> u64 {
        let next_bytes = self.0.inner().blobs.growth.failed_bytes();
        self.free_space().map_or(0, |space| space.missing_bytes(next_bytes))
    }

    /// Removes the caches that are out of proportion to the quota. Each grows to 16 MiB.
    /// A process that has one open continues with its own copy.
    fn remove_large_caches(self, quota_bytes: u64) -> Result<(), StoreError> {
        for path in ["stat-cache", "checksums", "worth", "origins"]
            .map(|name| self.0.inner().layout.path(name))
        {
            // They are sparse, so their length says nothing.
            if fs::symlink_metadata(&path).is_ok_and(|it| it.blocks() * 512 > quota_bytes / 4) {
                sys::remove(&path)?;
            }
        }
        Ok(())
    }

    /// Removes an object, unless it has been used since it was chosen. Returns true if it was
    /// removed.
    fn sweep(self, candidate: &GcCandidate, oldest: SystemTime) -> Result<bool, StoreError> {
        let tmp = self.0.inner().layout.tmp();
        let Some(aside) = sys::move_aside(&candidate.path, &tmp, "gc-")? else { return Ok(false) };
        let metadata = fs::symlink_metadata(&aside).with_path("look at", &aside)?;
        if sys::access_time(&metadata) < oldest {
            sys::remove(&aside)?;
            return Ok(true);
        }
        fs::rename(&aside, &candidate.path).with_path("rename to", &candidate.path)?;
        Ok(false)
    }

    /// Removes the temporary files of dead processes. Those of processes without a session are dead
    /// after some time, in which a new process begins its session.
    pub(crate) fn sweep_leftovers(self, live: &Live) -> Result<u64, StoreError> {
        let settled = SystemTime::now() - SESSION_BEGIN_MAX;
        let tmp = self.0.inner().layout.tmp();
        let mut removed = 0;
        for entry in fs::read_dir(&tmp).with_path("list", &tmp)? {
            let path = entry.with_path("list", &tmp)?.path();
            let process = path.file_name().and_then(|name| sys::process_of(name.to_str()?));
            let is_dead = process.is_some_and(|process| !live.processes.contains(process));
            let limit = if is_dead { live.oldest.max(settled) } else { live.oldest };
            let old = fs::symlink_metadata(&path)
                .is_ok_and(|metadata| sys::change_time(&metadata) < limit);
            if old {
                sys::remove(&path)?;
                removed += 1;
            }
        }
        Ok(removed)
    }
}

/// Calls `take` with everything that takes space.
fn for_each_candidate(
    layout: &Layout,
    (trees, linked): &(Vec<GcCandidate>, HashMap<u64, SystemTime>),
    take: &mut dyn FnMut(GcCandidate),
) -> Result<(), StoreError> {
    trees.iter().cloned().for_each(&mut *take);
    for top in ["blobs", "exec"] {
        for_each_object(&layout.path(top), None, &mut |prefix, path, metadata| {
            let rest = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let (inode, own) = (metadata.ino(), sys::access_time(metadata));
            let used = linked.get(&inode).map_or(own, |it| own.max(*it));
            let (digest, bytes) =
                (layout::digest_of_entry(prefix, rest), sys::disk_bytes(metadata));
            take(GcCandidate { rank: used, path: path.to_owned(), digest, bytes, used });
            Ok(())
        })?;
    }
    Ok(())
}

/// Returns the materialised trees, and the inodes linked into them with the time of last use.
fn trees_in(layout: &Layout) -> Result<(Vec<GcCandidate>, HashMap<u64, SystemTime>), StoreError> {
    let trees = layout.path("trees");
    let (mut candidates, mut linked) = (Vec::new(), HashMap::new());
    for entry in fs::read_dir(&trees).with_path("list", &trees)? {
        let path = entry.with_path("list", &trees)?.path();
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
        // Without a digest, because a pinned tree can be created again from its objects.
        let used = sys::access_time(&metadata);
        let bytes = tree_size::measure(&path, &mut |inode| {
            let entry = linked.entry(inode).or_insert(used);
            *entry = used.max(*entry);
        })?;
        candidates.push(GcCandidate { rank: used, path, digest: None, bytes, used });
    }
    Ok((candidates, linked))
}
