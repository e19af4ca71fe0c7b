//! Events of a trace, read one at a time: runs are stored, others only counted.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::RecordedBuild;
use crate::limits::TRACE_RUNS_MAX;

/// 30 years in microseconds. Longer times are mistakes.
const US_MAX: u64 = 1_000_000_000_000_000;

/// Number of the machine that recorded the trace.
pub(super) const HERE: u64 = 1;

/// Number of the first characters of a thunk's name that identify its waits and leases.
const ID_CHARS: usize = 17;

/// Contents of all events.
#[derive(Default)]
pub(super) struct TraceEvents {
    /// Runs, by start.
    pub(super) runs: Vec<RunEvent>,
    /// Runs without a result.
    pub(super) lost: Vec<RunEvent>,
    /// Leases by machine and thunk.
    leases: BTreeMap<(u64, String), LeaseTimes>,
    /// First time at which each thunk was ready.
    ready: BTreeMap<String, u64>,
    /// First time at which any thunk was ready.
    pub(super) origin: u64,
    /// Facts about the build that the events contain.
    pub(super) recorded: RecordedBuild,
}

/// Phases of a lease, in microseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct LeaseTimes {
    pub(super) granted: u64,
    pub(super) arrived: u64,
    pub(super) fetched: u64,
    pub(super) ended: u64,
    pub(super) settled: u64,
}

/// Run of a thunk. Times are in microseconds.
pub(super) struct RunEvent {
    pub(super) machine: u64,
    pub(super) name: String,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) run_us: u64,
    pub(super) args: Args,
}

#[derive(Deserialize)]
struct TraceEvent {
    #[serde(default)]
    name: String,
    #[serde(default)]
    cat: String,
    #[serde(default)]
    ph: String,
    #[serde(default)]
    ts: u64,
    #[serde(default)]
    dur: u64,
    #[serde(default)]
    args: Args,
    pid: Option<u64>,
    id2: Option<LocalId>,
}

#[derive(Deserialize)]
struct LocalId {
    #[serde(default)]
    local: String,
}

/// Arguments of a run. Those of other events are ignored.
#[derive(Deserialize, Default)]
pub(super) struct Args {
    #[serde(default)]
    thunk: String,
    #[serde(default)]
    pub(super) cores: u32,
    #[serde(default)]
    pub(super) inputs: Vec<u32>,
    #[serde(default)]
    pub(super) outputs: Vec<u32>,
    #[serde(default)]
    pub(super) succeeded: bool,
    #[serde(default)]
    pub(super) remembered: bool,
    run_us: Option<u64>,
    pub(super) cpu_us: Option<u64>,
    #[serde(default)]
    pub(super) memory_bytes: u64,
}

/// First moment at which a thunk was ready, and the end of the last run, in microseconds.
struct Extent {
    first: u64,
    last: u64,
}

impl RunEvent {
    fn id(&self) -> String {
        self.args.thunk.chars().take(ID_CHARS).collect()
    }
}

impl TraceEvents {
    /// Returns the lease under which a run was executed.
    pub(super) fn lease(&self, run: &RunEvent) -> Option<LeaseTimes> {
        self.leases.get(&(run.machine, run.id())).copied()
    }

    /// Returns the time at which the thunk of a run was ready.
    pub(super) fn ready(&self, run: &RunEvent) -> Option<u64> {
        self.ready.get(&run.id()).copied()
    }

