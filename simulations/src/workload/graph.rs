//! Graph of a simulation: tasks, the objects that connect them, and the jobs to which they belong.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::kernel::SimTime;
use crate::limits::{TASKS_MAX, USES_MAX};

/// Number of a task. Numbers are in topological order: a task comes after the makers of its inputs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct TaskId(pub u32);

/// Number of an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ObjectId(pub u32);

/// Number of a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JobId(pub u32);

impl TaskId {
    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

impl ObjectId {
    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

impl JobId {
    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Task.
#[derive(Clone, Debug)]
pub struct Task {
    /// Seconds that it takes on [its cores](Graph::cores) at speed 1.
    pub work_s: f64,
    /// Memory while it runs, in bytes.
    pub memory: u64,
    /// Class, as the position in [`Graph::classes`].
    pub class: u16,
    /// Job.
    pub job: JobId,
    /// Task whose completion reveals this one; `None` if it is revealed when its job arrives.
    /// Policies do not know a task before it is revealed.
    pub revealed_by: Option<TaskId>,
    outputs: (u32, u32),
}

/// Immutable bytes. An object without bytes is a dependency that needs no transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Object {
    /// Size.
    pub bytes: u64,
    /// Origin.
    pub origin: ObjectOrigin,
}

/// Origin of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectOrigin {
    /// Input that the user of a job has.
    Source(JobId),
    /// Input that every user has and that caches may contain at the start, such as a toolchain.
    Common,
    /// Output of a task.
    Product(TaskId),
}

/// Tasks that one user submits at once.
#[derive(Clone, Debug)]
pub struct Job {
    /// Arrival time.
    pub arrival: SimTime,
    /// Number of the user.
    pub user: u32,
    /// Numbers of the tasks.
    pub tasks: Range<u32>,
}

/// All tasks, objects and jobs of a simulation.
#[derive(Debug, Default)]
pub struct Graph {
    tasks: Vec<Task>,
    objects: Vec<Object>,
    jobs: Vec<Job>,
    classes: Vec<String>,
    inputs: Lists<ObjectId>,
    consumers: Lists<TaskId>,
    /// Tasks that the completion of each task reveals.
    reveals: Lists<TaskId>,
    /// Names and demands of the first tasks. Generated workloads have none, which saves memory.
    names: Vec<Box<str>>,
    demands: Vec<Demand>,
    /// Position of the workload of the first jobs in their mix. It is 0 for the others.
    parts: Vec<u32>,
    is_batch: bool,
}

/// Resources that a task of a file asks for.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Demand {
    pub(super) cores: u32,
    /// Run time that its user declared, in seconds.
    pub(super) requested_s: Option<f64>,
}

impl Demand {
    const USUAL: Self = Self { cores: 1, requested_s: None };
}

/// Lists that are stored one after the other in a single vector.
#[derive(Debug, Default)]
struct Lists<T> {
    /// Start of each list, and the end of the last one.
    starts: Vec<u32>,
    items: Vec<T>,
}

impl<T: Copy + Default> Lists<T> {
    fn get(&self, index: usize) -> &[T] {
        match (self.starts.get(index), self.starts.get(index + 1)) {
            (Some(&from), Some(&to)) => &self.items[from as usize..to as usize],
            _ => &[],
        }
    }

    /// Builds `lists` lists from pairs of (list, item). Items keep their order.
    fn group(lists: usize, pairs: impl Iterator<Item = (usize, T)> + Clone) -> Self {
        let mut starts = vec![0_u32; lists + 1];
        pairs.clone().for_each(|(list, _)| starts[list + 1] += 1);
        for n in 0..lists {
            starts[n + 1] += starts[n];
        }
        let mut next = starts.clone();
        let mut items = vec![T::default(); starts[lists] as usize];
        for (list, item) in pairs {
            items[next[list] as usize] = item;
            next[list] += 1;
        }
        Self { starts, items }
    }
}

impl Graph {
    /// Returns all tasks.
    pub fn tasks(&self) -> &[Task] {
        &self.tasks
    }

