//! The output that is kept of a command.

use std::io::{self, Read, Seek, Write};

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, Store};
use tempfile::SpooledTempFile;

/// Maximum size of output that is kept in memory.
const MEMORY_BYTES: usize = 64 << 10;

/// Output of a command. It is in memory as long as it is short.
pub(crate) struct Kept(pub(crate) SpooledTempFile);

impl Default for Kept {
    fn default() -> Self {
        Self(SpooledTempFile::new(MEMORY_BYTES))
    }
}

impl Kept {
    /// Stores the output, unless it is too long.
    pub(crate) fn put(&mut self, store: &Store) -> Result<Option<Digest>, BuildError> {
        let failed = || BuildError::io("a temporary file");
        let mut bytes = Vec::new();
        let read = (&mut self.0).take(limits::STREAM_BYTES + 1).read_to_end(&mut bytes);
        let read = read.map_err(failed())?;
        self.0.rewind().map_err(failed())?;
        match read as u64 > limits::STREAM_BYTES {
            true => Ok(None),
            false => Ok(Some(store.put_bytes(&bytes)?)),
        }
    }
}

pub(crate) fn print(stream: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).and_then(|()| stream.flush())
}
