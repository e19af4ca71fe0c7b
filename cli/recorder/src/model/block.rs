//! Standard input that belongs to one command.

use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use mesh_protocol::name::{Digest, Hasher};
use mesh_store::{Store, StoreError};
use serde::Serialize;
use tempfile::{SpooledData, SpooledTempFile};

/// Content that a command reads from a pipe, here or on another member. Its digest is part of the command's key.
#[derive(Clone, Debug, Serialize)]
pub struct InputBlock {
    digest: Digest,
    #[serde(skip)]
    content: Arc<SpooledData>,
}

impl InputBlock {
    /// Creates a block with the whole content of a file.
    pub fn new(mut content: SpooledTempFile) -> io::Result<Self> {
        let (mut hasher, mut buffer) = (Hasher::new(), [0; 16 << 10]);
        content.rewind()?;
        while let length @ 1.. = content.read(&mut buffer)? {
            hasher.update(&buffer[..length]);
        }
        Ok(Self { digest: hasher.finish(), content: Arc::new(content.into_inner()) })
    }

    /// Returns the digest of its content.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns its length in bytes.
    pub fn length(&self) -> u64 {
        self.digest.length
    }

    /// Returns a reader of its content, with a position of its own.
    pub fn reader(&self) -> impl Read + Send + use<> {
        Reader { content: Arc::clone(&self.content), at: 0 }
    }

    /// Stores it. Only a block that travels needs that.
    pub(crate) fn put(&self, store: &Store) -> Result<Digest, StoreError> {
        match &*self.content {
            SpooledData::InMemory(bytes) => store.put_bytes(bytes.get_ref()),
            SpooledData::OnDisk(file) => store.put_file(file),
        }
    }
}

struct Reader {
    content: Arc<SpooledData>,
    at: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = match &*self.content {
            SpooledData::InMemory(bytes) => (&bytes.get_ref()[self.at as usize..]).read(buffer),
            SpooledData::OnDisk(file) => file.read_at(buffer, self.at),
        }?;
        self.at += length as u64;
        Ok(length)
    }
}
