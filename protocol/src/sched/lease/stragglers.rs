//! Finds the leases that are stuck in the queue of a worker, or late by the speculation policy.

use std::cmp::Reverse;

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::summaries::Summary;
use super::wanted::Wanted;
use crate::limits;
use crate::sched::estimate::RunTimeStats;
use crate::sched::speculation::{Overview, RunProgress, Speculation};
use crate::time::{Span, Time};

/// Part of its age after which a run is compared with idle slots again, as a divisor.
const RECHECK_DIVISOR: u64 = 16;

/// Compares the progress of leases with that of earlier runs, by their summaries. It changes nothing.
pub(super) struct LateRuns<'a> {
    schedule: &'a Schedule,
    speculation: &'a dyn Speculation,
    /// Answers of the policy, which would otherwise cost calls for each lease.
    follows_progress: bool,
    compares_runs: bool,
    /// True if an idle slot may be better for a run than its own.
    pub(super) may_overtake: bool,
}

impl<'a> LateRuns<'a> {
    pub(super) fn new(schedule: &'a Schedule, speculation: &'a dyn Speculation) -> Self {
        let claimants = schedule.table.claimants();
        let is_own_free = claimants.get(&ClaimantId::Own).is_some_and(Claimant::has_free_cores);
        Self {
            schedule,
            speculation,
            follows_progress: speculation.follows_progress(),
            compares_runs: speculation.compares_runs(),
            may_overtake: claimants.are_unequal() || claimants.len() > 1 && is_own_free,
        }
    }

    pub(super) fn overview(&self, now: Time, batch_thunks: u64) -> Overview {
        if !self.compares_runs {
            return Overview { batch_thunks, ..Overview::default() };
        }
        let Schedule { table, record, summaries, .. } = self.schedule;
        let slots = table.claimants().values().map(|claimant| claimant.window.slots);
        let copies = summaries.iter().filter(|it| it.is_newest && it.copies > 1).count();
        let runs = summaries.iter().filter(|granted| granted.started.is_some());
        let mut rates = Vec::from_iter(runs.map(|it| self.run_progress(now, it).rate_permille()));
        // Finished thunks took their usual time. Beyond three times the number of running ones,
        // they do not change the first quartile.
        let ended = batch_thunks.saturating_sub(table.tasks().len() as u64) as usize;
        let ended = ended.min(3 * rates.len() + 1);
        rates.extend(std::iter::repeat_n(1000, ended));
        let peers = table.claimants().values().map(|it| record.speed_permille(it.peer));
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
    pub(super) fn stuck_leases(&self, now: Time, has_rivals: bool) -> Wanted {
        let stuck = self.schedule.summaries.iter().filter(|granted| {
            let is_waiting = granted.started.is_none() && !granted.is_pending;
            is_waiting
                && granted.copies == 1
                && granted.holder.is_some_and(|holder| holder.is_overfull)
                && (has_rivals
                    || granted.at + limits::LEASE_STALE <= now
                    || self.time_until_free(now, granted.claimant) >= limits::LEASE_STALE)
        });
        Wanted::sorted(stuck.map(|granted| ((granted.at, granted.run), granted)))
    }

    /// Returns the leases that are worth a copy, the most urgent first.
    pub(super) fn late_leases(&self, now: Time, all: &Overview) -> Wanted {
        let copies_max = self.speculation.copies_of_one();
        // The newest copy must have run for much longer than the copies before it had when it began.
        let copyable = self.schedule.summaries.iter().filter(|granted| {
            granted.is_newest
                && granted.copies < copies_max
                && granted.next_copy <= now
                && (granted.relief_at.is_some() || granted.next_probe <= now)
        });
        Wanted::sorted(copyable.filter_map(|granted| {
            Some((Reverse((self.urgency_of(now, granted, all)?, granted.run)), granted))
        }))
    }

    /// Returns the time for which a lease stays as stuck or late as it is, if nothing happens.
    pub(super) fn steady_for(&self, now: Time, granted: &Summary, is_quiet: bool) -> Span {
        let age = now - granted.at;
        let is_changing = age < limits::LEASE_STALE || granted.is_pending;
        let may_rest = granted.copies == 1 || is_quiet || self.follows_progress;
        if is_changing || !may_rest {
            return Span::ZERO;
        }
        let steady = match granted.started {
            Some(_) => self.speculation.steady_for(&self.run_progress(now, granted)),
            None => limits::START_TIMEOUT.checked_sub(age).unwrap_or(Span::MAX),
        };
        let steady = match granted.started.filter(|_| self.follows_progress) {
            // Budgets, estimates and the patience of probes change with time.
            Some(started)
                if steady == Span::MAX || granted.relief_at.is_some() || self.may_overtake =>
            {
                steady.min((now - started) / RECHECK_DIVISOR)
            }
            _ => steady,
        };
        if granted.next_copy > now { steady.min(granted.next_copy - now) } else { steady }
    }

    /// Returns the run times with which a lease is compared: those of its step on its machine, or else those of its kind.
    fn run_times(&self, granted: &Summary) -> RunTimeStats {
        let of_step = || {
            let work = self.schedule.remembered(granted).filter(|work| work.is_exact)?;
            let speed = granted.holder?.speed;
            let mean = work.time_at(speed);
            let deviation = (work.bound_at(speed) - mean) / 4;
            Some(RunTimeStats { runs: limits::KIND_RUNS_MIN, mean, deviation })
        };
        let of_step = self.follows_progress.then(of_step).flatten();
        of_step.unwrap_or_else(|| self.schedule.record.run_times().get(granted.kind))
    }

    fn run_progress(&self, now: Time, granted: &Summary) -> RunProgress {
        let Schedule { table, record, .. } = self.schedule;
        let speed = || {
            let peer = match &table.lease(granted.lease)?.pending {
                Some((peer, _)) => Some(*peer),
                None => table.claimant(granted.claimant)?.peer,
            };
            Some(record.speed_permille(peer))
        };
        let speed_permille = self.compares_runs.then(speed).flatten().unwrap_or(1000);
        let ran = granted.started.map(|started| now - started);
        RunProgress { ran, run_times: self.run_times(granted), speed_permille }
    }

    /// Returns the estimated time until a claimant has a free slot; zero if unknown.
    fn time_until_free(&self, now: Time, holder: ClaimantId) -> Span {
        let leases = self.schedule.table.claimant(holder).into_iter().flat_map(|it| &it.leases);
        let running = leases.filter_map(|lease| {
            let granted = self.schedule.summaries.get(*lease)?;
            Some(self.run_times(granted).mean - (now - granted.started?))
        });
        running.min().unwrap_or_default()
    }

    /// Returns true if a run's machine would report a lack of progress. After a long time, a run of its kind must also
    /// have lasted about as long elsewhere, because a report may be false.
    fn seems_healthy(&self, now: Time, granted: &Summary) -> bool {
        let Some(ran) = granted.started.map(|started| now - started) else { return false };
        let is_witness = |other: &Summary| {
            (other.kind == granted.kind
                && other.claimant != granted.claimant
                && other.run != granted.run)
                && other.started.is_some_and(|started| now - started >= ran / 2)
        };
        granted.holder.is_some_and(|holder| holder.reports)
            && (ran < limits::HEALTHY_RUN_TIME || self.schedule.summaries.iter().any(is_witness))
    }

    /// Returns the urgency of a copy; `None` if no copy is needed.
    fn urgency_of(&self, now: Time, granted: &Summary, all: &Overview) -> Option<Span> {
        let progress = self.run_progress(now, granted);
        if self.follows_progress && !granted.is_pending {
            if let Some(at) = granted.relief_at {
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
