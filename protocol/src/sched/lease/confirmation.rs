//! A failure of a program on a worker counts only when another machine has it too.
//!
//! A session that has an engine repeats such a run itself, where it sees the complete output. The lease machine
//! therefore confirms a failure only if nobody else would, or if the worker is *suspect*: its previous run has failed
//! as well. A suspect worker gets no other work until the answer is known, because one that fails at once would
//! otherwise take all thunks. If the other machine succeeds, the worker is in [quarantine](crate::sched::reliability).
//!
//! A series of commands lends no slot of this machine. If there is no other worker, a core that checks results confirms
//! their short failures, until one of these proves real.

use super::claimant::ClaimantId;
use super::eligibility::could_run;
use super::schedule::Schedule;
use super::task::{ActiveLease, Task, Unconfirmed};
use super::timers::Timer;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::{Failure, RunId};
use crate::time::Span;

/// Longest failed run that this machine repeats only to judge its worker.
const CHECKED_RUN_TIME: Span = Span::from_s(10);

/// Returns true if the result of a removed lease ends its run. Otherwise, it describes a failure, and the run is requeued.
pub(super) fn accepts_result(s: &mut Schedule, lease: &ActiveLease, peer: Option<PeerId>) -> bool {
    let Some(task) = s.table.task(lease.run) else { return false };
    if !lease.reports_failure {
        let faulty = task.unconfirmed.as_ref().and_then(|first| first.peer);
        s.record.blame(s.now, task.name, peer, faulty);
        return true;
    }
    let is_doubted = doubts_failure(s, lease, peer, None);
    if is_doubted {
        s.requeue(lease.run, peer, "the command has failed there");
    }
    !is_doubted
}

/// Records that a run's program has failed on a machine. Returns true if another one has to confirm that.
pub(super) fn doubts_failure(
    s: &mut Schedule,
    lease: &ActiveLease,
    peer: Option<PeerId>,
    failure: Option<Failure>,
) -> bool {
    let run = lease.run;
    let is_suspect = s.record.record_program_failure(s.now, peer);
    let Some(task) = s.table.task(run) else { return false };
    if let Some(first) = &task.unconfirmed {
        if first.peer != peer {
            s.record.record_agreement([first.peer, peer]);
        }
        return false;
    }
    let is_remote = peer.is_some() || s.table.own.guests().contains(&run);
    let has_copy = !task.leases.is_empty();
    let has_other = s.members > usize::from(peer.is_some()) || has_other(s, task, peer);
    let is_short = lease.ran(s.now) <= CHECKED_RUN_TIME;
    let is_worth_check = task.is_command && !task.is_final && is_suspect && is_short;
    let is_wanted = (task.is_final || is_suspect) && has_other;
    if !is_remote || !(has_copy || is_wanted || is_worth_check && can_check(s, task)) {
        return false;
    }
    let Some(task) = s.table.task_mut(run) else { return false };
    task.unconfirmed = Some(Unconfirmed { peer, failure, is_open: true, is_worth_check });
    s.record.add_unconfirmed(peer);
    let wait = if has_copy || has_other { limits::CONFIRMATION_WAIT } else { Span::ZERO };
    s.timers.set(s.now + wait, Timer::Confirmation(run));
    true
}

fn has_other(s: &Schedule, task: &Task, than: Option<PeerId>) -> bool {
    s.table.claimants.values().any(|it| it.peer != than && could_run(s, task, it))
}

/// Returns true if a core that checks results is free for a failed task.
fn can_check(s: &Schedule, task: &Task) -> bool {
    !s.record.has_real_failures()
        && !s.record.has_failed(task.name, None)
        && s.table.own_cores() < s.check_slots
        && s.table.claimants.of(None).is_some_and(|own| task.fits(own))
}

/// Lets a failure count if no other machine is left to confirm it.
pub(super) fn on_due(s: &mut Schedule, run: RunId) {
    let Some(task) = s.table.task(run) else { return };
    let Some(first) = task.unconfirmed.clone() else { return };
    let again = s.now + limits::CONFIRMATION_WAIT;
    let is_taken = !task.leases.is_empty() || s.absences.awaits(run).is_some();
    if is_taken || has_other(s, task, first.peer) {
        return s.timers.set(again, Timer::Confirmation(run));
    }
    if first.is_worth_check && first.is_open && can_check(s, task) {
        s.grant(run, ClaimantId::Own);
        // The run returns to the queue if this machine cannot start it.
        return s.timers.set(again, Timer::Confirmation(run));
    }
    match (first.failure.clone(), s.table.task_mut(run)) {
        (Some(failure), _) => s.finish(run, Err(failure)),
        (None, Some(task)) => task.unconfirmed = Some(Unconfirmed { is_open: false, ..first }),
        (None, None) => {}
    }
}
