//! Quota: keeps the store within its maximum size automatically, and some space on its file system free.
//!
//! Every process counts the bytes that it adds, and adds them to the total in the file `usage` from
//! time to time, and when it ends. If the total exceeds the quota, the process collects garbage
//! down to nine tenths of it, in a background thread while it works. It
//! never removes objects that are pinned or that a live session uses (see
//! [`crate::gc`]). Only one process collects at a time, and the others continue.
//!
//! So a store exceeds its quota by the objects that live sessions use, and by the bytes that each
//! process adds between two checks ([`Growth::step`]). When no process has it open, only pinned
//! objects can exceed the quota.
//!
//! The total is an estimate, because two processes that end at the same time may lose one of their
//! counts. Each collection counts exactly and stores the result.
//!
//! A node is a long session. When too many objects are in use, a collection touches the file
//! `wanted`. The node then renews its session, which releases the objects that it no longer needs.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use super::Space;
use crate::error::{Context, StoreError};
use crate::gc::{GcOptions, GcReport, overhead, session};
use crate::growth::Growth;
use crate::layout::Layout;
use crate::sys::lock::FileLock;
use crate::sys::{self, files};

/// Share of the quota that is left after a collection, in percent.
const LEFT_PERCENT: u64 = 90;

/// Time for a node to release the objects that it no longer needs. It checks every two seconds.
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(6);

/// Interval at which a process that needs space checks whether there is some.
const LOOK: Duration = Duration::from_millis(50);

/// The total that all processes share.
struct Usage {
    file: File,
    path: PathBuf,
}

impl Usage {
    fn open(layout: &Layout) -> Result<Self, StoreError> {
        let path = layout.path("usage");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = files::open(&path, &mut options).with_path("open", &path)?;
        Ok(Self { file, path })
    }

    /// Returns the total; `None` if it was never counted.
    fn read(&self) -> Result<Option<u64>, StoreError> {
        let mut text = String::new();
        let mut file = &self.file;
        file.rewind().with_path("read", &self.path)?;
        match file.take(32).read_to_string(&mut text) {
            Err(error) if error.kind() == ErrorKind::InvalidData => Ok(None),
            read => read.with_path("read", &self.path).map(|_| text.trim_end().parse().ok()),
        }
    }

    fn write(&self, bytes: u64) -> Result<(), StoreError> {
        let mut file = &self.file;
        self.file.set_len(0).with_path("write", &self.path)?;
        file.rewind().with_path("write", &self.path)?;
        file.write_all(format!("{bytes}\n").as_bytes()).with_path("write", &self.path)
    }
}

