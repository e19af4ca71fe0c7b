//! Time until a claimant would finish a task. Every choice between machines compares this one estimate:
//!
//! ```text
//!   finish = wait for a slot + transfers + work / speed
//! ```
//!
//! A busy owner, other users, a slow link and an overdue run only change its terms.

use std::iter::repeat_n;

use super::claimant::Claimant;
use super::link::NetworkLink;
use super::outputs::total_bytes;
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use super::tuning::{DOUBT, LEASE_OVERHEAD};
use crate::limits;
use crate::sched::history::{Speed, Work};
use crate::time::Span;

/// Wait for a core that its owner uses. It exceeds any other estimate, so such a core is the last resort.
const OWNER_STAYS: Span = limits::RUN_TIME_MAX;

/// Wait for a slot that another session has. A session takes back its work if nothing of it runs.
const OTHER_SESSION: Span = Span::from_us(OWNER_STAYS.us() / DOUBT);

/// Returns true if one finish is earlier than another by more than estimates err.
pub(super) fn is_clearly_sooner(one: Span, other: Span) -> bool {
    one + one / DOUBT < other
}

/// Estimates from the [history](crate::sched::history), the leases and the links. It changes nothing.
#[derive(Clone, Copy)]
pub(super) struct Estimator<'a> {
    pub(super) s: &'a Schedule,
    /// False if the policy treats all machines as equally fast.
    pub(super) knows_speeds: bool,
}

impl<'a> Estimator<'a> {
    pub(super) fn speed(&self, of: &Claimant) -> Speed {
        if self.knows_speeds { of.assessment.speed } else { Speed::default() }
    }

    pub(super) fn work(&self, task: &Task) -> Work {
        self.s.record.work(task)
    }

    /// Returns the work of a task, of which a lease has done a part.
    pub(super) fn work_so_far(&self, lease: &ActiveLease, task: &Task, holder: &Claimant) -> Work {
        let (ran, speed) = (lease.progress(self.s.now), self.speed(holder));
        match lease.pending {
            Some(_) => Work::measured(ran, speed),
            None => self.work(task).after(ran, speed),
        }
    }

