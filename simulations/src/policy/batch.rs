//! Batch heuristics: compute the earliest completion of every ready task over the free hosts, then
//! place one task after the other (Maheswaran, Ali, Siegel, Hensgen, Freund: "Dynamic matching and
//! scheduling of a class of independent tasks onto heterogeneous computing systems", 1999).
//!
//! - **min-min** places the task whose earliest completion is earliest, **max-min** the one whose
//!   earliest completion is latest.
//! - **sufferage** places the task that loses most if it gets its second-best host.
//!
//! The originals fill the queues of busy hosts. These versions place tasks on free hosts only and
//! decide again at the next change. They consider the first [`TASKS_MAX`] ready tasks and the
//! fastest [`HOSTS_MAX`] free hosts, which bounds the cost of a round by the product of the two.

use std::collections::VecDeque;

use super::{Placement, Policy};
use crate::oracle::View;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Maximum number of ready tasks in a round.
pub const TASKS_MAX: usize = 256;
/// Maximum number of free hosts in a round.
pub const HOSTS_MAX: usize = 256;

/// Rule that selects the next task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Earliest completion first.
    MinMin,
    /// Latest completion first.
    MaxMin,
    /// Largest loss by the second-best host first.
    Sufferage,
}

/// Batch heuristic.
#[derive(Debug)]
pub(super) struct Batch {
    name: &'static str,
    rule: Rule,
    /// Ready tasks, first ready first.
    ready: VecDeque<Ready>,
    /// Whether each task is in `ready`. A task may become ready more than once.
    listed: Vec<bool>,
    /// True if a task in `ready` has ceased to be ready since the last plan.
    has_unready: bool,
    /// Tasks that were placed since the last plan.
    placed: Vec<TaskId>,
    /// Remaining placements of this instant.
    plan: VecDeque<Placement>,
}

/// A ready task with its needs, which each round would otherwise collect from all over a large graph.
#[derive(Clone, Copy, Debug)]
struct Ready {
    task: TaskId,
    cores: u32,
    memory: u64,
    estimate_s: f64,
    fetch_max_s: f64,
}

struct Candidate {
    task: TaskId,
    /// Completion time and position of the best host.
    best: Option<(f64, usize)>,
    /// Completion time on the second-best host.
    second: f64,
}

struct Host {
    id: HostId,
    room: u32,
}

impl Batch {
    pub(super) fn new(name: &'static str, rule: Rule) -> Self {
        Self {
            name,
            rule,
            ready: VecDeque::new(),
            listed: Vec::new(),
            has_unready: false,
            placed: Vec::new(),
            plan: VecDeque::new(),
        }
    }

    fn drop_unready(&mut self, view: &View<'_>) {
        for task in self.placed.drain(..).filter(|task| !view.is_ready(*task)) {
            // Placed tasks are among the first, so the search is short.
            if let Some(at) = self.ready.iter().position(|ready| ready.task == task) {
                self.ready.remove(at);
                self.listed[task.index()] = false;
            }
        }
        if std::mem::take(&mut self.has_unready) {
            self.ready.retain(|ready| {
                self.listed[ready.task.index()] = view.is_ready(ready.task);
                view.is_ready(ready.task)
            });
        }
    }

    fn make_plan(&mut self, view: &View<'_>) {
        self.drop_unready(view);
        let memories = self.ready.iter().take(TASKS_MAX).map(|ready| ready.memory);
        let Some(least) = memories.min() else { return };
        let free = view.free_hosts().filter(|host| view.memory_free(*host) >= least);
        let mut hosts: Vec<Host> =
            free.take(HOSTS_MAX).map(|id| Host { id, room: view.slots(id) }).collect();
        let tasks = match hosts[..] {
            [] => return,
            [Host { id, room: 1 }] => self.contenders(view, id),
            _ => self.ready.iter().take(TASKS_MAX).map(|ready| ready.task).collect(),
        };
        let mut candidates: Vec<Candidate> =
            tasks.into_iter().map(|task| evaluate(view, task, &hosts)).collect();
        while let Some(at) = self.pick(&candidates) {
            let chosen = candidates.remove(at);
            let Some((_, place)) = chosen.best else { break };
            let host = &mut hosts[place];
            self.plan.push_back(Placement { task: chosen.task, host: host.id });
            host.room -= 1;
            // The view shows only the current memory, so a task with memory uses up its host for
            // this plan.
            if host.room == 0 || view.graph().task(chosen.task).memory > 0 {
                host.room = 0;
                for candidate in &mut candidates {
                    let was_best = candidate.best.is_some_and(|(_, best)| best == place);
                    if was_best || self.rule == Rule::Sufferage {
                        *candidate = evaluate(view, candidate.task, &hosts);
                    }
                }
            }
        }
    }

