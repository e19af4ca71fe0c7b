//! Placement by expected finish, from the [history](crate::sched::history), the leases and the lines.
//!
//! A free slot normally gets the most urgent thunk. If much faster machines have claimed work too, the first thunks are
//! planned onto their slots one by one, as in HEFT (Topcuoglu, Hariri and Wu, IEEE TPDS 2002). The free slot gets the
//! first thunk that it would finish as early as they would. Long steps therefore wait for fast machines, and a slow
//! machine gets nothing at the end of a build.

use super::claimant::{Claimant, ClaimantId};
use super::idle_slots::CHECK_INTERVAL;
use super::ready_queues::QueuePosition;
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use crate::limits;
use crate::sched::history::Work;
use crate::sched::reputation::Trust;
use crate::thunk::DeviceCounts;
use crate::time::{Span, Time};

/// Time that a lease, its sandbox and its receipt add to a run on a near worker.
const LEASE_OVERHEAD: Span = Span::from_ms(50);

/// Maximum number of faster machines, and of their slots, that a plan has. It keeps the cost of a lease constant.
const PLANNED_MAX: usize = limits::LEASE_CHOICE;

/// Part of a wait after which it is planned again, as a divisor. Runs may be overdue by then.
const REPLAN_DIVISOR: u64 = 16;

/// Time for which a new thunk does not go to a slow worker, while a faster one may still answer the offer.
const SLOW_WORKER_WAIT: Span = limits::CLAIM_SPREAD.saturating_mul(4);

/// Longest time at the start of work for which any slot waits for the fastest worker, and the largest part of the
/// expected gain that it waits, as a divisor.
const FASTEST_WAIT: Span = Span::from_ms(500);
const GAIN_DIVISOR: u64 = 8;

/// Returns true if one finish is earlier than another by more than estimates err.
pub(super) fn is_clearly_sooner(one: Span, other: Span) -> bool {
    one + one / 8 + LEASE_OVERHEAD < other
}

impl Schedule {
    pub(super) fn work_of(&self, task: &Task) -> Option<Work> {
        self.record.history().work(task.step)
    }

    /// Returns the time from a lease until its result is here, if the claimant has a free slot.
    pub(super) fn time_on(&self, task: &Task, work: Work, claimant: &Claimant) -> Span {
        let run_time = work.time_at(claimant.speed);
        if claimant.peer.is_none() {
            return run_time;
        }
        let line = claimant.line;
        let transfers = || line.cost(task.inputs.upload_bytes, self.custody.returned_bytes(task));
        run_time + LEASE_OVERHEAD + if line.is_slow() { transfers() } else { Span::ZERO }
    }

    /// Returns the time for which a lease will keep its slot busy; `None` if that is unknown.
    fn time_left(&self, now: Time, granted: &ActiveLease, holder: &Claimant) -> Option<Span> {
        let work = self.work_of(self.table.task(granted.run)?)?;
        let ran = now - granted.started.unwrap_or(now);
        let left = work.after(ran, holder.speed).time_at(holder.speed) - ran;
        granted.starved_since.is_none().then_some(left)
    }

    /// Returns the times after which the slots of a claimant are free for a task, the earliest first.
    pub(super) fn free_after(&self, now: Time, task: &Task, claimant: &Claimant) -> Vec<Span> {
        let slots = self.table.slots_for(task, claimant) as usize;
        let leases = claimant.leases.iter().filter_map(|lease| self.table.lease(*lease));
        let mut free = vec![Span::ZERO; slots.min(claimant.cores as usize + PLANNED_MAX)];
        // The leases are in the order in which they start.
        for granted in leases.filter(|it| it.pending.is_none()) {
            // A session takes back work if nothing of it runs, so it cannot wait for the thunks of another one.
            let is_related =
                self.table.task(granted.run).is_some_and(|it| it.session == task.session);
            let left = self.time_left(now, granted, claimant).filter(|_| is_related);
            for _ in 0..granted.cores {
                let Some(first) = free.iter_mut().min() else { break };
                *first += left.unwrap_or(Span::MAX);
            }
        }
        free.sort_unstable();
        free
    }

