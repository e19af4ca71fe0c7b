//! The end of a recorded command, with its output.

use std::io::{Read, Seek};
use std::process::ExitStatus;
use std::time::Duration;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_store::Store;
use rustix::process::Signal;
use tempfile::SpooledTempFile;

use crate::child::{code_of, signal_of};
use crate::{BuildError, Footprint, SectionInputs};

/// Maximum size of output that is kept in memory.
const MEMORY_BYTES: usize = 64 << 10;

/// End of a recorded command.
#[derive(Debug, Default)]
pub struct RecordedEnd {
    /// Exit status, as a shell reports it.
    pub code: u8,
    /// Signal that ended it.
    pub signal: Option<i32>,
    /// True if mesh ended it at its time limit.
    pub is_timed_out: bool,
    /// True if an earlier result was repeated.
    pub is_reused: bool,
    /// True if a system call may have failed only because it was watched.
    pub is_disturbed: bool,
    /// Number of times that it asked this machine for files, if it ran on another one.
    pub queries: u32,
    /// Time for which it ran there, as that member reports it.
    pub remote_time: Duration,
    /// Wall time and CPU time of its run, with its children, here or on another member. A repeated result has those of
    /// the run that made it, or zero if they are unknown. Memory is not measured.
    pub usage: Usage,
    /// Reason why the result will not be repeated.
    pub doubt: Option<String>,
    /// Sentence that says why no result of the team applied, or why this one is not shared.
    pub unshared: Option<String>,
    /// Standard output and standard error, from their beginning, if the command is one of many and they are not
    /// printed yet.
    pub output: Option<[SpooledTempFile; 2]>,
    /// Paths that it used, if all are known.
    pub footprint: Option<Footprint>,
    /// Inputs of a test; empty if there is a doubt.
    pub inputs: SectionInputs,
}

impl RecordedEnd {
    /// Describes how the command ended.
    pub fn status(&self) -> String {
        match self.signal {
            _ if self.is_timed_out => "timed out".to_owned(),
            Some(signal) => format!("ended by signal {signal}"),
            None => format!("exit status {}", self.code),
        }
    }

    pub(crate) fn of(status: ExitStatus) -> Self {
        let signal = signal_of(status).map(Signal::as_raw);
        Self { code: code_of(status), signal, ..Self::default() }
    }
}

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
