//! Bytes that grow with the number of items. All but the last ones are in a temporary file.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use mesh_recorder::BuildError;
use parking_lot::Mutex;

use crate::item::Items;

/// Size from which the end of a spool moves to its file.
const TAIL_BYTES: usize = 256 << 10;

/// Bytes that are appended, and read at any position. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Spool(Arc<Mutex<Parts>>);

#[derive(Default)]
struct Parts {
    file: Option<File>,
    /// Length of the file.
    saved: u64,
    tail: Vec<u8>,
}

impl Spool {
    pub(super) fn len(&self) -> u64 {
        let parts = self.0.lock();
        parts.saved + parts.tail.len() as u64
    }

    /// Replaces some of the bytes that one call has appended.
    pub(super) fn replace(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        match &mut *self.0.lock() {
            Parts { file: Some(file), saved, .. } if at < *saved => file.write_all_at(bytes, at),
            Parts { saved, tail, .. } => (&mut tail[(at - *saved) as usize..]).write_all(bytes),
        }
    }

    pub(super) fn reader(&self, range: Range<u64>) -> impl Read + Send + use<> {
        Reader { spool: self.clone(), at: range.start }.take(range.end - range.start)
    }

    /// Appends all records. Returns their number.
    pub(super) fn fill(
        &mut self,
        mut records: impl Iterator<Item = Result<Items, BuildError>>,
    ) -> Result<u64, BuildError> {
        records.try_fold(0, |count, items| {
            self.write_items(&items?).map(|()| count + 1).map_err(failed)
        })
    }

    /// Returns the first records that were appended.
    pub(super) fn replay(
        &self,
        count: u64,
    ) -> impl Iterator<Item = Result<Items, BuildError>> + use<> {
        let mut reader = BufReader::new(self.reader(0..self.len()));
        (0..count).map(move |_| read_items(&mut reader).map_err(failed))
    }

    pub(super) fn write_items(&mut self, items: &[OsString]) -> io::Result<()> {
        self.write_all(&items.len().to_ne_bytes())?;
        items.iter().try_for_each(|item| {
            self.write_all(&item.len().to_ne_bytes())?;
            self.write_all(item.as_bytes())
        })
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Parts { file, saved, tail } = &mut *self.0.lock();
        if tail.len() >= TAIL_BYTES {
            let open = file.take().map_or_else(tempfile::tempfile, Ok)?;
            file.insert(open).write_all_at(tail, *saved)?;
            *saved += tail.len() as u64;
            tail.clear();
        }
        tail.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Reader {
    spool: Spool,
    at: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = match &*self.spool.0.lock() {
            Parts { file: Some(file), saved, .. } if self.at < *saved => {
                file.read_at(buffer, self.at)
            }
            Parts { saved, tail, .. } => (&tail[(self.at - *saved) as usize..]).read(buffer),
        }?;
        self.at += length as u64;
        Ok(length)
    }
}

/// Reads what [`Spool::write_items`] has written.
pub(super) fn read_items(from: &mut impl Read) -> io::Result<Items> {
    fn length(from: &mut impl Read) -> io::Result<usize> {
        let mut bytes = [0; size_of::<usize>()];
        from.read_exact(&mut bytes).map(|()| usize::from_ne_bytes(bytes))
    }
    let items = (0..length(from)?).map(|_| {
        let mut item = vec![0; length(from)?];
        from.read_exact(&mut item).map(|()| OsString::from_vec(item))
    });
    items.collect()
}

/// Converts an error of a temporary file.
pub(super) fn failed(error: io::Error) -> BuildError {
    BuildError::io(format!("a temporary file in {}", std::env::temp_dir().display()))(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_return_from_the_file_and_from_memory() {
        let records = || (0..3000).map(|n| vec![OsString::from("x".repeat(n % 500)); n % 3]);
        let mut spool = Spool::default();
        let count = spool.fill(records().map(Ok)).unwrap();
        assert!(spool.0.lock().saved > 0);
        assert!(spool.replay(count).map(Result::unwrap).eq(records()));
    }
}
