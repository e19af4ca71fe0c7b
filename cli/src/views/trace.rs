//! `--trace FILE`: times and places of all runs, for chrome://tracing, Perfetto and the simulator.
//!
//! The format is the JSON object variant of Chrome's Trace Event Format; `docs/reference/trace.md` has the schema.
//! Dependencies follow from the names: a thunk that reads an object depends on the one that wrote it. The
//! contents of trees are added at the end of the build, so that a reader can compute the size of each thunk's
//! inputs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::sched::estimate::Kind;
use mesh_protocol::sched::history::{History, Step};
use mesh_protocol::thunk::{InputMode, OutputObject, Source, Thunk};
use mesh_protocol::time::Span;
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::Store;
use serde_json::{Value, json};

use super::lease_times::{self, Clocks, Lease, LeaseTimings};
use super::report;
use super::rows::{position, row};
use super::timeline::Totals;
use crate::error::CliError;
use crate::journal::Entry;
use crate::journal::runs::{Run, RunEnd, Subject};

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
    /// The node's history at the start of the build.
    history: History,
    /// Speed of each machine in that history, by its number.
    speeds_permille: BTreeMap<usize, u64>,
    /// Ids of the other machines, in the order of their first runs, and the names that are known.
    members: Vec<String>,
    names: BTreeMap<String, String>,
    ended: Vec<CompletedRun>,
    objects: Objects,
    /// Numbers of the objects read or written by runs that are trees.
    trees: BTreeSet<usize>,
    /// Numbers of the objects directly in each tree.
    contents: BTreeMap<usize, Vec<usize>>,
    events: Vec<Value>,
}

/// A completed run. Times are in microseconds since the start of the build.
#[derive(Debug)]
struct CompletedRun {
    cat: &'static str,
    /// Set if its waits and its lease are drawn.
    thunk: Option<ThunkName>,
    description: Arc<str>,
    pid: usize,
    ready: u64,
    /// Start, as known without the lease.
    begin: u64,
    end: u64,
    lease: Option<Lease>,
    args: Value,
}

