//! Listings of directories, cached until the directory changes.
//!
//! The search for includes tests hundreds of times per translation unit whether a directory
//! contains a certain header, and mostly it does not. One listing answers all these tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::{Mutex, RwLock};

use crate::identity::FileStamp;

/// Type of a directory entry. Links are not followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    File,
    Directory,
    Link,
    Other,
}

impl EntryKind {
    fn of(file_type: fs::FileType) -> Self {
        if file_type.is_file() {
            Self::File
        } else if file_type.is_dir() {
            Self::Directory
        } else if file_type.is_symlink() {
            Self::Link
        } else {
            Self::Other
        }
    }

    /// Returns the type of the entry at `path`, or `None` if there is none.
    pub(crate) fn at(path: &Path) -> Option<Self> {
        fs::symlink_metadata(path).ok().map(|metadata| Self::of(metadata.file_type()))
    }
}

/// Entries of one directory.
#[derive(Debug)]
pub(crate) struct Listing {
    stamp: FileStamp,
    /// True if any change after the listing changes the directory's stamp.
    settled: bool,
    entries: HashMap<Box<str>, EntryKind>,
}

impl Listing {
    pub(crate) fn get(&self, name: &str) -> Option<EntryKind> {
        self.entries.get(name).copied()
    }

    fn read(path: &Path) -> Option<Self> {
        let stamp = FileStamp::at(path).filter(|_| !is_closed(path))?;
        let settled = stamp.is_settled();
        let mut listing = Self { stamp, settled, entries: HashMap::default() };
        for entry in fs::read_dir(path).ok()? {
            let entry = entry.ok()?;
            let kind = EntryKind::of(entry.file_type().ok()?);
            // Paths in calls are UTF-8, so other names are never looked up.
            let Ok(name) = entry.file_name().into_string() else { continue };
            listing.entries.insert(name.into_boxed_str(), kind);
        }
        Some(listing)
    }
}

/// Returns true if this user may not look up names in a directory, even if they can be listed.
pub(crate) fn is_closed(directory: &Path) -> bool {
    // Unlike access(2), this follows the same rules as an open.
    rustix::fs::stat(directory.join(".")).is_err_and(|error| error == rustix::io::Errno::ACCESS)
}

/// Listings of directories by real path.
#[derive(Debug, Default)]
pub(crate) struct DirectoryCache {
    listings: RwLock<HashMap<PathBuf, Arc<Listing>>>,
    /// Number of plans that have used each directory without a listing.
    uses: Mutex<HashMap<PathBuf, u64>>,
}

/// Size of a directory whose listing costs about as much as the look-ups of one plan, in bytes.
const BYTES_PER_USE: u64 = 4096;

/// Maximum number of entries in a directory that is listed again although it changed a moment ago.
/// In larger ones, names are looked up one by one: objects are being written beside the sources,
/// and a new listing after each would cost more.
const NAMES_TO_READ_AGAIN: usize = 192;
/// Time after a change during which a directory is likely to change again.
const BUSY: Duration = Duration::from_secs(2);

impl DirectoryCache {
    /// Returns the current listing of `path`. Returns `None` if the directory cannot be read, or
    /// changes too often or is used too seldom for a listing to be worth its cost.
    pub(crate) fn listing(&self, path: &Path) -> Option<Arc<Listing>> {
        let known = self.listings.read().get(path).cloned();
        if let Some(known) = known {
            let now = FileStamp::at(path)?;
            if known.settled && known.stamp == now {
                return Some(known);
            }
            let busy = now.age().is_none_or(|age| age < BUSY);
            if busy && known.entries.len() > NAMES_TO_READ_AGAIN {
                return None;
            }
        } else {
            let mut uses = self.uses.lock();
            let uses = uses.entry(path.to_owned()).or_default();
            *uses += 1;
            if *uses * BYTES_PER_USE < fs::metadata(path).ok()?.len() {
                return None;
            }
        }
        let fresh = Arc::new(Listing::read(path)?);
        self.listings.write().insert(path.to_owned(), Arc::clone(&fresh));
        Some(fresh)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_seen_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let cache = DirectoryCache::default();
        let has = |name: &str| cache.listing(dir.path()).unwrap().get(name);
        assert_eq!(has("a.h"), None);
        fs::write(dir.path().join("a.h"), "").unwrap();
        assert_eq!(has("a.h"), Some(EntryKind::File));
        fs::remove_file(dir.path().join("a.h")).unwrap();
        assert_eq!(has("a.h"), None);
        std::os::unix::fs::symlink("nowhere", dir.path().join("a.h")).unwrap();
        assert_eq!(has("a.h"), Some(EntryKind::Link));
    }

    #[test]
    fn an_unchanged_directory_is_read_once_and_only_when_that_pays() {
        let cache = DirectoryCache::default();
        let uses = fs::metadata("/usr/bin").unwrap().len().div_ceil(BYTES_PER_USE);
        assert!((1..uses).all(|_| cache.listing(Path::new("/usr/bin")).is_none()));
        let first = cache.listing(Path::new("/usr/bin")).unwrap();
        let second = cache.listing(Path::new("/usr/bin")).unwrap();
        assert!(Arc::ptr_eq(&first, &second));
        assert!(cache.listing(Path::new("/nowhere/at/all")).is_none());
    }

    #[test]
    fn a_large_directory_that_changes_has_no_listing() {
        let dir = tempfile::tempdir().unwrap();
        for index in 0..=NAMES_TO_READ_AGAIN {
            fs::write(dir.path().join(format!("{index}.h")), "").unwrap();
        }
        let cache = DirectoryCache::default();
        assert!((0..8).any(|_| cache.listing(dir.path()).is_some()));
        fs::write(dir.path().join("new.o"), "").unwrap();
        assert!(cache.listing(dir.path()).is_none());
    }
}
