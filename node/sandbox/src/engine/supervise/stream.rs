//! The engine's end of a pipe to which a job writes. It keeps a bounded part.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::KeptStream;
use mesh_store::Store;
use rustix::fs::{Gid, Uid};
use rustix::io::Errno;
use rustix::pipe::PipeFlags;

use crate::EngineError;
use crate::engine::identity::NOBODY;

/// One of the job's output streams. The default is a closed one.
#[derive(Default)]
pub(in crate::engine) struct Stream {
    pub(super) pipe: Option<File>,
    kept: Vec<u8>,
    cut: u64,
}

impl Stream {
    pub(in crate::engine) fn open() -> Result<(Self, OwnedFd), Errno> {
        let (read, write) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
        rustix::io::ioctl_fionbio(&read, true)?;
        if rustix::process::geteuid().is_root() {
            // A job may open its standard output again, as /dev/stdout, and has to own it for that.
            let (user, group) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
            // A root that may not do this runs its jobs as itself.
            let _ = rustix::fs::fchown(&write, Some(user), Some(group));
        }
        Ok((Self { pipe: Some(File::from(read)), kept: Vec::new(), cut: 0 }, write))
    }

    /// Reads at most one buffer, so that a job that writes without end cannot delay the check of its time
    /// limit.
    pub(super) fn take(&mut self, buffer: &mut [u8]) -> Result<(), std::io::Error> {
        let Some(pipe) = &mut self.pipe else { return Ok(()) };
        match pipe.read(buffer) {
            Ok(0) => self.pipe = None,
            Ok(length) => self.keep(&buffer[..length]),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = limits::STREAM_BYTES as usize - self.kept.len();
        let (kept, cut) = bytes.split_at(room.min(bytes.len()));
        self.kept.extend_from_slice(kept);
        self.cut += cut.len() as u64;
    }

    /// Returns true if a text ends within this number of the last bytes.
    pub(super) fn has_just_got(&self, text: &str, bytes: usize) -> bool {
        let last = &self.kept[self.kept.len().saturating_sub(bytes + text.len())..];
        memchr::memmem::find(last, text.as_bytes()).is_some()
    }

    /// Adds a line of mesh itself.
    pub(super) fn add_notice(&mut self, text: &str) {
        let is_at_start = self.kept.last().is_none_or(|last| *last == b'\n');
        let break_before = if is_at_start { "" } else { "\n" };
        self.keep(format!("{break_before}mesh: {text}\n").as_bytes());
    }

    /// Reads what a stopped job has written. A pipe holds at most 1 MiB (pipe(7)).
    pub(super) fn drain(&mut self, buffer: &mut [u8]) -> Result<(), std::io::Error> {
        (0..(1_usize << 20).div_ceil(buffer.len())).try_for_each(|_| self.take(buffer))
    }

    /// Takes the content of a frame, once it has arrived: the length as a little-endian `u32`, then the content.
    pub(super) fn take_frame(&mut self) -> Option<Vec<u8>> {
        let (length, content) = self.kept.split_first_chunk()?;
        let is_whole = content.len() == u32::from_le_bytes(*length) as usize;
        is_whole.then(|| std::mem::take(&mut self.kept).split_off(size_of::<u32>()))
    }

    /// Stores what was written since the last call.
    pub(super) fn store(&mut self, store: &Store) -> Result<ValueName, EngineError> {
        let (bytes, cut_bytes) = (std::mem::take(&mut self.kept), std::mem::take(&mut self.cut));
        let object = KeptStream { bytes, cut_bytes }.into_object();
        let put = store.put_bytes(&object).map_err(|error| EngineError::Store(error.into()))?;
        Ok(ValueName(put))
    }
}
