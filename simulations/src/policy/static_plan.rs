//! Static plans: tasks in the order of a rank, each on its best core, gaps in the plan included.
//!
//! - **HEFT** ranks tasks by the longest chain to the end, and selects the core where the task
//!   would end earliest (Topcuoglu, Hariri, Wu: "Performance-effective and low-complexity task
//!   scheduling for heterogeneous computing", 2002).
//! - **PEFT** ranks tasks by their mean in the [optimistic cost table](super::cost_table). It
//!   selects the core with the smallest sum of that end and the host's entry in the table, which
//!   accounts for the successors (Arabnejad, Barbosa: "List scheduling algorithm for heterogeneous
//!   systems by an optimistic cost table", 2014).
//!
//! The plan is computed from estimates when tasks are revealed, and does not change: each core
//! executes its tasks in the planned order. There are two exceptions. Tasks whose host is down or in
//! use by its owner go to any free host, and tasks of a growing graph that depend on unrevealed
//! tasks are planned once those are revealed. Like the originals, the plan overlaps transfers with
//! earlier tasks of the core; the simulation does so with `transfers = "early"`, and in part with
//! leases beyond the cores (`ahead`). Planning a graph of t tasks on c cores takes t x c x log t steps.
//!
//! A task is planned only on hosts with enough memory for it. The plan ignores the memory that
//! other tasks use at the same time, and all cores of a task but one, so a task may have to wait.

use std::collections::{BinaryHeap, VecDeque};

use super::cost_table::CostTable;
use super::fit_queue::{FitQueue, QueueEnd};
use super::rank::{Ranked, Ranks};
use super::timeline::Timeline;
use super::{Placement, Policy};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::{ObjectOrigin, TaskId};

/// Estimate of the work after a task.
#[derive(Debug)]
enum LookAhead {
    /// Longest chain to the end: HEFT.
    Upward(Ranks),
    /// Optimistic cost table: PEFT.
    Optimistic(CostTable),
}

impl LookAhead {
    fn add(&mut self, view: &View<'_>, tasks: &[TaskId]) {
        match self {
            Self::Upward(ranks) => ranks.add(view, tasks),
            Self::Optimistic(table) => table.add(view, tasks),
        }
    }

    fn rank(&self, task: TaskId) -> f64 {
        match self {
            Self::Upward(ranks) => ranks.of(task),
            Self::Optimistic(table) => table.rank(task),
        }
    }

    /// Returns the seconds to add to the end of a task when hosts are compared.
    fn after(&self, task: TaskId, host: HostId) -> f64 {
        match self {
            Self::Upward(_) => 0.0,
            Self::Optimistic(table) => table.of(task, host),
        }
    }
}

/// Static plan.
#[derive(Debug)]
pub(super) struct Plan {
    name: &'static str,
    look_ahead: LookAhead,
    cores: Vec<Core>,
    /// Planned core and end of each task, and whether it was placed.
    planned: Vec<Option<Planned>>,
    /// Number of inputs, for each revealed but unplanned task, whose makers are not planned.
    missing: Vec<usize>,
    /// Cores that may be able to start a task.
    open: VecDeque<usize>,
    /// Tasks that no longer belong to the plan.
    displaced: FitQueue,
    /// Hosts of the tasks that were planned at this instant.
    new_plans: Vec<Placement>,
}

#[derive(Debug)]
struct Core {
    host: HostId,
    timeline: Timeline,
    /// True if the core is in `Plan::open`.
    is_open: bool,
    /// Tasks that were placed and are not done: one, or more if the host accepts leases beyond its
    /// cores.
    leased: Vec<TaskId>,
}

#[derive(Clone, Copy, Debug)]
struct Planned {
    core: usize,
    end: f64,
    placed: bool,
}

impl Plan {
    pub(super) fn heft() -> Self {
        Self::new("heft", LookAhead::Upward(Ranks::new(true)))
    }

    pub(super) fn peft() -> Self {
        Self::new("peft", LookAhead::Optimistic(CostTable::default()))
    }

