//! List scheduling: tasks in some order, each placed on a host that is chosen when its turn comes.

use std::collections::BinaryHeap;

use super::rank::{Ranked, Ranks};
use super::{Placement, Policy};
use crate::kernel::{Purpose, RandomStream};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Order of the ready tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    Fifo,
    Lifo,
    Random,
    /// Longest chain of work first.
    Work,
    /// Longest chain of work and transfers first.
    Upward,
}

/// Choice among the free hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Choice {
    Fastest,
    Earliest,
    Bytes,
}

/// Maximum number of hosts evaluated for one task.
const HOSTS_MAX: usize = 64;
/// Maximum number of tasks that are skipped because they fit on no free host.
const PASSED_MAX: usize = 16;

/// List scheduling.
#[derive(Debug)]
pub(super) struct List {
    name: &'static str,
    order: Order,
    choice: Choice,
    ranks: Ranks,
    ready: BinaryHeap<Ranked>,
    count: u64,
    /// Least memory of all tasks that have been ready.
    least_memory: u64,
}

impl List {
    pub(super) fn new(name: &'static str, order: Order, choice: Choice) -> Self {
        let ranks = Ranks::new(order == Order::Upward);
        Self {
            name,
            order,
            choice,
            ranks,
            ready: BinaryHeap::new(),
            count: 0,
            least_memory: u64::MAX,
        }
    }

    fn host(&self, view: &View<'_>, task: TaskId) -> Option<HostId> {
        let fastest = || view.free_hosts().find(|&host| view.fits(host, task));
        // Free hosts that have some of the inputs.
        let inputs = view.graph().inputs(task).iter();
        let sources =
            inputs.flat_map(|&input| view.replicas(input).iter().copied().take(HOSTS_MAX));
        let sources = sources.filter(|&host| view.fits(host, task)).take(HOSTS_MAX);
        match self.choice {
            Choice::Fastest => fastest(),
            Choice::Bytes => {
                // Waiting for locality would leave other hosts idle, so idle hosts come first.
                let missing =
                    |&host: &HostId| (!view.is_idle(host), view.missing_bytes(host, task), host);
                sources.chain(fastest()).min_by_key(missing)
            }
            Choice::Earliest => {
                let free = view.free_hosts().filter(|&host| view.fits(host, task)).take(HOSTS_MAX);
                let completions = sources.chain(free).map(|h| (view.completion_s(h, task), h));
                let best = completions.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
                best.map(|(_, host)| host)
            }
        }
    }
}

impl Policy for List {
    fn name(&self) -> &'static str {
        self.name
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, tasks: &[TaskId]) {
        if matches!(self.order, Order::Work | Order::Upward) {
            self.ranks.add(view, tasks);
        }
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        self.count += 1;
        self.least_memory = self.least_memory.min(view.graph().task(task).memory);
        let rank = match self.order {
            Order::Fifo => 0.0,
            Order::Lifo => self.count as f64,
            Order::Random => {
                RandomStream::new(view.seed(), Purpose::Policy, u64::from(task.0)).unit()
            }
            Order::Work | Order::Upward => self.ranks.of(task),
        };
        self.ready.push(Ranked { rank, order: self.count, task });
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        let mut passed = Vec::new();
        let mut found = None;
        // A task that needs at least as much memory as one that fits nowhere needs no search.
        let mut too_large: Option<u64> = None;
        while passed.len() < PASSED_MAX && too_large != Some(self.least_memory) {
            let Some(entry) = self.ready.pop() else { break };
            // Skip entries of tasks that ceased to be ready, or that were inserted twice.
            if !view.is_ready(entry.task) {
                continue;
            }
            let memory = view.graph().task(entry.task).memory;
            if too_large.is_none_or(|least| memory < least)
                && let Some(host) = self.host(view, entry.task)
            {
                found = Some(Placement { task: entry.task, host });
                break;
            }
            if view.graph().cores(entry.task) == 1 {
                too_large = Some(too_large.map_or(memory, |least| least.min(memory)));
            }
            passed.push(entry);
        }
        self.ready.extend(passed);
        found
    }
}
