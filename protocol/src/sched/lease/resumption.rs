//! Long runs outlive their claim streams: they wait for their workers, and new leases adopt their jobs.
//!
//! A run that waits is queued, so that it is offered and its worker claims again. No machine gets it, and its session
//! still sees it as started. Beside a crowd, it is offered as [`AWAITED`](crate::wire::offer::ResourceClass::AWAITED). The wait ends
//!
//! - when the worker reports its [orphans](crate::wire::claim::Progress::orphans), with or without this one;
//! - soon after this machine has contact with other workers, because then the worker is the one that is absent;
//! - after the time that the run had lasted, if this machine can run it;
//! - when the worker stops the job in any case.
//!
//! An orphan is adopted whenever its thunk is wanted, also after the wait or by another requester, unless a copy has
//! come further.

use std::collections::BTreeMap;

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::task::ActiveLease;
use super::timers::Timer;
use super::{Effect, Leases};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::sched::history::Work;
use crate::sched::reputation::Trust;
use crate::time::{Span, Time};
use crate::wire::claim::ThunkHint;

/// Minimum time for which a run waits. If this machine has no network, it has lost all its claimants by then.
const PATIENCE_MIN: Span = limits::HEARTBEAT.saturating_mul(2);

/// Part of its run time for which a run waits while other workers could take it, as a divisor.
const PATIENCE_DIVISOR: u64 = 8;

/// Part of an outage of this machine by which its workers return at different times, as a divisor.
const RETURN_SPREAD_DIVISOR: u64 = 4;

/// Way in which a claimant was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// Its stream has ended. Most likely, its node has ended too.
    Closed,
    /// It has stopped responding, or this machine has no network.
    Silent,
    /// It has broken a rule.
    Evicted,
}

/// The wait of a run for its worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    peer: PeerId,
    since: Time,
    /// Time for which the run had lasted.
    ran: Span,
    until: Time,
    /// True if the requester has had a crowd meanwhile. Then the run is offered only to workers with orphans.
    is_crowded: bool,
}

#[derive(Default)]
pub(super) struct Resumption {
    absences: BTreeMap<RunId, Absence>,
    /// Orphans of the claimants, with the times at which they started.
    orphans: BTreeMap<ThunkHint, (ClaimantId, Time)>,
}

impl Resumption {
    pub(super) fn awaits(&self, run: RunId) -> Option<PeerId> {
        self.absences.get(&run).map(|absence| absence.peer)
    }

    /// Returns the number of queued runs that wait for their workers.
    pub(super) fn absences(&self) -> usize {
        self.absences.len()
    }

    /// Returns true if runs wait, and a crowd would claim them in vain.
    pub(super) fn is_crowded(&self) -> bool {
        self.absences.values().any(|absence| absence.is_crowded)
    }

    /// Forgets a run that has ended.
    pub(super) fn remove(&mut self, run: RunId) {
        self.absences.remove(&run);
    }

    pub(super) fn forget_orphans(&mut self, of: ClaimantId) {
        self.orphans.retain(|_, (claimant, _)| *claimant != of);
    }

    pub(super) fn check_invariants(&self, is_queued: impl Fn(RunId) -> bool) {
        debug_assert!(
            self.absences.keys().all(|run| is_queued(*run)),
            "a run that waits is queued"
        );
    }
}

impl Absence {
    /// Shortens the wait, because other workers can be reached.
    fn record_contact(&mut self, now: Time) {
        let patience = PATIENCE_MIN.max(self.ran / PATIENCE_DIVISOR);
        self.until = self.until.min(now + patience + (now - self.since) / RETURN_SPREAD_DIVISOR);
    }
}

impl Schedule {
    /// Lets the run of a removed lease wait for its lost worker. Returns false if that is not worth it.
    pub(super) fn await_return(&mut self, now: Time, granted: &ActiveLease, loss: Loss) -> bool {
        let Some(worker) = self.table.claimant(granted.claimant) else { return false };
        let Some(task) = self.table.task(granted.run) else { return false };
        let Some(peer) = worker.peer.filter(|_| worker.resumes && task.leases.is_empty()) else {
            return false;
        };
        let ran = now - granted.started.unwrap_or(now);
        let (wait, silence) = match loss {
            Loss::Closed => (limits::REOPEN_WAIT, Span::ZERO),
            Loss::Silent => (limits::RESUME_WAIT.max(ran), limits::CLAIM_TIMEOUT),
            Loss::Evicted => return false,
        };
        // A silent worker may have been asleep.
        let is_short =
            |work: Work| work.bound_at(worker.speed).max(ran - silence) < limits::RESUME_RUN_TIME;
        if ran < limits::RESUME_RUN_TIME
            || self.record.history().work(task.step).is_some_and(is_short)
        {
            return false;
        }
        let is_crowded = self.table.claimants().is_crowd() || self.resumption.is_crowded();
        let absence = Absence { peer, since: now, ran, until: now + wait, is_crowded };
        self.timers.set(now + PATIENCE_MIN, Timer::Absence(granted.run));
        self.resumption.absences.insert(granted.run, absence);
        self.table.enqueue(granted.run);
        true
    }

