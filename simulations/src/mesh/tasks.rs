//! Tasks as the protocol's state machines see them, and their dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Tag, ThunkName, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::sched::estimate::{Estimates, Kind};
use mesh_protocol::sched::force::RunId;
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::{
    Function, Input, Limits, Output, OutputObject, Platform, Thunk, ThunkSpec,
};
use mesh_protocol::time::Span;

use crate::simulation::Setup;
use crate::workload::{Graph, JobId, ObjectId, TaskId};

/// Platform of all simulated hosts.
pub(super) const PLATFORM: Platform = Platform::X86_64Linux;

/// Unit of the memory of thunks and members.
pub(super) const MIB: u64 = 1 << 20;

/// Kind of all tasks of a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum TaskKind {
    #[default]
    Thunks,
    Commands,
}

/// Converts tasks into thunks and tracks which tasks are ready.
pub(super) struct TaskTable<'a> {
    setup: Setup<'a>,
    task_kind: TaskKind,
    /// Executable that stands for each class of tasks.
    executables: Vec<AbsPath>,
    /// Longest chain that starts with each task.
    levels: Vec<Level>,
    /// Run times observed by the user of each job. Every job starts without any.
    estimates: Vec<Estimates>,
    missing: Vec<u32>,
    known: Vec<bool>,
    /// Tasks that were revealed since the caller emptied this list.
    pub(super) revealed: Vec<TaskId>,
    done: Vec<bool>,
    pub(super) job_left: Vec<u32>,
    pub(super) jobs_left: usize,
    pub(super) tasks_left: u64,
}

fn name(kind: u8, number: u32, length: u64) -> Digest {
    let mut sha256 = [0; 32];
    sha256[0] = kind;
    sha256[1..5].copy_from_slice(&number.to_le_bytes());
    Digest { sha256, length }
}

/// Returns the thunk name of a task.
pub(super) fn thunk_name(task: TaskId) -> ThunkName {
    ThunkName(name(1, task.0, 1))
}

/// Returns the task of a thunk name.
pub(super) fn task_of(name: ThunkName) -> TaskId {
    let bytes = name.digest().sha256;
    TaskId(u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]))
}

/// Returns the name of an object.
pub(super) fn value_name(graph: &Graph, object: ObjectId) -> ValueName {
    ValueName(name(2, object.0, graph.object(object).bytes))
}

/// Returns the name of the empty output that shows whether a result is false.
fn marker_name(is_false: bool) -> ValueName {
    ValueName(name(3, u32::from(is_false), 0))
}

/// Returns whether outputs differ from those that the program produces.
pub(super) fn is_lie(outputs: &Outputs) -> bool {
    outputs.values().any(|output| output.object() == marker_name(true))
}

/// Returns a size in MiB, rounded up.
pub(super) fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(MIB)
}

impl<'a> TaskTable<'a> {
    pub(super) fn new(setup: Setup<'a>, task_kind: TaskKind) -> Self {
        let graph = setup.graph;
        let missing = graph.task_ids().map(|task| graph.makers(task).count() as u32);
        let executables = (0..graph.classes().len()).map(|class| format!("/class/{class}"));
        let mut table = Self {
            executables: executables.filter_map(|path| path.parse().ok()).collect(),
            levels: vec![Level::default(); graph.tasks().len()],
            estimates: graph.jobs().iter().map(|_| Estimates::default()).collect(),
            missing: missing.collect(),
            known: vec![false; graph.tasks().len()],
            revealed: Vec::new(),
            done: vec![false; graph.tasks().len()],
            job_left: graph.jobs().iter().map(|job| job.tasks.len() as u32).collect(),
            jobs_left: 0,
            tasks_left: graph.tasks().len() as u64,
            setup,
            task_kind,
        };
        table.jobs_left = table.job_left.iter().filter(|left| **left > 0).count();
        (0..graph.jobs().len() as u32).for_each(|job| table.update_levels(JobId(job)));
        table
    }

    /// Returns the level of a task, as the force state machine would compute it.
    pub(super) fn level(&self, task: TaskId) -> Level {
        self.levels[task.index()]
    }

    fn kind(&self, task: TaskId) -> Option<Kind> {
        let executable = self.executables.get(usize::from(self.setup.graph.task(task).class))?;
        Some(Kind::new(executable.as_str(), None))
    }

    fn update_levels(&mut self, job: JobId) {
        let graph = self.setup.graph;
        let estimates = &self.estimates[job.index()];
        for task in graph.jobs()[job.index()].tasks.clone().rev().map(TaskId) {
            let consumers = graph.outputs(task).flat_map(|object| graph.consumers(object));
            let after = consumers.chain(graph.reveals(task)).map(|next| self.levels[next.index()]);
            let run_time = estimates.estimate(self.kind(task));
            self.levels[task.index()] = after.fold(Level::default(), Level::max).after(run_time);
        }
    }

