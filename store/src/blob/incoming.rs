//! Objects that arrive in pieces, in any order, from several peers.
//!
//! The name is known before the bytes, and only bytes that match it become an object. Pieces are
//! hashed as soon as they continue the beginning of the object.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;

use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::checksums::Hashers;
use crate::Store;
use crate::error::{Context, StoreError};
use crate::sys::{Temporary, files};

/// An object that is being received. Dropping it removes all its bytes.
#[derive(Debug)]
pub struct Incoming {
    store: Store,
    digest: Digest,
    temporary: Temporary,
    arrived: Mutex<Arrived>,
}

struct Arrived {
    hasher: Hashers,
    /// Number of bytes hashed.
    hashed: u64,
    /// Lengths of the pieces after those, by offset.
    ahead: BTreeMap<u64, u64>,
}

impl std::fmt::Debug for Arrived {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes and {} pieces", self.hashed, self.ahead.len())
    }
}

/// Result of receiving an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReceiveResult {
    /// The object is in the store.
    Stored,
    /// The bytes do not match the name, and were removed.
    Refused,
}

impl Store {
    /// Begins to receive an object.
    pub fn receive(&self, digest: Digest) -> Result<Incoming, StoreError> {
        let temporary = Temporary::file(&self.inner().layout.tmp())?;
        let arrived = Arrived { hasher: Hashers::default(), hashed: 0, ahead: BTreeMap::new() };
        Ok(Incoming { store: self.clone(), digest, temporary, arrived: Mutex::new(arrived) })
    }
}

impl Incoming {
    /// Writes a piece. Each byte must be written exactly once.
    pub fn write_at(&self, start: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let file = self.temporary.file_handle();
        file.write_all_at(bytes, start).with_path("write", self.temporary.path())?;
        let mut arrived = self.arrived.lock();
        if arrived.hashed != start {
            arrived.ahead.insert(start, bytes.len() as u64);
            return Ok(());
        }
        arrived.take(bytes);
        // Hash the pieces that waited for this one.
        let mut buffer = Vec::new();
        while let Some(length) = arrived.next_ahead() {
            buffer.resize(usize::try_from(length).unwrap_or(usize::MAX), 0);
            file.read_exact_at(&mut buffer, arrived.hashed)
                .with_path("read", self.temporary.path())?;
            arrived.take(&buffer);
        }
        Ok(())
    }

    /// Opens the file for reading the pieces that are written. Nothing has checked them yet.
    pub fn open_unchecked(&self) -> Result<File, StoreError> {
        let path = self.temporary.path();
        files::open(path, File::options().read(true)).with_path("read", path)
    }

    /// Checks the complete object and adds it to the store.
    pub fn finish(self) -> Result<ReceiveResult, StoreError> {
        let hasher = std::mem::take(&mut self.arrived.lock().hasher);
        if self.store.inner().blobs.checksums.finish(hasher) != self.digest {
            return Ok(ReceiveResult::Refused);
        }
        let Self { store, digest, temporary, .. } = self;
        if !store.contains(digest) {
            store.inner().blobs.adopt(temporary, digest)?;
            store.space().check_growth();
        }
        Ok(ReceiveResult::Stored)
    }
}

impl Arrived {
    fn take(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.hashed += bytes.len() as u64;
    }

    fn next_ahead(&mut self) -> Option<u64> {
        self.ahead.remove(&self.hashed)
    }
}
