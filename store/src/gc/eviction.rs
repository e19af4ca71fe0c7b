//! Collection: chooses the objects to remove, and removes them.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use mesh_protocol::name::Digest;

use crate::Store;
use crate::durability::recovery::for_each_object;
use crate::gc::free_space::FreeSpace;
use crate::gc::session::{self, Live, StoreSession};
use crate::gc::tree_size;
use crate::store::error::{Context, StoreError};
use crate::store::layout;
use crate::sys;
use crate::sys::lock::FileLock;

/// Default quota: 20 GiB, enough for a few large projects with their toolchains.
pub const QUOTA_BYTES_DEFAULT: u64 = 20 * 1024 * 1024 * 1024;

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

/// An object that may be removed.
#[derive(Debug)]
struct GcCandidate {
    path: PathBuf,
    /// `None` for something that is not an object, but takes the place of one.
    digest: Option<Digest>,
    bytes: u64,
    inode: u64,
    used: SystemTime,
}

/// Maximum time between the first file of a process and its session.
const SESSION_BEGIN_MAX: Duration = Duration::from_secs(10);

impl Store {
    /// Reduces the store to the quota in `options`, as far as pins and running builds allow. Only
    /// one process collects at a time; this call waits up to a minute for another one.
    pub fn gc(&self, options: &GcOptions) -> Result<GcReport, StoreError> {
        let (file, path) = self.collection_lock()?;
        let _lock = FileLock::acquire(&file, &path)?;
        self.collect_since(options, Some(&self.inner().session))
    }

    /// Opens the lock file of collections.
    pub(crate) fn collection_lock(&self) -> Result<(File, PathBuf), StoreError> {
        let path = self.inner().layout.path("gc.lock");
        Ok((sys::open_lock_file(&path)?, path))
    }

    /// Collects like [`Store::gc`], for a caller that has the lock. Keeps what was used just before
    /// this process began, because a script may pass it from one command to the next.
    pub(crate) fn collect(&self, options: &GcOptions) -> Result<GcReport, StoreError> {
        self.collect_since(options, None)
    }

    /// Collects; see [`session::find_live_sessions`] for `exact`.
    fn collect_since(
        &self,
        options: &GcOptions,
        exact: Option<&StoreSession>,
    ) -> Result<GcReport, StoreError> {
        let inner = self.inner();
        let added_before = inner.blobs.growth.added();
        let live = session::find_live_sessions(&inner.layout, exact)?;
        let pins = self.pins()?.into_keys().collect();
        let kept = self.reachable(pins)?;
        let mut candidates = self.gc_candidates()?;
        candidates.sort_by(|a, b| a.used.cmp(&b.used).then_with(|| a.path.cmp(&b.path)));
        let mut total: u64 = candidates.iter().map(|candidate| candidate.bytes).sum();
        let missing = self.missing_bytes();
        let bytes_max = options.quota_bytes.min(total.saturating_sub(missing));
        if total > bytes_max {
            let worth = self.worth()?;
            candidates.sort_by_cached_key(|it| worth.last_use(it.digest, it.used));
        }
        let mut report = GcReport::default();
        for candidate in candidates {
            let held = candidate.used >= live.oldest
                || candidate.digest.is_some_and(|digest| kept.contains(&digest));
            let chosen = !held && total > bytes_max;
            if chosen && (options.dry_run || self.sweep(&candidate, live.oldest)?) {
                total -= candidate.bytes;
                report.removed += 1;
                report.removed_bytes += candidate.bytes;
                continue;
            }
            report.kept += 1;
            report.kept_bytes += candidate.bytes;
            report.held_bytes += if held { candidate.bytes } else { 0 };
        }
        report.excess_bytes = total.saturating_sub(bytes_max);
        if !options.dry_run {
            report.leftovers = self.sweep_leftovers(&live)?;
            self.note_usage(report.kept_bytes, added_before)?;
            if report.removed > 0 {
                self.compact_memo()?;
                self.sweep_marks()?;
                self.remove_large_caches(options.quota_bytes)?;
            }
        }
        Ok(report)
    }

