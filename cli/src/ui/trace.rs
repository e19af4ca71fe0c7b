//! `--trace FILE`: times and places of all runs, for chrome://tracing, Perfetto and the simulator.
//!
//! The format is the JSON object variant of Chrome's Trace Event Format; `docs/reference/trace.md` has the schema.
//! Dependencies follow from the names: a thunk that reads an object depends on the one that wrote it. The
//! contents of trees are added at the end of the build, so that a reader can compute the size of each thunk's
//! inputs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_node::leasing::LeaseTimes;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::{InputMode, OutputObject, Source, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_recorder::RecordedEnd;
use mesh_sandbox::Outcome;
use mesh_store::Store;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::lease_times::{self, Clocks, Lease, LeaseTimings};
use super::report;
use crate::error::CliError;

/// Version of the schema.
const SCHEMA: &str = "mesh-trace/1";

/// Process number of this machine. Those of other machines follow.
const HERE: usize = 1;

/// Maximum number of objects before the contents of further trees, which are most of a file, are omitted.
const OBJECTS_MAX: usize = 200_000;

/// Maximum length of the name of a command. Its arguments have all words.
const NAME_CHARS: usize = 80;

/// Recording of one build, or of one series of watched commands.
#[derive(Debug)]
pub(crate) struct Trace {
    began: Instant,
    slots: u32,
    /// Time at which each thunk that has not started became ready.
    ready: HashMap<ThunkName, u64>,
    open: HashMap<ThunkName, OpenRun>,
    /// Other machines, in the order of their first results.
    peers: Vec<PeerId>,
    ended: Vec<CompletedRun>,
    objects: Objects,
    /// Numbers of the objects read or written by runs that are trees.
    trees: BTreeSet<usize>,
    /// Numbers of the objects directly in each tree.
    contents: BTreeMap<usize, Vec<usize>>,
    events: Vec<Event>,
    /// Other members that ran watched commands, by name, and the rows of each machine, this one first.
    members: Vec<String>,
    rows: BTreeMap<usize, Vec<u64>>,
}

#[derive(Debug)]
struct OpenRun {
    description: Arc<str>,
    ready: u64,
    since: u64,
    /// The member that ran the thunk, and the times of the lease. Reported just before the end of the run.
    away: Option<(PeerId, Option<LeaseTimes>)>,
    inputs: Vec<usize>,
    cores: u32,
}

/// A completed run. Times are in microseconds since the start of the build.
#[derive(Debug)]
struct CompletedRun {
    name: ThunkName,
    description: Arc<str>,
    pid: usize,
    ready: u64,
    /// Start, as known without the lease.
    begin: u64,
    end: u64,
    lease: Option<Lease>,
    args: Map<String, Value>,
}

/// Table that numbers names, because names would be most of the file otherwise.
#[derive(Debug, Default)]
struct Objects {
    numbers: BTreeMap<ValueName, usize>,
    names: Vec<ValueName>,
}

impl Objects {
    fn number(&mut self, name: ValueName) -> usize {
        *self.numbers.entry(name).or_insert_with(|| {
            self.names.push(name);
            self.names.len() - 1
        })
    }
}

/// An event of the format. Times are in microseconds since the start of the build.
#[derive(Debug, Serialize)]
struct Event {
    #[serde(serialize_with = "text")]
    name: Arc<str>,
    cat: &'static str,
    ph: &'static str,
    ts: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    dur: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id2: Option<LocalId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    s: Option<&'static str>,
    pid: usize,
    tid: usize,
    args: Value,
}

/// Id that connects events of one machine: the first 17 characters of a thunk's name. With a plain `id`,
/// viewers draw the events outside of all machines.
#[derive(Debug, Serialize)]
struct LocalId {
    local: String,
}

impl Event {
    fn new(pid: usize, cat: &'static str, name: Arc<str>, ph: &'static str, ts: u64) -> Self {
        Self { name, cat, ph, ts, dur: None, id2: None, s: None, pid, tid: 0, args: json!({}) }
    }
}

impl Trace {
    pub(crate) fn new(began: Instant, slots: u32) -> Self {
        Self {
            began,
            slots,
            ready: HashMap::new(),
            open: HashMap::new(),
            peers: Vec::new(),
            ended: Vec::new(),
            objects: Objects::default(),
            trees: BTreeSet::new(),
            contents: BTreeMap::new(),
            events: Vec::new(),
            members: Vec::new(),
            rows: BTreeMap::new(),
        }
    }

    /// Records that a thunk became ready, at the first call for its name.
    pub(super) fn ready(&mut self, now: Instant, name: ThunkName) {
        let now = self.micros(now);
        self.ready.entry(name).or_insert(now);
    }

