//! Finds the leases that are stuck in the queue of a worker, or late by the speculation policy.

use std::collections::VecDeque;

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::table::LeaseTable;
use super::task::{ActiveLease, Task};
use super::track_record::TrackRecord;
use crate::limits;
use crate::sched::estimate::RunTimeStats;
use crate::sched::speculation::{Overview, RunProgress, Speculation};
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

/// Part of its age after which a run is compared with idle slots again, as a divisor.
const RECHECK_DIVISOR: u64 = 16;

/// Compares the progress of leases with that of earlier runs. It changes nothing.
pub(super) struct LateRuns<'a> {
    table: &'a LeaseTable,
    record: &'a TrackRecord,
    speculation: &'a dyn Speculation,
}

impl<'a> LateRuns<'a> {
    pub(super) fn new(schedule: &'a Schedule, speculation: &'a dyn Speculation) -> Self {
        Self { table: &schedule.table, record: &schedule.record, speculation }
    }

    pub(super) fn overview(&self, now: Time, batch_thunks: u64) -> Overview {
        if !self.speculation.compares_runs() {
            return Overview { batch_thunks, ..Overview::default() };
        }
        let slots = self.table.claimants().values().map(|claimant| claimant.window.slots);
        let copies = self.table.tasks().values().filter(|task| task.leases.len() > 1).count();
        let runs = self.table.leases().values().filter(|granted| granted.started.is_some());
        let rates =
            runs.filter_map(|granted| Some(self.run_progress(now, granted)?.rate_permille()));
        let mut rates: Vec<u64> = rates.collect();
        // Finished thunks took their usual time. Beyond three times the number of running ones,
        // they do not change the first quartile.
        let ended = batch_thunks.saturating_sub(self.table.tasks().len() as u64) as usize;
        let ended = ended.min(3 * rates.len() + 1);
        rates.extend(std::iter::repeat_n(1000, ended));
        let peers = self
            .table
            .claimants()
            .values()
            .map(|claimant| self.record.speed_permille(claimant.peer));
        Overview {
            batch_thunks,
            slots: slots.fold(0, u32::saturating_add),
            copies: u32::try_from(copies).unwrap_or(u32::MAX),
            slow_rate_permille: first_quartile(rates),
            slow_machine_permille: first_quartile(peers.collect()),
        }
    }

    /// Returns the single leases that wait for a slot and will wait for long, the oldest first. (If
    /// a claimant has slots for all its leases, a waiting one waits for its inputs, and would do so
    /// elsewhere, too.) With `has_rivals`, any wait counts: second copies would take the idle slots meanwhile.
    pub(super) fn stuck_leases(&self, now: Time, has_rivals: bool) -> VecDeque<LeaseId> {
        let is_stuck = |granted: &ActiveLease| {
            let is_waiting = granted.started.is_none() && granted.pending.is_none();
            let is_held_up = |holder: &Claimant| {
                let is_old = granted.at + limits::LEASE_STALE <= now;
                holder.cores > holder.window.slots
                    && (has_rivals
                        || is_old
                        || self.time_until_free(now, holder) >= limits::LEASE_STALE)
            };
            is_waiting
                && self.table.is_single(granted)
                && self.table.claimant(granted.claimant).is_some_and(is_held_up)
        };
        let stuck = self.table.leases().iter().filter(|(_, granted)| is_stuck(granted));
        let mut stuck =
            Vec::from_iter(stuck.map(|(lease, granted)| (granted.at, granted.run, *lease)));
        stuck.sort_unstable();
        stuck.into_iter().map(|(_, _, lease)| lease).collect()
    }

    /// Returns the leases that are worth a copy, the most urgent first.
    pub(super) fn late_leases(&self, now: Time, all: &Overview) -> VecDeque<LeaseId> {
        let late = self.table.leases().iter().filter_map(|(lease, granted)| {
            Some((self.urgency_of(now, granted, all)?, granted.run, *lease))
        });
        let mut late = Vec::from_iter(late.filter(|(.., lease)| self.may_have_copy(now, *lease)));
        late.sort_unstable_by(|a, b| b.cmp(a));
        late.into_iter().map(|(_, _, lease)| lease).collect()
    }

    /// Returns the time for which a lease stays as stuck or late as it is, if nothing happens.
    pub(super) fn steady_for(&self, now: Time, granted: &ActiveLease, is_quiet: bool) -> Span {
        let age = now - granted.at;
        let is_changing = age < limits::LEASE_STALE || granted.pending.is_some();
        let may_rest =
            self.table.is_single(granted) || is_quiet || self.speculation.follows_progress();
        let steady = match self.run_progress(now, granted) {
            Some(progress) if !is_changing && may_rest => match progress.ran {
                Some(_) => self.speculation.steady_for(&progress),
                None => limits::START_TIMEOUT.checked_sub(age).unwrap_or(Span::MAX),
            },
            _ => return Span::ZERO,
        };
        let steady = match granted.started.filter(|_| self.speculation.follows_progress()) {
            // Budgets, estimates and the patience of probes change with time.
            Some(started)
                if steady == Span::MAX
                    || granted.starved_since.is_some()
                    || self.may_overtake() =>
            {
                steady.min((now - started) / RECHECK_DIVISOR)
            }
            _ => steady,
        };
        let task = granted.had_copy.then(|| self.table.task(granted.run)).flatten();
        let next_copy = task.map(|task| self.next_copy_at(now, task));
        next_copy.filter(|at| *at > now).map_or(steady, |at| steady.min(at - now))
    }

