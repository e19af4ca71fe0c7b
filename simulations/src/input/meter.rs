//! Memory of readers. A file that does not fit is refused before the allocator aborts the process.

use std::io::{self, Read};

use crate::limits::PIECE_BYTES_MAX;
use crate::memory::{available, has_room};

/// Allocation that needs no look at the limits, in bytes.
const SMALL_BYTES: u64 = 8 << 20;
/// Input between two checks of a [`Meter`], in bytes. No reader expands it to more than 40 MB.
const STRIDE_BYTES: usize = 128 << 10;

/// Returns an error if a reader cannot allocate this many bytes.
pub(crate) fn ensure_room(bytes: u64) -> Result<(), String> {
    if bytes <= SMALL_BYTES || has_room(bytes) {
        return Ok(());
    }
    Err(format!("reading it needs about {} MiB of memory, more than is available", bytes >> 20))
}

/// Periodic check of the memory while a reader builds its tables.
///
/// The size of a file does not tell what its reader needs: `{}` becomes hundreds of bytes. The meter
/// therefore measures the growth, and requires as much room again, because any table may double next.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    unchecked_bytes: usize,
    /// Available memory at the first check.
    first: Option<u64>,
}

impl Meter {
    /// Records that the reader goes on by this many bytes of input.
    pub(crate) fn advance(&mut self, bytes: usize) -> Result<(), String> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < STRIDE_BYTES {
            return Ok(());
        }
        let (next, now) = (std::mem::take(&mut self.unchecked_bytes) as u64, available());
        let grown = self.first.get_or_insert(now).saturating_sub(now);
        ensure_room(grown + 64 * next.min(PIECE_BYTES_MAX as u64) + 1)
    }
}

/// Text for a parser of a library, which ends with an error if the memory runs out.
pub(super) struct Metered<'a>(&'a [u8], Meter);

impl<'a> Metered<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes, Meter::default())
    }
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.advance(count).map_err(io::Error::other)?;
        Ok(count)
    }
}
