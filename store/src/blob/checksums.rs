//! Checksums with which a large object is verified again, several times as fast as by its SHA-256 hash.
//!
//! Each process verifies the compiler or the Python packages that its thunks use (see [`super::verified`]). One that stores
//! an object, or has found that the bytes match their name, also notes their BLAKE3 hash. Bytes with the same hash are then
//! the same bytes.
//!
//! The file is a table with one slot for many names, so that it needs no collection. It needs no lock either, and may be
//! missing or damaged: if a checksum differs, SHA-256 decides.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use mesh_protocol::name::{Digest, Hasher};

use crate::sys::{self, files};

/// Minimum length of an object with a checksum. For smaller ones, the table costs about as much as it saves.
pub(super) const BYTES_MIN: u64 = 32 * 1024;

/// Length of the start of a name in a slot. The checksum follows it. There are 65,536 slots, or 2.5 MiB.
const TAG_BYTES: usize = 8;

/// The file with the checksums.
#[derive(Debug)]
pub(super) struct Checksums(pub(super) PathBuf);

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
        if let Some(slot) = self.slot(digest) {
            slot.write(hashers.checksum.finalize());
        }
        digest
    }

    /// Notes the checksum of bytes that have this name.
    pub(super) fn note(&self, digest: Digest, bytes: &[u8]) {
        if let Some(slot) = self.slot(digest) {
            slot.write(blake3::hash(bytes));
        }
    }

    /// Returns true if the bytes have this name.
    pub(super) fn are_of(&self, bytes: &[u8], digest: Digest) -> bool {
        let Some(slot) = self.slot(digest) else { return Digest::of(bytes) == digest };
        let checksum = blake3::hash(bytes);
        if slot.has(checksum) {
            return true;
        }
        let is_good = Digest::of(bytes) == digest;
        if is_good {
            slot.write(checksum);
        }
        is_good
    }

    /// Returns true if the content of a file has this name.
    pub(super) fn has_content(&self, file: &File, digest: Digest) -> io::Result<bool> {
        if let Some(slot) = self.slot(digest).filter(|slot| slot.read().is_some()) {
            let mut checksum = blake3::Hasher::new();
            sys::read_through(file, |bytes| io::Write::write_all(&mut checksum, bytes))?;
            if slot.has(checksum.finalize()) {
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

    fn slot(&self, digest: Digest) -> Option<Slot> {
        if digest.length < BYTES_MIN {
            return None;
        }
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let number = u16::from_le_bytes(*digest.sha256.last_chunk()?);
        let offset = u64::from(number) * (TAG_BYTES + blake3::OUT_LEN) as u64;
        Some(Slot { table: files::open(&self.0, &mut options).ok()?, offset, name: digest.sha256 })
    }
}

/// Place of one object's checksum.
struct Slot {
    table: File,
    offset: u64,
    name: [u8; 32],
}

impl Slot {
    /// Binds a checksum to the whole name, of which the slot has only a part.
    fn keyed(&self, checksum: blake3::Hash) -> blake3::Hash {
        blake3::keyed_hash(&self.name, checksum.as_bytes())
    }

    fn read(&self) -> Option<blake3::Hash> {
        let mut bytes = [0; TAG_BYTES + blake3::OUT_LEN];
        self.table.read_exact_at(&mut bytes, self.offset).ok()?;
        blake3::Hash::from_slice(bytes.strip_prefix(&self.name[..TAG_BYTES])?).ok()
    }

    fn has(&self, checksum: blake3::Hash) -> bool {
        self.read() == Some(self.keyed(checksum))
    }

    fn write(&self, checksum: blake3::Hash) {
        let bytes = [&self.name[..TAG_BYTES], self.keyed(checksum).as_bytes()].concat();
        // After a failure, the next process is only slower.
        let _ = self.table.write_all_at(&bytes, self.offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_found_with_any_table() {
        let (directory, file) = (tempfile::tempdir().unwrap(), tempfile::tempfile().unwrap());
        let checksums = Checksums(directory.path().join("table"));
        let bytes = |last| [&[7; BYTES_MIN as usize][..], &[last]].concat();
        let digest = Digest::of(&bytes(7));
        let slot = || checksums.slot(digest).unwrap();
        let in_memory = |last| checksums.are_of(&bytes(last), digest);
        let in_file = |last| {
            file.write_all_at(&bytes(last), 0).unwrap();
            checksums.has_content(&file, digest).unwrap()
        };
        for is_good in [&in_memory as &dyn Fn(u8) -> bool, &in_file] {
            let verdicts = || [8, 7].map(is_good);
            assert_eq!(verdicts(), [false, true], "without a checksum");
            assert!(slot().has(blake3::hash(&bytes(7))));
            assert_eq!(verdicts(), [false, true], "with the right one");
            slot().write(blake3::hash(b"wrong"));
            assert_eq!(verdicts(), [false, true], "with a wrong one");
            assert!(slot().has(blake3::hash(&bytes(7))));
            std::fs::remove_file(&checksums.0).unwrap();
            std::fs::create_dir(&checksums.0).unwrap();
            assert_eq!(verdicts(), [false, true], "without a table");
            std::fs::remove_dir(&checksums.0).unwrap();
        }
    }
}
