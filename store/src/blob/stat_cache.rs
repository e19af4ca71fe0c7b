//! The stat cache: names the content of a user's file without reading it again.
//!
//! Entries have device and inode as key, and are valid while size, modification time and change
//! time of the file do not change. A file that was changed just before it was hashed may be changed
//! again within the same tick of the clock, and keep its times. As in git's index, such a file is
//! not cached, but hashed each time until it has been unchanged for long enough.
//!
//! All processes of a store share the cache, so that a build beside a node knows its compiler too. Entries end with the
//! next start of the machine: a power failure may keep the times of a file, but not its content.
//!
//! Changes are missed if they are made through a memory map and not written back, or on a network
//! file system whose clock lags behind the local one by more than that time.

use std::fs::{self, File, Metadata, OpenOptions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use mesh_protocol::name::{Digest, Hasher, ValueName};

use super::table::{Key, Table};
use crate::Store;
use crate::error::{Context, StoreError};
use crate::sys::{self, times};

/// A file of the user, with the name of its content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedFile {
    /// Name of its content.
    pub name: ValueName,
    /// True if one of its execute bits is set.
    pub executable: bool,
    /// Length, in bytes.
    pub length: u64,
    /// Modification time.
    pub mtime: SystemTime,
    /// Permission bits.
    pub mode: u32,
}

/// Names of files by their metadata.
#[derive(Debug)]
pub(super) struct StatCache {
    table: Table,
    boot_id: String,
}

impl StatCache {
    pub(super) fn new(table: Table, boot_id: String) -> Self {
        Self { table, boot_id }
    }

    fn get(&self, metadata: &Metadata) -> Option<Digest> {
        let sha256 = self.with_key(metadata, |key| self.table.get(key))?;
        Some(Digest { sha256, length: metadata.len() })
    }

    fn set(&self, metadata: &Metadata, digest: Digest) {
        if !self.boot_id.is_empty() {
            self.with_key(metadata, |key| self.table.set(key, &digest.sha256));
        }
    }

    fn with_key<T>(&self, metadata: &Metadata, take: impl FnOnce(&Key<'_>) -> T) -> T {
        let (device, inode) = (metadata.dev(), metadata.ino());
        take(&Key {
            // The files of a directory mostly have neighbouring inodes.
            bucket: (inode ^ inode >> 16 ^ inode >> 32) as u16,
            subject: [device, inode].map(u64::to_le_bytes).as_flattened(),
            version: &[&times_of(metadata), self.boot_id.as_bytes()].concat(),
        })
    }
}

impl Store {
    /// Stores a file and returns the name of its content. Follows symbolic links. Does not read the
    /// file if it was stored before and has not changed since.
    pub fn name_file(&self, path: &Path) -> Result<NamedFile, StoreError> {
        let metadata = fs::metadata(path).with_path("look at", path)?;
        match self.known_name(path, &metadata)? {
            Some(name) if self.contains(name.digest()) => Ok(named(name, &metadata)),
            _ => self.read_and_name(path, |file| self.put_file(file)),
        }
    }

    /// Returns the name of a file's content without storing it. Follows symbolic links. Does not read the file
    /// if it was named before and has not changed since.
    pub fn hash_file(&self, path: &Path) -> Result<NamedFile, StoreError> {
        let metadata = fs::metadata(path).with_path("look at", path)?;
        match self.known_name(path, &metadata)? {
            Some(name) => Ok(named(name, &metadata)),
            None => self.read_and_name(path, |file| {
                let mut hasher = Hasher::new();
                sys::read_through(file, |bytes| {
                    hasher.update(bytes);
                    Ok(())
                })
                .with_path("read", path)?;
                Ok(hasher.finish())
            }),
        }
    }

    /// Returns the name of a file's content if the file has not changed since it was named.
    fn known_name(
        &self,
        path: &Path,
        metadata: &Metadata,
    ) -> Result<Option<ValueName>, StoreError> {
        check_regular(path, metadata)?;
        Ok(self.inner().blobs.stat_cache.get(metadata).map(ValueName))
    }

    fn read_and_name(
        &self,
        path: &Path,
        name: impl FnOnce(&File) -> Result<Digest, StoreError>,
    ) -> Result<NamedFile, StoreError> {
        // Something else may have replaced the file. Opening a pipe must not block.
        let flags = rustix::fs::OFlags::NONBLOCK.bits() as i32;
        let mut options = OpenOptions::new();
        let file: File =
            options.read(true).custom_flags(flags).open(path).with_path("open", path)?;
        let now = SystemTime::now();
        let before = file.metadata().with_path("look at", path)?;
        check_regular(path, &before)?;
        let digest = name(&file)?;
        let after = file.metadata().with_path("look at", path)?;
        let rested = times_of(&before) == times_of(&after) && is_stable(&before, now);
        if rested && digest.length == after.len() {
            self.inner().blobs.stat_cache.set(&after, digest);
        }
        Ok(named(ValueName(digest), &after))
    }
}

fn check_regular(path: &Path, metadata: &Metadata) -> Result<(), StoreError> {
    if metadata.is_file() {
        return Ok(());
    }
    Err(StoreError::Unsupported { path: path.to_owned(), problem: "not a regular file" })
}

fn named(name: ValueName, metadata: &Metadata) -> NamedFile {
    NamedFile {
        name,
        executable: metadata.mode() & 0o111 != 0,
        length: name.digest().length,
        mtime: times::time_of((metadata.mtime(), metadata.mtime_nsec())),
        mode: metadata.mode() & 0o7777,
    }
}

/// Returns the metadata that changes whenever the file does.
fn times_of(metadata: &Metadata) -> [u8; 40] {
    let mut bytes = [0; 40];
    let fields = [
        metadata.len() as i64,
        metadata.mtime(),
        metadata.mtime_nsec(),
        metadata.ctime(),
        metadata.ctime_nsec(),
    ];
    for (chunk, field) in bytes.as_chunks_mut().0.iter_mut().zip(fields) {
        *chunk = field.to_le_bytes();
    }
    bytes
}

/// Returns true if any change after `now` would change the times.
fn is_stable(metadata: &Metadata, now: SystemTime) -> bool {
    let modified = (metadata.mtime(), metadata.mtime_nsec());
    times::is_stable(modified, (metadata.ctime(), metadata.ctime_nsec()), now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreOptions;

    #[test]
    fn all_users_of_a_store_know_a_file_until_the_machine_restarts() {
        let (home, file) = (tempfile::tempdir().unwrap(), Path::new("/bin/sh"));
        let open = || Store::open(StoreOptions::new(home.path())).unwrap();
        let (node, metadata) = (open(), fs::metadata(file).unwrap());
        let name = open().hash_file(file).unwrap().name;
        for store in [node, open()] {
            assert_eq!(store.known_name(file, &metadata).unwrap(), Some(name));
        }
        let table = Table::at(home.path().join("stat-cache"));
        assert_eq!(StatCache::new(table, "another".to_owned()).get(&metadata), None);
    }
}
