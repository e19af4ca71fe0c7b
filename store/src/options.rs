//! Options of the store's operations.

use std::path::PathBuf;
use std::time::SystemTime;

/// Options for opening a store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreOptions {
    /// Directory of the store, which is created if it does not exist.
    pub root: PathBuf,
    /// Maximum size of the store, in bytes, apart from objects that are pinned or in use.
    pub quota_bytes: u64,
    /// True to write results to the disk in groups, and pins before the store is closed. Otherwise they
    /// survive the end of the process, but the last ones may not survive a power failure (those
    /// that do are still checked before use).
    pub durable: bool,
    /// Replaces the kernel's boot id, so that tests can simulate a power failure.
    #[doc(hidden)]
    pub boot_id: Option<String>,
}

impl StoreOptions {
    /// Returns options for a durable store in `root` with the default quota.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), quota_bytes: QUOTA_BYTES_DEFAULT, durable: true, boot_id: None }
    }

    /// Sets the quota, in bytes.
    pub fn quota_bytes(mut self, bytes: u64) -> Self {
        self.quota_bytes = bytes;
        self
    }

    /// Sets whether results are written to the disk.
    pub fn durable(mut self, durable: bool) -> Self {
        self.durable = durable;
        self
    }
}

/// Attributes of an exported file.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// Permission bits.
    pub mode: u32,
    /// Modification time; the current time if `None`.
    pub mtime: Option<SystemTime>,
}

impl Default for ExportOptions {
    fn default() -> Self {
        Self { mode: 0o644, mtime: None }
    }
}

/// Default quota: 20 GiB, enough for a few large projects with their toolchains.
pub const QUOTA_BYTES_DEFAULT: u64 = 20 * 1024 * 1024 * 1024;