    /// Returns the number of the first of these queued thunks that faster machines would finish sooner than a claimant.
    /// If they would finish all, returns the time after which that has to be checked again.
    pub(super) fn left_to_faster(
        &self,
        now: Time,
        claimant: &Claimant,
        positions: &[QueuePosition],
    ) -> Result<usize, Span> {
        let mut tasks = positions.iter().filter_map(|(_, _, run)| self.table.task(*run)).peekable();
        let Some(&first) = tasks.peek() else { return Ok(0) };
        if self.preference.includes(claimant.peer) {
            return Ok(0);
        }
        if let Some(wait) = self.wait_for_fastest(now, first, claimant) {
            return Err(wait);
        }
        let mut slots = self.faster_slots(now, first, claimant);
        if slots.is_empty() {
            return Ok(0);
        }
        let wait = self.free_after(now, first, claimant).first().copied().unwrap_or_default();
        // The thunk can still move when its wait proves long.
        let wait = if wait == Span::MAX { Span::ZERO } else { wait };
        let mut earliest = Span::MAX;
        for (at, task) in tasks.enumerate() {
            let is_plain = task.class == first.class && task.session == first.session;
            let Some(work) = self.work_of(task).filter(|_| is_plain) else { return Ok(at) };
            let mut best: Option<(Span, &mut Span)> = None;
            for (free, id, it) in &mut slots {
                let finish = *free + self.time_on(task, work, it);
                let is_sooner = best.as_ref().is_none_or(|(least, _)| finish < *least);
                if is_sooner && self.would_take(now, task, (*id, it)) {
                    best = Some((finish, free));
                }
            }
            let Some((finish, free)) = best else { return Ok(at) };
            if !is_clearly_sooner(finish, wait + self.time_on(task, work, claimant)) {
                return Ok(at);
            }
            (*free, earliest) = (finish, earliest.min(finish));
        }
        // The plan covers only the beginning of a long queue.
        match positions.len() < limits::LEASE_CHOICE {
            true => Err(CHECK_INTERVAL.max(earliest / REPLAN_DIVISOR)),
            false => Ok(positions.len() - 1),
        }
    }

    /// Returns the time for which a long task still waits for the claim of a worker that is faster than a claimant.
    fn wait_for_fastest(&self, now: Time, task: &Task, slower: &Claimant) -> Option<Span> {
        let is_absent = |peer: &_| self.table.claimants().of_peer(*peer).is_none();
        let speed = self.record.history().speed(Some(self.record.fastest().filter(is_absent)?));
        let work = self.work_of(task).filter(|_| speed.exceeds(slower.speed))?;
        let gain = work.time_at(slower.speed) - work.time_at(speed);
        let of_batch = self
            .record
            .fastest_expected()
            .map(|since| since + FASTEST_WAIT.min(gain / GAIN_DIVISOR));
        let of_offer = slower.peer.map(|_| task.ready_at.max(slower.opened) + SLOW_WORKER_WAIT);
        let wait = of_batch.max(of_offer)? - now;
        (wait > Span::ZERO && gain > SLOW_WORKER_WAIT.saturating_mul(4)).then_some(wait)
    }

    /// Returns the first free slots of the machines that are faster than a claimant.
    fn faster_slots(
        &self,
        now: Time,
        task: &Task,
        than: &Claimant,
    ) -> Vec<(Span, ClaimantId, &Claimant)> {
        if task.class.cores > 1 || task.class.devices != DeviceCounts::NONE {
            return Vec::new();
        }
        let faster = self.table.claimants().faster_than(than.speed).take(PLANNED_MAX);
        let trust = |it: &Claimant| self.record.reputations().trust(now, it.peer);
        let healthy = faster.filter(|(_, it)| it.cohort.is_none() && trust(it) == Trust::Full);
        let mut slots = Vec::from_iter(healthy.flat_map(|(id, it)| {
            self.free_after(now, task, it).into_iter().map(move |free| (free, id, it))
        }));
        slots.sort_by_key(|(free, ..)| *free);
        slots.truncate(PLANNED_MAX);
        slots
    }

    /// Returns true if a claimant gets a task as soon as it has a free slot.
    fn would_take(&self, now: Time, task: &Task, (id, claimant): (ClaimantId, &Claimant)) -> bool {
        task.fits(claimant)
            && self.verifier.admits(task.run, claimant)
            && !self.record.has_failed(task.name, claimant.peer)
            && !self.awaits_confirmation(task, claimant)
            && !self.yields(task.run, id)
            && !self.is_withheld(now, task, claimant)
    }

    /// Returns true if a lease that waits for a slot of its holder ends sooner there than on a slower claimant.
    pub(super) fn is_worth_waiting(&self, now: Time, granted: &ActiveLease, to: &Claimant) -> bool {
        let Some((task, holder)) =
            self.table.task(granted.run).zip(self.table.claimant(granted.claimant))
        else {
            return false;
        };
        let Some(work) = self.work_of(task).filter(|_| holder.speed.exceeds(to.speed)) else {
            return false;
        };
        let leases = holder.leases.iter().filter_map(|lease| self.table.lease(*lease));
        let running = leases.filter(|it| it.started.is_some() && it.pending.is_none());
        let wait = running.filter_map(|it| self.time_left(now, it, holder)).min();
        let there = wait.unwrap_or(Span::MAX) + self.time_on(task, work, holder);
        is_clearly_sooner(there, self.time_on(task, work, to))
    }
}
