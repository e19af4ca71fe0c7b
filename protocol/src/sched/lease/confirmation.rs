//! A failure of a program on a worker counts only when another machine has it too.
//!
//! A session that has an engine repeats such a run itself, where it sees the complete output. The lease machine
//! therefore confirms a failure only if nobody else would, or if the worker is *suspect*: its previous run has failed
//! as well. A suspect worker gets no other work until the answer is known, because one that fails at once would
//! otherwise take all thunks. If the other machine succeeds, the worker [rests](crate::sched::reputation).
//!
//! A series of commands lends no slot of this machine. If there is no other worker, a core that checks results confirms
//! their short failures, until one of these proves real.

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use super::timers::Timer;
use super::{Effect, Leases};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::{Failure, RunId};
use crate::time::{Span, Time};

/// Longest failed run that this machine repeats only to judge its worker.
const CHECKED_RUN_TIME: Span = Span::from_s(10);

/// A failure that waits for another machine.
#[derive(Clone, Debug)]
pub(super) struct Unconfirmed {
    /// Machine where the run has failed; `None` is this one.
    pub(super) peer: Option<PeerId>,
    /// End of the run if no other machine tries it; `None` if the first machine has a result that reports the failure.
    failure: Option<Failure>,
    /// False if the first machine may answer again, because there is no other one.
    is_open: bool,
    /// True if a core that checks results may run it.
    is_worth_check: bool,
}

impl Leases {
    /// Returns true if the result of a removed lease ends its run. Otherwise, it describes a failure, and the run is requeued.
    pub(super) fn accepts_result(
        &mut self,
        now: Time,
        granted: &ActiveLease,
        peer: Option<PeerId>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(task) = self.schedule.table.task(granted.run) else { return false };
        if !granted.reports_failure {
            let faulty = task.unconfirmed.as_ref().and_then(|first| first.peer);
            self.schedule.record.blame(now, task.name, peer, faulty);
            return true;
        }
        let is_doubted = self.doubts_failure(now, (granted, peer), None);
        if is_doubted {
            self.schedule.table.requeue(granted.run, peer, "a test has failed there", effects);
        }
        !is_doubted
    }

    /// Records that a run's program has failed on a machine. Returns true if another one has to confirm that.
    pub(super) fn doubts_failure(
        &mut self,
        now: Time,
        (granted, peer): (&ActiveLease, Option<PeerId>),
        failure: Option<Failure>,
    ) -> bool {
        let run = granted.run;
        let is_suspect = self.schedule.record.record_program_failure(now, peer);
        let Some(task) = self.schedule.table.task(run) else { return false };
        if let Some(first) = &task.unconfirmed {
            if first.peer != peer {
                self.schedule.record.record_agreement([first.peer, peer]);
            }
            return false;
        }
        let is_remote = peer.is_some() || self.schedule.table.own().guests().contains(&run);
        let has_copy = !task.leases.is_empty();
        let may_come = self.members > usize::from(peer.is_some());
        let is_wanted = task.is_final || is_suspect;
        let has_other = may_come || self.schedule.has_other(now, task, peer);
        let is_short = now - granted.started.unwrap_or(now) <= CHECKED_RUN_TIME;
        let is_worth_check = task.is_command && !task.is_final && is_suspect && is_short;
        if !is_remote
            || !(has_copy
                || is_wanted && has_other
                || is_worth_check && self.schedule.can_check(task))
        {
            return false;
        }
        let Some(task) = self.schedule.table.task_mut(run) else { return false };
        task.unconfirmed = Some(Unconfirmed { peer, failure, is_open: true, is_worth_check });
        self.schedule.record.add_unconfirmed(peer);
        let wait = if has_copy || has_other { limits::CONFIRMATION_WAIT } else { Span::ZERO };
        self.schedule.timers.set(now + wait, Timer::Confirmation(run));
        true
    }
}

impl Schedule {
    fn has_other(&self, now: Time, task: &Task, than: Option<PeerId>) -> bool {
        self.table.claimants().values().any(|it| it.peer != than && self.could_run(now, task, it))
    }

    /// Returns true if a core that checks results is free for a failed task.
    fn can_check(&self, task: &Task) -> bool {
        !self.record.has_real_failures()
            && !self.record.has_failed(task.name, None)
            && self.table.own_cores() < self.check_slots
            && self.table.claimant(ClaimantId::Own).is_some_and(|own| task.fits(own))
    }

    /// Returns true if a claimant must not get a task, because of a failure that is not confirmed.
    pub(super) fn awaits_confirmation(&self, task: &Task, claimant: &Claimant) -> bool {
        match &task.unconfirmed {
            Some(first) => first.is_open && first.peer == claimant.peer,
            None => claimant.peer.is_some() && self.record.is_on_trial(claimant.peer),
        }
    }

    /// Lets a failure count if no other machine is left to confirm it.
    pub(super) fn on_confirmation_due(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.table.task(run) else { return };
        let Some(first) = task.unconfirmed.clone() else { return };
        let is_taken = !task.leases.is_empty() || self.resumption.awaits(run).is_some();
        if is_taken || self.has_other(now, task, first.peer) {
            return self.timers.set(now + limits::CONFIRMATION_WAIT, Timer::Confirmation(run));
        }
        if first.is_worth_check && first.is_open && self.can_check(task) {
            self.grant(now, run, ClaimantId::Own, effects);
            // The run returns to the queue if this machine cannot start it.
            return self.timers.set(now + limits::CONFIRMATION_WAIT, Timer::Confirmation(run));
        }
        match (first.failure.clone(), self.table.task_mut(run)) {
            (Some(failure), _) => self.finish(now, run, Err(failure), effects),
            (None, Some(task)) => task.unconfirmed = Some(Unconfirmed { is_open: false, ..first }),
            (None, None) => {}
        }
    }
}