impl Space<'_> {
    /// Returns the quota, in bytes.
    pub fn quota_bytes(self) -> u64 {
        self.0.inner().blobs.growth.quota_bytes.load(Ordering::Relaxed)
    }

    /// Changes the quota for this process, and starts a collection if the store exceeds it.
    pub fn set_quota_bytes(self, bytes: u64) {
        if self.0.inner().blobs.growth.quota_bytes.swap(bytes, Ordering::Relaxed) > bytes {
            self.collect_in_background();
        }
    }

    /// Checks the total if this process has added many bytes, and collects if necessary. Also keeps the durable mark recent.
    pub(crate) fn check_growth(self) {
        self.0.inner().committer.renew_mark();
        if self.0.inner().blobs.growth.is_due() {
            self.collect_in_background();
        }
    }

    /// Writes something of this length. If there is no space, removes objects that nobody uses, and
    /// tries again.
    pub(crate) fn with_space<T>(
        self,
        bytes: u64,
        write: impl Fn() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let first = write();
        if !matches!(first, Err(StoreError::Full { .. })) {
            return first;
        }
        let growth = &self.0.inner().blobs.growth;
        growth.set_failed(Some(bytes));
        self.make_space()?;
        let second = write();
        if second.is_ok() {
            growth.set_failed(None);
        }
        second
    }

    fn make_space(self) -> Result<(), StoreError> {
        let options = GcOptions { quota_bytes: self.quota_bytes(), dry_run: false };
        if self.gc(&options)?.excess_bytes == 0 {
            return Ok(());
        }
        let inner = self.0.inner();
        if session::renewals(&inner.layout)?.contains_key(inner.session.path()) {
            // This process itself releases objects, at its next check.
            return self.request_space();
        }
        if self.wait_for_space(RELEASE_TIMEOUT)? {
            self.gc(&options)?;
        }
        Ok(())
    }

    /// Starts a collection if the store exceeds its quota, after the one that this process may be running.
    pub fn collect_in_background(self) {
        let growth = &self.0.inner().blobs.growth;
        if !growth.request() {
            return;
        }
        let store = self.0.clone();
        let thread = std::thread::Builder::new().name("store-collect".to_owned());
        let begun = thread.spawn(move || {
            // The next call tries again. A persistent problem also shows in other operations.
            store.inner().blobs.growth.serve(|| drop(store.space().enforce_quota()));
        });
        if begun.is_err() {
            growth.serve(|| {});
        }
    }

    /// Collects before this process ends, when its objects are no longer in use.
    pub(crate) fn collect_before_exit(self) {
        self.0.inner().blobs.growth.wait_for_collecting();
        // The next process that opens the store tries again.
        let _ = self.enforce_quota();
    }

    /// Collects if the store exceeds its quota or the file system is nearly full, and no other process
    /// is collecting. Returns the report if it did.
    pub(crate) fn enforce_quota(self) -> Result<Option<GcReport>, StoreError> {
        let room = self.room_in(self.quota_bytes());
        match self.note_growth()? {
            Some(bytes) if bytes <= room && self.missing_bytes() == 0 => return Ok(None),
            _ => {}
        }
        let (file, path) = self.collection_lock()?;
        let Some(_lock) = FileLock::try_acquire(&file, &path)? else { return Ok(None) };
        let left = (u128::from(room) * u128::from(LEFT_PERCENT) / 100) as u64;
        let fits = |counted: &GcReport| counted.kept_bytes <= room && self.missing_bytes() == 0;
        let report = self.collect(&|counted| if fits(counted) { room } else { left })?;
        if report.excess_bytes > 0 && !fits(&report) {
            self.request_space()?;
        }
        Ok(Some(report).filter(|it| it.removed > 0 || it.excess_bytes > 0))
    }

    /// Returns the part of a size of the store that its log, its index and its directories leave to objects.
    pub fn room_in(self, bytes: u64) -> u64 {
        overhead::room_in(&self.0.inner().layout, bytes)
    }

    /// Collects until the store has at most this size, which may be less than its quota. Returns false if too many
    /// objects are in use, and asks long-running processes to release them.
    pub fn reduce_to(self, bytes: u64) -> Result<bool, StoreError> {
        let (file, path) = self.collection_lock()?;
        let _lock = FileLock::acquire(&file, &path)?;
        let bytes = bytes.min(self.room_in(self.quota_bytes()));
        let spare = bytes / 100 * (100 - LEFT_PERCENT);
        let report = self.collect(&|_| bytes - spare)?;
        if report.kept_bytes > bytes {
            self.request_space()?;
        }
        Ok(report.kept_bytes <= bytes)
    }

    /// Returns the size of the store without listing it; `None` if it was never counted.
    pub fn used_bytes(self) -> Result<Option<u64>, StoreError> {
        Ok(self.note_growth()?.map(|bytes| bytes + self.0.inner().blobs.growth.added()))
    }

    /// Adds the bytes of this process to the shared total, and returns it; `None` if it was never
    /// counted.
    pub(crate) fn note_growth(self) -> Result<Option<u64>, StoreError> {
        let inner = self.0.inner();
        note_growth(&inner.layout, &inner.blobs.growth)
    }

    /// Stores the total that a collection counted. `added_before` are the bytes that this process
    /// had added when the collection began; later ones may not have been counted.
    pub(crate) fn note_usage(self, bytes: u64, added_before: u64) -> Result<(), StoreError> {
        let usage = Usage::open(&self.0.inner().layout)?;
        let _lock = FileLock::try_acquire(&usage.file, &usage.path)?;
        self.0.inner().blobs.growth.forget(added_before);
        usage.write(bytes)
    }

    fn request_space(self) -> Result<(), StoreError> {
        let path = self.0.inner().layout.path("wanted");
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = files::open(&path, &mut options).with_path("open", &path)?;
        sys::set_modification_time(&file, SystemTime::now()).with_path("set the times of", &path)
    }

    /// Returns true if the file system is nearly full, and collections could not change that. Costs one
    /// `statvfs`.
    pub fn is_disk_low(self) -> bool {
        let next_bytes = self.0.inner().blobs.growth.failed_bytes();
        self.free_space().is_some_and(|space| space.is_low(next_bytes))
    }

    /// Returns the last time that a collection found too many objects in use by sessions. Costs one
    /// `stat`.
    pub fn space_requested_at(self) -> Option<SystemTime> {
        let path = self.0.inner().layout.path("wanted");
        std::fs::symlink_metadata(path).and_then(|metadata| metadata.modified()).ok()
    }

    /// Declares that this process checks [`space_requested_at`](crate::Space::space_requested_at) and renews its session if it
    /// can.
    pub fn mark_session_renewable(self) -> Result<(), StoreError> {
        self.0.inner().memo.make_lasting();
        self.0.inner().session.mark_renewed()
    }

    /// Asks long-running processes to release objects that they do not use, and waits until one
    /// has, for at most `patience`. Returns false if none did.
    pub fn wait_for_space(self, patience: Duration) -> Result<bool, StoreError> {
        let layout = &self.0.inner().layout;
        let before = session::renewals(layout)?;
        if before.is_empty() {
            return Ok(false);
        }
        self.request_space()?;
        let until = Instant::now() + patience;
        while Instant::now() < until {
            if session::renewals(layout)? != before {
                return Ok(true);
            }
            std::thread::sleep(LOOK);
        }
        Ok(false)
    }
}

/// See [`note_growth`](crate::Space::note_growth). If another process is doing the same, this one keeps its count until
/// the next time.
pub(crate) fn note_growth(layout: &Layout, growth: &Growth) -> Result<Option<u64>, StoreError> {
    let usage = Usage::open(layout)?;
    let Some(_lock) = FileLock::try_acquire(&usage.file, &usage.path)? else { return usage.read() };
    let added = growth.added.swap(0, Ordering::Relaxed);
    let Some(known) = usage.read()? else { return Ok(None) };
    let bytes = known.saturating_add(added);
    if added > 0 {
        usage.write(bytes)?;
    }
    Ok(Some(bytes))
}
