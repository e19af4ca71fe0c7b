//! The end of a recorded command, with its output.

use std::process::ExitStatus;
use std::time::Duration;

use mesh_protocol::thunk::Usage;
use rustix::process::Signal;
use tempfile::SpooledTempFile;

use super::inputs::Inputs;
use crate::model::action::ActionEnd;
use crate::model::footprint::Footprint;
use crate::model::uncacheable::Uncacheable;
use crate::model::unshared::Unshared;
use crate::os::child::{code_of, signal_of};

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
    pub uncacheable: Option<Uncacheable>,
    /// Reason why no result of the team applied, or why this one is not shared.
    pub not_shared: Option<Unshared>,
    /// Standard output and standard error, from their beginning, if the command is one of many and they are not
    /// printed yet.
    pub output: Option<[SpooledTempFile; 2]>,
    /// Paths that it used, if all are known.
    pub footprint: Option<Footprint>,
    /// Inputs of each section of a test, or the reason why they are not known. Empty if the whole run is uncacheable.
    pub sections: Vec<Result<Inputs, Uncacheable>>,
    /// Its outputs, if it is an action.
    pub action: Option<ActionEnd>,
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

impl From<ActionEnd> for RecordedEnd {
    fn from(end: ActionEnd) -> Self {
        let ActionEnd { code, is_timed_out, usage, .. } = end;
        Self { code, is_timed_out, usage, action: Some(end), ..Self::default() }
    }
}
