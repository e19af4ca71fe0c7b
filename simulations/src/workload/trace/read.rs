//! Reads trace files. Anybody may have written them, so the reader checks everything before use.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_protocol::name::ValueName;
use mesh_protocol::sched::history::Speed;
use serde::Deserialize;

use super::events::{HERE, RunEvent, TraceEvents};
use super::members::{RecordedMesh, Traffic};
use super::objects::{Contents, Grouping, Walk};
use super::{RecordedBuild, TimeSource, Trace, TracedTask};
use crate::input::{parse_json, read_text};
use crate::limits::TRACE_BYTES_MAX;

const SCHEMA: &str = "mesh-trace/1";
/// Maximum length of a class name, in characters.
const CLASS_CHARS: usize = 40;
/// Maximum size of an object, in bytes (1 PiB). Larger sizes are mistakes.
const BYTES_MAX: u64 = 1 << 50;

/// Header, parsed first so that errors about other files name the missing schema.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    other_data: Option<Schema>,
}

#[derive(Deserialize)]
struct Schema {
    schema: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    other_data: Other,
    trace_events: TraceEvents,
}

#[derive(Deserialize)]
struct Other {
    #[serde(default)]
    slots: u32,
    #[serde(default)]
    objects: Vec<ValueName>,
    trees: Option<BTreeMap<u32, Vec<u32>>>,
    #[serde(default)]
    speeds_permille: BTreeMap<u64, u32>,
}

impl Other {
    /// Returns the speed of a machine, relative to that of the recording one.
    fn speed(&self, machine: u64) -> f64 {
        let permille = |machine| self.speeds_permille.get(&machine).map_or(1000, |it| *it);
        f64::from(permille(machine)) / f64::from(permille(HERE))
    }
}

impl Trace {
    /// Reads a file.
    pub fn open(path: &Path) -> Result<Self, String> {
        Self::parse(read_text(path, TRACE_BYTES_MAX)?.as_bytes())
    }

    /// Parses a text.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let head: Head = parse_json(text)?;
        match head.other_data.and_then(|other| other.schema).as_deref() {
            Some(SCHEMA) => {}
            Some(schema) => {
                return Err(format!("schema {schema:?} is unknown; supported: {SCHEMA}"));
            }
            None => return Err("no otherData.schema: not a trace of mesh build".to_owned()),
        }
        let File { mut other_data, trace_events } = parse_json(text)?;
        let allowed = Speed::PERMILLE;
        if let Some(speed) = other_data.speeds_permille.values().find(|it| !allowed.contains(it)) {
            return Err(format!("a speed of {speed} thousandths; allowed: {allowed:?}"));
        }
        let sizes = other_data.objects.iter().map(|name| match name.digest().length {
            bytes if bytes <= BYTES_MAX => Ok(bytes),
            bytes => Err(format!("an object of {bytes} bytes")),
        });
        let sizes = sizes.collect::<Result<Vec<_>, _>>()?;
        let recorded = RecordedBuild {
            slots: other_data.slots.max(1),
            has_trees: other_data.trees.is_some(),
            ..trace_events.recorded
        };
        let contents = Contents::new(sizes, other_data.trees.take().unwrap_or_default())?;
        let remembered = trace_events.runs.iter().filter(|run| run.args.remembered).count();
        let mut trace = Self {
            runs: Vec::new(),
            shared: Vec::new(),
            recorded,
            mesh: RecordedMesh::default(),
            has_history: 2 * remembered > trace_events.runs.len(),
            time: TimeSource::Wall,
        };
        let traffic = link(&trace_events.runs, &contents, &other_data, &mut trace)?;
        trace.mesh =
            RecordedMesh::new(&trace_events, &traffic, |machine| other_data.speed(machine));
        Ok(trace)
    }
}

/// Output of a run: time at which it existed, number of the run, number of the output.
type Made = (u64, u32, u32);

/// Connects runs by their inputs and outputs. Returns the bytes that each has moved.
fn link(
    events: &[RunEvent],
    contents: &Contents,
    other: &Other,
    trace: &mut Trace,
) -> Result<Vec<Traffic>, String> {
    // For each object, the run that made it first among those that have started.
    let mut makers: Vec<Option<Made>> = vec![None; contents.len()];
    let mut grouping = Grouping::new(contents.len());
    let mut walk = Walk::new(contents);
    let (mut is_sent, mut traffic) = (vec![false; contents.len()], Vec::new());
    for (at, event) in events.iter().enumerate() {
        let args = &event.args;
        contents.check(&event.name, args.inputs.iter().chain(&args.outputs))?;
        let (mut reads, mut dependencies) = (Vec::new(), Vec::new());
        walk.visit(&args.inputs, |object| {
            match makers[object as usize].filter(|(end, ..)| *end <= event.start) {
                Some((_, run, output)) => dependencies.push((run, output)),
                None => reads.push(object),
            }
            makers[object as usize].is_none_or(|(end, ..)| end > event.start)
        })?;
        grouping.add(&reads);
        for (n, object) in args.outputs.iter().enumerate() {
            let maker = &mut makers[*object as usize];
            if maker.is_none_or(|(known, ..)| event.end < known) {
                *maker = Some((event.end, at as u32, n as u32));
            }
        }
        let output_bytes = args.outputs.iter().map(|object| walk.bytes(*object));
        let output_bytes = output_bytes.collect::<Result<Vec<_>, _>>()?;
        let sent = reads.iter().filter(|object| {
            event.machine != HERE && !std::mem::replace(&mut is_sent[**object as usize], true)
        });
        traffic.push(Traffic {
            sent: sent.map(|object| contents.size(*object)).fold(0, u64::saturating_add),
            returned: output_bytes.iter().copied().fold(0, u64::saturating_add),
        });
        trace.runs.push(TracedTask {
            name: event.name.to_string(),
            class: class(&event.name),
            speed: other.speed(event.machine),
            wall_s: event.run_us as f64 / 1e6,
            cpu_s: args.cpu_us.map(|us| us as f64 / 1e6),
            memory: args.memory_bytes.min(BYTES_MAX),
            reads: Vec::new(),
            dependencies,
            output_bytes,
        });
    }
    trace.shared = grouping.finish(contents, &mut trace.runs);
    Ok(traffic)
}

/// Returns the class of a run: `cc` for `cc src/a.c`.
fn class(name: &str) -> String {
    let word = name.split_whitespace().next().unwrap_or("run");
    let word = word.rsplit('/').next().filter(|last| !last.is_empty()).unwrap_or(word);
    word.chars().take(CLASS_CHARS).collect()
}
