//! `--report FILE`: the totals of a session as JSON.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use mesh_node::control::PeerStatus;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use serde::Serialize;

use super::sent::Sent;
use crate::error::CliError;
use crate::journal::elapsed::Parts;
use crate::journal::idle::IdleCause;
use crate::journal::summary::{Counts, LocalCall, Retry, Summary, Unit, WatchedCall};
use crate::node::node_status;
use crate::output::directory_of;
use crate::{exit, output};

/// Report of one session. docs/reference/report.md describes the keys.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    /// Name of its timeline.
    id: Option<String>,
    /// Number of its steps. Two of these three are zero.
    thunks: u64,
    commands: u64,
    tests: u64,
    executed: u64,
    elsewhere: u64,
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
    /// Number and time of the runs whose results did not count.
    abandoned: u64,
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
    /// Time that this machine alone would have needed, and that less the elapsed time.
    alone_ms: u64,
    saved_ms: i64,
    saved_is_lower_bound: bool,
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
    /// Number of the probes among them.
    probes: u64,
    wall_ms: u64,
    /// Its parts.
    time_ms: Parts<u64>,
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

/// Figures of the supervisor of a build.
#[derive(Default)]
pub(crate) struct BuildFacts {
    pub(crate) infer: Duration,
    /// Sizes of the inputs and of the outputs.
    pub(crate) bytes: (u64, u64),
    pub(crate) ahead: Ahead,
    pub(crate) idle: Option<IdleCause>,
}

/// The node's figures for each peer; none if no node answers.
#[derive(Default)]
pub(super) struct Traffic(Vec<PeerStatus>);

impl Traffic {
    pub(super) fn now() -> Self {
        Self(node_status().ok().flatten().map_or_else(Vec::new, |status| status.peers))
    }

    /// Returns the members that ran steps of a session, with the bytes transferred since these figures.
    pub(super) fn peers(&self, summary: &Summary) -> Vec<Peer> {
        if summary.shares.is_empty() {
            return Vec::new();
        }
        let after = &Self::now().0;
        let traffic = |status: &[PeerStatus], at: PeerId| {
            let known = status.iter().find(|known| known.peer == Some(at));
            known.map_or((0, 0), |known| (known.sent_bytes, known.received_bytes))
        };
        let shares = summary.shares.iter().map(|(at, share)| {
            let known = after.iter().chain(&self.0).find(|known| at.is_some() && known.peer == *at);
            let (then, now) =
                at.map_or_else(Default::default, |at| (traffic(&self.0, at), traffic(after, at)));
            Peer {
                peer: at.map(|at| at.to_string()),
                name: known.and_then(|known| known.name.clone()),
                executed: share.executed,
                busy_ms: share.busy.ms(),
                bytes_in: now.0.saturating_sub(then.0),
                bytes_out: now.1.saturating_sub(then.1),
            }
        });
        shares.collect()
    }
}

impl Report {
    pub(super) fn new(
        summary: &Summary,
        id: Option<String>,
        peers: Vec<Peer>,
        sent: Vec<Sent>,
        build: BuildFacts,
    ) -> Self {
        let BuildFacts { infer, bytes: (bytes_in, bytes_out), ahead, idle } = build;
        let Counts { run, elsewhere, reused, failed } = summary.steps();
        let all_of = |unit| if summary.unit == unit { run + reused } else { 0 };
        Self {
            id,
            thunks: summary.thunks,
            commands: all_of(Unit::Commands),
            tests: all_of(Unit::Tests),
            executed: run,
            elsewhere,
            reused,
            failed,
            abandoned: summary.abandoned,
            time_ms: summary.parts.in_ms(),
            alone_ms: summary.alone.time.ms(),
            saved_is_lower_bound: summary.alone.is_lower_bound,
            probes: summary.probes,
            learned: summary.learned.iter().map(Origin::new).collect(),
            retried: summary.retried,
            retries: summary.retries.clone(),
            speculated: summary.speculated,
            checked: summary.checked,
            wasted_ms: summary.wasted.ms(),
            ahead,
            peers,
            machines: summary.machines(),
            parallelism: (summary.parallelism() * 100.0).round() / 100.0,
            work_ms: summary.work.ms(),
            saved_ms: summary.saved_ms(),
            idle: idle.map(|it| Idle { cause: it.word(), hint: it.to_string() }),
            sent,
            path_bound: summary.path_bound.clone(),
            watched: summary.watched,
            watched_reused: summary.watched_reused,
            watched_calls: summary.watched_calls.clone(),
            local_count: summary.local,
            local: summary.calls.clone(),
            wall_ms: Span::from(summary.elapsed).ms(),
            cpu_ms: summary.cpu_time.ms(),
            infer_ms: Span::from(infer).ms(),
            bytes_in,
            bytes_out,
            memory_peak_bytes: mesh_watch::process::state::memory_peak_bytes(),
            own_cpu_ms: Span::from(mesh_watch::process::state::own_cpu_time()).ms(),
        }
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
    output::file::write(path, |file| writeln!(file, "{json}"))
}

/// Checks that a report and a trace can be written before the work starts, because it may take hours.
pub(crate) fn check_destinations(paths: [Option<&Path>; 2]) -> Result<(), CliError> {
    if let [Some(report), Some(trace)] = paths
        && report == trace
        && report != "-"
        && report.metadata().map_or(true, |it| it.is_file())
    {
        return Err(CliError::new(exit::USAGE, "--report and --trace name the same file"));
    }
    for path in paths.into_iter().flatten() {
        let directory = directory_of(path);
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