    fn new(name: &'static str, look_ahead: LookAhead) -> Self {
        Self {
            name,
            look_ahead,
            cores: Vec::new(),
            planned: Vec::new(),
            missing: Vec::new(),
            open: VecDeque::new(),
            displaced: FitQueue::default(),
            new_plans: Vec::new(),
        }
    }

    fn start(&mut self, view: &View<'_>) {
        if !self.cores.is_empty() {
            return;
        }
        self.planned = vec![None; view.graph().tasks().len()];
        self.missing = vec![0; view.graph().tasks().len()];
        for host in (0..view.hosts() as u32).map(HostId) {
            for _ in 0..view.cores(host) {
                self.cores.push(Core {
                    host,
                    timeline: Timeline::default(),
                    is_open: false,
                    leased: Vec::new(),
                });
            }
        }
    }

    /// Returns the number of inputs whose makers are not planned. Such a maker may be revealed
    /// later and planned after the task that waits for it.
    fn unplanned(&self, view: &View<'_>, task: TaskId) -> usize {
        view.graph().makers(task).filter(|maker| self.planned[maker.index()].is_none()).count()
    }

    /// Plans the task with the highest rank among those whose makers are all planned, and repeats.
    /// Ties go to the lower number.
    fn plan_all(&mut self, view: &View<'_>, tasks: &[TaskId]) {
        let graph = view.graph();
        let mut open = BinaryHeap::new();
        let ranked = |plan: &Self, task: TaskId| {
            let order = u64::from(task.0);
            Ranked { rank: plan.look_ahead.rank(task), order, task }
        };
        for &task in tasks {
            self.missing[task.index()] = self.unplanned(view, task);
            if self.missing[task.index()] == 0 {
                open.push(ranked(self, task));
            }
        }
        while let Some(Ranked { task, .. }) = open.pop() {
            self.plan(view, task);
            for &next in graph.outputs(task).flat_map(|output| graph.consumers(output)) {
                // An unrevealed task is counted when it is revealed.
                let Some(left) = self.missing[next.index()].checked_sub(1) else { continue };
                self.missing[next.index()] = left;
                if left == 0 {
                    open.push(ranked(self, next));
                }
            }
        }
    }

    fn plan(&mut self, view: &View<'_>, task: TaskId) {
        let mut best: Option<(f64, f64, f64, usize)> = None;
        let mut arrival = (HostId(u32::MAX), 0.0);
        let memory = view.graph().task(task).memory;
        let suits = |core: &&Core| {
            view.memory(core.host) >= memory && view.cores(core.host) >= view.cores_needed(task)
        };
        for (at, core) in self.cores.iter().enumerate().filter(|(_, core)| suits(core)) {
            // The cores of a host are adjacent, and the inputs arrive at the same time for all of
            // them.
            if arrival.0 != core.host {
                arrival = (core.host, self.inputs_at(view, task, core.host));
            }
            let duration = view.estimate_s(task) / view.speed(core.host);
            let start = core.timeline.earliest(arrival.1.max(view.now_s()), duration);
            let end = start + duration;
            let cost = end + self.look_ahead.after(task, core.host);
            if best.is_none_or(|(least, ..)| cost < least) {
                best = Some((cost, end, start, at));
            }
        }
        if let Some((_, end, start, at)) = best {
            self.cores[at].timeline.insert(start, end, task);
            self.planned[task.index()] = Some(Planned { core: at, end, placed: false });
            self.new_plans.push(Placement { task, host: self.cores[at].host });
            self.reopen(at);
        }
    }

    /// Returns the planned time, in seconds, at which the last input arrives on the host.
    fn inputs_at(&self, view: &View<'_>, task: TaskId, host: HostId) -> f64 {
        let graph = view.graph();
        let arrivals = graph.inputs(task).iter().map(|&input| {
            let object = graph.object(input);
            let ObjectOrigin::Product(maker) = object.origin else { return 0.0 };
            let Some(made) = self.planned[maker.index()] else { return 0.0 };
            made.end + view.transfer_s(self.cores[made.core].host, host, object.bytes)
        });
        arrivals.fold(0.0, f64::max)
    }

