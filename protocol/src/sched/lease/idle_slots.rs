//! Uses slots that are idle although no thunk is ready.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::claimant::ClaimantId;
use super::copies::{Price, Purpose};
use super::openings::Round;
use super::pauses::{IDLE_ENOUGH, Pauses, VISITS_MANY};
use super::schedule::{FillTarget, Schedule};
use super::stragglers::LateRuns;
use super::table::LeaseTable;
use super::task::ActiveLease;
use super::wanted::Wanted;
use super::{Effect, LeaseCounters, LeaseEvent};
use crate::limits;
use crate::sched::force::RunId;
use crate::sched::speculation::{Overview, Speculation};
use crate::time::{Span, Time};
use crate::wire::offer::ResourceClass;

/// Interval of the checks for late and stuck leases while slots are idle.
pub(super) const CHECK_INTERVAL: Span = Span::from_us(limits::LEASE_STALE.us() / 2);

/// Maximum number of idle claimants that one check compares with all runs.
const OVERTAKERS_MAX: usize = 8;

/// Number of copies that the budget refuses in one check, after which slower claimants are not asked.
const REFUSALS_MAX: usize = OVERTAKERS_MAX * VISITS_MANY;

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
    /// Time of the first check in a row that found a free slot on this machine.
    own_idle_since: Option<Time>,
    next_check: Option<Time>,
    /// Version of the table at the last check, and the time until which another check of it would find nothing new.
    steady: Option<(u64, Time)>,
    pauses: Pauses,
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
            own_idle_since: None,
            next_check: None,
            steady: None,
            pauses: Pauses::default(),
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
    pub(super) fn count_thunk(&mut self, schedule: &mut Schedule, now: Time) {
        if schedule.table.empty_since().is_some_and(|since| since + limits::BATCH_PAUSE <= now) {
            self.batch_thunks = 0;
            *schedule.table.budget_mut() = Default::default();
            schedule.record.begin_batch();
        }
        if schedule.table.tasks().is_empty() {
            schedule.record.resume(now);
        }
        self.batch_thunks += 1;
        self.own_idle_since = None;
        self.pauses.end_lull();
    }

    /// Records an event after which a check may find something new.
    pub(super) fn invalidate(&mut self) {
        self.steady = None;
    }

    fn steady_until(&self, schedule: &Schedule) -> Time {
        let steady = self.steady.filter(|(version, _)| *version == schedule.table.version());
        let pause = self.pauses.end(schedule, !self.overdue.is_empty());
        steady.map_or(Time::ZERO, |(_, until)| until).max(pause)
    }

    /// Schedules a check if slots may be left after the queued thunks were granted.
    pub(super) fn plan_check(&mut self, schedule: &Schedule, now: Time) {
        if schedule.table.leases().is_empty() {
            self.overdue.clear();
            self.in_transfer = 0;
        } else if schedule.has_spare_slots() {
            let is_eager = self.speculation.is_eager(self.batch_thunks);
            let check = now + if is_eager { Span::ZERO } else { CHECK_INTERVAL };
            self.next_check = Some(self.next_check.map_or(check, |next| next.min(check)));
        }
    }

    /// Returns the time of the next check.
    pub(super) fn next_deadline(&self, schedule: &Schedule) -> Option<Time> {
        let check = self.next_check?;
        if !self.is_quiet || schedule.table.leases().is_empty() {
            return Some(check);
        }
        schedule.has_spare_slots().then(|| first_check(check, self.steady_until(schedule)))
    }

    /// Moves the next check past those that a quiet machine has omitted before `until`.
    pub(super) fn skip_checks(&mut self, schedule: &Schedule, until: Time) {
        if let Some(check) = self.next_check.filter(|_| self.is_quiet) {
            let next = first_check(check, until);
            self.next_check = Some(self.next_deadline(schedule).map_or(next, |due| due.min(next)));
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
        self.next_check = (!schedule.table.leases().is_empty()).then_some(now + CHECK_INTERVAL);
        if schedule.has_spare_slots() && self.steady_until(schedule) <= now {
            self.fill(schedule, now, effects);
        }
    }

    /// Uses slots that are free although nothing is ready: moves stuck leases to them, or starts
    /// second copies of late runs.
    fn fill(&mut self, schedule: &mut Schedule, now: Time, effects: &mut Vec<Effect>) {
        schedule.table.claimants_mut().update_free();
        self.take_over_transfers(schedule, now, effects);
        schedule.summarise(now);
        let is_budgeted = self.speculation.follows_progress();
        let mut allowance = if is_budgeted { schedule.allowance(now) } else { Span::MAX };
        if is_budgeted && LateRuns::new(schedule, &*self.speculation).may_overtake {
            self.overtake(schedule, now, &mut allowance, effects);
            schedule.summarise(now);
        }
        let runs = LateRuns::new(schedule, &*self.speculation);
        let all = runs.overview(now, self.batch_thunks);
        let late = runs.late_leases(now, &all);
        let stuck = runs.stuck_leases(now, is_budgeted && !late.is_empty());
        let is_public =
            |it| schedule.table.lease(it).is_some_and(|it| schedule.verifier.is_public(it.run));
        let mut round = Round::new(late.leases().chain(stuck.leases()).any(is_public));
        let wanted = ([late, stuck], &mut round);
        let [late, stuck] = self.relieve(schedule, now, wanted, (&all, allowance), effects);
        schedule.summarise(now);
        schedule.check_summaries();
        // Late leases without a slot are offered to other members, unless many have had one and have not taken them.
        self.overdue.clear();
        let left = schedule.summaries.of(late.leases().chain(stuck.leases()));
        for granted in left.filter(|granted| granted.is_newest) {
            *self.overdue.entry(granted.class).or_insert(0) += 1;
        }
        self.overdue.retain(|class, _| {
            let best = schedule.idle_members().take(limits::CROWD as usize);
            let best = best.filter_map(|id| schedule.table.claimant(id));
            best.filter(|it| class.fits(&it.capabilities)).count() < IDLE_ENOUGH
        });
        let runs = LateRuns::new(schedule, &*self.speculation);
        // The newest leases are the likeliest to change, and one that does decides.
        let mut spans = schedule
            .summaries
            .iter()
            .rev()
            .map(|granted| runs.steady_for(now, granted, self.is_quiet));
        let steady = spans
            .try_fold(limits::CLAIM_TIMEOUT, |least, it| (it > Span::ZERO).then(|| least.min(it)));
        let steady =
            now + steady.filter(|_| !schedule.table.leases().is_empty()).unwrap_or_default();
        let until = schedule.next_room(now).map_or(steady, |room| room.min(steady));
        self.steady = Some((schedule.table.version(), until));
        self.pauses.begin(schedule, now, round.passed.len());
    }

    /// Gives stuck leases, and copies of late ones, to the idle claimants in turn. Returns those that still want a slot.
    fn relieve(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        ([mut late, mut stuck], round): ([Wanted; 2], &mut Round),
        (all, mut allowance): (&Overview, Span),
        effects: &mut Vec<Effect>,
    ) -> [Wanted; 2] {
        let is_budgeted = self.speculation.follows_progress();
        let mut copies = self.speculation.copies_max(all).saturating_sub(all.copies);
        let share = allowance / (late.len() as u64 + 1);
        // With the number of late leases for which it was computed.
        let mut price = (usize::MAX, Price::Free);
        // Copies can only raise the price, so it is computed again only after a claimant has taken none.
        let mut has_copied = false;
        let refusals = Cell::new(0);
        while !(stuck.is_empty() && late.is_empty()) {
            let Some(id) = next_idle(schedule, now, round) else { break };
            while let Some((run, ())) = stuck.pop_with(schedule, now, id, |granted| {
                (!schedule.is_worth_waiting(now, granted, schedule.table.claimant(id)?))
                    .then_some(())
            }) {
                self.relocate(schedule, now, run, id, effects);
            }
            if schedule.free_cores(now, id, FillTarget::Slots).is_none() {
                continue;
            }
            if !std::mem::take(&mut has_copied) && is_budgeted && price.0 != late.len() {
                price = (late.len(), schedule.least_price(&late));
            }
            let Some(to) = schedule.table.claimant(id) else { continue };
            let takes = self.speculation.takes(schedule.record.speed_permille(to.peer), all)
                && price.1.on(to.speed) <= allowance;
            while takes
                && refusals.get() < REFUSALS_MAX
                && copies > 0
                && let Some((run, purpose)) =
                    late.pop_with(schedule, now, id, |granted| match is_budgeted {
                        true => {
                            let found = purpose_of(schedule, now, granted, id, (allowance, share));
                            refusals.set(refusals.get() + usize::from(found.is_none()));
                            found.map(Some)
                        }
                        false => Some(None),
                    })
            {
                (copies, has_copied) = (copies - 1, true);
                allowance = allowance - purpose.map_or(Span::ZERO, Purpose::cost);
                self.speculate(schedule, now, (run, purpose), id, effects);
            }
            // Thousands may be idle while the budget is spent.
            let is_affordable = |speed| {
                copies > 0 && refusals.get() < REFUSALS_MAX && price.1.on(speed) <= allowance
            };
            if stuck.is_empty() && !schedule.fastest_idle(now).is_some_and(is_affordable) {
                break;
            }
        }
        // All idle claimants have had their probes of these runs, and get another turn.
        if !round.passed.is_empty() && schedule.summaries.iter().any(|it| it.is_probed) {
            let probed = schedule.summaries.of(late.leases()).filter(|it| it.is_probed);
            let probed = probed.filter(|it| schedule.table.lease(it.lease).is_some());
            for run in Vec::from_iter(probed.map(|it| it.run)) {
                schedule.table.task_mut(run).into_iter().for_each(|task| task.probed.clear());
            }
        }
        // An offer would make every idle member claim in vain.
        let is_over_budget = is_budgeted && !late.is_empty() && !schedule.affords(&late, allowance);
        [if copies > 0 && !is_over_budget { late } else { Wanted::default() }, stuck]
    }

    /// Copies the runs that idle slots would finish sooner, those that gain most first.
    fn overtake(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        allowance: &mut Span,
        effects: &mut Vec<Effect>,
    ) {
        let is_own_idle = schedule.free_cores(now, ClaimantId::Own, FillTarget::Slots).is_some();
        self.own_idle_since = is_own_idle.then(|| self.own_idle_since.unwrap_or(now));
        let mut round = Round::default();
        let leases = schedule.table.leases().len().max(VISITS_MANY);
        while round.passed.len() < (OVERTAKERS_MAX * VISITS_MANY / leases).max(1)
            && let Some(id) = next_idle(schedule, now, &mut round)
        {
            schedule.summarise(now);
            let Some(to) = schedule.table.claimant(id).filter(|it| it.cohort.is_none()) else {
                continue;
            };
            if !schedule.summaries.iter().any(|it| it.class.fits(&to.capabilities)) {
                continue;
            }
            let idle_since = self.own_idle_since.filter(|_| id == ClaimantId::Own);
            // A worker is charged at least the time that a run has lasted.
            let affordable = match id {
                ClaimantId::Own => Time::ZERO,
                ClaimantId::Stream(_) => {
                    Time::ZERO + (now - Time::ZERO - (*allowance).max(limits::COPY_BUDGET_MIN))
                }
            };
            let mut leases = Wanted::sorted(schedule.summaries.iter().filter_map(|granted| {
                let holder = granted.holder.filter(|_| granted.started.is_some())?;
                let is_bound = granted.is_pending || holder.is_preferred;
                let is_too_dear = granted.started.is_some_and(|started| started < affordable);
                if is_bound || is_too_dear || granted.claimant == id || granted.copies > 1 {
                    return None;
                }
                let gain = || schedule.overtaking(now, schedule.table.lease(granted.lease)?, to);
                let gain =
                    to.speed.exceeds(holder.speed).then(gain).flatten().map(|(gain, _)| gain);
                let lags = |since| schedule.may_lag(now, granted, to.speed, since);
                let gain = gain.or_else(|| idle_since.is_some_and(lags).then_some(Span::ZERO))?;
                Some(((Reverse(gain), granted.lease), granted))
            }));
            let share = *allowance / (leases.len() as u64 + 1);
            while let Some((run, purpose)) = leases.pop_with(schedule, now, id, |granted| {
                let to = schedule.table.claimant(id)?;
                match schedule.overtaking(now, granted, to) {
                    Some((_, purpose)) => (purpose.cost() <= *allowance).then_some(purpose),
                    None => schedule.probe(granted, to, (*allowance, share)),
                }
            }) {
                *allowance = *allowance - purpose.cost();
                self.speculate(schedule, now, (run, Some(purpose)), id, effects);
            }
        }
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
        schedule.summarise(now);
        let [mut fetching, mut returning] = schedule.leases_in_transfer(now);
        while let Some(run) = fetching.pop_for(schedule, now, ClaimantId::Own) {
            self.relocate(schedule, now, run, ClaimantId::Own, effects);
        }
        while let Some(run) = returning.pop_for(schedule, now, ClaimantId::Own) {
            self.speculate(schedule, now, (run, None), ClaimantId::Own, effects);
        }
        self.in_transfer = u32::try_from(fetching.len() + returning.len()).unwrap_or(u32::MAX);
    }

    fn speculate(
        &mut self,
        schedule: &mut Schedule,
        now: Time,
        (run, purpose): (RunId, Option<Purpose>),
        to: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = schedule.table.task(run) else { return };
        self.speculated += 1;
        effects.push(Effect::Event(LeaseEvent::Speculated(task.name, to)));
        let lease = schedule.table.next_lease();
        schedule.grant(now, run, to, effects);
        purpose.into_iter().for_each(|purpose| schedule.set_purpose(now, lease, purpose));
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

/// Returns the next claimant with a slot for moves and copies, and adds it to those that have had their turn.
fn next_idle(schedule: &mut Schedule, now: Time, round: &mut Round) -> Option<ClaimantId> {
    // The slots of workers belong to the ready thunks of any session.
    let next = match schedule.ready() == 0 {
        true => schedule.next_claimant(now, FillTarget::Slots, round),
        false => round.passed.is_empty().then_some(ClaimantId::Own),
    };
    round.passed.extend(next);
    next
}

/// Returns the purpose of a late lease's copy; `None` if the budget or earlier probes forbid it.
fn purpose_of(
    schedule: &Schedule,
    now: Time,
    granted: &ActiveLease,
    to: ClaimantId,
    allowance: (Span, Span),
) -> Option<Purpose> {
    if granted.needs_relief() {
        return (schedule.table.claimant(to)?.relieves_from <= now).then_some(Purpose::Relief);
    }
    schedule.table.task(granted.run).filter(|task| !task.probed.contains(&to))?;
    schedule.probe(granted, schedule.table.claimant(to)?, allowance)
}

/// Returns the first of the periodic checks from `check` on that is not before `from`.
fn first_check(check: Time, from: Time) -> Time {
    check + CHECK_INTERVAL.saturating_mul((from - check).us().div_ceil(CHECK_INTERVAL.us()))
}