    pub(super) fn started(
        &mut self,
        now: Instant,
        name: ThunkName,
        thunk: &Thunk,
        description: Arc<str>,
    ) {
        let since = self.micros(now);
        let ready = self.ready.remove(&name).unwrap_or(since);
        let inputs = thunk.values().into_iter().map(|name| self.objects.number(name)).collect();
        for input in thunk.spec().inputs.values() {
            if let (InputMode::Tree, Source::Value(name)) = (input.mode, &input.source) {
                self.trees.insert(self.objects.number(*name));
            }
        }
        let cores = u32::from(thunk.spec().limits.cpus);
        let run = OpenRun { description, ready, since, away: None, inputs, cores };
        self.open.insert(name, run);
    }

    pub(super) fn ended(&mut self, now: Instant, name: ThunkName, end: Result<&Outcome, &str>) {
        let Some(run) = self.open.remove(&name) else { return };
        let OpenRun { description, ready, since, away, inputs, cores } = run;
        let mut args = Map::new();
        args.insert("thunk".to_owned(), json!(name));
        args.insert("cores".to_owned(), json!(cores));
        args.insert("inputs".to_owned(), json!(inputs));
        match end {
            Ok(outcome) => {
                let left = outcome.outputs.values();
                let outputs: Vec<usize> = left.map(|output| self.output_number(output)).collect();
                args.insert("outputs".to_owned(), json!(outputs));
                args.insert("succeeded".to_owned(), json!(outcome.is_success()));
                args.insert("run_us".to_owned(), json!(outcome.usage.wall_time.us()));
                args.insert("cpu_us".to_owned(), json!(outcome.usage.cpu_time.us()));
                args.insert("memory_bytes".to_owned(), json!(outcome.usage.memory_peak_bytes));
            }
            Err(reason) => {
                args.insert("succeeded".to_owned(), json!(false));
                args.insert("reason".to_owned(), json!(reason));
            }
        }
        let end = self.micros(now);
        let (pid, lease) = match away {
            None => (HERE, None),
            Some((peer, times)) => {
                args.insert("peer".to_owned(), json!(peer.to_string()));
                (self.pid(peer), times.map(|times| Lease::new(end, times)))
            }
        };
        self.ended.push(CompletedRun {
            name,
            description,
            pid,
            ready,
            begin: since,
            end,
            lease,
            args,
        });
    }

    /// Returns the process number of another machine.
    fn pid(&mut self, peer: PeerId) -> usize {
        HERE + 1 + position(&mut self.peers, peer)
    }

    /// Returns the number of an output.
    fn output_number(&mut self, output: &OutputObject) -> usize {
        let number = self.objects.number(output.object());
        if matches!(output, OutputObject::Tree(_)) {
            self.trees.insert(number);
        }
        number
    }

    /// Records the member that ran a thunk, before the end of the run.
    pub(super) fn record_member(&mut self, name: ThunkName, at: PeerId, times: Option<LeaseTimes>) {
        if let Some(run) = self.open.get_mut(&name) {
            run.away = Some((at, times));
        }
    }

    pub(super) fn reused(&mut self, now: Instant, name: ThunkName) {
        // The driver stops a run that has started meanwhile.
        self.open.remove(&name);
        self.instant(now, ("reused", "memo"), json!({ "thunk": name }));
    }

    pub(super) fn local(&mut self, now: Instant, argv: &[String], reason: &str) {
        self.instant(now, ("local", "local"), json!({ "argv": argv, "reason": reason }));
    }

    /// Records a watched command that has ended after this time. A trace has such commands or thunks, and never both.
    pub(super) fn command(
        &mut self,
        now: Instant,
        time: Duration,
        (words, end): (&[OsString], &RecordedEnd),
        member: Option<&str>,
    ) {
        let argv = Vec::from_iter(words.iter().map(|word| word.to_string_lossy()));
        if end.is_reused {
            return self.instant(now, ("reused", "memo"), json!({ "argv": argv }));
        }
        let pid =
            member.map_or(HERE, |member| HERE + 1 + position(&mut self.members, member.to_owned()));
        let (from, to) = (self.micros(now.checked_sub(time).unwrap_or(now)), self.micros(now));
        let name = argv.join(" ").chars().take(NAME_CHARS).collect::<String>();
        self.events.push(Event {
            dur: Some(to - from),
            tid: row(self.rows.entry(pid).or_default(), from, to),
            args: json!({ "argv": argv, "status": end.code }),
            ..Event::new(pid, "command", name.into(), "X", from)
        });
    }