    /// Returns the link to a worker. Near ones are alike, so that noise makes none the favourite.
    fn link(&self, worker: Option<&'a Claimant>) -> &'a NetworkLink {
        worker.map(|it| &it.link).filter(|link| link.is_slow()).unwrap_or(self.s.record.near())
    }

    /// Returns the time for which a task and its outputs are on their way; `None` is a worker that has not claimed.
    /// Inputs that several tasks share do not count, because they travel once.
    pub(super) fn transfers(&self, task: &Task, to: Option<&Claimant>) -> Span {
        let inputs = &task.inputs;
        let source = inputs.holders.first().and_then(|it| self.s.table.claimants.of(Some(it.0)));
        if to.is_some_and(Claimant::is_own) {
            return self.link(source).cost(0, inputs.absent_bytes);
        }
        let held = inputs.holders.iter().find(|(peer, _)| Some(*peer) == to.and_then(|it| it.peer));
        let missing = inputs.product_bytes.saturating_sub(held.map_or(0, |(_, bytes)| *bytes));
        // Workers are taken to be near each other.
        let known = to.filter(|it| it.link.is_known() || it.link.is_relayed).or(source);
        let link = known.map_or(self.s.record.unknown_link(), |it| self.link(Some(it)));
        let direct = link.cost(inputs.upload_bytes, self.s.kept_outputs.returned_bytes(task));
        task.transfers_min.max(LEASE_OVERHEAD + direct + self.link(None).cost(missing, 0))
    }

    /// Returns the time from the start of a lease until its result is here.
    pub(super) fn time_on(&self, task: &Task, work: Work, to: &Claimant) -> Span {
        self.transfers(task, Some(to)) + work.time_at(to.pace(self.knows_speeds))
    }

    /// Returns the time for which a claimant's next lease waits for others than this requester: for the owner, or for
    /// the end of another user's job, which may be as long as this one.
    pub(super) fn foreign_wait(&self, task: &Task, work: Work, to: &Claimant) -> Span {
        let table = &self.s.table;
        let is_guest = to.is_own() && table.own.guests().contains(&task.run);
        if to.slots() == 0
            || is_guest && table.own.free().is_some_and(|it| table.guest_cores() >= it)
        {
            return OWNER_STAYS;
        }
        match to.window.slots {
            0 => work.time_at(self.speed(to)) / to.capabilities.cores.max(1).into(),
            _ => Span::ZERO,
        }
    }

    /// Returns the time until a lease that has started ends.
    pub(super) fn time_left(&self, lease: &ActiveLease, task: &Task, holder: &Claimant) -> Span {
        let now = self.s.now;
        if let Some((_, signed)) = &lease.pending {
            let bytes = total_bytes(&Vec::from_iter(signed.reduction.values()));
            let usual = self.link(Some(holder)).cost(0, bytes);
            let waited = now - lease.ended.unwrap_or(now);
            // Small outputs wait for a check rather than for the link.
            let is_large = bytes > limits::TRANSFER_PIECE_BYTES.into();
            return if is_large { usual.abs_diff(waited) } else { usual - waited };
        }
        let run_time = self.work_so_far(lease, task, holder).time_at(self.speed(holder));
        (run_time - lease.progress(now)) + stall(now - lease.starved_since.unwrap_or(now))
    }

    /// Returns the times after which the slots of a claimant are free for a task, the earliest first.
    pub(super) fn slots(&self, task: &Task, work: Work, of: &Claimant) -> Slots {
        let table = &self.s.table;
        let count =
            table.slots_for(task, of).clamp(1, of.cores + limits::LEASE_CHOICE as u32) as usize;
        let left = |lease: &ActiveLease| match table.task(lease.run) {
            Some(other) if other.session != task.session => OTHER_SESSION,
            Some(other) if lease.started.is_some() => self.time_left(lease, other, of),
            Some(other) => (self.s.now - lease.at) + self.time_on(other, self.work(other), of),
            None => Span::ZERO,
        };
        let running = table.held_by(of).filter(|it| it.started.is_some());
        let mut free = Vec::from_iter(running.flat_map(|it| repeat_n(left(it), it.cores as usize)));
        free.resize(free.len().max(count), self.foreign_wait(task, work, of));
        free.sort_unstable();
        // After its window has shrunk, the first slots that become free are those of others.
        let mut slots = Slots(free.split_off(free.len() - count));
        for lease in table.held_by(of).filter(|it| it.started.is_none()) {
            slots.occupy(lease.cores, left(lease));
        }
        slots
    }

    /// Returns the time until a further lease of a task would start on a claimant.
    pub(super) fn wait(&self, task: &Task, work: Work, to: &Claimant) -> Span {
        let (cores, foreign) = (self.s.table.cores_on(task, to), self.foreign_wait(task, work, to));
        match () {
            () if cores <= to.idle() || to.cores == 0 => foreign,
            () if to.room() == 0 => OWNER_STAYS,
            // The lease can still move if another session keeps it waiting.
            () => Some(self.slots(task, work, to).wait(cores))
                .filter(|wait| *wait < OTHER_SESSION)
                .unwrap_or(foreign),
        }
    }

    /// Returns the time until a lease starts that waits for a slot of its holder; `None` if it waits for its inputs.
    pub(super) fn queue_wait(&self, task: &Task, holder: &Claimant) -> Option<Span> {
        let table = &self.s.table;
        let running =
            table.held_by(holder).filter(|it| it.started.is_some() && it.pending.is_none());
        let left = running.filter_map(|it| Some(self.time_left(it, table.task(it.run)?, holder)));
        let foreign = || self.foreign_wait(task, self.work(task), holder);
        (holder.cores > holder.window.slots).then(|| left.min().unwrap_or_else(foreign))
    }
}

/// Returns the further time for which something stalls that has stalled this long. Short stalls are common.
fn stall(so_far: Span) -> Span {
    if so_far < limits::STARVED_MIN { Span::ZERO } else { so_far.saturating_mul(DOUBT) }
}

/// Times after which the slots of one claimant are free, the earliest first.
#[derive(Clone)]
pub(super) struct Slots(Vec<Span>);

impl Slots {
    /// Returns the time after which this number of slots is free, or all.
    pub(super) fn wait(&self, cores: u32) -> Span {
        self.0.iter().take(cores as usize).next_back().copied().unwrap_or_default()
    }

    /// Plans a run on the first free slots.
    pub(super) fn occupy(&mut self, cores: u32, time: Span) {
        let (end, count) = (self.wait(cores) + time, self.0.len().min(cores as usize));
        let earlier = self.0.partition_point(|free| *free <= end);
        self.0[..count].fill(end);
        self.0[..earlier].rotate_left(count);
    }
}
