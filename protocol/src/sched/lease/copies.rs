//! Second copies under a policy that [follows progress](crate::sched::speculation::Speculation::follows_progress): their
//! purposes, and their budget.
//!
//! | purpose | reason | cost for the budget |
//! |---|---|---|
//! | relief | the run starves, or does not start | none |
//! | overtaking | a faster machine would finish first | the run that is overtaken, unless that is short or this machine overtakes it |
//! | probe | the run is late, and may be stuck or just long | the copy, unless it ends first. It has a limited time |

use super::Effect;
use super::claimant::Claimant;
use super::finish_time::is_clearly_sooner;
use super::schedule::Schedule;
use super::summaries::Summary;
use super::task::ActiveLease;
use super::timers::Timer;
use super::wanted::Wanted;
use crate::limits;
use crate::sched::history::{Speed, Work};
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

/// Shortest time that a probe gets.
const PROBE_MIN: Span = Span::from_s(2);

/// Time for which a slot of this machine is idle before it doubts a worker of unknown speed, besides a tenth of the run
/// time. Equal runs that began together have ended by then.
const OWN_PATIENCE: Span = Span::from_ms(400);

/// Reason for a second copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Relief,
    /// With the time that is charged.
    Overtaking(Span),
    /// With the time that it gets.
    Probe(Span),
}

impl Purpose {
    pub(super) fn cost(self) -> Span {
        match self {
            Self::Relief => Span::ZERO,
            Self::Overtaking(cost) | Self::Probe(cost) => cost,
        }
    }
}

/// Account of one batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    /// Run time of the successful runs.
    pub(super) work: Span,
    /// Run time of probes that were not needed, and of runs that are overtaken.
    pub(super) spent: Span,
}

/// Returns the time that a probe needs, if its thunk usually takes this long.
fn probe_time(usual: Span) -> Span {
    PROBE_MIN.max(usual + usual / 4)
}

/// Lower bound of the allowance that a copy of any of some leases needs.
#[derive(Clone, Copy)]
pub(super) enum Price {
    Free,
    /// A probe of this work, which may be unknown.
    Probe(Option<Work>),
}

impl Price {
    pub(super) fn on(self, speed: Speed) -> Span {
        match self {
            Self::Free => Span::ZERO,
            Self::Probe(work) => probe_time(work.map_or(Span::ZERO, |work| work.time_at(speed))),
        }
    }
}

impl Schedule {
    /// Returns the price of the cheapest copy of some late leases.
    pub(super) fn least_price(&self, late: &Wanted) -> Price {
        let mut least: Option<Option<Work>> = None;
        for granted in late.leases().filter_map(|lease| self.table.lease(lease)) {
            if granted.needs_relief() {
                return Price::Free;
            }
            let work = self.table.task(granted.run).and_then(|task| self.work_of(task));
            least = Some(least.map_or(work, |least| Some(least?.min(work?))));
        }
        Price::Probe(least.flatten())
    }

    /// Returns true if an allowance pays for a copy of one of some late leases on any machine, also an unknown one.
    pub(super) fn affords(&self, late: &Wanted, allowance: Span) -> bool {
        let (price, history) = (self.least_price(late), self.record.history());
        let is_affordable = |speed| price.on(speed) <= allowance;
        is_affordable(Speed::default()) || history.speeds().any(is_affordable)
    }

    /// Returns the run time that further copies may waste.
    pub(super) fn allowance(&self, now: Time) -> Span {
        let Budget { mut work, mut spent } = self.table.budget();
        for granted in self.summaries.iter() {
            match granted.purpose {
                None => work += now - granted.started.unwrap_or(now),
                Some(Purpose::Probe(limit)) => spent += limit,
                Some(Purpose::Relief | Purpose::Overtaking(_)) => {}
            }
        }
        (work / limits::COPY_BUDGET_DIVISOR).max(limits::COPY_BUDGET_MIN) - spent
    }

