//! Logs of recent builds, for `mesh dashboard`: when and where each step ran.
//!
//! Each build has one file in `MESH_HOME/timelines`, with one [`Line`] of JSON after the other. The build appends to it
//! and locks it, so that a long build needs no memory for its log, and a reader can follow it. Nothing depends on these
//! files: a build ignores errors, and a reader skips the lines that it does not understand.

mod reader;
mod redaction;
#[cfg(test)]
mod tests;
mod writer;

use std::fs;
use std::path::{Path, PathBuf};

use mesh_protocol::name::ThunkName;
use serde::{Deserialize, Serialize};

pub(crate) use self::reader::{Timeline, recent};
pub(crate) use self::redaction::Redaction;
pub(crate) use self::writer::StepLog;

const DIRECTORY: &str = "timelines";

/// Maximum number of logs, and their total size before a new one begins. The oldest are removed.
const LOGS_MAX: usize = 50;
const ALL_LOGS_BYTES: u64 = 64 << 20;

/// Maximum number of steps in a log. Further ones are only counted.
const STEPS_MAX: u32 = 100_000;

/// Maximum size of a log that is read.
const LOG_BYTES: u64 = 128 << 20;

/// One line of a log.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line {
    /// The first line.
    Start(Start),
    /// Id or name of another member. The first such line is machine 1, and this machine is 0.
    Machine(String),
    /// Steps are numbered from 0, in the order of their ends.
    Step(Step),
    Cause(Cause),
    /// The last line, unless the build was killed.
    End(End),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    command: String,
    directory: String,
    /// Milliseconds since 1970.
    at_ms: u64,
}

/// One run. Times are in microseconds since the start of the build.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    text: String,
    begin: u64,
    end: u64,
    machine: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    /// Earlier step whose output it reads, and which ends the longest chain of such steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<u32>,
    /// Reason why a command is not remembered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) doubt: Option<String>,
}

/// The thunk of a step, and the one that made its file in the build before. A step without this line had none.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Cause {
    step: u32,
    pub(crate) thunk: ThunkName,
    pub(crate) previous: ThunkName,
}

/// Totals of a build.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct End {
    elapsed_ms: u64,
    /// Exit status; `None` after a signal.
    code: Option<u8>,
    /// Number of runs, and of those on other members.
    run: u64,
    elsewhere: u64,
    reused: u64,
    local: u64,
    /// Hints, and reasons for local calls.
    notes: Vec<String>,
}

/// Returns the logs of a home, the newest first.
fn files(home: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(home.join(DIRECTORY)).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort_unstable_by(|a, b| b.cmp(a));
    paths
}
