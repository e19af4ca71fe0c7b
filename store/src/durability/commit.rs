//! Group commit: writes results to the disk in the background, many at a time.
//!
//! A result is in the log, and so visible to other processes and safe from the end of this one,
//! before it is on the disk. At most every quarter of a second, or on request, the committer
//!
//! 1. records the time;
//! 2. calls `syncfs`, which writes all previous objects and the log to the disk;
//! 3. writes the durable mark with the recorded time.
//!
//! So after a power failure, anything older than the mark is safe, and the rest is checked (see
//! [`crate::durability::recovery`]). One `syncfs` costs about as much as one `fsync`, however many
//! objects there are. But it also writes the pending data of other programs on the same disk, so
//! the committer waits longer after a slow one.
//!
//! For the same reason, a process that ends neither commits nor waits for a commit. Its last results
//! stay younger than the mark, and the kernel writes them like the files of the build itself. Only
//! pins and revocations cannot be computed again, so [`Committer::close`] waits for those.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Condvar, Mutex};

use crate::blob::Blobs;
use crate::durability::mark::DurableMark;
use crate::durability::sync;
use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};
use crate::layout::Layout;
use crate::memo::Memo;
use crate::memo::log::record::Kind;
use crate::notice::{Notice, Notices};

/// Minimum interval between commits: the finished work that a power failure can cost on a fast
/// disk.
const INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Maximum interval, however slow the disk is.
const INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Age of the mark at which new objects cause a commit without a result. Otherwise the mark would never advance under
/// commands that end with their first result, and a restart would check all their objects.
const MARK_AGE_MAX: Duration = Duration::from_secs(60);

/// The state of the committer.
#[derive(Debug)]
pub(crate) struct Committer {
    layout: Layout,
    blobs: Arc<Blobs>,
    memo: Arc<Memo>,
    mark: DurableMark,
    notices: Arc<Notices>,
    boot_id: String,
    durable: bool,
    /// True if the log has records that are not on the disk.
    log_dirty: AtomicBool,
    /// True if this process has pinned an object since the last flush.
    has_pinned: AtomicBool,
    /// True if it has revoked a result or a pin since then.
    has_revoked: AtomicBool,
    /// Held during a commit.
    committing: Mutex<()>,
    wanted: Mutex<Wanted>,
    wake: Condvar,
}

#[derive(Default, Debug)]
struct Wanted {
    pending: bool,
    stop: bool,
    has_thread: bool,
    /// Time of the mark at the first new object, or of the last commit that new objects caused.
    renewed_at: Option<SystemTime>,
}

/// Everything that the committer needs.
pub(crate) struct Parts {
    pub(crate) layout: Layout,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) memo: Arc<Memo>,
    pub(crate) mark: DurableMark,
    pub(crate) notices: Arc<Notices>,
    pub(crate) boot_id: String,
    pub(crate) durable: bool,
}