    /// Removes all results from the memo, except the reductions that pinned thunks need. Returns their number. With
    /// `dry_run`, removes nothing.
    pub fn clear_memo(&self, dry_run: bool) -> Result<u64, StoreError> {
        let pinned = self.reachable(self.pins()?.into_keys().collect())?;
        let mut removed = 0;
        self.inner().memo.for_each_thunk(&mut |thunk| {
            removed += u64::from(!pinned.contains(&thunk.digest()));
        })?;
        if removed > 0 && !dry_run {
            self.inner().memo.compact(true, &|thunk| pinned.contains(&thunk.digest()))?;
        }
        removed += self.inner().recorded.count();
        if !dry_run {
            self.inner().recorded.retain(|_| false);
        }
        Ok(removed)
    }

    pub(crate) fn free_space(&self) -> Option<FreeSpace> {
        FreeSpace::of(self.inner().layout.root())
    }

    /// Returns the bytes to free for the reserve of the file system, and for the last write that
    /// failed.
    pub(crate) fn missing_bytes(&self) -> u64 {
        let next_bytes = self.inner().blobs.growth.failed_bytes();
        self.free_space().map_or(0, |space| space.missing_bytes(next_bytes))
    }

    /// Removes the caches that are out of proportion to the quota. Each grows to 16 MiB.
    /// A process that has one open continues with its own copy.
    fn remove_large_caches(&self, quota_bytes: u64) -> Result<(), StoreError> {
        for path in ["stat-cache", "checksums", "worth", "origins"]
            .map(|name| self.inner().layout.path(name))
        {
            // They are sparse, so their length says nothing.
            if fs::symlink_metadata(&path).is_ok_and(|it| it.blocks() * 512 > quota_bytes / 4) {
                sys::remove(&path)?;
            }
        }
        Ok(())
    }

    /// Removes the results from the memo that lack some of their objects.
    fn compact_memo(&self) -> Result<(), StoreError> {
        let memo = &self.inner().memo;
        let here = |digest: Digest| self.inner().layout.blob(digest).exists();
        self.inner().recorded.retain(here);
        let mut void = HashSet::new();
        let mut thunks = Vec::new();
        memo.for_each_thunk(&mut |thunk| thunks.push(thunk))?;
        for thunk in thunks {
            let complete = memo
                .reduction(thunk)?
                .is_some_and(|found| found.values().all(|value| here(value.digest())));
            if !complete {
                void.insert(thunk);
            }
        }
        memo.compact(!void.is_empty(), &|thunk| !void.contains(&thunk))?;
        Ok(())
    }

    /// Returns everything that takes space.
    fn gc_candidates(&self) -> Result<Vec<GcCandidate>, StoreError> {
        let layout = &self.inner().layout;
        let (mut candidates, linked) = self.trees()?;
        for top in ["blobs", "exec"] {
            for_each_object(&layout.path(top), None, &mut |prefix, path, metadata| {
                let rest = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let used = sys::access_time(metadata);
                candidates.push(GcCandidate {
                    path: path.to_owned(),
                    digest: layout::digest_of_entry(prefix, rest),
                    bytes: sys::disk_bytes(metadata),
                    inode: metadata.ino(),
                    used,
                });
                Ok(())
            })?;
        }
        for candidate in &mut candidates {
            if let Some(used) = linked.get(&candidate.inode) {
                candidate.used = candidate.used.max(*used);
            }
        }
        Ok(candidates)
    }

    /// Returns the materialised trees, and the inodes linked into them with the time of last use.
    fn trees(&self) -> Result<(Vec<GcCandidate>, HashMap<u64, SystemTime>), StoreError> {
        let trees = self.inner().layout.path("trees");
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
            candidates.push(GcCandidate { path, digest: None, bytes, inode: metadata.ino(), used });
        }
        Ok((candidates, linked))
    }

    /// Removes an object, unless it has been used since it was chosen. Returns true if it was
    /// removed.
    fn sweep(&self, candidate: &GcCandidate, oldest: SystemTime) -> Result<bool, StoreError> {
        let tmp = self.inner().layout.tmp();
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
    pub(crate) fn sweep_leftovers(&self, live: &Live) -> Result<u64, StoreError> {
        let settled = SystemTime::now() - SESSION_BEGIN_MAX;
        let tmp = self.inner().layout.tmp();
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
