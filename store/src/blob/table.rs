//! A cache of hashes in one sparse file, which all processes of a store share.
//!
//! The table has a fixed size, so that it needs no collection: a new entry may replace another one. It needs no lock
//! either, and may be missing or damaged, because each entry ends with a hash of its key and its value. An entry that two
//! processes write at once is only missing.
//!
//! ```text
//! bucket   four entries
//! entry    tag of the subject (8 bytes) | value (32) | hash of subject, version and value (24)
//! ```

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

use crate::sys::files;

const TAG_BYTES: usize = 8;
const ENTRY_BYTES: usize = 64;

/// Number of entries in a bucket. With 65,536 buckets, a table has up to 16 MiB.
const WAYS: usize = 4;

type Entry = [u8; ENTRY_BYTES];

/// A hash of 256 bits.
pub(super) type Value = [u8; 32];

/// Key of an entry. A table keeps one version of each subject.
pub(super) struct Key<'a> {
    /// Must follow from the subject. Neighbouring buckets share a block of the disk.
    pub(super) bucket: u16,
    pub(super) subject: &'a [u8],
    pub(super) version: &'a [u8],
}

impl Key<'_> {
    fn entry(&self, value: &Value) -> Entry {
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

    fn offset_of(&self, way: usize) -> u64 {
        ((usize::from(self.bucket) * WAYS + way) * ENTRY_BYTES) as u64
    }
}

/// The file of one table. It is opened at the first use.
#[derive(Debug)]
pub(super) struct Table {
    path: PathBuf,
    file: OnceLock<Option<File>>,
}

impl Table {
    pub(super) fn at(path: PathBuf) -> Self {
        Self { path, file: OnceLock::new() }
    }

    /// Returns the value that was last set for this key, if the table still has it.
    pub(super) fn get(&self, key: &Key<'_>) -> Option<Value> {
        self.bucket(key).iter().filter(|entry| is_used(entry)).find_map(|entry| {
            let value = entry[TAG_BYTES..].first_chunk()?;
            (key.entry(value) == *entry).then_some(*value)
        })
    }

    /// Sets a value. After a failure, the next process is only slower.
    pub(super) fn set(&self, key: &Key<'_>, value: &Value) {
        let (bucket, entry) = (self.bucket(key), key.entry(value));
        let own = bucket.iter().position(|old| old[..TAG_BYTES] == entry[..TAG_BYTES]);
        let free = || bucket.iter().position(|old| !is_used(old));
        // By chance, so that two subjects do not replace each other in every build.
        let any = || UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros() as usize % WAYS;
        let offset = key.offset_of(own.or_else(free).unwrap_or_else(any));
        let _ = self.file().map(|file| file.write_all_at(&entry, offset));
    }

    fn bucket(&self, key: &Key<'_>) -> [Entry; WAYS] {
        let mut bucket = [[0; ENTRY_BYTES]; WAYS];
        // Entries that cannot be read, such as those after the end of the file, stay free.
        let _ = self.file().map(|file| file.read_at(bucket.as_flattened_mut(), key.offset_of(0)));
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
        let [table, other] = [(); 2].map(|()| Table::at(directory.path().join("table")));
        let known = |version| ["a", "b", "c", "d", "e"].map(|it| other.get(&key(it, version)));
        for (version, value) in [("old", [1; 32]), ("new", [2; 32])] {
            ["a", "b", "c", "d"].iter().for_each(|it| table.set(&key(it, version), &value));
        }
        assert_eq!(known("old"), [None; 5]);
        assert_eq!(known("new")[..4], [Some([2; 32]); 4]);
        table.set(&key("e", "new"), &[3; 32]);
        assert_eq!(known("new")[4], Some([3; 32]));
        assert_eq!(known("new").iter().flatten().count(), WAYS);
    }

    #[test]
    fn a_damaged_entry_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let (table, key) = (Table::at(directory.path().join("table")), key("a", ""));
        for at in 0..ENTRY_BYTES {
            let file = table.file().unwrap();
            file.set_len(0).unwrap();
            table.set(&key, &[1; 32]);
            assert_eq!(table.get(&key), Some([1; 32]));
            let damaged = !key.entry(&[1; 32])[at];
            file.write_all_at(&[damaged], key.offset_of(0) + at as u64).unwrap();
            assert_eq!(table.get(&key), None, "byte {at}");
        }
    }
}
