//! Identity and stamps of files, to notice changes.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Minimum age of a trusted change. File systems take times from a clock that ticks every few
/// milliseconds (some more slowly), so a change directly after a `stat` may leave the same stamp.
const TICK: Duration = Duration::from_millis(100);

/// Identity of a file, independent of its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    /// Returns the inode of a file with this metadata.
    pub fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), number: metadata.ino() }
    }

    /// Returns the inode at a path, or `None` if there is none. Follows symbolic links.
    pub fn at(path: impl AsRef<std::path::Path>) -> Option<Self> {
        std::fs::metadata(path).ok().map(|metadata| Self::of(&metadata))
    }

    /// Returns the inode with this number on this device.
    pub fn of_parts(device: u64, number: u64) -> Self {
        Self { device, number }
    }

    /// Returns the device and the inode number.
    pub fn parts(self) -> (u64, u64) {
        (self.device, self.number)
    }
}

/// Metadata that changes whenever the content does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FileStamp {
    inode: Inode,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileStamp {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self {
            inode: Inode::of(metadata),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    pub(crate) fn inode(&self) -> Inode {
        self.inode
    }

    /// Returns the stamp of the file or directory at `path`, or `None` if there is none. Follows
    /// symbolic links.
    pub(crate) fn at(path: impl AsRef<std::path::Path>) -> Option<Self> {
        std::fs::metadata(path).ok().map(|metadata| Self::of(&metadata))
    }

    /// Returns true if the last change is old enough that a later one would change the stamp. Call
    /// it *before* reading the file.
    pub(crate) fn is_settled(&self) -> bool {
        self.age().is_some_and(|age| age > TICK)
    }

    /// Returns the time since the last change, or `None` if it is in the future.
    pub(crate) fn age(&self) -> Option<Duration> {
        let latest = self.changed.max(self.modified);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        let changed = Duration::new(latest.0.try_into().ok()?, latest.1.try_into().ok()?);
        now.checked_sub(changed)
    }
}
