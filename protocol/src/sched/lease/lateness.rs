//! Finds the runs that are late, by the [speculation policy](crate::sched::speculation). It changes nothing.

use std::collections::BTreeMap;

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use super::tuning::WITNESS_FACTOR;
use crate::limits;
use crate::sched::estimate::{Kind, RunTimeStats};
use crate::sched::speculation::{Overview, RunProgress, Speculation};
use crate::time::{Span, Time};

/// Part of a lease in which it can be compared with others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Run(Kind),
    /// Its outputs are on their way.
    Return,
}

/// The runs of a requester at one time.
pub(super) struct Lateness<'a> {
    s: &'a Schedule,
    policy: &'a dyn Speculation,
    pub(super) overview: Overview,
    /// Times at which leases have begun each phase, in order: those of all claimants, and those of each.
    starts: BTreeMap<(Phase, Option<ClaimantId>), Vec<Time>>,
}

impl<'a> Lateness<'a> {
    pub(super) fn new(s: &'a Schedule, policy: &'a dyn Speculation) -> Self {
        let overview = Overview { batch_thunks: s.record.batch_thunks, ..Overview::default() };
        let mut runs = Self { s, policy, overview, starts: BTreeMap::new() };
        if policy.compares_runs() {
            runs.compare();
        }
        runs
    }

    /// Returns the number of tasks of this batch that have ended.
    fn ended(&self) -> u64 {
        self.s.record.batch_thunks.saturating_sub(self.s.table.tasks().len() as u64)
    }

    /// Completes the overview.
    fn compare(&mut self) {
        let Schedule { table, record, .. } = self.s;
        let started = table.all_parties().filter(|(lease, ..)| lease.started.is_some());
        let mut rates = Vec::from_iter(started.map(|it| self.progress(it).rate_permille()));
        // Finished thunks took their usual time. Beyond three times the number of running ones,
        // they do not change the first quartile.
        rates.extend(std::iter::repeat_n(1000, (self.ended() as usize).min(3 * rates.len() + 1)));
        let copies =
            table.all_parties().filter(|(lease, task, _)| task.leases.get(1) == Some(&lease.id));
        let claimants = || table.claimants.values();
        self.overview = Overview {
            slots: claimants().map(|it| it.window.slots).fold(0, u32::saturating_add),
            copies: u32::try_from(copies.count()).unwrap_or(u32::MAX),
            slow_rate_permille: first_quartile(rates),
            slow_machine_permille: first_quartile(
                claimants().map(|it| record.speed_permille(it.peer)).collect(),
            ),
            ..self.overview
        };
    }

    /// Compares a run with those of its step on its machine, or else with those of its kind.
    fn progress(&self, (lease, task, holder): (&ActiveLease, &Task, &Claimant)) -> RunProgress {
        let (record, speed) = (&self.s.record, holder.assessment.speed);
        let exact = || record.history().remembered(task.step).filter(|work| work.is_exact);
        let run_times = match self.policy.follows_progress().then(exact).flatten() {
            Some(work) => {
                let (mean, bound) = (work.time_at(speed), work.bound_at(speed));
                RunTimeStats { runs: limits::KIND_RUNS_MIN, mean, deviation: (bound - mean) / 4 }
            }
            None => record.run_times().get(task.kind),
        };
        let ran = lease.started.map(|started| self.s.now - started);
        let speed_permille =
            if self.policy.compares_runs() { record.speed_permille(holder.peer) } else { 1000 };
        RunProgress { ran, run_times, speed_permille }
    }

    /// Returns the number of leases elsewhere that have been in the same phase for about as long.
    fn witnesses(&mut self, lease: &ActiveLease, (phase, since): (Phase, Time)) -> u64 {
        let (table, now) = (&self.s.table, self.s.now);
        if self.starts.is_empty() {
            for (lease, task, _) in table.all_parties() {
                // A copy says nothing about the length of other tasks.
                let started = lease.started.filter(|_| task.leases.first() == Some(&lease.id));
                for (phase, since) in
                    [(Phase::Run(task.kind), started), (Phase::Return, lease.ended)]
                {
                    for of in [None, Some(lease.claimant)] {
                        self.starts.entry((phase, of)).or_default().extend(since);
                    }
                }
            }
            self.starts.values_mut().for_each(|starts| starts.sort_unstable());
        }
        let is_old = |start: &Time| now - *start >= (now - since) / 2;
        let count = |of| self.starts.get(&(phase, of)).map_or(0, |it| it.partition_point(is_old));
        // Runs on one machine may hang for one reason. If there is no other worker, a copy would hang too.
        let own = if table.claimants.workers() > 1 { count(Some(lease.claimant)) } else { 1 };
        count(None).saturating_sub(own) as u64
    }

    /// Returns the urgency of a copy if a lease is late, and a time for which that does not change; zero if unknown.
    pub(super) fn urgency(
        &mut self,
        parties @ (lease, task, holder): (&ActiveLease, &Task, &Claimant),
    ) -> (Option<Span>, Span) {
        let progress = self.progress(parties);
        let urgency = self.policy.urgency(&progress, &self.overview);
        let Some((started, ran)) = lease.started.zip(progress.ran) else {
            return (
                urgency.or((self.s.now - lease.at).checked_sub(limits::START_TIMEOUT)),
                Span::ZERO,
            );
        };
        let steady = self.policy.steady_for(&progress);
        if urgency.is_none() || !self.policy.follows_progress() {
            return (urgency, steady);
        }
        // If the outputs of several workers are slow, this machine's link is full, and a copy would only add to that.
        if let Some(ended) = lease.ended {
            let is_alone = self.witnesses(lease, (Phase::Return, ended)) == 0;
            return (urgency.filter(|_| is_alone), Span::ZERO);
        }
        if !holder.is_trusted() {
            return (urgency, steady);
        }
        // The first runs of a kind that end are its shortest. While most have not ended, a run that its machine reports
        // as healthy is late only after the timeout for hangs.
        let witnesses = self.witnesses(lease, (Phase::Run(task.kind), started));
        // Earlier batches count as a few runs only, because this one may have longer steps.
        let ended = progress.run_times.runs.min(self.ended().max(limits::KIND_RUNS_MIN));
        let timeout =
            limits::HEALTHY_RUN_TIME.saturating_mul(if witnesses > 0 { WITNESS_FACTOR } else { 1 });
        (urgency.filter(|_| ended >= witnesses.max(1) || ran >= timeout), steady)
    }
}

/// Returns the first quartile; 0 for an empty list.
fn first_quartile(mut values: Vec<u64>) -> u64 {
    let at = values.len() / 4;
    if values.is_empty() { 0 } else { *values.select_nth_unstable(at).1 }
}
