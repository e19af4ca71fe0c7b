//! Grants the leases of queued thunks.

use std::cell::Cell;

use super::Effect;
use super::claimant::ClaimantId;
use super::idle_slots::CHECK_INTERVAL;
use super::openings::Round;
use super::ready_queues::QueuePosition;
use super::schedule::{FillTarget, Schedule};
use super::table::LeaseTable;
use super::task::Task;
use crate::limits;
use crate::sched::force::{Failure, RunId};
use crate::sched::history::{History, Speed};
use crate::sched::level::Level;
use crate::sched::placement::{Candidate, Placement};
use crate::time::Time;

/// Number of claimants in one round that leave all thunks to faster machines, after which slower ones are not asked.
/// There may be thousands.
const DECLINES_MAX: usize = 8;

/// Reason why a claimant with room gets no thunk.
enum Pass {
    /// It may get none of them, or leaves only some to faster machines.
    Unfit,
    /// It could run all of them, but faster machines would finish sooner.
    Declined,
}

/// Orders the queues by the placement policy, and fills free slots from them.
pub(super) struct Granter {
    placement: Box<dyn Placement>,
    /// True if the driver places all runs.
    is_directed: bool,
    next_order: u64,
    /// Time until which ready thunks wait for a preferred member.
    preference_deadline: Option<Time>,
    /// Time when the next claimant may be probed after its backoff, or its queue opens, if there is a thunk for it.
    next_grant: Option<Time>,
    /// Time at which a free slot is compared with faster machines again, to which it has left all thunks.
    next_plan: Option<Time>,
    /// Claimant that could run the last doubted thunk. It spares a search among thousands of volunteers.
    checker: ClaimantId,
}

impl Granter {
    pub(super) fn new(placement: Box<dyn Placement>) -> Self {
        Self {
            placement,
            is_directed: false,
            next_order: 0,
            preference_deadline: None,
            next_grant: None,
            next_plan: None,
            checker: ClaimantId::Own,
        }
    }

    pub(super) fn set_directed(&mut self, is_directed: bool) {
        self.is_directed = is_directed;
    }

    fn looks_ahead(&self) -> bool {
        self.placement.looks_ahead() && !self.is_directed
    }

    pub(super) fn awaits_preferred(&self) -> bool {
        self.preference_deadline.is_some()
    }