    /// Returns a probe of a lease, if the allowance lets it end. `share` is its part of the allowance among its rivals.
    pub(super) fn probe(
        &self,
        granted: &ActiveLease,
        to: &Claimant,
        (allowance, share): (Span, Span),
    ) -> Option<Purpose> {
        let task = self.table.task(granted.run)?;
        let usual = self.work_of(task).map_or(Span::ZERO, |work| self.time_on(task, work, to));
        let needed = probe_time(usual);
        let wanted = needed.max(usual.saturating_mul(2)).max(share);
        (needed <= allowance).then_some(Purpose::Probe(wanted.min(allowance)))
    }

    /// Returns the copy with which a faster claimant would end a run sooner, and the time that this saves.
    pub(super) fn overtaking(
        &self,
        now: Time,
        granted: &ActiveLease,
        to: &Claimant,
    ) -> Option<(Span, Purpose)> {
        let holder =
            self.table.claimant(granted.claimant).filter(|it| to.speed.exceeds(it.speed))?;
        let (task, ran) = (self.table.task(granted.run)?, now - granted.started?);
        let work = self.work_of(task)?.after(ran, holder.speed);
        let (left, copy) = (work.time_at(holder.speed) - ran, self.time_on(task, work, to));
        let is_charged = to.peer.is_some() && ran + copy > limits::COPY_BUDGET_MIN;
        let cost = if is_charged { ran + copy } else { Span::ZERO };
        is_clearly_sooner(copy, left).then_some((left - copy, Purpose::Overtaking(cost)))
    }

    /// Returns true if a worker that may be slow has had a run for as long as this machine would have needed, and this
    /// machine has had a free slot from `idle_since` on. Without a copy, the run may end later than without the worker.
    pub(super) fn may_lag(
        &self,
        now: Time,
        granted: &Summary,
        own: Speed,
        idle_since: Time,
    ) -> bool {
        let Some((holder, started)) = granted.holder.zip(granted.started) else { return false };
        let here = || self.work(granted).map_or(Span::ZERO, |work| work.time_at(own));
        let patience = OWN_PATIENCE + (now - started) / 10;
        holder.speed.may_trail(own)
            && idle_since + patience <= now
            && granted.next_probe <= now
            && now - started >= here().max(limits::LATE_RUN_TIME_MIN)
    }

    /// Records the purpose of a copy that was just granted.
    pub(super) fn set_purpose(&mut self, now: Time, lease: LeaseId, purpose: Purpose) {
        let Some(granted) = self.table.lease_mut(lease) else { return };
        granted.purpose = Some(purpose);
        match purpose {
            Purpose::Relief => {}
            Purpose::Overtaking(cost) => self.table.budget_mut().spent += cost,
            Purpose::Probe(limit) => self.timers.set(now + limit, Timer::Probe(lease)),
        }
    }

    /// Ends a probe whose time is over. Its thunk is long, or both machines are stuck, so the next probe comes much later
    /// and goes to another machine.
    pub(super) fn on_probe_due(&mut self, now: Time, lease: LeaseId, effects: &mut Vec<Effect>) {
        let Some(granted) = self.table.lease(lease).filter(|it| it.pending.is_none()) else {
            return;
        };
        let Some(Purpose::Probe(limit)) = granted.purpose else { return };
        let (run, claimant) = (granted.run, granted.claimant);
        let end = granted.started.map_or(granted.at + limits::START_TIMEOUT, |at| at + limit);
        let Some(first) =
            self.table.task(run).and_then(|task| self.table.lease(*task.leases.first()?))
        else {
            return;
        };
        let is_needed = first.claimant == claimant || first.starved_since.is_some();
        let next_probe = now + (now - first.at).saturating_mul(limits::LEASE_COPY_PATIENCE - 1);
        if is_needed {
            return self.set_purpose(now, lease, Purpose::Relief);
        }
        if now < end {
            return self.timers.set(end.min(now + limit), Timer::Probe(lease));
        }
        self.table.cancel_copy(now, lease, effects);
        let Some(task) = self.table.task_mut(run) else { return };
        task.next_probe = next_probe;
        task.probed.push(claimant);
    }
}