    /// Records the duration of an execution. Returns the changed levels of tasks that are ready or
    /// running, as the force state machine would.
    pub(super) fn record_duration(&mut self, task: TaskId, took: Span) -> Vec<(RunId, Level)> {
        let graph = self.setup.graph;
        let job = graph.task(task).job;
        let Some(kind) = self.kind(task) else { return Vec::new() };
        if !self.estimates[job.index()].record(kind, took) {
            return Vec::new();
        }
        self.estimates[job.index()].renew();
        let tasks = graph.jobs()[job.index()].tasks.clone();
        let before = self.levels[tasks.start as usize..tasks.end as usize].to_vec();
        self.update_levels(job);
        let now = tasks.zip(before).filter(|(task, before)| self.levels[*task as usize] != *before);
        let now = now
            .map(|(task, _)| task as usize)
            .filter(|&at| self.known[at] && self.missing[at] == 0 && !self.done[at]);
        now.map(|at| (RunId(at as u64), self.levels[at])).collect()
    }

    pub(super) fn is_done(&self, task: TaskId) -> bool {
        self.done[task.index()]
    }

    /// Reveals the tasks of a job and returns those that are ready.
    pub(super) fn reveal_job(&mut self, job: JobId) -> Vec<TaskId> {
        let tasks = self.setup.graph.jobs()[job.index()].tasks.clone().map(TaskId);
        let known = tasks.filter(|task| self.setup.graph.task(*task).revealed_by.is_none());
        known.collect::<Vec<_>>().into_iter().filter(|task| self.reveal(*task)).collect()
    }

    /// Reveals a task and returns whether it is ready.
    fn reveal(&mut self, task: TaskId) -> bool {
        let is_new = !std::mem::replace(&mut self.known[task.index()], true);
        self.revealed.extend(is_new.then_some(task));
        is_new && self.missing[task.index()] == 0
    }

    /// Completes a task. Returns the tasks that became ready, and whether the job is done.
    pub(super) fn complete(&mut self, task: TaskId) -> (Vec<TaskId>, bool) {
        let graph = self.setup.graph;
        self.done[task.index()] = true;
        self.tasks_left -= 1;
        let mut ready = Vec::new();
        for object in graph.outputs(task) {
            for consumer in graph.consumers(object) {
                let missing = &mut self.missing[consumer.index()];
                *missing = missing.saturating_sub(1);
                if *missing == 0 && self.known[consumer.index()] {
                    ready.push(*consumer);
                }
            }
        }
        let revealed = graph.reveals(task).to_vec();
        ready.extend(revealed.into_iter().filter(|task| self.reveal(*task)));
        let left = &mut self.job_left[graph.task(task).job.index()];
        *left -= 1;
        let is_last = *left == 0;
        self.jobs_left -= usize::from(is_last);
        (ready, is_last)
    }

    /// Returns the outputs of a task that have bytes, with their tags, as many as a thunk may have.
    fn tagged_outputs(&self, task: TaskId) -> impl Iterator<Item = (Tag, ValueName)> {
        let graph = self.setup.graph;
        let made = graph.outputs(task).filter(|object| graph.object(*object).bytes > 0);
        let made = made.take(limits::THUNK_OUTPUTS - 1).enumerate();
        made.filter_map(|(at, object)| {
            Some((format!("o{at}").parse().ok()?, value_name(graph, object)))
        })
    }

    /// Returns the outputs that a receipt names: those of the program, or false ones.
    pub(super) fn outputs(&self, task: TaskId, is_false: bool) -> BTreeMap<Tag, OutputObject> {
        let marker = "out".parse().ok().map(|tag| (tag, marker_name(is_false)));
        let all = self.tagged_outputs(task).chain(marker);
        all.map(|(tag, name)| (tag, OutputObject::File { name, executable: false })).collect()
    }

    /// Converts a task into a thunk with its class, the sizes of its inputs, and its memory.
    /// Returns a message if the task cannot be a thunk.
    pub(super) fn thunk(&self, task: TaskId) -> Result<Arc<Thunk>, String> {
        self.try_thunk(task).map_err(|error| error.to_string())
    }

    fn try_thunk(&self, task: TaskId) -> Result<Arc<Thunk>, Box<dyn std::error::Error>> {
        let graph = self.setup.graph;
        let what = graph.task(task);
        let executable = self.executables.get(usize::from(what.class)).ok_or("it has no class")?;
        let mut inputs = BTreeMap::new();
        for object in graph.inputs(task) {
            let path = format!("/in/{}", object.0).parse::<AbsPath>()?;
            inputs.insert(path, Input::file(value_name(graph, *object)));
        }
        let mut outputs = BTreeMap::new();
        for tag in self.outputs(task, false).into_keys() {
            // With a type, a thunk resembles those of other sessions, as a compile does.
            let path = match self.task_kind {
                TaskKind::Thunks => format!("/out/{}/{tag}.o", task.0).parse()?,
                TaskKind::Commands => format!("/out/{tag}").parse()?,
            };
            outputs.insert(tag, Output::required(path));
        }
        let memory = (what.memory > 0).then_some(mib(what.memory).saturating_mul(MIB));
        let spec = ThunkSpec {
            function: Function {
                executable: executable.clone(),
                // A requester remembers run times by the command.
                arguments: vec![format!("task {}", task.0)],
                environment: BTreeMap::new(),
                working_directory: AbsPath::root(),
            },
            inputs,
            symlinks: BTreeMap::new(),
            directories: BTreeSet::new(),
            outputs,
            stdin: None,
            limits: Limits { memory_bytes: memory, ..Limits::for_platform(PLATFORM) },
        };
        Ok(Arc::new(Thunk::try_from(spec)?))
    }
}