    /// Returns the tasks that may win the only free slot, wherever their inputs are. Most rounds have one slot.
    fn contenders(&self, view: &View<'_>, host: HostId) -> Vec<TaskId> {
        let ((memory, cores), speed) = (view.free(host), view.speed(host));
        let completion = view.completion_on(host);
        let bounds = |it: &Ready| {
            let execution = it.estimate_s / speed;
            [completion(0.0, execution), completion(it.fetch_max_s, execution)]
        };
        let window = self.ready.iter().take(TASKS_MAX);
        let small = window.filter(|it| it.memory <= memory && it.cores <= cores);
        let scores = small.map(|it| match (self.rule, bounds(it)) {
            (Rule::MinMin, [least, most]) => (it.task, -most, -least),
            (Rule::MaxMin, [least, most]) => (it.task, least, most),
            // Without a second host, all tasks lose as much.
            (Rule::Sufferage, _) => (it.task, 0.0, 0.0),
        });
        // A task must be able to beat the worst case of each earlier one, and to match that of each later one.
        let (mut contenders, mut sure) = (Vec::new(), None);
        for (task, worst, best) in scores {
            if sure.is_none_or(|sure| best > sure) && view.fits(host, task) {
                contenders.push((task, best));
                sure = Some(worst.max(sure.unwrap_or(worst)));
            }
        }
        contenders.retain(|(_, best)| Some(*best) >= sure);
        contenders.into_iter().map(|(task, _)| task).collect()
    }

    /// Places one batch job. Jobs have no data, so only the first one that fits, the shortest and the longest
    /// can win.
    fn place_job(&mut self, view: &View<'_>) -> Option<Placement> {
        let (graph, idle) = (view.graph(), view.idle_cores());
        let window = self.ready.iter().map(|ready| ready.task).enumerate().take(TASKS_MAX);
        let mut fitting = window.filter(|(_, task)| u64::from(graph.cores(*task)) <= idle);
        let first = fitting.next()?;
        let (mut shortest, mut longest) = (first, first);
        for job in fitting {
            let estimate = view.estimate_s(job.1);
            shortest = if estimate < view.estimate_s(shortest.1) { job } else { shortest };
            longest = if estimate > view.estimate_s(longest.1) { job } else { longest };
        }
        let hosts =
            Vec::from_iter(view.free_hosts().take(HOSTS_MAX).map(|id| Host { id, room: 1 }));
        let finalists = [first, shortest, longest];
        let candidates = finalists.map(|(_, task)| evaluate(view, task, &hosts));
        let winner = self.pick(&candidates)?;
        let task = self.ready.remove(finalists[winner].0)?.task;
        self.listed[task.index()] = false;
        Some(Placement { task, host: hosts[candidates[winner].best?.1].id })
    }

    fn pick(&self, candidates: &[Candidate]) -> Option<usize> {
        let score = |candidate: &Candidate| match (candidate.best, self.rule) {
            (None, _) => None,
            (Some((best, _)), Rule::MinMin) => Some(-best),
            (Some((best, _)), Rule::MaxMin) => Some(best),
            (Some((best, _)), Rule::Sufferage) => Some(candidate.second - best),
        };
        let scored = candidates.iter().enumerate().filter_map(|(at, c)| Some((at, score(c)?)));
        // Ties go to the task that was ready first.
        scored.rev().max_by(|a, b| a.1.total_cmp(&b.1)).map(|(at, _)| at)
    }
}

fn evaluate(view: &View<'_>, task: TaskId, hosts: &[Host]) -> Candidate {
    let mut best: Option<(f64, usize)> = None;
    let mut second = f64::INFINITY;
    for (place, host) in hosts.iter().enumerate() {
        if host.room == 0 || !view.fits(host.id, task) {
            continue;
        }
        let completion = view.completion_s(host.id, task);
        match best {
            Some((least, _)) if completion >= least => second = second.min(completion),
            _ => {
                second = best.map_or(second, |(least, _)| least);
                best = Some((completion, place));
            }
        }
    }
    Candidate { task, best, second }
}

impl Policy for Batch {
    fn name(&self) -> &'static str {
        self.name
    }

    fn bytes_per_task(&self) -> u64 {
        88
    }

    fn on_task_unready(&mut self, _view: &View<'_>, _task: TaskId) {
        self.has_unready = true;
    }

    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId) {
        self.listed.resize(view.graph().tasks().len(), false);
        if !std::mem::replace(&mut self.listed[task.index()], true) {
            let (memory, cores) = view.needs(task);
            let (estimate_s, fetch_max_s) = (view.estimate_s(task), view.fetch_max_s(task));
            self.ready.push_back(Ready { task, cores, memory, estimate_s, fetch_max_s });
        }
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        if view.graph().is_batch() && view.ahead() == 0 {
            return self.place_job(view);
        }
        // Tasks with several cores take more room than the plan has counted.
        if self.plan.front().is_none_or(|next| !view.fits(next.host, next.task)) {
            self.plan.clear();
            self.make_plan(view);
        }
        self.plan.pop_front().inspect(|next| self.placed.push(next.task))
    }
}
