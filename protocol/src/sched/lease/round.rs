//! A round gives queued tasks to the claimants that have room, the fastest first.
//!
//! A claimant gets the most urgent task that no rival would [finish](super::finish) sooner. The tasks before it are
//! planned onto the slots of those rivals, as in HEFT (Topcuoglu, Hariri and Wu, IEEE TPDS 2002). Long steps therefore
//! wait for fast machines, large inputs stay where they are, and a slow machine gets nothing at the end of a build.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::claimant::{Claimant, ClaimantId};
use super::claimants::{Opening, Rank};
use super::eligibility::{WaitReason, can_start, could_run, eligible};
use super::finish::{Estimator, Slots};
use super::ready_queues::QueuePosition;
use super::schedule::Schedule;
use super::task::Task;
use super::tuning::{DOUBT, PATIENCE_DIVISOR, REVIEW_INTERVAL, RIVALS};
use crate::limits;
use crate::sched::force::{Failure, RunId};
use crate::sched::history::{History, Speed, Work};
use crate::sched::level::Level;
use crate::sched::placement::{Candidate, Placement};
use crate::time::{Span, Time};
use crate::wire::admission::Cohort;

/// Returns the position of a new task in its queue.
pub(super) fn position(
    placement: &mut dyn Placement,
    task: &Task,
    order: u64,
    history: &History,
) -> QueuePosition {
    let (level, bytes) = (task.level, task.input_bytes);
    let Some(work) = history.remembered(task.step) else {
        return (placement.key(level, order, bytes), order, task.run);
    };
    // The later thunks are not known here, so each counts as a typical one.
    let each = history.typical(task.step).unwrap_or(work).time_at(Speed::default());
    let later = each.saturating_mul(level.thunks.saturating_sub(1).into());
    let path = work.time_at(Speed::default()) + later;
    (placement.remembered_key(level, order, bytes, path), order, task.run)
}

/// Gives tasks their new levels, if the policy follows those. Second runs stay at the head of their queues.
pub(super) fn reorder(
    s: &mut Schedule,
    placement: &mut dyn Placement,
    levels: Vec<(RunId, Level)>,
) {
    if !placement.follows_levels() {
        return;
    }
    for (run, level) in levels.into_iter().filter(|(run, _)| !s.verifier.is_doubted(*run)) {
        let Some(task) = s.table.task(run) else { continue };
        let (_, order, _) = task.queue_position;
        let key = placement.key(level, order, task.input_bytes);
        s.table.reorder(run, level, (key, order, run));
    }
}

/// Result of the turn of one claimant.
enum Turn {
    /// A task goes to it, or to a rival with an idle slot.
    Grant(RunId, ClaimantId),
    /// Rivals would finish sooner all ready tasks that a claimant of its kind can see.
    Declined,
    /// It may get none of them, or leaves only some to rivals.
    Passed,
}

/// Slots of rivals, by the task for which they were estimated. A grant changes them.
type KnownSlots = BTreeMap<(ClaimantId, RunId), Slots>;

/// One pass over the claimants with room.
pub(super) struct Round<'a> {
    placement: &'a mut dyn Placement,
    /// True if the driver places all tasks but the second runs of doubted ones.
    is_directed: bool,
    /// Time at which another round may grant more, even if nothing happens.
    pub(super) retry: Option<Time>,
    /// True if a slot stays idle although there is a task for it.
    pub(super) has_declined: bool,
    awaits_fastest: bool,
    /// False for the tickets whose volunteers have given the results that all public tasks have to check.
    has_work: BTreeMap<Cohort, bool>,
}

