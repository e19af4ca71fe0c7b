//! Uses slots that are idle although no thunk is ready.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::grant::FillTarget;
use super::{ActiveLease, Claimant, ClaimantId, Effect, LeaseEvent, Leases, Task};
use crate::limits;
use crate::sched::force::RunId;
use crate::sched::speculation::Overview;
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

impl Leases {
    /// Uses slots that are free although nothing is ready: moves stuck leases to them, or starts
    /// second copies of late runs.
    pub(super) fn fill_idle_slots(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.claimants.update_free();
        self.take_over_transfers(now, effects);
        let all = self.overview(now);
        let (mut stuck, mut late) = (self.stuck_leases(now), self.late_leases(now, &all));
        let mut copies = self.policy.speculation.copies_max(&all).saturating_sub(all.copies);
        let mut passed = BTreeSet::new();
        while !(stuck.is_empty() && late.is_empty()) {
            // The slots of workers belong to the ready thunks of any session.
            let next = if self.ready_queues.is_empty() {
                self.next_claimant(now, FillTarget::Slots, &passed)
            } else {
                passed.is_empty().then_some(ClaimantId::Own)
            };
            let Some(claimant_id) = next else { break };
            passed.insert(claimant_id);
            while let Some(run) = self.pop_first_for(now, &mut stuck, claimant_id) {
                self.relocate(now, run, claimant_id, effects);
            }
            let speed = self.speed_permille(
                self.claimants.get(&claimant_id).and_then(|claimant| claimant.peer),
            );
            let takes = self.policy.speculation.takes(speed, &all);
            while takes
                && copies > 0
                && let Some(run) = self.pop_first_for(now, &mut late, claimant_id)
            {
                copies -= 1;
                self.speculate(now, run, claimant_id, effects);
            }
        }
        // Late leases without a slot are offered to other members.
        let late = if copies > 0 { late } else { VecDeque::new() };
        let left: BTreeSet<LeaseId> = late.into_iter().chain(stuck).collect();
        let mut overdue = BTreeMap::new();
        for task in left.iter().filter_map(|lease| self.newest_copy_of(*lease)) {
            *overdue.entry(task.class).or_insert(0) += 1;
        }
        self.overdue = overdue;
        // The newest leases are the likeliest to change, and one that does decides.
        let mut spans = self.granted.values().rev().map(|granted| self.steady_for(now, granted));
        let steady = spans
            .try_fold(limits::CLAIM_TIMEOUT, |least, it| (it > Span::ZERO).then(|| least.min(it)));
        let steady = now + steady.filter(|_| !self.granted.is_empty()).unwrap_or_default();
        self.steady_until = self.next_room(now).map_or(steady, |room| room.min(steady));
    }

    /// Returns the time for which a lease stays as stuck or late as it is, if nothing happens.
    fn steady_for(&self, now: Time, granted: &ActiveLease) -> Span {
        let age = now - granted.at;
        let is_changing = age < limits::LEASE_STALE || granted.pending.is_some();
        let may_rest = self.is_single(granted) || self.simulation.is_quiet;
        let steady = match self.run_progress(now, granted) {
            Some(progress) if !is_changing && may_rest => match progress.ran {
                Some(_) => self.policy.speculation.steady_for(&progress),
                None => limits::START_TIMEOUT.checked_sub(age).unwrap_or(Span::MAX),
            },
            _ => return Span::ZERO,
        };
        let task = granted.had_copy.then(|| self.tasks.get(&granted.run)).flatten();
        let next_copy = task.map(|task| self.next_copy_at(now, task));
        next_copy.filter(|at| *at > now).map_or(steady, |at| steady.min(at - now))
    }

    /// Fills the idle slots of this machine with leases that wait for transfers.
    fn take_over_transfers(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.in_transfer = 0;
        if self.claimants.get(&ClaimantId::Own).is_none_or(|own| own.window.slots == 0) {
            return;
        }
        let [mut fetching, mut returning] = self.leases_in_transfer(now);
        while let Some(run) = self.pop_first_for(now, &mut fetching, ClaimantId::Own) {
            self.relocate(now, run, ClaimantId::Own, effects);
        }
        while let Some(run) = self.pop_first_for(now, &mut returning, ClaimantId::Own) {
            self.speculate(now, run, ClaimantId::Own, effects);
        }
        self.in_transfer = u32::try_from(fetching.len() + returning.len()).unwrap_or(u32::MAX);
    }

    fn speculate(&mut self, now: Time, run: RunId, to: ClaimantId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(&run) else { return };
        self.counts.speculated += 1;
        effects.push(Effect::Event(LeaseEvent::Speculated(task.name, to)));
        self.grant(now, run, to, effects);
    }

    fn relocate(
        &mut self,
        now: Time,
        run: RunId,
        claimant_id: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = self.tasks.get(&run) else { return };
        let (name, leases) = (task.name, task.leases.clone());
        for lease in leases {
            self.revoke(now, lease, effects);
        }
        self.counts.moved += 1;
        effects.push(Effect::Event(LeaseEvent::Moved(name, claimant_id)));
        self.grant(now, run, claimant_id, effects);
    }