    /// Records an event without duration, by its name and category.
    fn instant(&mut self, now: Instant, (name, cat): (&str, &'static str), args: Value) {
        let event = Event::new(HERE, cat, name.into(), "i", self.micros(now));
        self.events.push(Event { s: Some("p"), args, ..event });
    }

    fn micros(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.began);
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    /// Records the contents of the trees that the store has.
    pub(crate) fn look_into_trees(&mut self, store: &Store) {
        self.note_contents(|name| store.read_tree(name).ok());
    }

    fn note_contents(&mut self, read: impl Fn(ValueName) -> Option<Tree>) {
        let mut open: Vec<usize> = self.trees.iter().copied().collect();
        while let Some(number) = open.pop() {
            if self.contents.contains_key(&number) || self.objects.names.len() > OBJECTS_MAX {
                continue;
            }
            let Some(tree) = read(self.objects.names[number]) else { continue };
            let mut held = BTreeSet::new();
            for (_, entry) in tree.entries() {
                match entry {
                    TreeEntry::File { name, .. } => drop(held.insert(self.objects.number(*name))),
                    TreeEntry::Directory(name) => {
                        let inner = self.objects.number(*name);
                        held.insert(inner);
                        open.push(inner);
                    }
                    TreeEntry::Symlink(_) => {}
                }
            }
            self.contents.insert(number, held.into_iter().collect());
        }
    }

    /// Returns the trace as JSON.
    fn to_json(&self) -> Value {
        let node = lease_times::node(self.ended.iter().filter_map(|run| run.lease.as_ref()));
        let mut events = Vec::new();
        let names = self.peers.iter().map(PeerId::to_string).chain(self.members.clone());
        for (at, name) in std::iter::once("this machine".to_owned()).chain(names).enumerate() {
            self.draw(HERE + at, name, node, &mut events);
        }
        events.extend(self.events.iter().map(|event| json!(event)));
        json!({
            "displayTimeUnit": "ms",
            "otherData": {
                "schema": SCHEMA,
                "slots": self.slots,
                "objects": self.objects.names,
                "trees": self.contents,
            },
            "traceEvents": events,
        })
    }

    /// Adds the events of one machine: its runs, and the names of its rows.
    fn draw(&self, pid: usize, name: String, node: i128, events: &mut Vec<Value>) {
        let ended = || self.ended.iter().filter(|run| run.pid == pid);
        let clocks = Clocks::new(node, ended().filter_map(|run| run.lease.as_ref()));
        let mut runs: Vec<_> = ended()
            .map(|run| {
                let times = run.lease.as_ref().map(|lease| lease.times(clocks));
                let span = times.as_ref().map(|times| (times.started, times.ended));
                (span.unwrap_or((run.begin, run.end)), times, run)
            })
            .collect();
        runs.sort_by_key(|(span, ..)| *span);
        let mut rows = Vec::new();
        for ((begin, end), times, run) in runs {
            let thunk = (run.name, &*run.description);
            let granted = times.as_ref().map_or(begin, |times| times.granted);
            span(HERE, ("queue", "waits"), thunk, (run.ready.min(granted), granted), events);
            if let Some(LeaseTimings { granted, arrived, fetched, started, ended, settled }) = times
            {
                for (name, from, to) in [
                    ("lease", granted, settled),
                    ("fetch", arrived, fetched),
                    ("wait", fetched, started),
                    ("return", ended, settled),
                ] {
                    span(pid, ("lease", name), thunk, (from, to), events);
                }
            }
            let event = Event::new(pid, "run", Arc::clone(&run.description), "X", begin);
            let (dur, tid) = (Some(end.saturating_sub(begin)), row(&mut rows, begin, end));
            events.push(json!(Event { dur, tid, args: Value::Object(run.args.clone()), ..event }));
        }
        let label = |what: &str, row: usize, name: String| json!({ "name": what, "ph": "M", "pid": pid, "tid": row, "args": { "name": name } });
        events.push(label("process_name", 0, name));
        events.extend((1..=rows.len()).map(|row| label("thread_name", row, format!("row {row}"))));
    }

    /// Writes the trace to a file; `-` is standard output.
    pub(crate) fn write(&self, path: &Path) -> Result<(), CliError> {
        report::write_json(path, &self.to_json())
    }
}

/// Returns the position of a machine in a list, to which it is added if it is new.
pub(crate) fn position<T: PartialEq>(all: &mut Vec<T>, machine: T) -> usize {
    all.iter().position(|known| *known == machine).unwrap_or_else(|| {
        all.push(machine);
        all.len() - 1
    })
}

/// Returns the number, from 1, of the first row that is free at `begin`. `rows` has the time until which each
/// is used.
pub(crate) fn row(rows: &mut Vec<u64>, begin: u64, end: u64) -> usize {
    let row = rows.iter().position(|until| *until <= begin).unwrap_or_else(|| {
        rows.push(end);
        rows.len() - 1
    });
    rows[row] = end;
    row + 1
}

/// Adds a span that may overlap others of its kind. All of a kind have the same name, because viewers would
/// give each name a row.
fn span(
    pid: usize,
    (cat, name): (&'static str, &str),
    (thunk, what): (ThunkName, &str),
    (from, to): (u64, u64),
    events: &mut Vec<Value>,
) {
    for (ph, ts) in [("b", from), ("e", to)] {
        let id2 = Some(LocalId { local: thunk.to_string()[..17].to_owned() });
        let args = if ph == "b" { json!({ "what": what }) } else { json!({}) };
        events.push(json!(Event { id2, args, ..Event::new(pid, cat, name.into(), ph, ts) }));
    }
}

/// Serialises shared text, because the `rc` feature of serde is off.
fn text<S: serde::Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(text)
}

#[cfg(test)]
#[path = "trace_tests.rs"]
mod tests;
