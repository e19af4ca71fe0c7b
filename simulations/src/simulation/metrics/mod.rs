//! Metrics of a simulation, computed from the final state of its engine.

mod bound;
mod cutoff;
mod slowdown;

use self::bound::Capacity;
use self::slowdown::{JobTimes, fairness};
use super::{History, Outcome, Quantiles, Setup, Summary, TaskRecord, Totals};
use crate::kernel::SimTime;
use crate::platform::{HostId, Hosts};
use crate::workload::TaskId;

const KILLED: &str = "jobs reached their wall-time limit and were killed; killed_jobs counts them";

/// State of an engine at the horizon.
#[derive(Default)]
pub(crate) struct Remainder {
    /// Tasks that are not done, in order.
    pub(crate) tasks: Vec<TaskId>,
    /// Hosts that are up, and that their owners do not use.
    pub(crate) available: Vec<HostId>,
    /// Number of executions in progress.
    pub(crate) running: usize,
    /// Number of transfers in progress.
    pub(crate) transfers: usize,
}

/// Final state of an engine, without the task records.
pub(crate) struct FinalState<'a> {
    pub(crate) setup: &'a Setup<'a>,
    pub(crate) hosts: &'a Hosts,
    pub(crate) job_done_at: &'a [SimTime],
    /// Number of unfinished parts of each job.
    pub(crate) job_left: &'a [u32],
    pub(crate) totals: Totals,
    pub(crate) events: u64,
}

impl FinalState<'_> {
    /// Computes the metrics. `left` is the state at the horizon, if the simulation reached it.
    pub(crate) fn outcome(
        &self,
        mut records: Vec<TaskRecord>,
        history: History,
        left: Option<Remainder>,
    ) -> Outcome {
        let graph = self.setup.graph;
        let first = self.setup.first_arrival();
        let last = self.job_done_at.iter().copied().max().unwrap_or(first);
        let last = if left.is_some() { self.setup.horizon.max(first) } else { last };
        let makespan_s = (last - first).seconds();
        let Capacity { cores, bound_s: lower_bound_s } = Capacity::new(self.setup, self.hosts);
        let unfinished = left.as_ref().map_or(&[][..], |left| &left.tasks);
        for task in unfinished {
            let record = &mut records[task.index()];
            *record = TaskRecord { attempts: record.attempts, ..TaskRecord::default() };
        }
        let seconds = |from: fn(&TaskRecord) -> SimTime, to: fn(&TaskRecord) -> SimTime| {
            let done = (0..)
                .zip(&records)
                .filter(|(at, _)| unfinished.binary_search(&TaskId(*at)).is_err());
            self.quantiles(done.map(|(_, r)| (to(r) - from(r)).seconds()).collect())
        };
        let jobs = self.job_times(&records, cores);
        let slowdown = self.quantiles(jobs.iter().filter_map(JobTimes::slowdown).collect());
        let summary = Summary {
            makespan_s,
            lower_bound_s,
            ratio: if lower_bound_s > 0.0 { makespan_s / lower_bound_s } else { 1.0 },
            utilisation: if makespan_s > 0.0 {
                // Checks take no cores from tasks, and may run on hosts that do not count.
                (self.totals.busy_core_s - self.totals.summary.checked_core_s)
                    / (cores * makespan_s)
            } else {
                0.0
            },
            tasks: graph.tasks().len() as u64,
            liar_found_s: match self.totals.summary.liars_found {
                0 => 0.0,
                found => self.totals.liars_found_at / found as f64 - first.seconds(),
            },
            latency_s: seconds(|r| r.ready, |r| r.received),
            wait_s: seconds(|r| r.ready, |r| r.started),
            slowdown,
            bounded_slowdown: self.quantiles(jobs.iter().map(JobTimes::bounded_slowdown).collect()),
            fairness: if slowdown.mean.is_nan() { f64::NAN } else { fairness(&jobs) },
            events: self.events,
            unfinished_tasks: unfinished.len() as u64,
            unfinished_jobs: self.job_left.iter().filter(|left| **left > 0).count() as u64,
            killed_jobs: records.iter().filter(|record| record.is_killed).count() as u64,
            ..self.totals.summary
        };
        let cutoff = left.as_ref().map(|left| self.explain(left, &summary));
        let unfinished = left.unwrap_or_default().tasks;
        let history = history.until(last);
        let warnings = Vec::from_iter((summary.killed_jobs > 0).then(|| KILLED.to_owned()));
        let users = self.users(&jobs);
        Outcome { summary, tasks: records, unfinished, cutoff, warnings, history, users }
    }

    /// Returns NaN if the horizon has left the sample without values.
    fn quantiles(&self, values: Vec<f64>) -> Quantiles {
        match values.is_empty() && self.job_left.iter().any(|left| *left > 0) {
            true => Quantiles { mean: f64::NAN, p50: f64::NAN, p95: f64::NAN, p99: f64::NAN },
            false => Quantiles::of(values),
        }
    }
}