    /// Returns the numbers of all tasks, in topological order.
    pub fn task_ids(&self) -> impl Iterator<Item = TaskId> + use<> {
        (0..self.tasks.len() as u32).map(TaskId)
    }

    /// Returns a task.
    pub fn task(&self, id: TaskId) -> &Task {
        &self.tasks[id.index()]
    }

    /// Returns the id that a task has in its file; empty for generated tasks.
    pub fn name(&self, task: TaskId) -> &str {
        self.names.get(task.index()).map_or("", |name| name)
    }

    /// Returns the number of cores that a task occupies.
    pub fn cores(&self, task: TaskId) -> u32 {
        self.demands.get(task.index()).map_or(1, |demand| demand.cores)
    }

    /// Returns the seconds of a task, times its cores.
    pub fn core_s(&self, task: TaskId) -> f64 {
        self.task(task).work_s * f64::from(self.cores(task))
    }

    /// Returns the run time that the user of a batch job declared, in seconds.
    pub fn requested_s(&self, task: TaskId) -> Option<f64> {
        self.demands.get(task.index())?.requested_s
    }

    /// Returns whether the tasks are batch jobs, whose cores may be on several hosts. Their users
    /// have no host.
    pub fn is_batch(&self) -> bool {
        self.is_batch
    }

    /// Returns all objects.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// Returns an object.
    pub fn object(&self, id: ObjectId) -> &Object {
        &self.objects[id.index()]
    }

    /// Returns all jobs, in the order of their arrival.
    pub fn jobs(&self) -> &[Job] {
        &self.jobs
    }

    /// Returns the position of a job's workload in its mix.
    pub(crate) fn part(&self, job: JobId) -> u32 {
        self.parts.get(job.index()).copied().unwrap_or(0)
    }

    /// Returns the names of the classes.
    pub fn classes(&self) -> &[String] {
        &self.classes
    }

    /// Returns the objects that a task reads.
    pub fn inputs(&self, task: TaskId) -> &[ObjectId] {
        self.inputs.get(task.index())
    }

    /// Returns the objects that a task makes.
    pub fn outputs(&self, task: TaskId) -> impl Iterator<Item = ObjectId> + use<> {
        let (from, to) = self.tasks[task.index()].outputs;
        (from..to).map(ObjectId)
    }

    /// Returns the tasks that make the inputs of a task, once for each such input.
    pub fn makers(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        self.inputs(task).iter().filter_map(|&input| match self.object(input).origin {
            ObjectOrigin::Product(maker) => Some(maker),
            ObjectOrigin::Source(_) | ObjectOrigin::Common => None,
        })
    }

    /// Returns the tasks that read an object.
    pub fn consumers(&self, object: ObjectId) -> &[TaskId] {
        self.consumers.get(object.index())
    }

    /// Returns the tasks that the completion of a task reveals.
    pub fn reveals(&self, task: TaskId) -> &[TaskId] {
        self.reveals.get(task.index())
    }

    /// Returns the seconds of each job's longest chain on cores of speed 1, without transfers.
    pub fn critical_paths(&self) -> Vec<f64> {
        self.longest_chains(|task| self.task(task).work_s)
    }

    /// Returns the length of each job's longest chain, given the length of each task.
    pub(crate) fn longest_chains(&self, length: impl Fn(TaskId) -> f64) -> Vec<f64> {
        let mut rank = vec![0.0_f64; self.tasks.len()];
        let mut longest = vec![0.0_f64; self.jobs.len()];
        for (at, task) in self.tasks.iter().enumerate().rev() {
            let id = TaskId(at as u32);
            let after = self.outputs(id).flat_map(|object| self.consumers(object));
            let after = after.chain(self.reveals(id));
            let tail = after.map(|next| rank[next.index()]).fold(0.0, f64::max);
            rank[at] = length(id) + tail;
            let job = &mut longest[task.job.index()];
            *job = job.max(rank[at]);
        }
        longest
    }
}

