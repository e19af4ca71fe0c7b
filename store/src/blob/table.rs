//! A cache of hashes in one sparse file, which all processes of a store share.
//!
//! The table has a fixed size, so that it needs no collection: a new entry may replace another one. It needs no lock
//! either, and may be missing or damaged, because each entry ends with a hash of its key and its value. An entry that two
//! processes write at once is only missing.
//!
//! ```text
//! bucket   a fixed number of entries
//! entry    tag of the subject (8 bytes) | value | hash of subject, version and value (the rest of 64 bytes)
//! ```

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

use rustix::fs::{FallocateFlags, fallocate};

use crate::sys::files;

const TAG_BYTES: usize = 8;
const ENTRY_BYTES: usize = 64;

/// Number of entries in a block of the disk.
const BLOCK_ENTRIES: usize = 64;

type Entry = [u8; ENTRY_BYTES];

/// Key of an entry. A table keeps one version of each subject.
pub(crate) struct Key<'a> {
    /// Must follow from the subject. Neighbouring buckets share a block of the disk.
    pub(crate) bucket: u16,
    pub(crate) subject: &'a [u8],
    pub(crate) version: &'a [u8],
}

impl Key<'_> {
    fn entry(&self, value: &[u8]) -> Entry {
        let subject = blake3::hash(self.subject);
        let mut entry = [0; ENTRY_BYTES];
        let (tag, rest) = entry.split_at_mut(TAG_BYTES);
        let (stored, check) = rest.split_at_mut(value.len());
        tag.copy_from_slice(&subject.as_bytes()[..TAG_BYTES]);
        stored.copy_from_slice(value);
        let mut hasher = blake3::Hasher::new_keyed(subject.as_bytes());
        hasher.update(value).update(self.version).finalize_xof().fill(check);
        entry
    }

    /// Returns the position of the subject's entry in its bucket.
    fn way_in(&self, bucket: &[Entry]) -> Option<usize> {
        let subject = blake3::hash(self.subject);
        bucket.iter().position(|entry| entry[..TAG_BYTES] == subject.as_bytes()[..TAG_BYTES])
    }
}

/// The file of one table, whose values have `VALUE` bytes, and whose buckets have `WAYS` entries. It is opened at the
/// first use. With the defaults and 65,536 buckets, it has up to 16 MiB.
#[derive(Debug)]
pub(crate) struct Table<const VALUE: usize = 32, const WAYS: usize = 4> {
    path: PathBuf,
    file: OnceLock<Option<File>>,
}