impl<'a> Round<'a> {
    /// Grants leases until no claimant takes more. New volunteers are left to the [probation](super::probation).
    pub(super) fn run(
        s: &mut Schedule,
        placement: &'a mut dyn Placement,
        is_directed: bool,
    ) -> Self {
        let (retry, has_work) = (None, BTreeMap::new());
        let mut round = Self {
            placement,
            is_directed,
            retry,
            has_declined: false,
            awaits_fastest: false,
            has_work,
        };
        if !s.table.queues().is_empty() {
            s.latecomers.expect_preferred(s.now, &s.table.claimants);
            round.retry = s.latecomers.preferred_until(s.now);
        }
        if is_directed {
            // The queues of workers open then.
            round.retry = Some(s.latecomers.wave_end).filter(|end| s.now < *end);
        }
        if s.latecomers.preferred_until(s.now).is_none()
            && (!is_directed || s.verifier.doubts().next().is_some())
        {
            round.fill(s);
        }
        s.latecomers.set_waiting(s.now, round.awaits_fastest);
        round.grant_checks(s);
        round
    }

    fn retry_at(&mut self, at: Time) {
        self.retry = Some(self.retry.map_or(at, |it| it.min(at)));
    }

    fn fill(&mut self, s: &mut Schedule) {
        let (mut from, mut declines, mut known) = (Bound::Unbounded, 0, KnownSlots::new());
        while s.ready() > 0 {
            let Some((rank, to)) = s.table.claimants.ranked(from).next() else { return };
            if rank >= Rank::first(Opening::Probation(0)) {
                return;
            }
            from = Bound::Excluded(rank);
            let ready = s.ready_for(to);
            if ready == 0 {
                from = Bound::Excluded(rank.slowest());
                continue;
            }
            match self.turn(s, to, ready, &mut known) {
                Turn::Grant(run, id) => {
                    s.grant(run, id);
                    known.clear();
                    // A lease only moves a claimant towards the end of the order.
                    from = Bound::Included(rank);
                }
                Turn::Declined => {
                    self.has_declined |= rank.opening == Opening::Slot;
                    declines += 1;
                    if declines % RIVALS == 0 {
                        from = Bound::Excluded(rank.slowest());
                    }
                }
                Turn::Passed => {}
            }
        }
    }

    fn turn(&mut self, s: &Schedule, to: &Claimant, ready: usize, known: &mut KnownSlots) -> Turn {
        let tasks = self.tasks_for(s, to);
        let estimator = Estimator { s, knows_speeds: self.placement.looks_ahead() };
        let mut plan = Plan::new(estimator, to);
        let mut first = 0;
        while let Some(task) =
            tasks.get(first).filter(|_| !self.is_directed && !to.assessment.is_preferred)
        {
            match plan.place(task, known) {
                Choice::Here => break,
                Choice::Idle(rival) => return Turn::Grant(task.run, rival),
                Choice::Later(until) => self.retry_at(until),
            }
            self.awaits_fastest |= plan.awaits_fastest;
            first += 1;
        }
        // The plan covers only the beginning of a long queue. A shorter task may be at its end.
        if first == limits::LEASE_CHOICE && s.ready() > first {
            let suits = |it: &&Task| {
                s.table.has_room(it, to, to.room_with_reserve()) && eligible(s, it, to).is_ok()
            };
            let mut last =
                s.table.queues().last(to.cohort.is_some()).filter_map(|run| s.table.task(run));
            let both = tasks.last().copied().into_iter().chain(last.find(suits));
            let shorter = both.min_by_key(|it| estimator.work(it).time_at(Speed::default()));
            if let Some(task) = shorter.filter(|it| plan.helps_with(it, s.ready())) {
                return Turn::Grant(task.run, to.id);
            }
        }
        let rest = &tasks[first..];
        if rest.is_empty() {
            let has_seen_all = first >= ready.min(limits::LEASE_CHOICE);
            return if has_seen_all { Turn::Declined } else { Turn::Passed };
        }
        // The policy must not pass over the session whose turn it is.
        let rest = &rest[..rest.iter().take_while(|it| it.session == rest[0].session).count()];
        let candidates = Vec::from_iter(rest.iter().map(|task| candidate(s, task, to)));
        let chosen = self.placement.choose(&to.capabilities, &candidates);
        Turn::Grant(rest.get(chosen).unwrap_or(&rest[0]).run, to.id)
    }

