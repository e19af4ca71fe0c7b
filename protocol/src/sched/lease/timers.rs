//! Times at which a single run or lease has to be looked at again.

use std::collections::BTreeSet;

use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::claim::LeaseId;

/// Subject of a timer. It may be gone when the timer is due, so timers are never cancelled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// A run waits for the worker that was lost with it.
    Absence(RunId),
    /// A failed run waits for another machine.
    Confirmation(RunId),
    /// A lease gets no core.
    Starved(LeaseId),
    /// A copy has a limited time.
    Trial(LeaseId),
}

#[derive(Default)]
pub(super) struct Timers(BTreeSet<(Time, Timer)>);

impl Timers {
    pub(super) fn set(&mut self, at: Time, timer: Timer) {
        self.0.insert((at, timer));
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.0.first().map(|(at, _)| *at)
    }

    pub(super) fn pop_due(&mut self, now: Time) -> Option<Timer> {
        self.next_deadline().filter(|at| *at <= now)?;
        self.0.pop_first().map(|(_, timer)| timer)
    }
}
