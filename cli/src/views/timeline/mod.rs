//! Logs of recent builds, for `mesh explain`, `mesh top` and `mesh dashboard`: when and where each step ran.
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
use mesh_protocol::time::Span;
use serde::{Deserialize, Serialize};

pub(crate) use self::reader::{Build, Timeline, recent};
pub(crate) use self::redaction::Redaction;
pub(super) use self::writer::TimelineWriter;
use crate::journal::elapsed::Parts;
use crate::journal::summary::{Counts, Summary};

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
    /// A run whose result did not count.
    Abandoned(Step),
    /// Description of a step whose result came from the cache.
    Cached(String),
    /// The counts of a build that runs.
    Progress(Totals),
    /// Names of some steps that run in the process of the build.
    Here(Vec<String>),
    /// The last line, unless the build was killed. Further single calls may follow.
    End(End),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) command: String,
    pub(crate) directory: String,
    /// Milliseconds since 1970.
    pub(crate) at_ms: u64,
}

/// One run. Times are in microseconds since the start of the build.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) text: String,
    begin: u64,
    end: u64,
    machine: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Earlier step whose output it reads, and which ends the longest chain of such steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<u32>,
    /// Reason why a command is not remembered.
    #[serde(default, rename = "doubt", skip_serializing_if = "Option::is_none")]
    pub(crate) uncacheable: Option<String>,
}

/// The thunk of a step, and the one that made its file in the build before. A step without this line had none.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Cause {
    step: u32,
    pub(crate) thunk: ThunkName,
    pub(crate) previous: ThunkName,
}

/// The figures of a session that the dashboard, `mesh top` and its trace have.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    pub(crate) elapsed_ms: u64,
    /// Number of steps that ran, and of those on other members.
    pub(crate) run: u64,
    pub(crate) elsewhere: u64,
    pub(crate) reused: u64,
    pub(crate) failed: u64,
    local: u64,
    watched: u64,
    abandoned: u64,
    /// `None` until the session has ended.
    pub(crate) saved_ms: Option<i64>,
    pub(crate) saved_is_lower_bound: bool,
    work_ms: u64,
    pub(crate) time_ms: Parts<u64>,
}

impl Totals {
    pub(super) fn of(summary: &Summary) -> Self {
        let Counts { run, elsewhere, reused, failed } = summary.steps();
        Self {
            elapsed_ms: Span::from(summary.elapsed).ms(),
            run: run + summary.failed_runs,
            elsewhere,
            reused,
            failed,
            local: summary.local,
            watched: summary.watched,
            abandoned: summary.abandoned,
            saved_ms: Some(summary.saved_ms()),
            saved_is_lower_bound: summary.alone.is_lower_bound,
            work_ms: summary.work.ms(),
            time_ms: summary.parts.in_ms(),
        }
    }

    /// Adds the totals of later calls.
    fn and(self, next: Self) -> Self {
        Self {
            elapsed_ms: self.elapsed_ms + next.elapsed_ms,
            run: self.run + next.run,
            elsewhere: self.elsewhere + next.elsewhere,
            reused: self.reused + next.reused,
            failed: self.failed + next.failed,
            local: self.local + next.local,
            watched: self.watched + next.watched,
            abandoned: self.abandoned + next.abandoned,
            saved_ms: next.saved_ms.map(|saved| saved + self.saved_ms.unwrap_or(0)),
            saved_is_lower_bound: self.saved_is_lower_bound || next.saved_is_lower_bound,
            work_ms: self.work_ms + next.work_ms,
            time_ms: self.time_ms + next.time_ms,
        }
    }
}

/// End of a build.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct End {
    /// Exit status; `None` after a signal.
    code: Option<u8>,
    #[serde(flatten)]
    totals: Totals,
    /// The summary for people, and hints.
    pub(crate) notes: Vec<String>,
}

/// Returns the logs of a home, the newest first.
fn files(home: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(home.join(DIRECTORY)).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort_unstable_by(|a, b| b.cmp(a));
    paths
}