    /// Returns the first queued tasks that a claimant may get and has room for.
    fn tasks_for<'s>(&mut self, s: &'s Schedule, to: &Claimant) -> Vec<&'s Task> {
        let queues = s.table.queues();
        // Thousands of idle volunteers may share a ticket, and would each search in vain.
        if let Some(cohort) = to.cohort
            && !*self.has_work.entry(cohort).or_insert_with(|| {
                let mut runs = queues.searched_for_volunteers();
                runs.any(|it| {
                    s.absences.awaits(it).is_none() && !s.verifier.has_ballot_of(it, cohort)
                })
            })
        {
            return Vec::new();
        }
        let room = if self.is_directed { to.room() } else { to.room_with_reserve() };
        let is_withheld = std::cell::Cell::new(false);
        let suits = |run| {
            let task =
                s.table.task(run).filter(|_| !self.is_directed || s.verifier.is_doubted(run));
            let answer =
                task.filter(|it| s.table.has_room(it, to, room)).map(|it| eligible(s, it, to));
            is_withheld.set(is_withheld.get() || answer == Some(Err(WaitReason::Inputs)));
            answer == Some(Ok(()))
        };
        let is_open = |session| !to.is_own() || s.table.own.has_room(session, 1);
        let runs = queues.first_for(&to.capabilities, to.cohort.is_some(), is_open, suits);
        if is_withheld.get() {
            self.retry_at(s.now + REVIEW_INTERVAL);
        }
        runs.into_iter().filter_map(|run| s.table.task(run)).collect()
    }

    /// Runs the doubted tasks here that no claimant could run, even if the builds want no slots of this machine.
    fn grant_checks(&mut self, s: &mut Schedule) {
        if s.table.own_cores() >= s.check_slots.max(1) {
            return;
        }
        let queued = s.verifier.doubts().filter(|(run, _)| s.table.is_queued(*run));
        for (run, since) in Vec::from_iter(queued.take(limits::LEASE_CHOICE)) {
            let Some(task) = s.table.task(run) else { continue };
            let own = s.table.claimants.of(None);
            if s.table.own_cores() >= s.check_slots.max(1)
                || s.table.claimants.values().any(|it| could_run(s, task, it))
            {
                continue;
            }
            if s.check_slots > 0 && own.is_some_and(|own| task.fits(own)) {
                s.grant(run, ClaimantId::Own);
            } else if since + limits::LOCAL_FALLBACK <= s.now {
                let reason = "no trusted member can check the result of a volunteer";
                s.finish(run, Err(Failure::of_machine(reason)));
                self.retry_at(s.now + REVIEW_INTERVAL);
            } else {
                self.retry_at(since + limits::LOCAL_FALLBACK);
            }
        }
    }
}

fn candidate(s: &Schedule, task: &Task, to: &Claimant) -> Candidate {
    let is_missing =
        |name: &&_| !to.is_own() && s.shared_inputs.is_shared(name) && !to.holds.contains(name);
    // The name of a tree does not tell the size of its content, so each tree counts as at least one piece.
    let sizes = task
        .heavy
        .iter()
        .filter(is_missing)
        .map(|it| it.digest().length.max(limits::LOCALITY_BYTES_MIN));
    Candidate { level: task.level, missing_bytes: sizes.fold(0, u64::saturating_add) }
}

/// Place where a task would finish first.
enum Choice {
    Here,
    Idle(ClaimantId),
    /// A slot that is not free yet. The choice holds until this time.
    Later(Time),
}

/// Comparison of one claimant with its rivals, task by task.
struct Plan<'a> {
    estimator: Estimator<'a>,
    to: &'a Claimant,
    /// Time until a lease would start there.
    wait: Option<Span>,
    rivals: Vec<&'a Claimant>,
    /// Slots of the rivals, with the tasks that are left to them.
    slots: BTreeMap<ClaimantId, Slots>,
    /// Latest finish of those tasks.
    last: Span,
    awaits_fastest: bool,
}

