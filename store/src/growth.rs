//! The bytes that this process has added to the store, by which it keeps the [quota](crate::gc::quota).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Size of a block on most file systems. A collection counts the real blocks.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Maximum number of bytes that a process adds before it checks the total.
const STEP_BYTES_MAX: u64 = 64 * 1024 * 1024;
const STEP_BYTES_MIN: u64 = 64 * 1024;

/// Time for which a collection frees space for a write that failed.
pub(crate) const FAILED_COUNTS: Duration = Duration::from_secs(60);

/// Maximum time that an ending process waits for its own collection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes that this process has added since it last stored its count.
#[derive(Debug)]
pub(crate) struct Growth {
    pub(crate) quota_bytes: AtomicU64,
    pub(crate) added: AtomicU64,
    /// Size and time of the last write for which there was no space.
    pub(crate) failed: Mutex<Option<(u64, Instant)>>,
    /// Number of requests for a collection in the background that have not been served.
    pub(crate) requests: Mutex<u64>,
    pub(crate) ended: Condvar,
}

impl Growth {
    pub(crate) fn new(quota_bytes: u64) -> Self {
        let (added, failed, requests, ended) = Default::default();
        Self { quota_bytes: quota_bytes.into(), added, failed, requests, ended }
    }

    /// Counts a file of this length that was added to the store.
    pub(crate) fn add_file(&self, length: u64) {
        self.added.fetch_add(length.next_multiple_of(BLOCK_BYTES), Ordering::Relaxed);
    }

    pub(crate) fn added(&self) -> u64 {
        self.added.load(Ordering::Relaxed)
    }

    /// Returns the size of the last write for which there was no space. It counts for a while, so that
    /// long-running processes can release the objects that they no longer use.
    pub(crate) fn failed_bytes(&self) -> u64 {
        let failed = *self.failed.lock();
        failed.map_or(0, |(bytes, at)| if at.elapsed() < FAILED_COUNTS { bytes } else { 0 })
    }

    pub(crate) fn set_failed(&self, bytes: Option<u64>) {
        let failed = bytes.map(|bytes| (bytes, Instant::now()));
        *self.failed.lock() = failed;
    }

    pub(crate) fn forget(&self, bytes: u64) {
        let less = |added: u64| Some(added.saturating_sub(bytes));
        let _ = self.added.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    pub(crate) fn step(&self) -> u64 {
        (self.quota_bytes.load(Ordering::Relaxed) / 32).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX)
    }

    pub(crate) fn is_due(&self) -> bool {
        self.added.load(Ordering::Relaxed) >= self.step()
    }

    /// Adds a request, and returns true if no thread serves it yet.
    pub(crate) fn request(&self) -> bool {
        let mut requests = self.requests.lock();
        *requests += 1;
        *requests == 1
    }

    /// Collects until no request is left. A collection may miss objects that are added while it runs.
    pub(crate) fn serve(&self, collect: impl Fn()) {
        let mut served = *self.requests.lock();
        while served > 0 {
            collect();
            let mut requests = self.requests.lock();
            *requests -= served;
            served = *requests;
        }
        self.ended.notify_all();
    }

    /// Waits a limited time for the thread that collects, if there is one.
    pub(crate) fn wait_for_collecting(&self) {
        let mut requests = self.requests.lock();
        // The next process that opens the store finishes the collection.
        self.ended.wait_while_for(&mut requests, |requests| *requests > 0, CLOSE_TIMEOUT);
    }
}
