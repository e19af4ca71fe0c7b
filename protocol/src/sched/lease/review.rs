//! A review gives the slots that no task wants to the leases that would [finish](super::finish) sooner there.
//!
//! | remedy | lease |
//! |---|---|
//! | move | it has not started; or its machine is much slower, and it is young or a copy itself |
//! | copy | its machine is much slower, its owner has returned, or its outputs are slow to arrive |
//! | [trial](super::trials) | it is [late](super::lateness) |

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::LeaseEvent;
use super::claimant::{Claimant, ClaimantId};
use super::eligibility::{can_start, could_run, eligible};
use super::finish::{Estimator, is_clearly_sooner};
use super::lateness::Lateness;
use super::probation::newcomers;
use super::schedule::Schedule;
use super::task::{ActiveLease, Task};
use super::trials;
use super::tuning::{
    DOUBT, PATIENCE_DIVISOR, RESTART_GAIN, REVIEW_DIVISOR, REVIEW_INTERVAL, REVIEW_PER_LEASE,
    RIVALS,
};
use crate::limits;
use crate::sched::history::Work;
use crate::sched::speculation::{Overview, Speculation};
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;
use crate::wire::offer::ResourceClass;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Remedy {
    Move,
    Copy,
    /// With the time that it gets.
    Trial(Span),
}

/// Expected course of a lease.
struct Outlook {
    lease: LeaseId,
    has_started: bool,
    work: Work,
    /// Time until its result is here.
    left: Span,
    /// True if it waits for its inputs or outputs, as it would on most other workers.
    is_in_transfer: bool,
    /// Set if it is late.
    urgency: Option<Span>,
    /// True if its task may get a further copy.
    may_copy: bool,
    /// True if that copy may be a trial.
    may_try: bool,
}

pub(super) struct Reviewer {
    policy: Box<dyn Speculation>,
    next: Option<Time>,
    /// Ends of the pauses after the last review: for the number of leases, and for their [length](pause_for).
    rest: Time,
    lull: Time,
    /// Leases by class that an idle worker would have got at the last review.
    pub(super) wanted: BTreeMap<ResourceClass, u32>,
    /// Number of leases in transfer that a further slot of this machine would have got.
    pub(super) in_transfer: u32,
}

impl Reviewer {
    pub(super) fn new(policy: Box<dyn Speculation>) -> Self {
        let (rest, lull) = (Time::ZERO, Time::ZERO);
        Self { policy, next: None, rest, lull, wanted: BTreeMap::new(), in_transfer: 0 }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.next
    }

