//! `--report FILE`: the counts of a build as JSON.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use mesh_protocol::peer::PeerId;
use serde::Serialize;

use super::Summary;
use super::idle::IdleCause;
use super::sent::Sent;
use super::summary::{LocalCall, Retry, WatchedCall};
use crate::commands::output_file;
use crate::error::CliError;
use crate::exit;

/// Report of one build. docs/reference/cli.md describes the keys.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    /// Sum of `executed`, `reused` and `failed`.
    thunks: u64,
    executed: u64,
    reused: u64,
    failed: u64,
    /// Reused results that another member knew and this machine did not.
    learned: Vec<Origin>,
    /// Runs that failed because of a machine and were repeated. `retries` has the first reasons.
    retried: u64,
    retries: Vec<Retry>,
    /// Second copies of late thunks.
    speculated: u64,
    /// Results of other members that were verified here.
    checked: u64,
    /// Run time of copies that were not needed.
    wasted_ms: u64,
    /// Calls that were answered early.
    ahead: Ahead,
    /// Runs by member; empty without a mesh.
    peers: Vec<Peer>,
    /// Number of machines that ran thunks.
    machines: usize,
    /// Mean number of thunks that ran at once.
    parallelism: f64,
    /// Run time of the thunks that succeeded.
    work_ms: u64,
    /// Lower bound of the time that this machine alone would have needed in addition.
    saved_ms: u64,
    /// Cause of idle slots, if there were many.
    idle: Option<Idle>,
    /// Files and variables that each other member received.
    sent: Vec<Sent>,
    /// Thunks that ran and whose results other copies of the project cannot use, by reason.
    path_bound: BTreeMap<String, u64>,
    /// Calls of watched tools, and those of them whose results were repeated.
    watched: u64,
    watched_reused: u64,
    /// The first watched calls.
    watched_calls: Vec<WatchedCall>,
    /// Number of local calls. `local` has the first of them.
    local_count: u64,
    local: Vec<LocalCall>,
    wall_ms: u64,
    /// User and system time of the thunks that ran.
    cpu_ms: u64,
    /// Time spent on planning.
    infer_ms: u64,
    /// Size of all inputs that thunks named.
    bytes_in: u64,
    /// Size of the outputs that were written.
    bytes_out: u64,
    /// Largest resident memory of this process, without the build's own.
    memory_peak_bytes: u64,
    /// User and system time of this process, without the build's own.
    own_cpu_ms: u64,
}

/// Calls that were answered before their tools had run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Ahead {
    /// Whether one of them failed, so that the build was rolled back and ran again in eager mode.
    pub(crate) taken_back: bool,
    /// Reason why later calls had to wait for their tools.
    pub(crate) ended_because: Option<String>,
}

/// Cause of idle slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Idle {
    cause: &'static str,
    /// Text for people.
    hint: String,
}

/// Results that a member had computed before the build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Origin {
    /// Id of the member; null if unknown.
    peer: Option<String>,
    count: u64,
}

impl Origin {
    fn new((peer, count): (&Option<PeerId>, &u64)) -> Self {
        Self { peer: peer.map(|peer| peer.to_string()), count: *count }
    }
}

/// Runs of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Peer {
    /// Id of the member; null for the node of this machine.
    pub(crate) peer: Option<String>,
    /// Name of the member.
    pub(crate) name: Option<String>,
    pub(crate) executed: u64,
    /// Total run time.
    pub(crate) busy_ms: u64,
    /// Size of the objects that this machine sent to the member during the build.
    pub(crate) bytes_in: u64,
    /// Size of the objects that this machine received from the member during the build.
    pub(crate) bytes_out: u64,
}

impl Report {
    pub(crate) fn new(
        summary: &Summary,
        peers: Vec<Peer>,
        infer: Duration,
        (bytes_in, bytes_out): (u64, u64),
        ahead: Ahead,
    ) -> Self {
        let gain = summary.gain();
        Self {
            thunks: summary.thunks,
            executed: summary.executed,
            reused: summary.reused,
            failed: summary.failed,
            learned: summary.learned.iter().map(Origin::new).collect(),
            retried: summary.retried,
            retries: summary.retries.clone(),
            speculated: summary.speculated,
            checked: summary.checked,
            wasted_ms: summary.wasted.ms(),
            ahead,
            peers,
            machines: gain.machines,
            parallelism: (gain.parallelism * 100.0).round() / 100.0,
            work_ms: summary.activity.work.ms(),
            saved_ms: gain.saved.ms(),
            idle: None,
            sent: Vec::new(),
            path_bound: summary.path_bound.clone(),
            watched: summary.watched,
            watched_reused: summary.watched_reused,
            watched_calls: summary.watched_calls.clone(),
            local_count: summary.local,
            local: summary.calls.clone(),
            wall_ms: milliseconds(summary.elapsed),
            cpu_ms: summary.cpu_time.ms(),
            infer_ms: milliseconds(infer),
            bytes_in,
            bytes_out,
            memory_peak_bytes: mesh_watch::process::state::memory_peak_bytes(),
            own_cpu_ms: milliseconds(mesh_watch::process::state::own_cpu_time()),
        }
    }

    /// Adds the lists of what other members received.
    pub(crate) fn with_sent(self, sent: Vec<Sent>) -> Self {
        Self { sent, ..self }
    }

    /// Adds the cause of idle slots.
    pub(crate) fn with_idle(self, cause: Option<&IdleCause>) -> Self {
        Self { idle: cause.map(|it| Idle { cause: it.word(), hint: it.to_string() }), ..self }
    }

    /// Writes the report as one line of JSON; `-` is standard output.
    pub(crate) fn write(&self, path: &Path) -> Result<(), CliError> {
        write_json(path, self)
    }
}

/// Writes one line of JSON to a file; `-` is standard output.
pub(super) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), CliError> {
    let json =
        serde_json::to_string(value).map_err(|error| CliError::new(exit::INTERNAL, error))?;
    output_file::write(path, |file| writeln!(file, "{json}"))
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Checks that a report and a trace can be written before the work starts, because it may take hours.
pub(crate) fn check_destinations(paths: [Option<&Path>; 2]) -> Result<(), CliError> {
    for path in paths.into_iter().flatten() {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = parent.unwrap_or(Path::new("."));
        let found = std::fs::metadata(directory).map_err(CliError::io(directory))?;
        if !found.is_dir() || path.is_dir() {
            let text = format!("cannot write to {}", path.display());
            return Err(
                CliError::new(exit::USAGE, text).hint("name a file in an existing directory")
            );
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