/// Properties of a new task.
#[derive(Clone, Copy, Debug)]
pub struct Spec<'a> {
    /// Name of its class.
    pub class: &'a str,
    /// Seconds of work on one core of speed 1.
    pub work_s: f64,
    /// Memory, in bytes.
    pub memory: u64,
}

/// Memory of a name beside its letters, in bytes.
const NAME_BYTES: usize = 48;

/// Builder of graphs.
#[derive(Debug, Default)]
pub struct Builder {
    graph: Graph,
    classes: BTreeMap<String, u16>,
    common: BTreeMap<String, ObjectId>,
    overflow: bool,
    /// Size of the graph at the last check of the memory.
    checked_bytes: usize,
    /// Memory of the names of tasks and classes.
    text_bytes: usize,
}

impl Builder {
    /// Starts the next job. Jobs must be added in the order of their arrival.
    pub fn job(&mut self, arrival: SimTime, user: u32) {
        let start = self.graph.tasks.len() as u32;
        self.graph.jobs.push(Job { arrival, user, tasks: start..start });
    }

    /// Like [`Self::job`], for the workload at this position of a mix.
    pub(super) fn job_of(&mut self, part: u32, arrival: SimTime, user: u32) {
        if part > 0 {
            self.graph.parts.resize(self.graph.jobs.len(), 0);
            self.graph.parts.push(part);
        }
        self.job(arrival, user);
    }

    /// Adds an object that the user of the current job has.
    pub fn source(&mut self, bytes: u64) -> ObjectId {
        let job = JobId(self.graph.jobs.len().saturating_sub(1) as u32);
        self.object(bytes, ObjectOrigin::Source(job))
    }

    /// Returns the object of this name that all jobs share. The first call determines its size.
    pub fn common(&mut self, name: &str, bytes: u64) -> ObjectId {
        if let Some(&known) = self.common.get(name) {
            return known;
        }
        let object = self.object(bytes, ObjectOrigin::Common);
        self.common.insert(name.to_owned(), object);
        object
    }

    /// Like [`Self::common`], with one object for each size: the workloads of a mix may have different toolchains.
    pub(super) fn common_of_size(&mut self, name: &str, bytes: u64) -> ObjectId {
        self.common(&format!("{name} of {bytes}"), bytes)
    }

    /// Adds a task to the current job, with one output per size in `outputs`. Its inputs must
    /// exist; duplicate inputs count once.
    pub fn task(&mut self, spec: Spec<'_>, inputs: &[ObjectId], outputs: &[u64]) -> TaskId {
        self.revealed_task(None, spec, inputs, outputs)
    }

    /// Adds a task that the completion of `revealed_by` reveals.
    pub fn revealed_task(
        &mut self,
        revealed_by: Option<TaskId>,
        spec: Spec<'_>,
        inputs: &[ObjectId],
        outputs: &[u64],
    ) -> TaskId {
        let uses = self.graph.inputs.items.len() + inputs.len();
        if self.graph.tasks.len() >= TASKS_MAX || uses > USES_MAX || !self.has_memory() {
            self.overflow = true;
            return TaskId(0);
        }
        if self.graph.jobs.is_empty() {
            self.job(SimTime::ZERO, 0);
        }
        let id = TaskId(self.graph.tasks.len() as u32);
        let first = self.graph.objects.len() as u32;
        for &bytes in outputs {
            self.object(bytes, ObjectOrigin::Product(id));
        }
        let lists = &mut self.graph.inputs;
        if lists.starts.is_empty() {
            lists.starts.push(0);
        }
        let from = lists.items.len();
        // A search of the list would take minutes for a task that joins a million others.
        let mut seen = (inputs.len() > 32).then(BTreeSet::new);
        for &input in inputs {
            if seen
                .as_mut()
                .map_or_else(|| !lists.items[from..].contains(&input), |seen| seen.insert(input))
            {
                lists.items.push(input);
            }
        }
        lists.starts.push(lists.items.len() as u32);
        let class = self.class(spec.class);
        let job = JobId(self.graph.jobs.len().saturating_sub(1) as u32);
        self.graph.tasks.push(Task {
            work_s: spec.work_s,
            memory: spec.memory,
            class,
            job,
            revealed_by,
            outputs: (first, first + outputs.len() as u32),
        });
        if let Some(job) = self.graph.jobs.last_mut() {
            job.tasks.end = id.0 + 1;
        }
        id
    }

