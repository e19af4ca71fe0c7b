//! Checksums with which a large object is verified again, several times as fast as by its SHA-256 hash.
//!
//! Each process verifies the compiler or the Python packages that its thunks use (see [`super::verified`]). One that stores
//! an object, or has found that the bytes match their name, also notes their BLAKE3 hash. Bytes with the same hash are then
//! the same bytes. If a checksum is missing or differs, SHA-256 decides.

use std::fs::File;
use std::io;

use mesh_protocol::name::{Digest, Hasher};

use super::table::{Key, Table};
use crate::sys;

/// Minimum length of an object with a checksum. For smaller ones, the table costs about as much as it saves.
pub(super) const BYTES_MIN: u64 = 32 * 1024;

/// Number of buckets in use. Names are random, so that each would otherwise take a block of the disk.
const BUCKETS: u16 = 8 * 1024;

/// Checksums by the names of objects.
#[derive(Debug)]
pub(super) struct Checksums(pub(super) Table);

/// Computes the name and the checksum in one pass, so that both are of the same bytes.
#[derive(Default)]
pub(super) struct Hashers {
    name: Hasher,
    checksum: blake3::Hasher,
}

impl Hashers {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.name.update(bytes);
        self.checksum.update(bytes);
    }
}

impl Checksums {
    /// Returns the name of the bytes, and notes their checksum.
    pub(super) fn finish(&self, hashers: Hashers) -> Digest {
        let digest = hashers.name.finish();
        self.set(digest, || hashers.checksum.finalize());
        digest
    }

    /// Notes the checksum of bytes that have this name.
    pub(super) fn note(&self, digest: Digest, bytes: &[u8]) {
        self.set(digest, || blake3::hash(bytes));
    }

    /// Returns true if the bytes have this name.
    pub(super) fn are_of(&self, bytes: &[u8], digest: Digest) -> bool {
        if self.get(digest).is_some_and(|known| known == blake3::hash(bytes)) {
            return true;
        }
        let is_good = Digest::of(bytes) == digest;
        if is_good {
            self.note(digest, bytes);
        }
        is_good
    }

    /// Returns true if the content of a file has this name.
    pub(super) fn has_content(&self, file: &File, digest: Digest) -> io::Result<bool> {
        if let Some(known) = self.get(digest) {
            let mut checksum = blake3::Hasher::new();
            sys::read_through(file, |bytes| io::Write::write_all(&mut checksum, bytes))?;
            if checksum.finalize() == known {
                return Ok(true);
            }
        }
        let mut hashers = Hashers::default();
        sys::read_through(file, |bytes| {
            hashers.update(bytes);
            Ok(())
        })?;
        Ok(self.finish(hashers) == digest)
    }

    fn get(&self, digest: Digest) -> Option<blake3::Hash> {
        self.0.get(&key_of(&digest)?).map(blake3::Hash::from_bytes)
    }

    fn set(&self, digest: Digest, checksum: impl FnOnce() -> blake3::Hash) {
        if let Some(key) = key_of(&digest) {
            self.0.set(&key, checksum().as_bytes());
        }
    }
}

fn key_of(digest: &Digest) -> Option<Key<'_>> {
    let bucket = u16::from_le_bytes(*digest.sha256.last_chunk()?) % BUCKETS;
    (digest.length >= BYTES_MIN).then_some(Key { bucket, subject: &digest.sha256, version: &[] })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn damage_is_found_with_any_table() {
        let (directory, file) = (tempfile::tempdir().unwrap(), tempfile::tempfile().unwrap());
        let bytes = |last| [&[7; BYTES_MIN as usize][..], &[last]].concat();
        let (digest, right) = (Digest::of(&bytes(7)), Some(blake3::hash(&bytes(7))));
        for place in ["memory", "file"] {
            let is_good = |checksums: &Checksums, last| match place {
                "memory" => checksums.are_of(&bytes(last), digest),
                _ => {
                    file.write_all_at(&bytes(last), 0).unwrap();
                    checksums.has_content(&file, digest).unwrap()
                }
            };
            let answers = |checksums| [8, 7].map(|last| is_good(checksums, last));
            let checksums = Checksums(Table::at(directory.path().join(place)));
            assert_eq!(answers(&checksums), [false, true], "without a checksum");
            assert_eq!(checksums.get(digest), right);
            assert_eq!(answers(&checksums), [false, true], "with the right one");
            checksums.note(digest, b"wrong");
            assert_eq!(answers(&checksums), [false, true], "with a wrong one");
            assert_eq!(checksums.get(digest), right);
            let unusable = Checksums(Table::at(directory.path().to_owned()));
            assert_eq!(answers(&unusable), [false, true], "without a table");
        }
    }
}