impl CompletedRun {
    fn draw_stages(&self, begin: u64, times: Option<LeaseTimings>, events: &mut Vec<Value>) {
        let Some(thunk) = self.thunk.map(|name| (name, &*self.description)) else { return };
        let granted = times.as_ref().map_or(begin, |times| times.granted);
        span(HERE, ("queue", "waits"), thunk, (self.ready.min(granted), granted), events);
        let Some(LeaseTimings { granted, arrived, fetched, started, ended, settled }) = times
        else {
            return;
        };
        for (name, from, to) in [
            ("lease", granted, settled),
            ("fetch", arrived, fetched),
            ("wait", fetched, started),
            ("return", ended, settled),
        ] {
            span(self.pid, ("lease", name), thunk, (from, to), events);
        }
    }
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

/// Returns an event of the format, by its category and name. `ts` is in microseconds since the start of the build.
fn event(pid: usize, (cat, name): (&str, &str), ph: &str, ts: u64, args: Value) -> Value {
    json!({ "name": name, "cat": cat, "ph": ph, "ts": ts, "pid": pid, "tid": 0, "args": args })
}

impl Trace {
    pub(crate) fn new(began: Instant, slots: u32, history: History) -> Self {
        Self {
            began,
            slots,
            speeds_permille: BTreeMap::from([(HERE, history.speed(None).permille())]),
            history,
            ended: Vec::new(),
            objects: Objects::default(),
            trees: BTreeSet::new(),
            contents: BTreeMap::new(),
            events: Vec::new(),
            members: Vec::new(),
            names: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, now: Instant, entry: &Entry) {
        let (kind, args) = match entry {
            Entry::Run(run) => return self.add_run(run),
            Entry::ReusedOther(_) => return,
            Entry::ReusedThunk(name) => (("memo", "reused"), json!({ "thunk": name })),
            Entry::ReusedCommand(argv) => (("memo", "reused"), json!({ "argv": argv })),
            Entry::Local(argv, reason) => {
                (("local", "local"), json!({ "argv": argv, "reason": reason }))
            }
        };
        let mut instant = event(HERE, kind, "i", self.micros(now), args);
        instant["s"] = json!("p");
        self.events.push(instant);
    }

    fn add_run(&mut self, run: &Run) {
        let mut description = Arc::clone(&run.description);
        let (cat, thunk, mut args) = match (&run.subject, &run.end) {
            (Subject::Command(end), _) => {
                description = String::from_iter(end.argv.join(" ").chars().take(NAME_CHARS)).into();
                ("command", None, json!({ "argv": end.argv, "status": end.code }))
            }
            (Subject::Thunk { name, .. }, RunEnd::Abandoned) => {
                ("abandoned", None, json!({ "thunk": name }))
            }
            (Subject::Thunk { name, thunk, .. }, end) => {
                ("run", Some(*name), self.arguments(*name, thunk, end))
            }
        };
        if let Some(peer) = run.peer {
            args["peer"] = json!(peer.to_string());
            self.names.extend(run.member_name().map(|name| (peer.to_string(), name.to_owned())));
        }
        let pid =
            run.member().map_or(HERE, |member| HERE + 1 + position(&mut self.members, member));
        if run.peer.is_some() {
            self.speeds_permille.insert(pid, self.history.speed(run.peer).permille());
        }
        let [ready, begin, end] =
            [run.ready, run.time.start, run.time.end].map(|at| self.micros(at));
        let lease = run.lease.map(|(reported, times)| Lease::new(self.micros(reported), times));
        self.ended.push(CompletedRun {
            cat,
            thunk,
            description,
            pid,
            ready,
            begin,
            end,
            lease,
            args,
        });
    }

    /// Describes the run of a thunk, and numbers its objects.
    fn arguments(&mut self, name: ThunkName, thunk: &Thunk, end: &RunEnd) -> Value {
        let inputs =
            Vec::from_iter(thunk.values().into_iter().map(|name| self.objects.number(name)));
        for input in thunk.spec().inputs.values() {
            if let (InputMode::Tree, Source::Value(name)) = (input.mode, &input.source) {
                self.trees.insert(self.objects.number(*name));
            }
        }
        let cores = thunk.spec().limits.cpus;
        let mut args =
            json!({ "thunk": name, "cores": cores, "inputs": inputs, "succeeded": false });
        if self.history.remembered(Step::of(thunk, Kind::of(thunk))).is_some() {
            args["remembered"] = json!(true);
        }
        match end {
            RunEnd::Finished { usage, failure, outputs } => {
                args["outputs"] = outputs.iter().map(|output| self.output_number(output)).collect();
                args["succeeded"] = json!(failure.is_none());
                args["run_us"] = json!(usage.wall_time.us());
                args["cpu_us"] = json!(usage.cpu_time.us());
                args["memory_bytes"] = json!(usage.memory_peak_bytes);
            }
            RunEnd::Lost(reason) => args["reason"] = json!(reason),
            RunEnd::Abandoned => {}
        }
        args
    }

    /// Returns the number of an output.
    fn output_number(&mut self, output: &OutputObject) -> usize {
        let number = self.objects.number(output.object());
        if matches!(output, OutputObject::Tree(_)) {
            self.trees.insert(number);
        }
        number
    }

    fn micros(&self, at: Instant) -> u64 {
        Span::from(at.saturating_duration_since(self.began)).us()
    }

    /// Records the contents of the trees that the store has.
    pub(crate) fn look_into_trees(&mut self, store: &Store) {
        self.note_contents(|name| store.trees().read_tree(name).ok());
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
        let names = self.members.iter().map(|id| self.names.get(id).unwrap_or(id).clone());
        for (at, name) in std::iter::once("this machine".to_owned()).chain(names).enumerate() {
            self.draw(HERE + at, name, node, &mut events);
        }
        events.extend(self.events.iter().cloned());
        json!({
            "displayTimeUnit": "ms",
            "otherData": {
                "schema": SCHEMA,
                "slots": self.slots,
                "speeds_permille": self.speeds_permille,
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
            run.draw_stages(begin, times, events);
            let mut drawn = event(pid, (run.cat, &run.description), "X", begin, run.args.clone());
            drawn["dur"] = json!(end.saturating_sub(begin));
            drawn["tid"] = json!(row(&mut rows, begin, end));
            events.push(drawn);
        }
        let label = |what: &str, row: usize, name: String| json!({ "name": what, "ph": "M", "pid": pid, "tid": row, "args": { "name": name } });
        events.push(label("process_name", 0, name));
        events.extend((1..=rows.len()).map(|row| label("thread_name", row, format!("row {row}"))));
    }

    /// Writes the trace to a file; `-` is standard output.
    pub(crate) fn write(&self, path: &Path, totals: Totals) -> Result<(), CliError> {
        let mut json = self.to_json();
        json["otherData"]["totals"] = json!(totals);
        report::write_json(path, &json)
    }
}

/// Adds a span that may overlap others of its kind. All of a kind have the same name, because viewers would
/// give each name a row.
fn span(
    pid: usize,
    kind: (&str, &str),
    (thunk, what): (ThunkName, &str),
    (from, to): (u64, u64),
    events: &mut Vec<Value>,
) {
    for (ph, ts, args) in [("b", from, json!({ "what": what })), ("e", to, json!({}))] {
        let mut edge = event(pid, kind, ph, ts, args);
        // This connects the two. With a plain `id`, viewers draw them outside of all machines.
        edge["id2"] = json!({ "local": thunk.to_string()[..17] });
        events.push(edge);
    }
}

#[cfg(test)]
#[path = "trace_tests.rs"]
mod tests;