    /// Returns the next placement of a core, if it may start one now.
    fn next_of(&mut self, view: &View<'_>, at: usize) -> Option<Placement> {
        loop {
            let host = self.cores[at].host;
            let task = self.cores[at].timeline.first()?;
            let is_away = !view.is_available(host);
            let may_start = is_away || (view.fits(host, task) && self.may_lease(view, at));
            if !view.is_ready(task) || !may_start {
                return None;
            }
            self.cores[at].timeline.advance();
            if let Some(planned) = &mut self.planned[task.index()] {
                planned.placed = true;
            }
            if !is_away {
                self.cores[at].leased.push(task);
                return Some(Placement { task, host });
            }
            // Nobody knows when the host will be available again.
            self.displace(view, task);
        }
    }

    /// Returns whether a core may take its next task. A busy core may do so, to fetch inputs early,
    /// if no idle core of its host needs the lease.
    fn may_lease(&self, view: &View<'_>, at: usize) -> bool {
        let host = self.cores[at].host;
        let is_here = |core: &&Core| core.host == host;
        let before = self.cores[..at].iter().rev().take_while(is_here);
        let here = before.chain(self.cores[at..].iter().take_while(is_here));
        let idle = here.filter(|core| core.leased.is_empty()).count();
        self.cores[at].leased.is_empty() || view.room(host) as usize > idle
    }

    /// Removes a task from a core.
    fn free(&mut self, core: usize, task: TaskId) {
        self.cores[core].leased.retain(|&leased| leased != task);
        self.reopen(core);
    }

    /// Marks a core that may be able to start a task.
    fn reopen(&mut self, core: usize) {
        if !std::mem::replace(&mut self.cores[core].is_open, true) {
            self.open.push_back(core);
        }
    }

    fn displace(&mut self, view: &View<'_>, task: TaskId) {
        self.displaced.push(task, view.needs(task));
    }

    /// Returns the first displaced task that fits on a free host, with the first such host.
    fn next_displaced(&mut self, view: &View<'_>) -> Option<Placement> {
        self.displaced.least()?;
        let most = view
            .free_hosts()
            .map(|host| view.free(host))
            .reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))?;
        let host = |task| view.free_hosts().find(|&host| view.fits(host, task));
        loop {
            let task = self
                .displaced
                .take(QueueEnd::First, most, |task| !view.is_ready(task) || host(task).is_some())?;
            if view.is_ready(task) {
                return Some(Placement { task, host: host(task)? });
            }
        }
    }
}

impl Policy for Plan {
    fn name(&self) -> &'static str {
        self.name
    }

    fn bytes_per_task(&self) -> u64 {
        match self.look_ahead {
            LookAhead::Upward(_) => 220,
            LookAhead::Optimistic(_) => 220 + 512,
        }
    }

    fn bytes_per_core(&self) -> u64 {
        2 * size_of::<Core>() as u64
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, tasks: &[TaskId]) {
        self.start(view);
        self.look_ahead.add(view, tasks);
        self.plan_all(view, tasks);
    }

    fn on_task_done(&mut self, _view: &View<'_>, task: TaskId, _host: HostId) {
        if let Some(Planned { core, .. }) = self.planned[task.index()] {
            self.free(core, task);
        }
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        match self.planned[task.index()] {
            Some(planned) if !planned.placed => self.reopen(planned.core),
            Some(planned) => {
                // The host of the task went down. Its core continues with the rest of the plan.
                self.free(planned.core, task);
                self.displace(view, task);
            }
            None => self.displace(view, task),
        }
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        for _ in 0..self.open.len() {
            let at = self.open.pop_front()?;
            self.cores[at].is_open = false;
            let placement = self.next_of(view, at);
            if self.cores[at].timeline.first().is_some_and(|task| view.is_ready(task)) {
                self.reopen(at);
            }
            if placement.is_some() {
                return placement;
            }
        }
        self.next_displaced(view)
    }

    fn take_plans(&mut self) -> Vec<Placement> {
        std::mem::take(&mut self.new_plans)
    }
}
