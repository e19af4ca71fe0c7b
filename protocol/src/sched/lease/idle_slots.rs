//! Uses slots that are idle although no thunk is ready.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::claimant::ClaimantId;
use super::schedule::{FillTarget, Schedule};
use super::stragglers::LateRuns;
use super::table::LeaseTable;
use super::task::Task;
use super::{Effect, LeaseCounters, LeaseEvent};
use crate::limits;
use crate::sched::force::RunId;
use crate::sched::speculation::Speculation;
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;
use crate::wire::offer::ResourceClass;

/// Interval of the checks for late and stuck leases while slots are idle.
pub(super) const CHECK_INTERVAL: Span = Span::from_us(limits::LEASE_STALE.us() / 2);

/// Checks periodically for leases that an idle slot should take over or copy.
pub(super) struct IdleSlots {
    speculation: Box<dyn Speculation>,
    /// True if the checks that would find nothing are omitted.
    is_quiet: bool,
    /// Number of thunks that became ready without a pause.
    batch_thunks: u64,
    /// Late leases by class for which no claimant had a slot at the last check.
    overdue: BTreeMap<ResourceClass, u32>,
    /// Number of leases that waited for transfers at the last check, and had no slot of this machine.
    in_transfer: u32,
    next_check: Option<Time>,
    /// Version of the table at the last check, and the time until which another check of it would find nothing new.
    steady: Option<(u64, Time)>,
    speculated: u64,
    moved: u64,
}

impl IdleSlots {
    pub(super) fn new(speculation: Box<dyn Speculation>) -> Self {
        Self {
            speculation,
            is_quiet: false,
            batch_thunks: 0,
            overdue: BTreeMap::new(),
            in_transfer: 0,
            next_check: None,
            steady: None,
            speculated: 0,
            moved: 0,
        }
    }

    pub(super) fn set_quiet(&mut self, is_quiet: bool) {
        self.is_quiet = is_quiet;
    }

    pub(super) fn overdue(&self) -> &BTreeMap<ResourceClass, u32> {
        &self.overdue
    }

    pub(super) fn in_transfer(&self) -> u32 {
        self.in_transfer
    }

    /// Returns the counters of a table, with the moves and second copies among its leases.
    pub(super) fn counts(&self, table: &LeaseTable) -> LeaseCounters {
        LeaseCounters { speculated: self.speculated, moved: self.moved, ..table.counts() }
    }

    /// Counts a new thunk, in the current batch or as the first of the next one.
    pub(super) fn count_thunk(&mut self, table: &LeaseTable, now: Time) {
        if table.empty_since().is_some_and(|since| since + limits::BATCH_PAUSE <= now) {
            self.batch_thunks = 0;
        }
        self.batch_thunks += 1;
    }

    /// Records an event after which a check may find something new.
    pub(super) fn invalidate(&mut self) {
        self.steady = None;
    }

    fn steady_until(&self, table: &LeaseTable) -> Time {
        let steady = self.steady.filter(|(version, _)| *version == table.version());
        steady.map_or(Time::ZERO, |(_, until)| until)
    }

    /// Schedules a check if slots may be left after the queued thunks were granted.
    pub(super) fn plan_check(&mut self, table: &LeaseTable, now: Time) {
        if table.leases().is_empty() {
            self.overdue.clear();
            self.in_transfer = 0;
        } else if table.has_spare_slots() {
            let is_eager = self.speculation.is_eager(self.batch_thunks);
            let check = now + if is_eager { Span::ZERO } else { CHECK_INTERVAL };
            self.next_check = Some(self.next_check.map_or(check, |next| next.min(check)));
        }
    }

    /// Returns the time of the next check.
    pub(super) fn next_deadline(&self, table: &LeaseTable) -> Option<Time> {
        let check = self.next_check?;
        if !self.is_quiet || table.leases().is_empty() {
            return Some(check);
        }
        table.has_spare_slots().then(|| first_check(check, self.steady_until(table)))
    }

    /// Moves the next check past those that a quiet machine has omitted before `until`.
    pub(super) fn skip_checks(&mut self, table: &LeaseTable, until: Time) {
        if let Some(check) = self.next_check.filter(|_| self.is_quiet) {
            let next = first_check(check, until);
            self.next_check = Some(self.next_deadline(table).map_or(next, |due| due.min(next)));
        }
    }

    /// Performs the check if it is due.
    pub(super) fn handle_timeout(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        if self.next_check.is_none_or(|check| now < check) {
            return;
        }
        let table = &schedule.table;
        self.next_check = (!table.leases().is_empty()).then_some(now + CHECK_INTERVAL);
        if table.has_spare_slots() && self.steady_until(table) <= now {
            self.fill(schedule, now, effects);
        }
    }