    /// Returns the time when [`Self::assign`] may grant more, even if nothing happens.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        [self.next_grant, self.next_plan, self.preference_deadline].into_iter().flatten().min()
    }

    /// Returns the position of a new task in its queue.
    pub(super) fn next_position(&mut self, task: &Task, history: &History) -> QueuePosition {
        let order = self.next_order;
        self.next_order += 1;
        let (level, bytes) = (task.level, task.input_bytes);
        let key = match history.remembered(task.step) {
            Some(work) => {
                // The later thunks are not known here, so each counts as a typical one.
                let each = history.typical(task.step).unwrap_or(work).time_at(Speed::default());
                let later = each.saturating_mul(level.thunks.saturating_sub(1).into());
                self.placement.remembered_key(
                    level,
                    order,
                    bytes,
                    work.time_at(Speed::default()) + later,
                )
            }
            None => self.placement.key(level, order, bytes),
        };
        (key, order, task.run)
    }

    /// Orders the queues by new levels, if the policy uses them.
    pub(super) fn reorder(&mut self, table: &mut LeaseTable, levels: Vec<(RunId, Level)>) {
        if !self.placement.follows_levels() {
            return;
        }
        for (run, level) in levels {
            let Some(task) = table.task(run) else { continue };
            let (_, order, _) = task.queue_position;
            let key = self.placement.key(level, order, task.input_bytes);
            table.reorder(run, level, (key, order, run));
        }
    }

    /// Grants leases until no claimant takes more.
    pub(super) fn assign(&mut self, schedule: &mut Schedule, now: Time, effects: &mut Vec<Effect>) {
        schedule.table.update_own_window();
        if !schedule.table.queues().is_empty() {
            schedule.table.claimants_mut().update_free();
        }
        let must_wait = !schedule.table.queues().is_empty()
            && schedule.preference.must_wait(now, schedule.table.claimants());
        self.preference_deadline = schedule.preference.deadline().filter(|_| must_wait);
        let targets: &[FillTarget] =
            if must_wait || self.is_directed { &[] } else { &FillTarget::ALL };
        let has_withheld = Cell::new(false);
        self.next_plan = None;
        for target in targets.iter().copied() {
            if target == FillTarget::Reserves && !schedule.needs_reserves(now) {
                break;
            }
            let (mut round, mut declines) = (Round::default(), 0);
            while schedule.ready() > 0 {
                let Some(claimant_id) = schedule.next_claimant(now, target, &mut round) else {
                    break;
                };
                match self.choose_thunk(schedule, now, claimant_id, target, &has_withheld) {
                    Ok(run) => schedule.grant(now, run, claimant_id, effects),
                    Err(pass) => {
                        round.passed.insert(claimant_id);
                        declines += usize::from(matches!(pass, Pass::Declined));
                        if declines == DECLINES_MAX {
                            declines = 0;
                            round.skip_slower();
                        }
                    }
                }
            }
        }
        if self.is_directed {
            schedule.grant_doubted(now, effects);
        }
        let probation = (!must_wait)
            .then(|| schedule.grant_probation(now, self.is_directed, effects))
            .flatten();
        schedule.table.notify_idle(now, effects);
        schedule.table.claimants_mut().update_deadlines();
        self.next_grant =
            if schedule.table.queues().is_empty() { None } else { schedule.next_room(now) };
        if has_withheld.get() && !schedule.table.queues().is_empty() {
            self.next_grant = self.next_grant.into_iter().chain([now + CHECK_INTERVAL]).min();
        }
        self.next_grant = self.next_grant.into_iter().chain(probation).min();
        self.grant_checks(schedule, now, effects);
    }

    /// Grants a thunk that has just become ready to a free worker that has its inputs.
    pub(super) fn grant_near_inputs(
        &self,
        schedule: &mut Schedule,
        now: Time,
        run: RunId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = schedule.table.task(run) else { return };
        if task.inputs.products.is_empty()
            || !task.leases.is_empty()
            || !schedule.preference.is_empty()
            || self.is_directed
        {
            return;
        }
        let holders = schedule.holders_of_inputs(now, task);
        let is_fast = |id: &ClaimantId| {
            let left = |it| schedule.left_to_faster(now, it, &[task.queue_position]);
            !self.looks_ahead() || schedule.table.claimant(*id).map(left) == Some(Ok(0))
        };
        if let Some(holder) =
            holders.into_iter().find(|id| schedule.can_start(now, run, *id) && is_fast(id))
        {
            schedule.grant(now, run, holder, effects);
        }
    }

    /// Chooses a thunk for a claimant. Sets `has_withheld` if one waits for another claimant.
    fn choose_thunk(
        &mut self,
        schedule: &Schedule,
        now: Time,
        claimant_id: ClaimantId,
        target: FillTarget,
        has_withheld: &Cell<bool>,
    ) -> Result<RunId, Pass> {
        let (_, bound) = schedule.free_cores(now, claimant_id, target).ok_or(Pass::Unfit)?;
        let claimant = schedule.table.claimant(claimant_id).ok_or(Pass::Unfit)?;
        let is_withheld = |task| {
            let is_withheld = schedule.is_withheld(now, task, claimant);
            has_withheld.set(has_withheld.get() || is_withheld);
            is_withheld
        };
        let suits = |run| {
            schedule.table.task(run).is_some_and(|task| {
                schedule.suits(now, task, claimant, bound)
                    && !is_withheld(task)
                    && !schedule.yields(run, claimant_id)
                    && (target != FillTarget::Reserves
                        || schedule.is_last_resort(now, task, claimant))
            })
        };
        let positions = match claimant_id {
            ClaimantId::Own => {
                let has_slot = |session| schedule.table.own().has_room(session, 1);
                schedule.table.queues().first_for_own(&claimant.capabilities, has_slot, suits)
            }
            ClaimantId::Stream(_) => schedule.table.queues().first_for(
                &claimant.capabilities,
                claimant.cohort.is_some(),
                suits,
            ),
        };
        let left = if self.looks_ahead() {
            schedule.left_to_faster(now, claimant, &positions)
        } else {
            Ok(0)
        };
        let positions = match left {
            Ok(left) => &positions[left..],
            Err(wait) => {
                self.next_plan = self.next_plan.into_iter().chain([now + wait]).min();
                let has_seen_all = positions.len() >= schedule.ready().min(limits::LEASE_CHOICE);
                return Err(if has_seen_all { Pass::Declined } else { Pass::Unfit });
            }
        };
        let tasks = positions.iter().filter_map(|(_, _, run)| schedule.table.task(*run));
        let candidates: Vec<Candidate> = tasks
            .map(|task| {
                let missing = task.heavy.iter().filter(|name| {
                    schedule.table.shared_inputs().is_shared(name) && !claimant.holds.contains(name)
                });
                let missing_bytes = match claimant_id {
                    ClaimantId::Own => 0,
                    // The name of a tree does not tell the size of its content, so each tree counts
                    // as at least one piece.
                    ClaimantId::Stream(_) => missing
                        .map(|name| name.digest().length.max(limits::LOCALITY_BYTES_MIN))
                        .sum(),
                };
                Candidate { level: task.level, missing_bytes }
            })
            .collect();
        if candidates.is_empty() {
            return Err(Pass::Unfit);
        }
        let chosen = self.placement.choose(&claimant.capabilities, &candidates);
        positions.get(chosen).or(positions.first()).map(|(_, _, run)| *run).ok_or(Pass::Unfit)
    }

    /// Runs the doubted thunks here that no claimant would get, even if the builds want no slots of this machine.
    fn grant_checks(&mut self, schedule: &mut Schedule, now: Time, effects: &mut Vec<Effect>) {
        if schedule.verifier.doubts.is_empty() {
            return;
        }
        schedule.refresh(now);
        let mut next = RunId(0);
        while let Some((run, since)) = schedule.verifier.doubts.next_unattended(next)
            && schedule.table.own_cores() < schedule.check_slots.max(1)
        {
            next = RunId(run.0 + 1);
            let Some(task) = schedule.table.task(run).filter(|task| task.leases.is_empty()) else {
                schedule.verifier.doubts.set_leased(run);
                continue;
            };
            let could = |id: &ClaimantId| {
                schedule.table.claimant(*id).is_some_and(|it| schedule.could_run(now, task, it))
            };
            let found =
                [self.checker].into_iter().chain(schedule.table.claimants().ids()).find(could);
            if let Some(id) = found {
                self.checker = id;
                // The slots of a session on this machine change without a change of the claimant.
                if id != ClaimantId::Own || task.session.is_none() {
                    schedule.verifier.doubts.attend(run, id);
                }
                continue;
            }
            let own = schedule.table.claimant(ClaimantId::Own);
            if schedule.check_slots > 0 && own.is_some_and(|own| task.fits(own)) {
                schedule.grant(now, run, ClaimantId::Own, effects);
            } else if since + limits::LOCAL_FALLBACK <= now {
                let failure =
                    Failure::of_machine("no trusted member can check the result of a volunteer");
                schedule.finish(now, run, Err(failure), effects);
            } else {
                self.next_grant = self.next_grant.into_iter().chain([now + CHECK_INTERVAL]).min();
            }
        }
    }
}