    /// Returns true if an idle slot may be better for a run than its own.
    pub(super) fn may_overtake(&self) -> bool {
        let claimants = self.table.claimants();
        claimants.are_unequal()
            || claimants.len() > 1
                && claimants.get(&ClaimantId::Own).is_some_and(Claimant::has_free_cores)
    }

    /// Returns the run times with which a lease is compared: those of its step on its machine, or else those of its kind.
    fn run_times(&self, granted: &ActiveLease) -> RunTimeStats {
        let of_step = || {
            let speed = self.table.claimant(granted.claimant)?.speed;
            let work = self.record.history().remembered(self.table.task(granted.run)?.step);
            let work = work.filter(|work| work.is_exact)?;
            let mean = work.time_at(speed);
            let deviation = (work.bound_at(speed) - mean) / 4;
            Some(RunTimeStats { runs: limits::KIND_RUNS_MIN, mean, deviation })
        };
        let of_step = self.speculation.follows_progress().then(of_step).flatten();
        of_step.unwrap_or_else(|| self.record.run_times().get(granted.kind))
    }

    fn run_progress(&self, now: Time, granted: &ActiveLease) -> Option<RunProgress> {
        let speed_permille = match &granted.pending {
            _ if !self.speculation.compares_runs() => 1000,
            Some((peer, _)) => self.record.speed_permille(Some(*peer)),
            None => self.record.speed_permille(self.table.claimant(granted.claimant)?.peer),
        };
        let ran = granted.started.map(|started| now - started);
        Some(RunProgress { ran, run_times: self.run_times(granted), speed_permille })
    }

    /// Returns the estimated time until a claimant has a free slot; zero if unknown.
    fn time_until_free(&self, now: Time, holder: &Claimant) -> Span {
        let running = holder.leases.iter().filter_map(|lease| {
            let granted = self.table.lease(*lease)?;
            Some(self.run_times(granted).mean - (now - granted.started?))
        });
        running.min().unwrap_or_default()
    }

    /// Returns true if the thunk of a lease may get another copy: this one is the newest, and has
    /// run for much longer than the copies before it had when it began.
    fn may_have_copy(&self, now: Time, lease: LeaseId) -> bool {
        let Some(task) = self.table.newest_copy_of(lease) else { return false };
        let is_starved = self.table.lease(lease).is_some_and(|it| it.starved_since.is_some());
        task.leases.len() < self.speculation.copies_of_one()
            && self.next_copy_at(now, task) <= now
            && (is_starved || task.next_probe <= now)
    }

    /// Returns the time from which the newest copy of a thunk has run long enough for another one.
    fn next_copy_at(&self, now: Time, task: &Task) -> Time {
        let at = |lease: &LeaseId| self.table.lease(*lease).map_or(now, |granted| granted.at);
        let (first, last) =
            (task.leases.first().map_or(now, at), task.leases.last().map_or(now, at));
        last + (last - first).saturating_mul(limits::LEASE_COPY_PATIENCE)
    }

    /// Returns true if a run's machine would report a lack of progress. After a long time, a run of its kind must also
    /// have lasted about as long elsewhere, because a report may be false.
    fn seems_healthy(&self, now: Time, granted: &ActiveLease) -> bool {
        let Some(ran) = granted.started.map(|started| now - started) else { return false };
        let is_witness = |other: &ActiveLease| {
            (other.kind == granted.kind
                && other.claimant != granted.claimant
                && other.run != granted.run)
                && other.started.is_some_and(|started| now - started >= ran / 2)
        };
        self.table.claimant(granted.claimant).is_some_and(|it| it.resumes || it.peer.is_none())
            && (ran < limits::HEALTHY_RUN_TIME || self.table.leases().values().any(is_witness))
    }

    /// Returns the urgency of a copy; `None` if no copy is needed.
    fn urgency_of(&self, now: Time, granted: &ActiveLease, all: &Overview) -> Option<Span> {
        let progress = self.run_progress(now, granted)?;
        if self.speculation.follows_progress() && granted.pending.is_none() {
            if let Some(at) = granted.relief_at() {
                return (at <= now).then_some(Span::MAX);
            }
            if progress.run_times.runs == 0 && self.seems_healthy(now, granted) {
                return None;
            }
        }
        let urgency = self.speculation.urgency(&progress, all);
        match granted.started {
            Some(_) => urgency,
            None => urgency.or((now - granted.at).checked_sub(limits::START_TIMEOUT)),
        }
    }
}

/// Returns the first quartile; 0 for an empty list.
fn first_quartile(mut values: Vec<u64>) -> u64 {
    let at = values.len() / 4;
    if values.is_empty() { 0 } else { *values.select_nth_unstable(at).1 }
}
