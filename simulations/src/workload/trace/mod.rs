//! Builds recorded by `mesh build --trace` (`docs/reference/trace.md`), with real times, sizes and
//! dependencies.
//!
//! Each run of the recording becomes a task with the same work, inputs and outputs. A task
//! depends on the runs that made its inputs and had ended when it started, so the graph has no
//! cycles, whatever the file contains. The contents of a tree count once for all trees that contain
//! them.
//!
//! Not included: runs that the machine could not execute (their run time is unknown), runs of other
//! members whose inputs the file lacks, calls outside of thunks, the time to plan, and thunks
//! that use several cores. [`RecordedBuild`] has the number of each.

mod events;
mod members;
mod objects;
mod read;

use super::{Builder, ObjectId, Spec};
use crate::config::{ConfigError, Section};
use crate::plural::counted;

pub use members::{RecordedMember, RecordedMesh};
use objects::InputGroup;

/// Workload of `kind = "trace"`.
#[derive(Debug)]
pub struct Trace {
    runs: Vec<TracedTask>,
    /// Inputs that exist at the start, in groups that the same runs read.
    shared: Vec<InputGroup>,
    recorded: RecordedBuild,
    mesh: RecordedMesh,
    /// True if the node knew the times of most steps from an earlier build.
    pub(crate) has_history: bool,
    time: TimeSource,
}

/// Measured time that becomes the duration of a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TimeSource {
    /// Time from start to end.
    Wall,
    /// User and system time, which is more accurate if the machine was busy with other work.
    Cpu,
}

/// Run that becomes a task.
#[derive(Debug)]
struct TracedTask {
    name: String,
    class: String,
    /// Speed of the machine on which the times were measured.
    speed: f64,
    wall_s: f64,
    cpu_s: Option<f64>,
    memory: u64,
    /// Positions in `shared`.
    reads: Vec<u32>,
    /// Outputs of earlier runs: number of the run, number of the output.
    dependencies: Vec<(u32, u32)>,
    /// Size of each output, in bytes.
    output_bytes: Vec<u64>,
}

/// Facts about a recorded build.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct RecordedBuild {
    /// Number of cores that thunks could use on the machine.
    pub slots: u32,
    /// Number of runs that became tasks.
    pub runs: u64,
    /// Seconds from when the first run was ready until the last one ended.
    pub makespan_s: f64,
    /// Mean seconds between consecutive ends of runs.
    pub spacing_s: f64,
    /// Seconds of the shortest run.
    pub shortest_s: f64,
    /// Median seconds that a run spent on its sandbox and on storing its outputs.
    pub start_s: f64,
    /// Number of programs that failed. They are tasks as well.
    pub failed: u64,
    /// Number of runs that the machine could not execute.
    pub aborted: u64,
    /// Number of runs of other members.
    pub elsewhere: u64,
    /// Number of thunks whose result was known.
    pub reused: u64,
    /// Number of calls that ran outside of thunks.
    pub local: u64,
    /// Number of tasks that used several cores. They use one core in the simulation.
    pub wide: u64,
    /// Whether the recording lists the contents of trees. Without them, a tree has the size of its
    /// list of entries.
    pub has_trees: bool,
}

impl RecordedBuild {
    /// Returns the differences between the tasks and the whole build.
    pub fn omissions(&self) -> Vec<String> {
        let facts = [
            (self.elsewhere, "run", "on other members: not recorded; record with --local"),
            (self.reused, "step", "with a cached result: omitted; record a build from scratch"),
            (self.local, "call", "outside of steps: omitted"),
            (self.aborted, "run", "that the machine could not execute: omitted"),
            (self.failed, "program", "that failed: simulated like the others"),
            (self.wide, "run", "on several cores: simulated on one"),
        ];
        let found = facts.into_iter().filter(|(count, ..)| *count > 0);
        let notes = found.map(|(count, noun, rest)| format!("{} {rest}", counted(count, noun)));
        let trees = "contents of trees: not recorded; directories count as empty";
        notes.chain((!self.has_trees).then(|| trees.to_owned())).collect()
    }
}

impl Trace {
    pub(super) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let allowed = "the path of a file written by mesh build --trace";
        let path = section.need("file", section.file("file")?, allowed)?;
        let times = [("wall", TimeSource::Wall), ("cpu", TimeSource::Cpu)];
        let time = section.choice("time", &times)?.unwrap_or(TimeSource::Wall);
        let trace = Self::open(&path).map_err(|problem| {
            section.wrong("file", format!("{}: {problem}", path.display()), allowed)
        })?;
        if time == TimeSource::Cpu && trace.runs.iter().any(|run| run.cpu_s.is_none()) {
            return Err(section.wrong("time", "a run of the recording has no cpu_us", "wall"));
        }
        trace.recorded.omissions().iter().for_each(|omission| section.warn("file", omission));
        Ok(Self { time, ..trace })
    }

    /// Returns facts about the recorded build.
    pub fn recorded(&self) -> RecordedBuild {
        self.recorded
    }

    /// Returns the machines of the recording.
    pub fn mesh(&self) -> &RecordedMesh {
        &self.mesh
    }

    pub(super) fn generate(&self, builder: &mut Builder) {
        let sources: Vec<ObjectId> = self
            .shared
            .iter()
            .enumerate()
            .map(|(at, shared)| {
                if shared.is_common {
                    builder.common_of_size(&format!("trace {at}"), shared.bytes)
                } else {
                    builder.source(shared.bytes)
                }
            })
            .collect();
        // First output of each run. The others follow it.
        let mut first = Vec::with_capacity(self.runs.len());
        for run in &self.runs {
            let reads = run.reads.iter().map(|at| sources[*at as usize]);
            let dependencies = run.dependencies.iter().map(|(run, output)| {
                let ObjectId(object) = first[*run as usize];
                ObjectId(object + output)
            });
            let inputs: Vec<ObjectId> = reads.chain(dependencies).collect();
            let time_s = match self.time {
                TimeSource::Wall => run.wall_s,
                TimeSource::Cpu => run.cpu_s.unwrap_or(run.wall_s),
            };
            // A replay keeps tasks off a machine that executed none by giving it one byte of memory.
            let memory = if self.mesh.runs_here { run.memory } else { run.memory.max(2) };
            let spec = Spec { class: &run.class, work_s: time_s * run.speed, memory };
            let task = builder.task(spec, &inputs, &run.output_bytes);
            builder.name(task, &run.name);
            first.push(builder.output(task));
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