    /// Schedules a review after a change, if slots may be left.
    pub(super) fn schedule(&mut self, s: &Schedule) {
        if s.now < self.lull {
            let granted = s.table.leases().values().rev().take_while(|it| it.at == s.now);
            self.lull = self.lull.min(s.now + pause_for(s.now, granted));
        }
        if s.table.leases().is_empty() || s.ready() > 0 && s.table.claimants.idle().next().is_none()
        {
            self.wanted.clear();
            (self.next, self.in_transfer) = (None, 0);
            return;
        }
        let at = match self.policy.is_eager(s.record.batch_thunks) {
            true => self.rest.max(s.now),
            false => self.rest.max(self.lull).max(s.now + REVIEW_INTERVAL),
        };
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Reviews all leases. The slots of workers are left alone while `is_directed` and the driver has tasks for them.
    pub(super) fn review(&mut self, s: &mut Schedule, is_directed: bool) {
        let (mut outlooks, overview, steady) = self.outlooks(s);
        // Leases that have not started come first: a move wastes nothing.
        outlooks.sort_by_key(|it| (it.has_started, Reverse((it.urgency, it.left))));
        self.wanted.clear();
        self.in_transfer = 0;
        let mut copies = self.policy.copies_max(&overview).saturating_sub(overview.copies);
        let leased = s.counts.leased;
        for mut outlook in outlooks {
            outlook.urgency = outlook.urgency.filter(|_| copies > 0);
            let Some(case) = Case::new(s, &*self.policy, &overview, &outlook) else { continue };
            let wants_a_worker = case.wants_a_worker();
            match case.best(wants_a_worker, is_directed && s.ready() > 0) {
                Some((to, remedy)) => {
                    copies = copies.saturating_sub((remedy != Remedy::Move).into());
                    apply(s, &outlook, to, remedy);
                }
                None if wants_a_worker => *self.wanted.entry(case.task.class).or_default() += 1,
                None => self.in_transfer += u32::from(case.wants_this_machine()),
            }
        }
        self.rest = s.now + REVIEW_PER_LEASE.saturating_mul(s.table.leases().len() as u64);
        self.lull = s.now + pause_for(s.now, s.table.leases().values());
        let steady = if s.counts.leased > leased { Span::ZERO } else { steady };
        self.next = Some(self.rest.max(self.lull).max(s.now + steady.max(REVIEW_INTERVAL)));
    }

    /// Returns the outlooks of the newest lease of each task, and the time for which they hold if nothing happens.
    fn outlooks(&self, s: &Schedule) -> (Vec<Outlook>, Overview, Span) {
        let e = Estimator { s, knows_speeds: self.policy.follows_progress() };
        let mut lateness = Lateness::new(s, &*self.policy);
        let (mut outlooks, mut steady) = (Vec::new(), limits::RUN_TIME_MAX);
        // While tasks wait, few slots are idle, and those may be of no use for any lease.
        let idle = Vec::from_iter(s.table.claimants.idle().take(RIVALS));
        let is_of_use = |task| idle.len() == RIVALS || idle.iter().any(|it| could_run(s, task, it));
        for parties in s.table.all_parties() {
            let (lease, task, holder) = parties;
            if task.leases.last() != Some(&lease.id) || s.ready() > 0 && !is_of_use(task) {
                continue;
            }
            let (work, waited) = (e.work_so_far(lease, task, holder), s.now - lease.at);
            let run_time = work.time_at(e.speed(holder));
            let (left, is_in_transfer) = match (lease.started, &lease.pending) {
                (None, None) => {
                    // What is overdue is expected to take as long again.
                    let queue = e.queue_wait(task, holder);
                    let wait = queue.unwrap_or_default().max(waited);
                    let left = wait + e.transfers(task, Some(holder)) + run_time;
                    (left, queue.is_none())
                }
                (_, pending) => (e.time_left(lease, task, holder), pending.is_some()),
            };
            // The result of a new volunteer runs again anyway.
            let left = left + holder.assessment.unproven.map_or(Span::ZERO, |_| run_time);
            // The newest copy must have run for much longer than those before it had when it began.
            let first = s.table.copies(task.run).next().map_or(lease.at, |it| it.at);
            let may_copy = task.leases.len() < self.policy.copies_of_one()
                && waited >= (lease.at - first).saturating_mul(limits::LEASE_COPY_PATIENCE);
            let may_try = may_copy && task.next_trial <= s.now;
            let (urgency, until_late) = lateness.urgency(parties);
            let stalled = lease.starved_since.or(lease.ended).map(|since| s.now - since);
            let length = stalled.or(lease.started.map(|_| waited.max(run_time))).unwrap_or(waited);
            steady = steady.min(length / PATIENCE_DIVISOR);
            if until_late > Span::ZERO {
                steady = steady.min(until_late);
            }
            let urgency = urgency.filter(|_| may_try);
            outlooks.push(Outlook {
                lease: lease.id,
                has_started: lease.started.is_some(),
                work,
                left,
                is_in_transfer,
                urgency,
                may_copy,
                may_try,
            });
        }
        (outlooks, lateness.overview, steady)
    }
}

/// Returns a delay of remedies that costs none of these leases much. Workers that have claimed for a remedy outwait it.
fn pause_for<'a>(now: Time, leases: impl Iterator<Item = &'a ActiveLease>) -> Span {
    let pauses = leases.map(|it| it.expected.max(now - it.at) / REVIEW_DIVISOR);
    pauses.fold(limits::CLAIM_LINGER / 3, Span::min)
}

/// One lease, for a comparison with idle slots.
struct Case<'a> {
    e: Estimator<'a>,
    policy: &'a dyn Speculation,
    overview: &'a Overview,
    outlook: &'a Outlook,
    lease: &'a ActiveLease,
    task: &'a Task,
    holder: &'a Claimant,
}

impl<'a> Case<'a> {
    fn new(
        s: &'a Schedule,
        policy: &'a dyn Speculation,
        overview: &'a Overview,
        outlook: &'a Outlook,
    ) -> Option<Self> {
        let (lease, task, holder) = s.table.parties(outlook.lease)?;
        let e = Estimator { s, knows_speeds: policy.follows_progress() };
        Some(Self { e, policy, overview, outlook, lease, task, holder })
    }