    /// Returns the thunk of a lease, if no copy was leased since.
    fn newest_copy_of(&self, lease: LeaseId) -> Option<&Task> {
        let task = self.tasks.get(&self.granted.get(&lease)?.run)?;
        (task.leases.last() == Some(&lease)).then_some(task)
    }

    fn is_single(&self, granted: &ActiveLease) -> bool {
        !granted.had_copy || self.tasks.get(&granted.run).is_some_and(|task| task.leases.len() == 1)
    }

    /// Returns the single leases that wait for a slot and will wait for long, the oldest first. (If
    /// a claimant has slots for all its leases, a waiting one waits for its inputs, and would do so
    /// elsewhere, too.)
    fn stuck_leases(&self, now: Time) -> VecDeque<LeaseId> {
        let is_stuck = |granted: &ActiveLease| {
            let is_waiting = granted.started.is_none() && granted.pending.is_none();
            let is_held_up = |holder: &Claimant| {
                let is_old = granted.at + limits::LEASE_STALE <= now;
                holder.cores > holder.window.slots
                    && (is_old || self.time_until_free(now, holder) >= limits::LEASE_STALE)
            };
            is_waiting
                && self.is_single(granted)
                && self.claimants.get(&granted.claimant).is_some_and(is_held_up)
        };
        let stuck = self.granted.iter().filter(|(_, granted)| is_stuck(granted));
        let mut stuck =
            Vec::from_iter(stuck.map(|(lease, granted)| (granted.at, granted.run, *lease)));
        stuck.sort_unstable();
        stuck.into_iter().map(|(_, _, lease)| lease).collect()
    }

    /// Removes the first of these leases that `claimant_id` may copy, and returns its run.
    fn pop_first_for(
        &self,
        now: Time,
        leases: &mut VecDeque<LeaseId>,
        claimant_id: ClaimantId,
    ) -> Option<RunId> {
        let could_take = |lease: &LeaseId| {
            let task = self.newest_copy_of(*lease);
            task.is_some_and(|task| self.can_copy(now, task, *lease, claimant_id))
        };
        let lease = leases.remove(leases.iter().position(could_take)?)?;
        self.granted.get(&lease).map(|granted| granted.run)
    }

    /// Returns the estimated time until a claimant has a free slot; zero if unknown.
    fn time_until_free(&self, now: Time, holder: &Claimant) -> Span {
        let running = holder.leases.iter().filter_map(|lease| {
            let granted = self.granted.get(lease)?;
            Some(self.run_times.get(granted.kind).mean - (now - granted.started?))
        });
        running.min().unwrap_or_default()
    }

    /// Returns the leases that are worth a copy, the most urgent first.
    fn late_leases(&self, now: Time, all: &Overview) -> VecDeque<LeaseId> {
        let late = self.granted.iter().filter_map(|(lease, granted)| {
            Some((self.urgency_of(now, granted, all)?, granted.run, *lease))
        });
        let mut late = Vec::from_iter(late.filter(|(.., lease)| self.may_have_copy(now, *lease)));
        late.sort_unstable_by(|a, b| b.cmp(a));
        late.into_iter().map(|(_, _, lease)| lease).collect()
    }

    /// Returns true if the thunk of a lease may get another copy: this one is the newest, and has
    /// run for much longer than the copies before it had when it began.
    fn may_have_copy(&self, now: Time, lease: LeaseId) -> bool {
        let Some(task) = self.newest_copy_of(lease) else { return false };
        task.leases.len() < self.policy.speculation.copies_of_one()
            && self.next_copy_at(now, task) <= now
    }

    /// Returns the time from which the newest copy of a thunk has run long enough for another one.
    fn next_copy_at(&self, now: Time, task: &Task) -> Time {
        let at = |lease: &LeaseId| self.granted.get(lease).map_or(now, |granted| granted.at);
        let (first, last) =
            (task.leases.first().map_or(now, at), task.leases.last().map_or(now, at));
        last + (last - first).saturating_mul(limits::LEASE_COPY_PATIENCE)
    }

    /// Returns the urgency of a copy; `None` if no copy is needed.
    fn urgency_of(&self, now: Time, granted: &ActiveLease, all: &Overview) -> Option<Span> {
        let urgency = self.policy.speculation.urgency(&self.run_progress(now, granted)?, all);
        match granted.started {
            Some(_) => urgency,
            None => urgency.or((now - granted.at).checked_sub(limits::START_TIMEOUT)),
        }
    }

    /// Returns true if `claimant_id` may run a copy of a thunk that only other claimants have.
    fn can_copy(&self, now: Time, task: &Task, lease: LeaseId, claimant_id: ClaimantId) -> bool {
        let Some(granted) = self.granted.get(&lease) else { return false };
        let is_theirs =
            |lease| self.granted.get(lease).is_some_and(|held| held.claimant == claimant_id);
        !task.leases.iter().any(is_theirs) && self.can_start(now, granted.run, claimant_id)
    }
}
