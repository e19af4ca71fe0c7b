//! A reader for the checked bytes of one object.

use std::fs::File;
use std::io::{self, Cursor, Read, Write};

use super::ObjectCopy;
use crate::sys::BUFFER_BYTES;

/// Reads an object from its beginning. All bytes were hashed before the reader was created.
#[derive(Debug)]
pub struct ObjectReader {
    length: u64,
    from: From,
}

#[derive(Debug)]
enum From {
    Memory(Cursor<ObjectCopy>),
    File(File),
}

impl ObjectReader {
    /// Returns a reader of bytes in memory.
    pub fn held(bytes: Vec<u8>) -> Self {
        Self::of_copy(bytes.into())
    }

    /// Returns a reader of a copy, with its changes.
    pub fn of_copy(bytes: ObjectCopy) -> Self {
        Self { length: bytes.len() as u64, from: From::Memory(Cursor::new(bytes)) }
    }

    pub(crate) fn of_file(file: File, length: u64) -> Self {
        Self { length, from: From::File(file) }
    }

    /// Returns the length of the whole object, in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Copies the remaining bytes to a file, within the kernel if possible.
    pub fn copy_to(&mut self, target: &mut File) -> io::Result<()> {
        match &mut self.from {
            From::Memory(bytes) => {
                let at = bytes.position().min(self.length) as usize;
                bytes.get_ref()[at..]
                    .chunks(BUFFER_BYTES)
                    .try_for_each(|it| target.write_all(it))?;
                bytes.set_position(self.length);
                Ok(())
            }
            From::File(file) => io::copy(file, target).map(drop),
        }
    }
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.from {
            From::Memory(bytes) => bytes.read(buffer),
            From::File(file) => file.read(buffer),
        }
    }
}
