//! Trials: copies with a limited time. A late run may be stuck or just long, and only a copy can show which.

use super::claimant::Claimant;
use super::schedule::Schedule;
use super::task::Task;
use super::timers::Timer;
use super::tuning::{DOUBT, PATIENCE_DIVISOR, TRIAL_TIME};
use crate::limits;
use crate::time::Span;
use crate::wire::claim::LeaseId;

/// Returns the time of a trial on a claimant where its step takes `usual`, beside a run that has lasted for `ran`.
pub(super) fn time(to: &Claimant, usual: Span, ran: Span) -> Span {
    let least =
        if to.is_own() { TRIAL_TIME } else { ran.clamp(limits::LATE_RUN_TIME_MIN, TRIAL_TIME) };
    usual.saturating_mul(2).max(least).max(ran / PATIENCE_DIVISOR)
}

/// Like [`time`], if that run is late. Its task may then be much longer than usual, and longer than earlier trials.
/// That guess costs little only for short steps.
pub(super) fn time_if_late(task: &Task, to: &Claimant, usual: Span, ran: Span) -> Span {
    let long = ran.min(usual.saturating_mul(DOUBT)).min(limits::HEALTHY_RUN_TIME);
    time(to, usual.max(long).max(task.trial_time), ran)
}

/// Limits the time of a new lease.
pub(super) fn begin(s: &mut Schedule, id: LeaseId, time: Span) {
    s.table.lease_mut(id).into_iter().for_each(|copy| copy.trial = Some(time));
    s.timers.set(s.now + time, Timer::Trial(id));
}

/// Ends a trial whose time is over. Its task is long, or both machines are stuck, so the next trial comes much later and
/// goes to another machine.
pub(super) fn on_due(s: &mut Schedule, id: LeaseId) {
    let Some(copy) = s.table.lease(id).filter(|it| it.pending.is_none()) else { return };
    let Some((time, first)) = copy.trial.zip(s.table.copies(copy.run).next()) else { return };
    if first.id == id || first.starved_since.is_some() {
        return;
    }
    let end = copy.started.map_or(copy.at + limits::START_TIMEOUT, |at| at + time);
    if s.now < end {
        return s.timers.set(end.min(s.now + time), Timer::Trial(id));
    }
    let (run, claimant, since) = (copy.run, copy.claimant, first.at);
    s.cancel(id);
    let Some(task) = s.table.task_mut(run) else { return };
    // Among tasks of nearly equal lengths, two slow runs are likelier than a long task.
    let times = s.record.run_times().get(task.kind);
    let is_chance = task.tried.is_empty() && times.deviation < times.mean / 4;
    let patience = if is_chance { 1 } else { limits::LEASE_COPY_PATIENCE };
    task.next_trial = since + (s.now - since).saturating_mul(patience);
    task.tried.push(claimant);
    task.trial_time = time;
}