    /// Names the latest task.
    pub fn name(&mut self, task: TaskId, name: &str) {
        if !self.overflow {
            self.graph.names.resize(task.index(), Box::default());
            self.graph.names.push(name.into());
            self.text_bytes += name.len() + NAME_BYTES;
        }
    }

    /// Sets the demand of the latest task.
    pub(super) fn demand(&mut self, task: TaskId, demand: Demand) {
        if !self.overflow && demand != Demand::USUAL {
            self.graph.demands.resize(task.index(), Demand::USUAL);
            self.graph.demands.push(demand);
        }
    }

    /// Marks all tasks as batch jobs.
    pub(super) fn mark_batch(&mut self) {
        self.graph.is_batch = true;
    }

    /// Returns the first output of a task.
    pub fn output(&self, task: TaskId) -> ObjectId {
        self.graph.tasks.get(task.index()).map_or(ObjectId(0), |task| ObjectId(task.outputs.0))
    }

    /// Returns the number of tasks.
    pub fn len(&self) -> usize {
        self.graph.tasks.len()
    }

    /// Returns whether the graph has exceeded its limits, after which additions are ignored.
    pub fn is_full(&self) -> bool {
        self.overflow
    }

    /// Returns whether there are no tasks.
    pub fn is_empty(&self) -> bool {
        self.graph.tasks.is_empty()
    }

    /// Returns the graph, or `None` if it exceeds [`crate::limits`].
    pub fn finish(mut self) -> Option<Graph> {
        if self.overflow {
            return None;
        }
        let graph = &mut self.graph;
        let tasks = graph.tasks.len();
        let inputs = &graph.inputs;
        let uses = (0..tasks).flat_map(|task| {
            inputs.get(task).iter().map(move |object| (object.index(), TaskId(task as u32)))
        });
        graph.consumers = Lists::group(graph.objects.len(), uses);
        let revealed = graph.tasks.iter().enumerate();
        let revealed = revealed.filter_map(|(task, what)| {
            what.revealed_by.map(|by| (by.index(), TaskId(task as u32)))
        });
        graph.reveals = Lists::group(tasks, revealed);
        Some(self.graph)
    }

    /// Returns false if the tables of the graph might not be able to double.
    fn has_memory(&mut self) -> bool {
        let Graph { tasks, objects, inputs, jobs, demands, .. } = &self.graph;
        let bytes = size_of_val(&tasks[..])
            + size_of_val(&objects[..])
            + size_of_val(&jobs[..])
            + size_of_val(&demands[..])
            + self.text_bytes
            + 2 * size_of_val(&inputs.items[..]);
        if !self.overflow && bytes > self.checked_bytes + (16 << 20) {
            self.checked_bytes = bytes;
            return crate::memory::has_room(bytes as u64);
        }
        !self.overflow
    }

    fn class(&mut self, name: &str) -> u16 {
        if let Some(&known) = self.classes.get(name) {
            return known;
        }
        // Beyond 65,535 classes, all further ones share the last number.
        let id = self.graph.classes.len().min(usize::from(u16::MAX)) as u16;
        if self.graph.classes.len() <= usize::from(u16::MAX) {
            self.graph.classes.push(name.to_owned());
        }
        self.classes.insert(name.to_owned(), id);
        self.text_bytes += 2 * (name.len() + NAME_BYTES);
        id
    }

    fn object(&mut self, bytes: u64, origin: ObjectOrigin) -> ObjectId {
        if self.graph.objects.len() >= USES_MAX {
            self.overflow = true;
            return ObjectId(0);
        }
        self.graph.objects.push(Object { bytes, origin });
        ObjectId(self.graph.objects.len() as u32 - 1)
    }
}