impl<'a> Plan<'a> {
    fn new(estimator: Estimator<'a>, to: &'a Claimant) -> Self {
        let (rivals, slots, last) = (Vec::new(), BTreeMap::new(), Default::default());
        Self { estimator, to, wait: None, rivals, slots, last, awaits_fastest: false }
    }

    fn place(&mut self, task: &'a Task, known: &mut KnownSlots) -> Choice {
        let (e, s, to) = (self.estimator, self.estimator.s, self.to);
        let (claimants, work) = (&s.table.claimants, e.work(task));
        if self.wait.is_none() {
            self.rivals
                .extend(claimants.of(None).into_iter().chain(claimants.fastest().take(RIVALS)));
        }
        let wait = *self.wait.get_or_insert_with(|| e.wait(task, work, to));
        let time = e.time_on(task, work, to);
        let holders = task.inputs.holders.iter().filter_map(|(peer, _)| claimants.of(Some(*peer)));
        let mut best: Option<(Span, Span, &Claimant)> = None;
        for rival in self.rivals.iter().copied().chain(holders).filter(|it| it.id != to.id) {
            let there = e.time_on(task, work, rival);
            if there >= wait + time
                || !could_run(s, task, rival)
                || eligible(s, task, rival).is_err()
            {
                continue;
            }
            let finish = if s.table.has_room(task, rival, rival.idle()) {
                e.foreign_wait(task, work, rival) + there
            } else {
                let slots = self.slots.entry(rival.id).or_insert_with(|| {
                    let estimate = || e.slots(task, work, rival);
                    known.entry((rival.id, task.run)).or_insert_with(estimate).clone()
                });
                let wait = slots.wait(s.table.cores_on(task, rival));
                wait + wait / DOUBT + there
            };
            if finish < best.map_or(wait + time, |(least, ..)| least) {
                best = Some((finish, there, rival));
            }
        }
        let latecomer = self.latecomer(task, work);
        if let Some((finish, until)) =
            latecomer.filter(|it| it.0 < best.map_or(wait + time, |it| it.0))
        {
            self.awaits_fastest = s.now >= to.wave_end;
            // A wave may bring any number of slots.
            self.last = self.last.max(if self.awaits_fastest { finish } else { Span::ZERO });
            return Choice::Later(until);
        }
        let Some((finish, there, rival)) = best else { return Choice::Here };
        if can_start(s, task, rival) {
            return Choice::Idle(rival.id);
        }
        self.slots.entry(rival.id).and_modify(|it| it.occupy(s.table.cores_on(task, rival), there));
        self.last = self.last.max(finish);
        // Runs may be overdue by then.
        Choice::Later(s.now + REVIEW_INTERVAL.max(finish.min(time) / PATIENCE_DIVISOR))
    }

    /// Returns the finish of a task on a member that may be about to claim, and the time until which that holds.
    fn latecomer(&self, task: &Task, work: Work) -> Option<(Span, Time)> {
        let (e, s, to) = (self.estimator, self.estimator.s, self.to);
        let (wait, until) = if s.now < to.wave_end {
            (to.wave_end - s.now, to.wave_end)
        } else {
            let waited =
                s.latecomers.waited(s.now, &s.table.claimants).filter(|_| s.members > 0)?;
            ((waited + limits::CLAIM_SPREAD).saturating_mul(DOUBT), s.now + limits::CLAIM_SPREAD)
        };
        let fastest = s.latecomers.fastest.filter(|_| e.knows_speeds);
        let speed = fastest.map_or(e.speed(to), |it| s.record.history().speed(Some(it)));
        let transfers = e.transfers(task, Some(to).filter(|it| !it.is_own()));
        Some((wait + transfers + work.time_at(speed.raised(-to.handicap())), until))
    }

    /// Returns true if the claimant would finish a task before the rivals are done with a queue of this length.
    fn helps_with(&self, task: &Task, queued: usize) -> bool {
        let time = self.estimator.time_on(task, self.estimator.work(task), self.to);
        let all = self.last.saturating_mul(queued as u64) / limits::LEASE_CHOICE as u64;
        self.wait.unwrap_or_default() + time < all
    }
}