    fn add(&mut self, event: TraceEvent, extent: &mut Extent) -> Result<(), String> {
        let TraceEvent { name, cat, ph, ts, dur, args, pid, id2 } = event;
        let (machine, id) = (
            pid.unwrap_or(HERE),
            id2.map(|id| id.local.chars().take(ID_CHARS).collect::<String>()),
        );
        let run_us = args.run_us.unwrap_or(0);
        if [ts, dur, run_us, args.cpu_us.unwrap_or(0)].into_iter().any(|us| us > US_MAX) {
            return Err(format!("{name:?}: longer than 30 years"));
        }
        if [self.runs.len() + self.lost.len(), self.leases.len(), self.ready.len()]
            .iter()
            .any(|it| *it > TRACE_RUNS_MAX)
        {
            return Err(format!("more than {TRACE_RUNS_MAX} runs"));
        }
        match cat.as_str() {
            "queue" if ph == "b" => {
                extent.first = extent.first.min(ts);
                let ready = self.ready.entry(id.unwrap_or_default()).or_insert(ts);
                *ready = ts.min(*ready);
            }
            "lease" => {
                let times = self.leases.entry((machine, id.unwrap_or_default())).or_default();
                match (name.as_str(), ph.as_str()) {
                    ("lease", "b") => times.granted = ts,
                    ("fetch", "b") => times.arrived = ts,
                    ("fetch", "e") => times.fetched = ts,
                    ("return", "b") => times.ended = ts,
                    ("lease", "e") => times.settled = ts,
                    _ => {}
                }
            }
            "memo" => self.recorded.reused += 1,
            "local" => self.recorded.local += 1,
            "elsewhere" => self.recorded.elsewhere += 1,
            "run" => {
                let run = RunEvent { machine, name, start: ts, end: ts + dur, run_us, args };
                if run.args.run_us.is_none() {
                    self.recorded.aborted += 1;
                    self.lost.push(run);
                    return Ok(());
                }
                extent.first = extent.first.min(ts);
                extent.last = extent.last.max(ts + dur);
                self.runs.push(run);
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(mut self, extent: &Extent) -> Result<Self, String> {
        let RecordedBuild { reused, elsewhere, .. } = self.recorded;
        if self.runs.is_empty() {
            return Err(format!(
                "no run on the machine that recorded the trace ({reused} reused, {elsewhere} \
                 elsewhere); record a build from scratch, with --local"
            ));
        }
        self.runs.sort_by_key(|run| run.start);
        self.origin = extent.first;
        // The build ends when its last outputs have arrived.
        let last = self.leases.values().map(|times| times.settled).fold(extent.last, u64::max);
        let beside = |run: &RunEvent| (run.end - run.start).saturating_sub(run.run_us);
        let mut starts: Vec<u64> = self.runs.iter().map(beside).collect();
        starts.sort_unstable();
        let count = |is: fn(&RunEvent) -> bool| self.runs.iter().filter(|run| is(run)).count();
        let ends = |run: &RunEvent| run.end;
        let first = self.runs.iter().map(ends).min().unwrap_or(0);
        let between = extent.last.saturating_sub(first) as f64;
        let shortest = self.runs.iter().map(|run| run.run_us).min().unwrap_or(0);
        self.recorded = RecordedBuild {
            spacing_s: between / 1e6 / (self.runs.len() - 1).max(1) as f64,
            shortest_s: shortest as f64 / 1e6,
            runs: self.runs.len() as u64,
            makespan_s: (last - extent.first) as f64 / 1e6,
            start_s: starts[starts.len() / 2] as f64 / 1e6,
            failed: count(|run| !run.args.succeeded) as u64,
            wide: count(|run| run.args.cores > 1) as u64,
            ..self.recorded
        };
        Ok(self)
    }
}

/// Reads event by event. A list of all events would need a hundred times the size of a file with
/// many small ones.
impl<'de> Deserialize<'de> for TraceEvents {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Collect)
    }
}

struct Collect;

impl<'de> Visitor<'de> for Collect {
    type Value = TraceEvents;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of trace events")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut all: A) -> Result<TraceEvents, A::Error> {
        let (mut events, mut extent) =
            (TraceEvents::default(), Extent { first: u64::MAX, last: 0 });
        while let Some(event) = all.next_element::<TraceEvent>()? {
            events.add(event, &mut extent).map_err(de::Error::custom)?;
        }
        events.finish(&extent).map_err(de::Error::custom)
    }
}
