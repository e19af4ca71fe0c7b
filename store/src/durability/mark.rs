//! The durable mark: the time up to which everything in the store is known to be on the disk.
//!
//! `durable` has two slots of 64 bytes, written in turn, each in one sector and with a checksum:
//!
//! ```text
//! 0  8  time, in seconds since 1970, little-endian: earlier changes are on the disk
//! 8  8  sequence number: the slot with the higher one is valid
//! 16 36 boot id of the machine when the slot was written
//! 60 4  CRC-32 of the previous fields
//! ```
//!
//! If a power failure tears one slot, the other one has an earlier time. Then more than necessary
//! is checked, but never less. While the boot id is the current one, there was no power failure,
//! and the disk cache has everything.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};
use crate::layout::Layout;
use crate::sys;
use crate::sys::lock::FileLock;

const SLOT_BYTES: usize = 64;
const BOOT_ID_BYTES: usize = 36;

/// Coarse time stamps lag behind the clock by a tick, and only whole seconds are stored, hence two
/// seconds.
const SLACK: Duration = Duration::from_secs(2);

/// Content of a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    /// Changes before this moment are on the disk.
    pub(crate) until: SystemTime,
    pub(crate) boot_id: String,
    number: u64,
}

/// The file with the mark.
#[derive(Debug)]
pub(crate) struct DurableMark {
    file: File,
    path: PathBuf,
}

impl DurableMark {
    pub(crate) fn open(layout: &Layout) -> Result<Self, StoreError> {
        let path = layout.path("durable");
        Ok(Self { file: sys::open_lock_file(&path)?, path })
    }

    /// Locks the mark while one process recovers from a power failure.
    pub(crate) fn lock(&self) -> Result<FileLock<'_>, StoreError> {
        FileLock::acquire(&self.file, &self.path)
    }

    /// Returns the newest mark; `None` in a new store.
    pub(crate) fn read(&self) -> Result<Option<Mark>, StoreError> {
        let mut bytes = [0; 2 * SLOT_BYTES];
        let mut filled = 0;
        while filled < bytes.len() {
            match self
                .file
                .read_at(&mut bytes[filled..], filled as u64)
                .with_path("read", &self.path)?
            {
                0 => break,
                read => filled += read,
            }
        }
        let (first, second) = bytes.split_at(SLOT_BYTES);
        Ok([first, second].into_iter().filter_map(decode).max_by_key(|mark| mark.number))
    }

    /// Records that changes before `begun` are on the disk. Must be called after the disk was
    /// synchronised, with [`Self::lock`] held.
    pub(crate) fn write(&self, begun: SystemTime, boot_id: &str) -> Result<(), StoreError> {
        let number = self.read()?.map_or(0, |mark| mark.number) + 1;
        let mark = Mark { until: begun - SLACK, boot_id: boot_id.to_owned(), number };
        let offset = number % 2 * SLOT_BYTES as u64;
        fault::at(FaultPoint::Mark).with_path("write", &self.path)?;
        self.file.write_all_at(&encode(&mark), offset).with_path("write", &self.path)
    }

    /// Writes the mark itself to the disk. Later marks need not be there, because an earlier one only causes more checks.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.file.sync_data().with_path("write", &self.path)
    }
}

fn encode(mark: &Mark) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    let seconds = mark.until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    slot[..8].copy_from_slice(&seconds.to_le_bytes());
    slot[8..16].copy_from_slice(&mark.number.to_le_bytes());
    let id = mark.boot_id.as_bytes();
    let id = &id[..id.len().min(BOOT_ID_BYTES)];
    slot[16..16 + id.len()].copy_from_slice(id);
    let sum = crc32fast::hash(&slot[..60]);
    slot[60..].copy_from_slice(&sum.to_le_bytes());
    slot
}

fn decode(slot: &[u8]) -> Option<Mark> {
    let number = |at: usize| Some(u64::from_le_bytes(slot.get(at..at + 8)?.try_into().ok()?));
    let sum = u32::from_le_bytes(slot.get(60..SLOT_BYTES)?.try_into().ok()?);
    if sum != crc32fast::hash(&slot[..60]) {
        return None;
    }
    let id = slot[16..16 + BOOT_ID_BYTES].split(|byte| *byte == 0).next()?;
    Some(Mark {
        until: UNIX_EPOCH.checked_add(Duration::from_secs(number(0)?))?,
        boot_id: String::from_utf8(id.to_vec()).ok()?,
        number: number(8)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_slot_leaves_the_previous_one() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::open(directory.path()).unwrap();
        let mark = DurableMark::open(&layout).unwrap();
        assert_eq!(mark.read().unwrap(), None);
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        mark.write(at(1000), "one").unwrap();
        mark.write(at(2000), "two").unwrap();
        assert_eq!(mark.read().unwrap().unwrap().boot_id, "two");
        // The third mark overwrites the first. Damage each of its bytes.
        mark.write(at(3000), "three").unwrap();
        let whole = mark.read().unwrap().unwrap();
        assert_eq!((whole.until, whole.boot_id.as_str()), (at(2998), "three"));
        let offset = whole.number % 2 * SLOT_BYTES as u64;
        for byte in 0..SLOT_BYTES as u64 {
            let slot = encode(&whole);
            mark.file.write_all_at(&[slot[byte as usize] ^ 1], offset + byte).unwrap();
            assert_eq!(mark.read().unwrap().unwrap().boot_id, "two", "byte {byte}");
            mark.file.write_all_at(&slot, offset).unwrap();
        }
    }
}
