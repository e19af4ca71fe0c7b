//! Policies of batch systems: first come, first served, and EASY backfilling (Lifka, 1995).
//!
//! Both start tasks in the order in which they became ready, on idle cores only. If the first task
//! does not fit, `fcfs` waits. `easy` computes when it will fit, from the estimates of the running
//! tasks, and meanwhile starts later tasks that end before this time or use cores that the first
//! task will not need. Such spare cores exist only for batch jobs, for which all cores are alike.
//!
//! A requested time is wall time, on any host. Other estimates count as work on the slowest host,
//! up to the wall-time limit. A task that exceeds its estimate counts as ending now.

use std::collections::BTreeMap;

use super::fit_queue::{FitQueue, QueueEnd};
use super::{Placement, Policy};
use crate::kernel::{SimDuration, SimTime};
use crate::oracle::View;
use crate::platform::HostId;
use crate::simulation::Estimates;
use crate::workload::TaskId;

/// Maximum number of tasks that are skipped because they fit on no single host.
const PASSED_MAX: usize = 16;

/// Queue of a batch system.
#[derive(Debug, Default)]
pub(super) struct Queue {
    backfills: bool,
    /// Waiting tasks by their tickets.
    waiting: BTreeMap<u64, TaskId>,
    /// The same tasks by their cores, with their estimates in nanoseconds as sizes. This finds one
    /// that may start early without a scan of the queue.
    lanes: BTreeMap<u32, FitQueue>,
    /// Running tasks by their estimated ends.
    running: BTreeMap<(SimTime, TaskId), HostId>,
    states: Vec<State>,
    tickets: u64,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Absent,
    Waiting { ticket: u64 },
    Running { end: SimTime },
}

fn estimate(view: &View<'_>, task: TaskId) -> SimDuration {
    let (setup, _) = view.world();
    SimDuration::from_seconds(match setup.limit_s(task) {
        limit_s if limit_s.is_finite() && setup.estimates == Estimates::Requested => limit_s,
        limit_s => limit_s.min(view.estimate_s(task) / view.slowest_speed()),
    })
}

/// Returns the fastest host on which a task can start now.
fn host(view: &View<'_>, task: TaskId) -> Option<HostId> {
    let (cores, spans) = (view.graph().cores(task), view.graph().is_batch());
    if u64::from(cores) > view.idle_cores() {
        return None;
    }
    let mut idle = view.free_hosts().take_while(|&host| view.is_idle(host));
    idle.find(|&host| view.fits(host, task) && (spans || view.slots(host) >= cores))
}

impl Queue {
    pub(super) fn new(backfills: bool) -> Self {
        Self { backfills, ..Self::default() }
    }

    /// Removes a task from the waiting or the running ones.
    fn forget(&mut self, view: &View<'_>, task: TaskId) {
        match std::mem::replace(&mut self.states[task.index()], State::Absent) {
            State::Absent => {}
            State::Running { end } => _ = self.running.remove(&(end, task)),
            State::Waiting { ticket } => {
                self.waiting.remove(&ticket);
                let lane = self.lanes.entry(view.graph().cores(task)).or_default();
                let taken =
                    lane.take(QueueEnd::First, (estimate(view, task).ns(), 1), |it| it == task);
                debug_assert!(taken.is_some(), "a waiting task is in no lane");
            }
        }
    }

    /// Returns the time at which a task will fit, and the cores that it will leave idle then.
    fn reservation(&self, view: &View<'_>, task: TaskId) -> (SimTime, u64) {
        let graph = view.graph();
        let needed = u64::from(graph.cores(task));
        let mut idle = view.idle_cores();
        let mut freed: BTreeMap<HostId, (u32, u64)> = BTreeMap::new();
        let mut start = None;
        for (&(end, other), &host) in &self.running {
            let end = end.max(view.now());
            if start.is_some_and(|start| end > start) {
                break;
            }
            idle += u64::from(graph.cores(other));
            if graph.is_batch() {
                start = (idle >= needed).then_some(end);
                continue;
            }
            let now = (view.room(host).saturating_sub(view.ahead()), view.memory_free(host));
            let (cores, memory) = freed.entry(host).or_insert(now);
            *cores += graph.cores(other);
            *memory = memory.saturating_add(graph.task(other).memory);
            if *cores >= graph.cores(task) && *memory >= graph.task(task).memory {
                return (end, 0);
            }
        }
        // Without a start, the task waits for hosts that are away.
        start.map_or((SimTime::MAX, 0), |start| (start, idle - needed))
    }

    /// Returns the first task after the one with this ticket that can start without delaying it.
    fn backfill(&self, view: &View<'_>, (mut after, first): (u64, TaskId)) -> Option<Placement> {
        let (start, spare) = self.reservation(view, first);
        let window = (start - view.now()).ns();
        let idle = u32::try_from(view.idle_cores()).unwrap_or(u32::MAX);
        let ticket = |task: TaskId| match self.states[task.index()] {
            State::Waiting { ticket } => Some(ticket),
            _ => None,
        };
        for _ in 0..PASSED_MAX {
            let tickets = self.lanes.range(..=idle).filter_map(|(&cores, lane)| {
                let longest = if u64::from(cores) <= spare { u64::MAX } else { window };
                ticket(lane.first((longest, 1), |task| ticket(task) > Some(after))?)
            });
            after = tickets.min()?;
            let task = self.waiting[&after];
            if let Some(host) = host(view, task) {
                return Some(Placement { task, host });
            }
        }
        None
    }
}

impl Policy for Queue {
    fn name(&self) -> &'static str {
        if self.backfills { "easy" } else { "fcfs" }
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, _tasks: &[TaskId]) {
        self.states.resize(view.graph().tasks().len(), State::Absent);
    }

    fn on_task_done(&mut self, view: &View<'_>, task: TaskId, _host: HostId) {
        self.forget(view, task);
    }

    fn on_task_unready(&mut self, view: &View<'_>, task: TaskId) {
        self.forget(view, task);
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        self.forget(view, task);
        self.tickets += 1;
        let lane = self.lanes.entry(view.graph().cores(task)).or_default();
        lane.push(task, (estimate(view, task).ns(), 1));
        self.waiting.insert(self.tickets, task);
        self.states[task.index()] = State::Waiting { ticket: self.tickets };
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        let (&ticket, &first) = self.waiting.first_key_value()?;
        let placement = match host(view, first) {
            Some(host) => Placement { task: first, host },
            None if self.backfills => self.backfill(view, (ticket, first))?,
            None => return None,
        };
        let Placement { task, host } = placement;
        self.forget(view, task);
        let end = view.now() + estimate(view, task);
        self.running.insert((end, task), host);
        self.states[task.index()] = State::Running { end };
        Some(placement)
    }
}
