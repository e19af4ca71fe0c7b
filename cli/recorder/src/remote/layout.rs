//! The files and variables that the recorder has in a sandbox.

use std::ffi::OsString;

use mesh_protocol::codec::{Format, Message};
use mesh_protocol::disclosure::Environment;
use mesh_protocol::thunk::Thunk;
use serde::{Deserialize, Serialize};

/// Directory of mesh in the sandbox.
pub(super) const OWN: &str = "/.mesh";

/// Directory of the recorder and its libraries.
pub(super) const PROGRAM: &str = "/.mesh/program";

/// Name of the program in the sandbox, by which it knows its task.
pub(super) const NAME: &str = "mesh-recorder";

/// File with the command.
pub(super) const SETTINGS: &str = "/.mesh/settings";

/// File with the standard input of the command, if it has a block.
pub(super) const BLOCK: &str = "/.mesh/block";

/// Directories with the predictions for this command, and for all. Each has a [`VIEW`], and contents by their digests.
pub(super) const OBJECTS: [&str; 2] = ["/.mesh/own", "/.mesh/common"];

/// Variable of the recorder that tells the thunks of equal commands apart. The command does not get it.
pub(super) const OCCURRENCE: &str = "MESH_OCCURRENCE";

/// Variable of the recorder that asks for the probe of Python.
pub(super) const PROBED: &str = "MESH_PROBED";

/// Variable of the recorder that shows an [action](super::action).
pub(super) const ACTION: &str = "MESH_ACTION";

/// Name of a view.
pub(super) const VIEW: &str = "view";

/// Directory of the report and of changed files.
pub(super) const RESULT: &str = "/.mesh/result";

/// Tag of [`RESULT`], the only output.
pub const REPORT_TAG: &str = "result";

/// Name of the report.
pub(super) const REPORT: &str = "report";

/// File with the [`Requester`](super::requester::Requester).
pub(super) const REQUESTER: &str = "/.mesh/requester";

/// The command, and what it inherits on the requester's machine.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) words: Vec<OsString>,
    /// Written empty, because workers store this file. The requester has the variables.
    pub(super) environment: Environment,
    /// User and group.
    pub(super) user: (u32, u32),
    pub(super) umask: u32,
    pub(super) compares_times: bool,
    pub(super) is_test: bool,
    /// Standard error goes to standard output.
    pub(super) is_joined: bool,
    /// It has a standard input there, which it must not read here.
    pub(super) has_input: bool,
    /// A random number if no memo may know the thunk.
    pub(super) nonce: Option<u64>,
}

impl Message for Settings {
    const FORMAT: Format = Format { magic: *b"\x89MRUN\0\0\x01", bytes_max: 64 << 20 };
}

/// Returns the words of a thunk's command, without those that only concern the recorder.
pub fn command_of(thunk: &Thunk) -> &[String] {
    let words = &thunk.spec().function.arguments[..];
    let recorder = format!("{PROGRAM}/{NAME}");
    &words[words.iter().position(|word| *word == recorder).map_or(0, |at| at + 1)..]
}

/// Returns the [`occurrence`](crate::RecordOptions::occurrence) of a thunk's command.
pub fn occurrence_of(thunk: &Thunk) -> u64 {
    thunk.spec().function.environment.get(OCCURRENCE).and_then(|it| it.parse().ok()).unwrap_or(0)
}
