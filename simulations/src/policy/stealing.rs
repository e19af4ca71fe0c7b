//! Work stealing: every host has a queue, and a host with an empty queue steals from another one
//! (Blumofe, Leiserson: "Scheduling multithreaded computations by work stealing", JACM 1999).
//!
//! A task that becomes ready is appended to one queue. With `push = "origin"` this is the queue of
//! the host that executed the last of the task's dependencies, or of the user's host if there are
//! none; with `push = "random"` it is the queue of a random host. A host with an idle core executes
//! the newest task of its own queue. If the queue is empty, it steals the oldest task of a random
//! victim, and tries the next victim if that one has no suitable task. Decisions cost nothing here,
//! so no host idles while there is a task to steal. A stolen task must still be leased, and its
//! inputs fetched.
//!
//! Queues survive outages, since the users keep them. Hosts accept no leases beyond their cores,
//! whatever `ahead` says: the queues have the same purpose, and a leased task cannot be stolen.

use super::fit_queue::{FitQueue, QueueEnd};
use super::{Placement, Policy};
use crate::kernel::{Purpose, RandomStream};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Queue for tasks that become ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Push {
    /// Queue of the host that executed the last dependency, or of the user's host.
    Origin,
    /// Queue of a random host.
    Random,
}

/// Work stealing.
#[derive(Debug)]
pub(super) struct Stealing {
    push: Push,
    queues: Vec<FitQueue>,
    /// Hosts with a non-empty queue, in no order.
    non_empty: Vec<HostId>,
    /// Position of each host in `non_empty`.
    place: Vec<Option<usize>>,
    /// For each completed task, the number of tasks completed before it and the host that executed
    /// it.
    done: Vec<Option<(u64, HostId)>>,
    count: u64,
    /// Whether each task is in a queue.
    queued: Vec<bool>,
    rng: Option<RandomStream>,
}

impl Stealing {
    pub(super) fn new(push: Push) -> Self {
        Self {
            push,
            queues: Vec::new(),
            non_empty: Vec::new(),
            place: Vec::new(),
            done: Vec::new(),
            count: 0,
            queued: Vec::new(),
            rng: None,
        }
    }

    fn draw(&mut self, view: &View<'_>, below: usize) -> usize {
        let rng = || RandomStream::new(view.seed(), Purpose::Policy, 0);
        self.rng.get_or_insert_with(rng).below(below)
    }

    /// Returns the host whose queue gets the task.
    fn target(&mut self, view: &View<'_>, task: TaskId) -> HostId {
        if self.push == Push::Random {
            return HostId(self.draw(view, view.hosts()) as u32);
        }
        let graph = view.graph();
        let before = graph.makers(task).chain(graph.task(task).revealed_by);
        let last = before.filter_map(|before| self.done[before.index()]).max();
        last.map_or_else(|| view.home(task), |(_, host)| host)
    }

    /// Removes the first or last task of a queue that fits on a host. Tasks that ceased to be ready
    /// stay in the queue until they are ready again.
    fn remove(
        &mut self,
        view: &View<'_>,
        from: HostId,
        to: HostId,
        end: QueueEnd,
    ) -> Option<TaskId> {
        let queue = &mut self.queues[from.index()];
        let task =
            queue.take(end, view.free(to), |task| view.is_ready(task) && view.fits(to, task))?;
        if queue.is_empty() {
            self.mark_empty(from);
        }
        self.queued[task.index()] = false;
        Some(task)
    }

    fn mark_empty(&mut self, host: HostId) {
        if let Some(at) = self.place[host.index()].take() {
            self.non_empty.swap_remove(at);
            if let Some(moved) = self.non_empty.get(at) {
                self.place[moved.index()] = Some(at);
            }
        }
    }

    fn steal(&mut self, view: &View<'_>, thief: HostId) -> Option<TaskId> {
        let count = self.non_empty.len();
        let first = self.draw(view, count);
        let mut victims = (0..count).map(|n| (first + n) % count);
        // Skipped queues do not change, so their positions stay valid.
        victims.find_map(|at| self.remove(view, self.non_empty[at], thief, QueueEnd::First))
    }
}

impl Policy for Stealing {
    fn name(&self) -> &'static str {
        "stealing"
    }

    fn bytes_per_task(&self) -> u64 {
        120
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, _tasks: &[TaskId]) {
        let tasks = view.graph().tasks().len();
        self.queues.resize_with(view.hosts(), FitQueue::default);
        self.place.resize(view.hosts(), None);
        self.done.resize(tasks, None);
        self.queued.resize(tasks, false);
    }

    fn on_task_done(&mut self, _view: &View<'_>, task: TaskId, host: HostId) {
        self.count += 1;
        self.done[task.index()] = Some((self.count, host));
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        if std::mem::replace(&mut self.queued[task.index()], true) {
            return;
        }
        let host = self.target(view, task);
        self.queues[host.index()].push(task, view.needs(task));
        if self.place[host.index()].is_none() {
            self.place[host.index()] = Some(self.non_empty.len());
            self.non_empty.push(host);
        }
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        if self.non_empty.is_empty() {
            return None;
        }
        let idle = view.free_hosts().take_while(|&host| view.is_idle(host));
        // All hosts serve their own queues before any host steals.
        let own = idle.clone().filter(|host| self.place[host.index()].is_some());
        for host in own.collect::<Vec<_>>() {
            if let Some(task) = self.remove(view, host, host, QueueEnd::Last) {
                return Some(Placement { task, host });
            }
        }
        for host in idle {
            if let Some(task) = self.steal(view, host) {
                return Some(Placement { task, host });
            }
        }
        None
    }
}
