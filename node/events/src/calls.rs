//! Parts of the events of calls and commands.

use mesh_protocol::sched::offload::WorkId;
use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;
use serde::{Deserialize, Serialize};

/// Reason why a call of a build runs as if mesh were absent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LocalCause {
    /// It only tests the tool or the system, and is done sooner here.
    Probe,
    /// No model covers its options or its files.
    #[default]
    Unmodelled,
    /// No model covers its compiler.
    UnknownCompiler,
    /// The tool would behave differently outside of its caller's process.
    Caller,
    /// It was recorded, and its result cannot be repeated.
    Uncacheable,
    /// Its thunk has failed.
    SandboxFailed,
    /// mesh could not intercept it, or could not deliver its result.
    Error,
}

/// Reason why an offered command has come back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReturnCause {
    /// This machine has asked for it, or its parts follow.
    Withdrawn,
    /// It uses the network.
    Network,
    /// It cannot be sent, or its result does not hold here.
    Refused,
    /// No member has run it to its end.
    NoResult,
}

/// End of a command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CommandEnd {
    /// Its number; none if a submitted job has run it.
    pub id: Option<WorkId>,
    /// Its words.
    pub argv: Vec<String>,
    /// Exit status, as a shell reports it.
    pub code: u8,
    /// True if an earlier result was repeated.
    pub is_reused: bool,
    /// True if a system call may have failed only because it was watched.
    pub is_disturbed: bool,
    /// Name of the other member that ran it.
    pub member: Option<String>,
    /// Time since it got its place.
    pub time: Span,
    /// Usage of the run that made its result.
    pub usage: Usage,
    /// Explanation why the result will not be repeated.
    pub uncacheable: Option<String>,
}