impl Committer {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { layout, blobs, memo, mark, notices, boot_id, durable } = parts;
        Self {
            layout,
            blobs,
            memo,
            mark,
            notices,
            boot_id,
            durable,
            log_dirty: AtomicBool::new(false),
            has_pinned: AtomicBool::new(false),
            has_revoked: AtomicBool::new(false),
            committing: Mutex::default(),
            wanted: Mutex::default(),
            wake: Condvar::new(),
        }
    }

    /// Schedules a commit, because a record was appended to the log.
    pub(crate) fn request(self: &Arc<Self>, kind: Kind) {
        self.log_dirty.store(true, Ordering::Release);
        match kind {
            Kind::Reduction | Kind::Entry | Kind::Erase => {}
            Kind::Pin => self.has_pinned.store(true, Ordering::Release),
            Kind::Forget | Kind::Unpin => self.has_revoked.store(true, Ordering::Release),
        }
        self.schedule(&mut self.wanted.lock());
    }

    /// Schedules a commit if there are new objects, and the mark is old.
    pub(crate) fn renew_mark(self: &Arc<Self>) {
        if !self.blobs.dirty.load(Ordering::Acquire) {
            return;
        }
        let (mut wanted, now) = (self.wanted.lock(), SystemTime::now());
        let marked = || self.mark.read().ok().flatten().map_or(now, |mark| mark.until);
        let renewed_at = wanted.renewed_at.get_or_insert_with(marked);
        if now.duration_since(*renewed_at).is_ok_and(|age| age > MARK_AGE_MAX) {
            *renewed_at = now;
            self.schedule(&mut wanted);
        }
    }

    fn schedule(self: &Arc<Self>, wanted: &mut Wanted) {
        if !self.durable {
            return;
        }
        wanted.pending = true;
        if !wanted.has_thread && !wanted.stop {
            let this = Arc::clone(self);
            let thread = std::thread::Builder::new().name("store-commit".to_owned());
            // Without a thread, `flush` still commits.
            wanted.has_thread = thread.spawn(move || this.run()).is_ok();
        }
        self.wake.notify_all();
    }

    fn run(&self) {
        let mut interval = INTERVAL_MIN;
        loop {
            if !self.wait(interval) {
                return;
            }
            let started = Instant::now();
            if let Err(error) = self.commit() {
                self.notices.push(Notice::CommitFailed(error.to_string()));
            }
            interval = (4 * started.elapsed()).clamp(INTERVAL_MIN, INTERVAL_MAX);
        }
    }

    /// Waits for a request, and then for more. Returns false when the committer stops.
    fn wait(&self, interval: Duration) -> bool {
        let mut wanted = self.wanted.lock();
        self.wake.wait_while(&mut wanted, |wanted| !wanted.pending && !wanted.stop);
        self.wake.wait_while_for(&mut wanted, |wanted| !wanted.stop, interval);
        wanted.pending = false;
        !wanted.stop
    }

    /// Writes everything so far to the disk, unless it is there already.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.has_pinned.store(false, Ordering::Release);
        self.commit()?;
        // FUSE does not pass `syncfs` on.
        self.flush_log()
    }

    fn flush_log(&self) -> Result<(), StoreError> {
        self.has_revoked.store(false, Ordering::Release);
        self.memo.sync()
    }

    fn commit(&self) -> Result<(), StoreError> {
        let _one = self.committing.lock();
        let log_dirty = self.log_dirty.swap(false, Ordering::AcqRel);
        let blobs_dirty = self.blobs.dirty.swap(false, Ordering::AcqRel);
        if !log_dirty && !blobs_dirty {
            return Ok(());
        }
        let result = self.synchronise();
        if result.is_err() {
            self.log_dirty.fetch_or(log_dirty, Ordering::AcqRel);
            self.blobs.dirty.fetch_or(blobs_dirty, Ordering::AcqRel);
        }
        result
    }

    fn synchronise(&self) -> Result<(), StoreError> {
        let begun = SystemTime::now();
        let blobs = self.layout.path("blobs");
        let directory = File::open(&blobs).with_path("open", &blobs)?;
        fault::at(FaultPoint::Commit).with_path("write", &blobs)?;
        sync::sync_file_system(&directory).with_path("write", &blobs)?;
        let _lock = self.mark.lock()?;
        self.mark.write(begun, &self.boot_id)
    }

    /// Stops the thread without waiting for it. Writes pins with their objects, and revocations, to the disk.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        self.wanted.lock().stop = true;
        self.wake.notify_all();
        if self.durable && self.has_pinned.load(Ordering::Acquire) {
            self.flush()?;
        }
        if self.durable && self.has_revoked.load(Ordering::Acquire) {
            self.flush_log()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Store, StoreOptions};

    #[test]
    fn a_new_object_causes_a_commit_only_if_the_mark_is_old() {
        for age in [Duration::ZERO, 2 * MARK_AGE_MAX] {
            let home = tempfile::tempdir().unwrap();
            let store = Store::open(StoreOptions::new(home.path())).unwrap();
            let committer = &store.inner().committer;
            committer.mark.write(SystemTime::now() - age, &committer.boot_id).unwrap();
            store.put_bytes(b"source").unwrap();
            assert_eq!(committer.wanted.lock().has_thread, !age.is_zero());
        }
    }
}
