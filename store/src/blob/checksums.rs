//! Checksums with which a large object is verified again, several times as fast as by its SHA-256 hash.
//!
//! Each process verifies the compiler or the Python packages that its thunks use (see [`super::verified`]). One that has
//! found that the bytes match their name also notes their BLAKE3 hash, keyed with that name. Bytes with the same hash are
//! then the same bytes.
//!
//! The file is a table with one slot for many names, so that it needs no collection. It needs no lock either, and may be
//! missing or damaged: if a checksum differs, SHA-256 decides.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use mesh_protocol::name::{Digest, Hasher};

use crate::sys::{self, files};

/// Minimum length of an object with a checksum. For smaller ones, the table costs about as much as it saves.
pub(super) const BYTES_MIN: u64 = 128 * 1024;

/// Number of slots. The table has up to 640 KiB.
const SLOTS: u16 = 16 * 1024;

/// Length of the start of a name in a slot. The checksum follows it.
const TAG_BYTES: usize = 8;

/// Returns true if a file has the content with this digest. `table` is the file with the checksums.
pub(super) fn has_content(file: &File, digest: Digest, table: &Path) -> io::Result<bool> {
    let slot = (digest.length >= BYTES_MIN).then(|| Slot::of(digest, table)).flatten();
    let new_checksum = || blake3::Hasher::new_keyed(&digest.sha256);
    if let Some(known) = slot.as_ref().and_then(Slot::read) {
        let mut checksum = new_checksum();
        sys::read_through(file, |bytes| io::Write::write_all(&mut checksum, bytes))?;
        if checksum.finalize() == known {
            return Ok(true);
        }
    }
    // In one pass, so that both hashes are of the same bytes.
    let (mut hasher, mut checksum) = (Hasher::new(), slot.map(|slot| (slot, new_checksum())));
    sys::read_through(file, |bytes| {
        hasher.update(bytes);
        if let Some((_, checksum)) = &mut checksum {
            checksum.update(bytes);
        }
        Ok(())
    })?;
    let is_good = hasher.finish() == digest;
    if let Some((slot, checksum)) = checksum.filter(|_| is_good) {
        slot.write(checksum.finalize());
    }
    Ok(is_good)
}

/// Place of one object's checksum.
struct Slot {
    table: File,
    offset: u64,
    tag: [u8; TAG_BYTES],
}

impl Slot {
    fn of(digest: Digest, table: &Path) -> Option<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let tag = *digest.sha256.first_chunk()?;
        let number = u16::from_le_bytes(*digest.sha256.last_chunk()?) % SLOTS;
        let offset = u64::from(number) * (TAG_BYTES + blake3::OUT_LEN) as u64;
        Some(Self { table: files::open(table, &mut options).ok()?, offset, tag })
    }

    fn read(&self) -> Option<blake3::Hash> {
        let mut bytes = [0; TAG_BYTES + blake3::OUT_LEN];
        self.table.read_exact_at(&mut bytes, self.offset).ok()?;
        blake3::Hash::from_slice(bytes.strip_prefix(&self.tag)?).ok()
    }

    fn write(&self, checksum: blake3::Hash) {
        // After a failure, the next process is only slower.
        let _ =
            self.table.write_all_at(&[&self.tag[..], checksum.as_bytes()].concat(), self.offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_found_with_any_table() {
        let directory = tempfile::tempdir().unwrap();
        let (table, file) = (directory.path().join("table"), tempfile::tempfile().unwrap());
        let bytes = vec![7; BYTES_MIN as usize];
        let digest = Digest::of(&bytes);
        file.write_all_at(&bytes, 0).unwrap();
        let slot = || Slot::of(digest, &table).unwrap();
        let verdicts = || {
            [8, 7].map(|last| {
                file.write_all_at(&[last], BYTES_MIN - 1).unwrap();
                has_content(&file, digest, &table).unwrap()
            })
        };
        assert_eq!(verdicts(), [false, true], "without a checksum");
        let right = slot().read().unwrap();
        assert_eq!(verdicts(), [false, true], "with the right one");
        slot().write(blake3::hash(b"wrong"));
        assert_eq!(verdicts(), [false, true], "with a wrong one");
        assert_eq!(slot().read(), Some(right));
        std::fs::remove_file(&table).unwrap();
        std::fs::create_dir(&table).unwrap();
        assert_eq!(verdicts(), [false, true], "without a table");
    }
}