    /// Records that a worker has opened a claim.
    pub(super) fn record_contact(&mut self, now: Time) {
        for (run, absence) in &mut self.resumption.absences {
            let before = absence.until;
            absence.record_contact(now);
            absence.is_crowded |= self.table.claimants().is_crowd();
            if absence.until < before {
                self.timers.set(absence.until, Timer::Absence(*run));
            }
        }
    }

    /// Leases a run to the worker that has its orphan, if there is one.
    pub(super) fn adopt_orphan(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.table.task(run) else { return };
        let hint = ThunkHint::of(task.name);
        let Some(&(to, started)) = self.resumption.orphans.get(&hint) else { return };
        let accepts = |it: &Claimant| {
            it.leases.len() < limits::CLAIM_LEASES
                && task.fits(it)
                && self.verifier.admits(run, it)
                && !self.record.has_failed(task.name, it.peer)
        };
        let is_further = |it: &ActiveLease| {
            it.claimant == to || it.pending.is_some() || it.started.is_some_and(|at| at <= started)
        };
        let mut others = task.leases.iter().filter_map(|lease| self.table.lease(*lease));
        if !self.table.claimant(to).is_some_and(accepts) || others.any(is_further) {
            return;
        }
        self.table.cancel_copies(now, run, effects);
        self.resumption.orphans.remove(&hint);
        self.resumption.remove(run);
        let lease = self.table.next_lease();
        self.grant(now, run, to, effects);
        if let Some(granted) = self.table.lease_mut(lease) {
            (granted.at, granted.started, granted.is_disturbed) = (started, Some(started), true);
        }
    }
}

impl Leases {
    /// Adopts the orphans of a worker, and requeues the runs that have waited for it in vain.
    pub(super) fn on_orphans(
        &mut self,
        now: Time,
        (claimant_id, peer): (ClaimantId, PeerId),
        orphans: BTreeMap<ThunkHint, Span>,
        effects: &mut Vec<Effect>,
    ) {
        let Schedule { table, resumption, .. } = &mut self.schedule;
        resumption.forget_orphans(claimant_id);
        if !orphans.is_empty() {
            let wanted = table.tasks().values();
            let wanted = wanted.filter(|task| orphans.contains_key(&ThunkHint::of(task.name)));
            let wanted = Vec::from_iter(wanted.map(|task| task.run));
            let started = |ran| Time::ZERO + ((now - Time::ZERO) - ran);
            let known = orphans.into_iter().map(|(hint, ran)| (hint, (claimant_id, started(ran))));
            resumption.orphans.extend(known);
            wanted.into_iter().for_each(|run| self.schedule.adopt_orphan(now, run, effects));
        }
        let absences = self.schedule.resumption.absences.iter();
        let lost = absences.filter(|(_, absence)| absence.peer == peer).map(|(run, _)| *run);
        for run in Vec::from_iter(lost) {
            self.schedule.resumption.remove(run);
            self.lose_lease(now, run, Some(peer), "it returned without the job", effects);
        }
    }

    pub(super) fn on_absence_due(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Schedule { table, resumption, timers, record, .. } = &mut self.schedule;
        let Some(absence) = resumption.absences.get_mut(&run) else { return };
        let since = absence.since;
        let has_stayed = |it: &Claimant| it.peer.is_some() && it.opened <= since;
        if since + PATIENCE_MIN <= now && table.claimants().values().any(has_stayed) {
            absence.record_contact(since);
        }
        let Absence { peer, ran, until, .. } = *absence;
        let can_run_here = table.task(run).is_some_and(|task| table.own_slots(task) > 0);
        if now < until && !(since + ran <= now && can_run_here) {
            return timers.set(until.min(now + limits::HEARTBEAT), Timer::Absence(run));
        }
        resumption.remove(run);
        if record.reputations().trust(now, Some(peer)) == Trust::Full {
            record.reputations_mut().record_failure(now, Some(peer));
        }
        self.lose_lease(now, run, Some(peer), "it stopped responding", effects);
    }
}
