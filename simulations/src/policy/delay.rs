//! Delay scheduling: if the next job has no task whose inputs are on a free host, it waits briefly
//! for such a host (Zaharia, Borthakur, Sen Sarma, Elmeleegy, Shenker, Stoica: "Delay scheduling: a
//! simple technique for achieving locality and fairness in cluster scheduling", EuroSys 2010).
//!
//! Jobs are served in the order of their arrival. A task is *local* to a host if no other host that
//! is up has more of its input bytes; a task without inputs is local to all hosts. A job without a
//! local task for a free host is skipped for at most `wait`. Then it accepts any free host until it
//! finds a local one again. A job without ready tasks starts anew. The original has two levels of
//! locality, host and rack; the simulator has no racks.
//!
//! Each decision considers the first [`JOBS_MAX`] jobs, the first [`TASKS_MAX`] ready tasks of
//! each, the fastest [`HOSTS_MAX`] free hosts, and as many replicas of each input.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Placement, Policy};
use crate::kernel::{SimDuration, SimTime};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::{JobId, TaskId};

/// Maximum number of jobs in a decision.
const JOBS_MAX: usize = 64;
/// Maximum number of ready tasks per job.
const TASKS_MAX: usize = 64;
/// Maximum number of free hosts, and of replicas of an input.
const HOSTS_MAX: usize = 64;

/// Delay scheduling.
#[derive(Debug)]
pub(super) struct Delay {
    wait: SimDuration,
    jobs: BTreeMap<JobId, Queue>,
    /// Least memory that any task so far has needed, in bytes.
    least_memory: u64,
}

#[derive(Debug, Default)]
struct Queue {
    /// Ready tasks, first ready first.
    ready: VecDeque<TaskId>,
    /// Time at which the job was first skipped since its last placement.
    passed: Option<SimTime>,
    /// Whether the job has waited long enough and has found no local host since.
    anywhere: bool,
}

impl Delay {
    pub(super) fn new(wait: SimDuration) -> Self {
        Self { wait, jobs: BTreeMap::new(), least_memory: u64::MAX }
    }
}

/// Hosts that accept a task now.
struct Free {
    /// Fastest host first.
    hosts: Vec<HostId>,
    /// Whether some host has an idle core, in which case the others do not count.
    is_idle: bool,
}

impl Free {
    /// Collects the hosts that have at least this much free memory.
    fn of(view: &View<'_>, memory: u64) -> Self {
        let hosts =
            view.free_hosts().filter(|&host| view.memory_free(host) >= memory).take(HOSTS_MAX);
        let is_idle = hosts.clone().next().is_some_and(|first| view.is_idle(first));
        let hosts = hosts.filter(|&host| view.is_idle(host) || !is_idle).collect();
        Self { hosts, is_idle }
    }

    /// Returns the fastest host for a task.
    fn first(&self, view: &View<'_>, task: TaskId) -> Option<HostId> {
        self.hosts.iter().copied().find(|&host| view.fits(host, task))
    }

    /// Returns the fastest host to which a task is local.
    fn local(&self, view: &View<'_>, task: TaskId) -> Option<HostId> {
        let inputs = view.graph().inputs(task).iter();
        let sources =
            inputs.flat_map(|&input| view.replicas(input).iter().copied().take(HOSTS_MAX));
        // A task with many inputs finds the same hosts again and again.
        let mut seen = BTreeSet::new();
        let sources = sources.chain([view.home(task)]);
        let sources: Vec<HostId> =
            sources.filter(|&host| view.is_up(host) && seen.insert(host)).collect();
        let fits = |host: HostId| view.fits(host, task) && (view.is_idle(host) || !self.is_idle);
        let free =
            self.hosts.iter().copied().chain(sources.iter().copied()).filter(|&host| fits(host));
        let (missing, host) = least(free.map(|host| (view.missing_bytes(host, task), host)))?;
        let is_least = |other: HostId| view.missing_bytes(other, task) >= missing;
        (missing == 0 || sources.into_iter().all(is_least)).then_some(host)
    }
}

/// Returns the first candidate with the fewest missing bytes. Stops at a candidate without any.
fn least(candidates: impl Iterator<Item = (u64, HostId)>) -> Option<(u64, HostId)> {
    let mut best: Option<(u64, HostId)> = None;
    for candidate in candidates {
        if best.is_none_or(|(missing, _)| candidate.0 < missing) {
            best = Some(candidate);
        }
        if candidate.0 == 0 {
            break;
        }
    }
    best
}

impl Queue {
    fn next(&mut self, view: &View<'_>, free: &Free, wait: SimDuration) -> Option<Placement> {
        if let Some(placement) = self.first(view, |task| free.local(view, task)) {
            (self.passed, self.anywhere) = (None, false);
            return Some(placement);
        }
        let passed = *self.passed.get_or_insert(view.now());
        self.anywhere |= passed + wait <= view.now();
        if !self.anywhere {
            return None;
        }
        let placement = self.first(view, |task| free.first(view, task))?;
        self.passed = None;
        Some(placement)
    }

    /// Removes the first task for which `host` returns a host.
    fn first(
        &mut self,
        view: &View<'_>,
        host: impl Fn(TaskId) -> Option<HostId>,
    ) -> Option<Placement> {
        let ready = self.ready.iter().take(TASKS_MAX).enumerate();
        // Skips second entries of tasks that were reported twice.
        let mut ready = ready.filter(|&(_, &task)| view.is_ready(task));
        let (at, host) = ready.find_map(|(at, &task)| Some((at, host(task)?)))?;
        self.ready.remove(at).map(|task| Placement { task, host })
    }
}

impl Policy for Delay {
    fn name(&self) -> &'static str {
        "delay"
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        let ready = &mut self.jobs.entry(view.graph().task(task).job).or_default().ready;
        ready.push_back(task);
        self.least_memory = self.least_memory.min(view.graph().task(task).memory);
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        let (mut emptied, mut kept) = (Vec::new(), 0);
        for (job, queue) in &mut self.jobs {
            while queue.ready.front().is_some_and(|&task| !view.is_ready(task)) {
                queue.ready.pop_front();
            }
            match queue.ready.is_empty() {
                true => emptied.push(*job),
                false if kept + 1 == JOBS_MAX => break,
                false => kept += 1,
            }
        }
        for job in emptied {
            self.jobs.remove(&job);
        }
        let (wait, free) = (self.wait, Free::of(view, self.least_memory));
        self.jobs.values_mut().take(JOBS_MAX).find_map(|queue| queue.next(view, &free, wait))
    }

    fn on_task_unready(&mut self, view: &View<'_>, task: TaskId) {
        if let Some(queue) = self.jobs.get_mut(&view.graph().task(task).job) {
            queue.ready.retain(|&other| other != task);
        }
    }

    fn wake_time(&mut self, view: &View<'_>) -> Option<SimTime> {
        let waits = self.jobs.values().take(JOBS_MAX).filter(|queue| !queue.anywhere);
        let ends = waits.filter_map(|queue| Some(queue.passed? + self.wait));
        ends.filter(|&end| end > view.now()).min()
    }
}
