//! Group commit: writes results to the disk in the background, many at a time.
//!
//! A result is in the log, and so visible to other processes and safe from the end of this one,
//! before it is on the disk. At most every quarter of a second, or on request, the committer
//!
//! 1. records the time;
//! 2. calls `syncfs`, which writes all previous objects and the log to the disk;
//! 3. calls `fdatasync` for the log, in case it is on another file system;
//! 4. writes the durable mark with the recorded time.
//!
//! So after a power failure, anything older than the mark is safe, and the rest is checked (see
//! [`crate::durability::recovery`]). One `syncfs` costs about as much as one `fsync`, however many
//! objects there are. But it also writes the pending data of other programs on the same disk, so
//! the committer waits longer after a slow one.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Condvar, Mutex};

use crate::blob::Blobs;
use crate::durability::mark::DurableMark;
use crate::durability::sync;
use crate::fault::{self, FaultPoint};
use crate::memo::Memo;
use crate::store::error::{Context, StoreError};
use crate::store::layout::Layout;
use crate::store::notice::{Notice, Notices};

/// Minimum interval between commits: the finished work that a power failure can cost on a fast
/// disk.
const INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Maximum interval, however slow the disk is.
const INTERVAL_MAX: Duration = Duration::from_secs(5);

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
    /// Held during a commit.
    committing: Mutex<()>,
    wanted: Mutex<Wanted>,
    wake: Condvar,
}

#[derive(Default, Debug)]
struct Wanted {
    pending: bool,
    stop: bool,
    thread: Option<JoinHandle<()>>,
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
            committing: Mutex::default(),
            wanted: Mutex::default(),
            wake: Condvar::new(),
        }
    }

    /// Schedules a commit, because a record was appended to the log.
    pub(crate) fn request(self: &Arc<Self>) {
        self.log_dirty.store(true, Ordering::Release);
        if !self.durable {
            return;
        }
        let mut wanted = self.wanted.lock();
        wanted.pending = true;
        if wanted.thread.is_none() && !wanted.stop {
            let this = Arc::clone(self);
            let thread = std::thread::Builder::new().name("store-commit".to_owned());
            // Without a thread, `flush` and the end of the session still commit.
            wanted.thread = thread.spawn(move || this.run()).ok();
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
    pub(crate) fn commit(&self) -> Result<(), StoreError> {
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
        self.memo.sync()?;
        let _lock = self.mark.lock()?;
        self.mark.write(begun, &self.boot_id)
    }

    /// Stops the thread. If results must be durable, commits the remaining ones.
    pub(crate) fn close(&self) {
        let thread = {
            let mut wanted = self.wanted.lock();
            wanted.stop = true;
            wanted.thread.take()
        };
        self.wake.notify_all();
        if let Some(thread) = thread {
            // The thread reports its own errors.
            let _ = thread.join();
        }
        if self.durable
            && let Err(error) = self.commit()
        {
            self.notices.push(Notice::CommitFailed(error.to_string()));
        }
    }
}