    /// Uses slots that are free although nothing is ready: moves stuck leases to them, or starts
    /// second copies of late runs.
    fn fill(&mut self, schedule: &mut Schedule, now: Time, effects: &mut Vec<Effect>) {
        schedule.table.claimants_mut().update_free();
        self.take_over_transfers(schedule, now, effects);
        let runs = LateRuns::new(schedule, &*self.speculation);
        let all = runs.overview(now, self.batch_thunks);
        let mut stuck = runs.stuck_leases(now);
        let mut late = runs.late_leases(now, &all);
        let mut copies = self.speculation.copies_max(&all).saturating_sub(all.copies);
        let mut passed = BTreeSet::new();
        while !(stuck.is_empty() && late.is_empty()) {
            // The slots of workers belong to the ready thunks of any session.
            let next = if schedule.table.queues().is_empty() {
                schedule.next_claimant(now, FillTarget::Slots, &passed)
            } else {
                passed.is_empty().then_some(ClaimantId::Own)
            };
            let Some(claimant_id) = next else { break };
            passed.insert(claimant_id);
            while let Some(run) = pop_first_for(schedule, now, &mut stuck, claimant_id) {
                self.relocate(schedule, now, run, claimant_id, effects);
            }
            let speed = schedule.record.speed_permille(
                schedule.table.claimant(claimant_id).and_then(|claimant| claimant.peer),
            );
            let takes = self.speculation.takes(speed, &all);
            while takes
                && copies > 0
                && let Some(run) = pop_first_for(schedule, now, &mut late, claimant_id)
            {
                copies -= 1;
                self.speculate(schedule, now, run, claimant_id, effects);
            }
        }
        // Late leases without a slot are offered to other members.
        let late = if copies > 0 { late } else { VecDeque::new() };
        let left: BTreeSet<LeaseId> = late.into_iter().chain(stuck).collect();
        let mut overdue = BTreeMap::new();
        for task in left.iter().filter_map(|lease| schedule.table.newest_copy_of(*lease)) {
            *overdue.entry(task.class).or_insert(0) += 1;
        }
        self.overdue = overdue;
        let runs = LateRuns::new(schedule, &*self.speculation);
        // The newest leases are the likeliest to change, and one that does decides.
        let mut spans = schedule
            .table
            .leases()
            .values()
            .rev()
            .map(|granted| runs.steady_for(now, granted, self.is_quiet));
        let steady = spans
            .try_fold(limits::CLAIM_TIMEOUT, |least, it| (it > Span::ZERO).then(|| least.min(it)));
        let steady =
            now + steady.filter(|_| !schedule.table.leases().is_empty()).unwrap_or_default();
        let until = schedule.next_room(now).map_or(steady, |room| room.min(steady));
        self.steady = Some((schedule.table.version(), until));
    }

    /// Fills the idle slots of this machine with leases that wait for transfers.
    fn take_over_transfers(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        self.in_transfer = 0;
        if schedule.table.claimant(ClaimantId::Own).is_none_or(|own| own.window.slots == 0) {
            return;
        }
        let [mut fetching, mut returning] = schedule.leases_in_transfer(now);
        while let Some(run) = pop_first_for(schedule, now, &mut fetching, ClaimantId::Own) {
            self.relocate(schedule, now, run, ClaimantId::Own, effects);
        }
        while let Some(run) = pop_first_for(schedule, now, &mut returning, ClaimantId::Own) {
            self.speculate(schedule, now, run, ClaimantId::Own, effects);
        }
        self.in_transfer = u32::try_from(fetching.len() + returning.len()).unwrap_or(u32::MAX);
    }

    fn speculate(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        run: RunId,
        to: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = schedule.table.task(run) else { return };
        self.speculated += 1;
        effects.push(Effect::Event(LeaseEvent::Speculated(task.name, to)));
        schedule.grant(now, run, to, effects);
    }

    fn relocate(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        run: RunId,
        claimant_id: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = schedule.table.task(run) else { return };
        let (name, leases) = (task.name, task.leases.clone());
        for lease in leases {
            schedule.table.revoke(now, lease, effects);
        }
        self.moved += 1;
        effects.push(Effect::Event(LeaseEvent::Moved(name, claimant_id)));
        schedule.grant(now, run, claimant_id, effects);
    }
}

/// Removes the first of these leases that a claimant may copy, and returns its run.
fn pop_first_for(
    schedule: &Schedule,
    now: Time,
    leases: &mut VecDeque<LeaseId>,
    to: ClaimantId,
) -> Option<RunId> {
    let table = &schedule.table;
    let is_theirs = |lease: &LeaseId| table.lease(*lease).is_some_and(|held| held.claimant == to);
    let can_copy =
        |task: &Task| !task.leases.iter().any(is_theirs) && schedule.can_start(now, task.run, to);
    let first = leases.iter().position(|it| table.newest_copy_of(*it).is_some_and(can_copy))?;
    table.lease(leases.remove(first)?).map(|granted| granted.run)
}

/// Returns the first of the periodic checks from `check` on that is not before `from`.
fn first_check(check: Time, from: Time) -> Time {
    check + CHECK_INTERVAL.saturating_mul((from - check).us().div_ceil(CHECK_INTERVAL.us()))
}
