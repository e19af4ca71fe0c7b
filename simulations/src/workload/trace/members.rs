//! The other machines of a recording, and the line to them, as its runs and leases show them.
//!
//! Nothing here uses the duration of the whole build, so a replay can be compared with it.

use std::collections::BTreeMap;

use mesh_protocol::limits::LINE_SAMPLE_BYTES;

use super::events::{HERE, LeaseTimes, RunEvent, TraceEvents};

/// Wait of a machine's first thunk, in microseconds, beyond which the machine has joined late. A member
/// that is there answers an offer sooner.
const LATE_US: u64 = 1_000_000;

/// Machines of a recording.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RecordedMesh {
    /// True if the machine that recorded the build has executed any run.
    pub runs_here: bool,
    /// The other machines, in the order of their numbers.
    pub members: Vec<RecordedMember>,
    /// Seconds that a lease or a receipt travelled.
    pub latency_s: Option<f64>,
    /// Bytes per second at which sources left the recording machine, if any were large enough to show it.
    pub upload: Option<f64>,
    /// The same for the outputs that reached it.
    pub download: Option<f64>,
}

/// Machine that executed runs for the recording one.
#[derive(Clone, PartialEq, Debug)]
pub struct RecordedMember {
    /// Largest number of runs that it executed at once.
    pub cores: u32,
    /// Its speed, relative to that of the recording machine.
    pub speed: f64,
    /// Seconds since the first thunk was ready at which it was lost, and at which it was back.
    pub outages: Vec<(f64, Option<f64>)>,
}

/// Bytes that crossed the line for a run.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    /// Sources that no earlier run on another machine has read.
    pub(super) sent: u64,
    pub(super) returned: u64,
}

impl RecordedMesh {
    /// Examines the events. `traffic` has an entry for each run.
    pub(super) fn new(
        events: &TraceEvents,
        traffic: &[Traffic],
        speed_of: impl Fn(u64) -> f64,
    ) -> Self {
        let mut machines: BTreeMap<u64, (Vec<&RunEvent>, Vec<&RunEvent>)> = BTreeMap::new();
        events.runs.iter().for_each(|run| machines.entry(run.machine).or_default().0.push(run));
        events.lost.iter().for_each(|run| machines.entry(run.machine).or_default().1.push(run));
        let runs_here = machines.remove(&HERE).is_some_and(|(runs, _)| !runs.is_empty());
        let members = machines.iter().map(|(machine, (runs, lost))| RecordedMember {
            cores: most_at_once(runs).max(most_at_once(lost)).max(1),
            speed: speed_of(*machine),
            outages: outages(events, runs, lost),
        });
        let leases = events
            .runs
            .iter()
            .zip(traffic)
            .filter_map(|(run, bytes)| Some((events.lease(run)?, *bytes)));
        let leases: Vec<(LeaseTimes, Traffic)> = leases.collect();
        let on_the_way = |it: &LeaseTimes| {
            it.arrived.saturating_sub(it.granted) + it.settled.saturating_sub(it.ended)
        };
        let mut trips = Vec::from_iter(leases.iter().map(|(times, _)| on_the_way(times)));
        trips.sort_unstable();
        // The longer ones have waited behind transfers, which the simulation adds itself.
        let trip = trips.get(trips.len() / 10).copied();
        let one_way = trip.unwrap_or(0) / 2;
        Self {
            runs_here,
            members: members.collect(),
            latency_s: trip.map(|us| us as f64 / 2e6),
            upload: rate(
                leases.iter().map(|(it, bytes)| (it.arrived + 2 * one_way, it.fetched, bytes.sent)),
            ),
            download: rate(
                leases.iter().map(|(it, bytes)| (it.ended + one_way, it.settled, bytes.returned)),
            ),
        }
    }
}

fn most_at_once(runs: &[&RunEvent]) -> u32 {
    // An end sorts before a start at the same time.
    let mut edges = Vec::from_iter(runs.iter().flat_map(|run| [(run.start, 1_i32), (run.end, -1)]));
    edges.sort_unstable();
    let counts = edges.iter().scan(0, |count, (_, step)| {
        *count += step;
        Some(*count)
    });
    counts.max().map_or(0, i32::unsigned_abs)
}

/// Returns the times at which a machine was absent: before a late first lease, and from the loss of a lease
/// that no other run has survived until the next lease. `runs` is sorted by start.
fn outages(
    events: &TraceEvents,
    runs: &[&RunEvent],
    lost: &[&RunEvent],
) -> Vec<(f64, Option<f64>)> {
    let granted = |run: &RunEvent| events.lease(run).map_or(run.start, |times| times.granted);
    let mut outages: Vec<(u64, Option<u64>)> = Vec::new();
    let first = runs
        .iter()
        .chain(lost)
        .min_by_key(|run| granted(run))
        .filter(|run| events.lease(run).is_some());
    if let Some(first) =
        first.filter(|run| events.ready(run).is_some_and(|ready| ready + LATE_US < granted(run)))
    {
        outages.push((events.origin, Some(granted(first))));
    }
    let mut losses = Vec::from_iter(lost.iter().map(|run| run.end));
    losses.sort_unstable();
    let (mut later, mut busy_until) = (runs.iter().peekable(), 0);
    for at in losses {
        while let Some(run) = later.next_if(|run| run.start < at) {
            busy_until = busy_until.max(run.end);
        }
        let is_absent = outages.last().is_some_and(|(_, back)| back.is_none_or(|back| at <= back));
        if busy_until <= at && !is_absent {
            outages.push((at, later.peek().map(|run| granted(run).max(at))));
        }
    }
    let seconds = |us: u64| us.saturating_sub(events.origin) as f64 / 1e6;
    outages.into_iter().map(|(gone, back)| (seconds(gone), back.map(seconds))).collect()
}

/// Returns the bytes of the large transfers over the time in which any of them was in progress.
fn rate(transfers: impl Iterator<Item = (u64, u64, u64)>) -> Option<f64> {
    let mut large = Vec::from_iter(transfers.filter(|(.., bytes)| *bytes >= LINE_SAMPLE_BYTES));
    large.sort_unstable();
    let (mut bytes, mut busy_us, mut until) = (0.0, 0, 0);
    for (from, to, size) in large {
        bytes += size as f64;
        busy_us += to.saturating_sub(from.max(until));
        until = until.max(to);
    }
    (busy_us > 0).then(|| bytes * 1e6 / busy_us as f64)
}