    /// Returns the idle claimant that helps most. With `is_own_only`, that can only be this machine.
    fn best(&self, wants_a_worker: bool, is_own_only: bool) -> Option<(ClaimantId, Remedy)> {
        let (s, task) = (self.e.s, self.task);
        let wants_any = wants_a_worker || self.outlook.is_in_transfer;
        let may_help = |it: &&Claimant| !is_own_only && (wants_any || self.is_outpaced_by(it));
        let workers = s.table.claimants.idle().filter(|it| !it.is_own()).take_while(may_help);
        // The result of a new volunteer needs a second run, so it is the last resort.
        let is_deserted = s.table.claimants.checkers(None).0 == 0 && s.table.own_slots(task) == 0;
        let newcomers = newcomers(s).take_while(|it| is_deserted && task.is_public && may_help(it));
        let own = s.table.claimants.of(None).filter(|it| it.idle() > 0);
        let is_free = |it: &&Claimant| {
            it.relieves_from <= s.now
                && (self.is_only_worker(it)
                    || s.table.copies(task.run).all(|copy| copy.claimant != it.id))
                && can_start(s, task, it)
        };
        let free = own.into_iter().chain(workers).chain(newcomers).filter(is_free);
        let remedies =
            free.take(RIVALS + task.tried.len()).filter_map(|to| Some((to, self.remedy(to)?)));
        let best = remedies.min_by_key(|(to, _)| {
            let work = self.outlook.work;
            (task.tried.iter().rposition(|id| *id == to.id), self.e.time_on(task, work, to))
        });
        best.map(|(to, remedy)| (to.id, remedy))
    }

    /// Returns true if a late run can only be repeated beside itself, because the mesh has no other member.
    fn is_only_worker(&self, worker: &Claimant) -> bool {
        let s = self.e.s;
        let is_running =
            self.lease.started.is_some() && self.lease.starved_since.or(self.lease.ended).is_none();
        (s.members, s.table.claimants.workers(), worker.cohort) == (1, 1, None)
            && !worker.is_own()
            && self.outlook.urgency.is_some()
            && self.policy.follows_progress()
            && is_running
    }

    fn is_outpaced_by(&self, other: &Claimant) -> bool {
        self.e.speed(other).exceeds(self.e.speed(self.holder))
    }

    /// Returns true if an idle machine like the holder would help.
    fn wants_a_worker(&self) -> bool {
        let Outlook { work, is_in_transfer, urgency, .. } = *self.outlook;
        let again = self.e.transfers(self.task, Some(self.holder))
            + work.time_at(self.e.speed(self.holder));
        urgency.is_some() || !is_in_transfer && self.shortcut(again).is_some()
    }

    /// Returns true if a further slot of this machine would spare a transfer.
    fn wants_this_machine(&self) -> bool {
        let s = self.e.s;
        let helps = |own| eligible(s, self.task, own).is_ok() && self.remedy(own).is_some();
        self.outlook.is_in_transfer && s.table.claimants.of(None).is_some_and(helps)
    }

    fn remedy(&self, to: &Claimant) -> Option<Remedy> {
        let (e, task, Outlook { work, is_in_transfer, urgency, .. }) =
            (self.e, self.task, self.outlook);
        // A difference of speeds that chance explains is not worth a restart.
        let speed = match self.is_outpaced_by(to) && to.cohort.is_none() {
            true => e.speed(to),
            false => e.speed(to).min(e.speed(self.holder)),
        };
        let again = e.transfers(task, Some(to)) + work.time_at(speed);
        let has_shorter_way = (!is_in_transfer || to.is_own() || self.is_warm(to))
            && to.assessment.unproven.is_none();
        if let Some(remedy) = self.shortcut(again).filter(|_| has_shorter_way) {
            return Some(remedy);
        }
        let (usual, ran) = (e.time_on(task, e.work(task), to), self.lease.ran(e.s.now));
        let is_taken = self.policy.takes(e.s.record.speed_permille(to.peer), self.overview);
        if !self.policy.follows_progress() {
            return (urgency.is_some() && is_taken).then_some(Remedy::Copy);
        }
        let has_waited = self.lease.started.is_none() || usual <= ran;
        let is_due = urgency.is_some() && is_taken && has_waited || self.is_doubted_by(to);
        is_due.then(|| match urgency {
            Some(_) => Remedy::Trial(trials::time_if_late(task, to, usual, ran)),
            None => Remedy::Trial(trials::time(to, usual, ran)),
        })
    }

