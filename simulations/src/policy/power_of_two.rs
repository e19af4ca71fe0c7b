//! Power of two choices: a job probes a few hosts, and the first of them with a free core gets its
//! next task (Ousterhout, Wendell, Zaharia, Stoica: "Sparrow: distributed, low latency scheduling",
//! SOSP 2013).
//!
//! The tasks of a job that become ready at one instant form a batch. For a batch of m tasks,
//! `probes` x m random available hosts get a reservation each, or several if there are not enough
//! hosts (*batch sampling*). Each host queues its reservations. When it has an idle core, it serves
//! the first reservation whose batch has a task left, and only then is a task bound to the host
//! (*late binding*). Reservations of empty batches are dropped.
//!
//! After the outage of a host is detected, or its owner returns, its reservations move to other random
//! hosts. Hosts accept
//! no leases beyond their cores, whatever `ahead` says, since the queues of reservations have the
//! same purpose. Probes take no time.

use std::collections::{BTreeMap, BTreeSet};

use super::fit_queue::{ANY, FitQueue, QueueEnd, Size};
use super::{Placement, Policy};
use crate::kernel::{Purpose, RandomStream, SimTime};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::{JobId, TaskId};

/// Minimum ratio of hosts to probes for rejection sampling.
const FEW: usize = 8;

/// Batch sampling with late binding.
#[derive(Debug)]
pub(super) struct PowerOfTwo {
    probes: usize,
    /// Batches with tasks left, by number.
    batches: BTreeMap<u64, Batch>,
    next_batch: u64,
    /// Tasks that became ready at `arrived_at` and have not probed yet.
    arrived: BTreeMap<JobId, Vec<TaskId>>,
    arrived_at: SimTime,
    /// Reservations of each host: the number of a batch, its number of consecutive reservations, and the least size of
    /// its tasks when the host last looked.
    queues: Vec<FitQueue<(u64, usize, Size)>>,
    /// Whether each task is in a batch.
    listed: Vec<bool>,
    rng: Option<RandomStream>,
}

#[derive(Debug)]
struct Batch {
    tasks: FitQueue,
    /// Largest memory that one of the tasks needs, in bytes.
    memory: u64,
    /// Largest number of cores that one of the tasks needs on a host.
    cores: u32,
}

impl PowerOfTwo {
    pub(super) fn new(probes: u32) -> Self {
        Self {
            probes: probes as usize,
            batches: BTreeMap::new(),
            next_batch: 0,
            arrived: BTreeMap::new(),
            arrived_at: SimTime::ZERO,
            queues: Vec::new(),
            listed: Vec::new(),
            rng: None,
        }
    }

    fn draw(&mut self, view: &View<'_>, below: usize) -> usize {
        let rng = || RandomStream::new(view.seed(), Purpose::Policy, 0);
        self.rng.get_or_insert_with(rng).below(below)
    }

    /// Draws hosts for `count` reservations among those that are available and have enough memory. Repeats
    /// a host only after all others.
    fn sample(
        &mut self,
        view: &View<'_>,
        count: usize,
        (memory, cores): (u64, u32),
    ) -> Vec<HostId> {
        let suits = |host: HostId| view.memory(host) >= memory && view.cores(host) >= cores;
        // Rejection sampling avoids a scan over all hosts.
        if count * FEW <= view.hosts() {
            let mut chosen = BTreeSet::new();
            let mut order = Vec::new();
            for _ in 0..count * FEW {
                let host = HostId(self.draw(view, view.hosts()) as u32);
                if view.is_available(host) && suits(host) && chosen.insert(host) {
                    order.push(host);
                    if order.len() == count {
                        return order;
                    }
                }
            }
        }
        let all = (0..view.hosts() as u32).map(HostId).filter(|&host| suits(host));
        let mut hosts: Vec<HostId> = all.clone().filter(|&host| view.is_available(host)).collect();
        if hosts.is_empty() {
            // All of them are down or in use; some may come back.
            hosts = all.collect();
        }
        // Partial Fisher-Yates shuffle.
        for place in 0..count.min(hosts.len()) {
            let other = place + self.draw(view, hosts.len() - place);
            hosts.swap(place, other);
        }
        hosts.iter().copied().cycle().take(count).collect()
    }