impl<const VALUE: usize, const WAYS: usize> Table<VALUE, WAYS> {
    pub(crate) fn at(path: PathBuf) -> Self {
        Self { path, file: OnceLock::new() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the value that was last set for this key, if the table still has it.
    pub(crate) fn get(&self, key: &Key<'_>) -> Option<[u8; VALUE]> {
        let bucket = self.bucket(key);
        let entry = bucket[key.way_in(&bucket)?];
        let value = entry[TAG_BYTES..].first_chunk()?;
        (key.entry(value) == entry).then_some(*value)
    }

    /// Sets a value. After a failure, the next process is only slower.
    pub(crate) fn set(&self, key: &Key<'_>, value: &[u8; VALUE]) {
        let _ = self.try_set(key, value);
    }

    /// Sets a value.
    pub(crate) fn try_set(&self, key: &Key<'_>, value: &[u8; VALUE]) -> io::Result<()> {
        let bucket = self.bucket(key);
        let free = || bucket.iter().position(|old| !is_used(old));
        // By chance, so that two subjects do not replace each other in every build.
        let any = || UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros() as usize % WAYS;
        self.write(key, key.way_in(&bucket).or_else(free).unwrap_or_else(any), &key.entry(value))
    }

    /// Removes the value of a subject.
    pub(crate) fn remove(&self, key: &Key<'_>) -> io::Result<()> {
        key.way_in(&self.bucket(key)).map_or(Ok(()), |way| self.write(key, way, &[0; ENTRY_BYTES]))
    }

    /// Removes the values that `keep` refuses, and frees empty blocks. Returns the number of the others.
    pub(crate) fn retain(&self, keep: impl Fn(&[u8]) -> bool) -> u64 {
        let Some(file) = self.path.exists().then(|| self.file()).flatten() else { return 0 };
        let mut kept = 0;
        for start in (0..).step_by(BLOCK_ENTRIES * ENTRY_BYTES) {
            let mut block = [[0; ENTRY_BYTES]; BLOCK_ENTRIES];
            let Ok(length @ 1..) = file.read_at(block.as_flattened_mut(), start) else { break };
            let used = (start..).step_by(ENTRY_BYTES).zip(&block).filter(|(_, it)| is_used(it));
            let (live, void): (Vec<_>, Vec<_>) =
                used.partition(|(_, entry)| keep(&entry[TAG_BYTES..][..VALUE]));
            kept += live.len() as u64;
            // An entry that stays after a failure is checked by its reader.
            for (offset, _) in &void {
                let _ = file.write_all_at(&[0; ENTRY_BYTES], *offset);
            }
            if live.is_empty() && !void.is_empty() {
                let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                let _ = fallocate(file, hole, start, length as u64);
            }
        }
        kept
    }

    fn offset(key: &Key<'_>, way: usize) -> u64 {
        ((usize::from(key.bucket) * WAYS + way) * ENTRY_BYTES) as u64
    }

    fn write(&self, key: &Key<'_>, way: usize, entry: &Entry) -> io::Result<()> {
        let file = self.file().ok_or_else(|| io::Error::other("it cannot be opened"))?;
        file.write_all_at(entry, Self::offset(key, way))
    }

    fn bucket(&self, key: &Key<'_>) -> [Entry; WAYS] {
        let (mut bucket, offset) = ([[0; ENTRY_BYTES]; WAYS], Self::offset(key, 0));
        // Entries that cannot be read, such as those after the end of the file, stay free.
        let _ = self.file().map(|file| file.read_at(bucket.as_flattened_mut(), offset));
        bucket
    }

    fn file(&self) -> Option<&File> {
        let open = || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).mode(0o600);
            files::open(&self.path, &mut options).ok()
        };
        self.file.get_or_init(open).as_ref()
    }
}

fn is_used(entry: &Entry) -> bool {
    *entry != [0; ENTRY_BYTES]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(subject: &'static str, version: &'static str) -> Key<'static> {
        Key { bucket: 3, subject: subject.as_bytes(), version: version.as_bytes() }
    }

    #[test]
    fn a_bucket_has_the_last_version_of_four_subjects() {
        let directory = tempfile::tempdir().unwrap();
        let [table, other]: [Table; 2] =
            [(); 2].map(|()| Table::at(directory.path().join("table")));
        let known = |version| ["a", "b", "c", "d", "e"].map(|it| other.get(&key(it, version)));
        for (version, value) in [("old", [1; 32]), ("new", [2; 32])] {
            ["a", "b", "c", "d"].iter().for_each(|it| table.set(&key(it, version), &value));
        }
        assert_eq!(known("old"), [None; 5]);
        assert_eq!(known("new")[..4], [Some([2; 32]); 4]);
        table.set(&key("e", "new"), &[3; 32]);
        assert_eq!(known("new")[4], Some([3; 32]));
        assert_eq!(known("new").iter().flatten().count(), 4);
    }

    #[test]
    fn a_damaged_entry_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let (table, key): (Table, _) = (Table::at(directory.path().join("table")), key("a", ""));
        for at in 0..ENTRY_BYTES {
            let file = table.file().unwrap();
            file.set_len(0).unwrap();
            table.set(&key, &[1; 32]);
            assert_eq!(table.get(&key), Some([1; 32]));
            let damaged = !key.entry(&[1; 32])[at];
            file.write_all_at(&[damaged], <Table>::offset(&key, 0) + at as u64).unwrap();
            assert_eq!(table.get(&key), None, "byte {at}");
        }
    }
}