    /// Returns the remedy if a new lease takes this long, and ends sooner even if nothing is wrong with the old one.
    fn shortcut(&self, again: Span) -> Option<Remedy> {
        let (lease, task, left) = (self.lease, self.task, self.outlook.left);
        let again = again + RESTART_GAIN.saturating_mul(1 << task.restarts.min(20));
        let is_placed = self.holder.assessment.is_preferred || task.wish.known_at.is_some();
        if is_placed
            && lease.starved_since.is_none()
            && self.holder.cores <= self.holder.window.slots
        {
            return None;
        }
        let is_single = task.leases.len() == 1;
        if lease.started.is_none() && lease.pending.is_none() {
            return (is_single && again <= left).then_some(Remedy::Move);
        }
        let (s, is_running) = (self.e.s, lease.pending.is_none());
        if is_running && !self.policy.follows_progress() || !is_clearly_sooner(again, left) {
            return None;
        }
        if self.outlook.may_copy {
            let is_young = is_running && !lease.is_disturbed && lease.ran(s.now) < again / DOUBT;
            return Some(if is_young && is_single { Remedy::Move } else { Remedy::Copy });
        }
        // A copy may have got the only idle slot, on a slow machine. It must not keep faster ones from the task.
        let runs = |it: &ActiveLease| it.started.is_some() && it.pending.is_none();
        (!is_single && s.table.copies(task.run).all(runs)).then_some(Remedy::Move)
    }

    /// Returns true if the estimate of a worker's transfers rests on evidence: it has the shared inputs, waits for nothing
    /// itself, and either its link is measured, or the holder waits for those inputs.
    fn is_warm(&self, to: &Claimant) -> bool {
        let (s, heavy) = (self.e.s, &self.task.heavy);
        let shared = || heavy.iter().filter(|name| s.shared_inputs.is_shared(name));
        let has_inputs = |it: &Claimant| shared().all(|name| it.holds.has_received(name));
        let is_settled =
            |it: &ActiveLease| it.started.is_some() && it.pending.is_none() || it.at == s.now;
        has_inputs(to)
            && (to.link.is_fast() || !has_inputs(self.holder))
            && s.table.held_by(to).all(is_settled)
    }

    /// Returns true if this machine would be done by now, and no runs have confirmed the speeds of both. Without a
    /// trial, the task may end later than without the worker.
    fn is_doubted_by(&self, to: &Claimant) -> bool {
        let (s, history) = (self.e.s, self.e.s.record.history());
        let here =
            || self.e.work(self.task).time_at(to.assessment.speed) + limits::LATE_RUN_TIME_MIN;
        let is_unconfirmed =
            |it: &Claimant| history.observed(it.peer).may_trail(it.assessment.speed);
        to.is_own()
            && self.outlook.may_try
            && self.lease.pending.is_none()
            && !self.holder.assessment.is_preferred
            && (is_unconfirmed(self.holder) || is_unconfirmed(to))
            && is_clearly_sooner(here(), self.lease.ran(s.now))
    }
}

fn apply(s: &mut Schedule, outlook: &Outlook, to: ClaimantId, remedy: Remedy) {
    let lease = outlook.lease;
    let Some((old, task, _)) = s.table.parties(lease) else { return };
    let (run, name) = (task.run, task.name);
    let is_recalled = outlook.is_in_transfer && to == ClaimantId::Own;
    let overdue = is_recalled.then(|| (s.now - old.ended.unwrap_or(old.at)).saturating_mul(2));
    let trial = match remedy {
        Remedy::Move => old.trial,
        Remedy::Copy => None,
        Remedy::Trial(time) => Some(time),
    };
    if let Some((task, overdue)) = s.table.task_mut(run).zip(overdue) {
        task.transfers_min = overdue;
    }
    if remedy == Remedy::Move {
        if outlook.has_started {
            s.cancel(lease)
        } else {
            s.revoke(lease);
        }
        s.table.task_mut(run).into_iter().for_each(|task| task.restarts += 1);
        s.counts.moved += 1;
        s.report(LeaseEvent::Moved(name, to));
    } else {
        s.counts.speculated += 1;
        s.report(LeaseEvent::Speculated(name, to));
    }
    if let Some((copy, time)) = s.grant(run, to).zip(trial) {
        trials::begin(s, copy, time);
    }
}