    fn probe(&mut self, view: &View<'_>, batch: u64, count: usize) {
        let Some(Batch { tasks, memory, cores }) = self.batches.get(&batch) else { return };
        let (least, needs) = (tasks.least().unwrap_or_default(), (*memory, *cores));
        for host in self.sample(view, count, needs) {
            let queue = &mut self.queues[host.index()];
            match queue.position(QueueEnd::Last, ANY, |_| true).map(|last| queue.at(last)) {
                Some((last, count, _)) if *last == batch => *count += 1,
                _ => queue.push((batch, 1, least), least),
            }
        }
    }

    /// Creates batches of the tasks that became ready, and draws their reservations.
    fn probe_for_arrived(&mut self, view: &View<'_>) {
        let arrived = std::mem::take(&mut self.arrived).into_values();
        for tasks in arrived.filter(|tasks| !tasks.is_empty()) {
            let count = tasks.len() * self.probes;
            let mut batch = Batch { tasks: FitQueue::default(), memory: 0, cores: 1 };
            for task in tasks {
                let memory = view.graph().task(task).memory;
                batch.tasks.push(task, view.needs(task));
                batch.memory = batch.memory.max(memory);
                batch.cores = batch.cores.max(view.cores_needed(task));
            }
            let number = self.next_batch;
            self.next_batch += 1;
            self.batches.insert(number, batch);
            self.probe(view, number, count);
        }
    }

    /// Returns a task for the first reservation of the host that can be served.
    fn bind(&mut self, view: &View<'_>, host: HostId) -> Option<TaskId> {
        let (queue, free) = (&mut self.queues[host.index()], view.free(host));
        let fits = |task| view.fits(host, task);
        loop {
            let is_due = |(number, _, seen)| {
                self.batches.get(&number).is_none_or(|it| {
                    it.tasks.least() != Some(seen) || it.tasks.first(free, fits).is_some()
                })
            };
            let at = queue.position(QueueEnd::First, free, is_due)?;
            let (number, count, seen) = queue.at(at);
            let Some(batch) = self.batches.get_mut(number) else {
                queue.remove(at);
                continue;
            };
            // Otherwise every search would visit the batches that have only large tasks left.
            if let Some(least) = batch.tasks.least().filter(|least| least != seen) {
                *seen = least;
                queue.grow(at, least);
                continue;
            }
            let task = batch.tasks.take(QueueEnd::First, free, fits)?;
            if batch.tasks.is_empty() {
                self.batches.remove(number);
            }
            *count -= 1;
            if *count == 0 {
                queue.remove(at);
            }
            self.listed[task.index()] = false;
            return Some(task);
        }
    }
}

impl Policy for PowerOfTwo {
    fn name(&self) -> &'static str {
        "power-of-two"
    }

    fn bytes_per_task(&self) -> u64 {
        170 + 4 * self.probes as u64
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, _tasks: &[TaskId]) {
        self.queues.resize_with(view.hosts(), FitQueue::default);
        self.listed.resize(view.graph().tasks().len(), false);
    }

    fn on_host_lost(&mut self, view: &View<'_>, host: HostId) {
        let queue = self.queues.get_mut(host.index()).map(std::mem::take);
        for (batch, count, _) in queue.unwrap_or_default().into_items() {
            (0..count).for_each(|_| self.probe(view, batch, 1));
        }
    }

    fn on_owner_returned(&mut self, view: &View<'_>, host: HostId) {
        self.on_host_lost(view, host);
    }

    fn on_task_unready(&mut self, view: &View<'_>, task: TaskId) {
        self.listed[task.index()] = false;
        if let Some(tasks) = self.arrived.get_mut(&view.graph().task(task).job) {
            tasks.retain(|&other| other != task);
        }
        self.batches.retain(|_, batch| {
            batch.tasks.take(QueueEnd::First, ANY, |other| other == task);
            !batch.tasks.is_empty()
        });
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        if std::mem::replace(&mut self.arrived_at, view.now()) != view.now() {
            self.probe_for_arrived(view);
        }
        if !std::mem::replace(&mut self.listed[task.index()], true) {
            self.arrived.entry(view.graph().task(task).job).or_default().push(task);
        }
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        self.probe_for_arrived(view);
        if self.batches.is_empty() {
            return None;
        }
        let mut idle = view.free_hosts().take_while(|&host| view.is_idle(host));
        idle.find_map(|host| Some(Placement { task: self.bind(view, host)?, host }))
    }
}
