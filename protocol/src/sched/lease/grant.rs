//! Grants leases, and uses idle slots.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{ActiveLease, Claimant, ClaimantId, Effect, LeaseEvent, Leases, Task};
use crate::limits;
use crate::sched::estimate::Kind;
use crate::sched::force::RunId;
use crate::sched::placement::Candidate;
use crate::sched::reputation::Trust;
use crate::sched::speculation::Overview;
use crate::thunk::DeviceCounts;
use crate::time::{Span, Time};
use crate::wire::claim::{FromRequester, LeaseId};
use crate::wire::offer::ResourceClass;

/// Interval of the checks for late and stuck leases while slots are idle.
pub(super) const CHECK_INTERVAL: Span = Span::from_us(limits::LEASE_STALE.us() / 2);

/// Thunks fill all slots first, and then the workers' queues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FillTarget {
    Slots,
    Queues,
}

/// Preferred and own claimants first, then the share of free slots, the speed and the id.
type ClaimantRank = ((bool, bool), u64, u64, ClaimantId);

impl Leases {
    /// Grants leases until no claimant takes more.
    pub(super) fn assign(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if !self.ready_queues.is_empty() {
            self.claimants.update_free();
        }
        let must_wait =
            !self.ready_queues.is_empty() && self.preference.must_wait(now, &self.claimants);
        self.preference_deadline = self.preference.deadline().filter(|_| must_wait);
        let targets: &[FillTarget] =
            if must_wait { &[] } else { &[FillTarget::Slots, FillTarget::Queues] };
        for target in targets.iter().copied() {
            let mut passed = BTreeSet::new();
            while !self.ready_queues.is_empty() {
                let Some(claimant_id) = self.next_claimant(now, target, &passed) else { break };
                match self.choose_thunk(now, claimant_id, target) {
                    Some(run) => self.grant(now, run, claimant_id, effects),
                    None => {
                        passed.insert(claimant_id);
                    }
                }
            }
        }
        self.notify_idle(now, effects);
        self.claimants.update_deadlines();
        self.next_grant = if self.ready_queues.is_empty() { None } else { self.next_room(now) };
        if self.granted.is_empty() {
            self.overdue.clear();
        } else if self.ready_queues.is_empty() {
            let is_eager = self.policy.speculation.is_eager(self.batch.thunks);
            let check = now + if is_eager { Span::ZERO } else { CHECK_INTERVAL };
            self.next_check = Some(self.next_check.map_or(check, |next| next.min(check)));
        }
    }

    /// Returns the claimant to serve next: a preferred member, then this machine, then the one with
    /// the largest share of free slots, then the fastest.
    fn next_claimant(
        &self,
        now: Time,
        target: FillTarget,
        passed: &BTreeSet<ClaimantId>,
    ) -> Option<ClaimantId> {
        let rooms = self.claimants.with_free_cores().filter_map(|(claimant_id, claimant)| {
            let (room, bound) = self.free_cores_of(now, claimant, target)?;
            if passed.contains(claimant_id) {
                return None;
            }
            let speed = self.speed_permille(claimant.peer);
            let is_first =
                (self.preference.includes(claimant.peer), *claimant_id == ClaimantId::Own);
            Some((is_first, u64::from(room) * 1000 / u64::from(bound), speed, *claimant_id))
        });
        let first = |a: &ClaimantRank, b: &ClaimantRank| {
            (a.0, a.1, a.2).cmp(&(b.0, b.1, b.2)).then(b.3.cmp(&a.3))
        };
        rooms.max_by(first).map(|(_, _, _, claimant_id)| claimant_id)
    }

    /// Returns the free cores of a claimant for that target, and the total; `None` if it gets
    /// nothing.
    fn free_cores(
        &self,
        now: Time,
        claimant_id: ClaimantId,
        target: FillTarget,
    ) -> Option<(u32, u32)> {
        self.free_cores_of(now, self.claimants.get(&claimant_id)?, target)
    }

    fn free_cores_of(
        &self,
        now: Time,
        claimant: &Claimant,
        target: FillTarget,
    ) -> Option<(u32, u32)> {
        let window = match target {
            FillTarget::Queues if claimant.queue_opens <= now => claimant.window.cores(),
            FillTarget::Queues | FillTarget::Slots => claimant.window.slots,
        };
        if window <= claimant.cores {
            return None;
        }
        let trust = self.reputations.trust(now, claimant.peer);
        let bound = match trust {
            Trust::Full => window,
            Trust::Probe => window.min(u32::from(claimant.leases.is_empty())),
            Trust::Nothing(_) => 0,
        };
        let room = bound.saturating_sub(claimant.cores);
        (room > 0).then_some((room, bound))
    }

    /// Chooses a thunk for a claimant.
    fn choose_thunk(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        target: FillTarget,
    ) -> Option<RunId> {
        let (_, bound) = self.free_cores(now, claimant_id, target)?;
        let claimant = self.claimants.get(&claimant_id)?;
        let suits = |class: ResourceClass, run: RunId| {
            claimant.has_room(claimant.cores_of(class.cores), bound)
                && self.has_devices(claimant, class)
                && !self.is_avoided(now, run, claimant_id)
        };
        let positions = self.ready_queues.first_for(&claimant.capabilities, suits);
        let tasks = positions.iter().filter_map(|(_, _, run)| self.tasks.get(run));
        let candidates: Vec<Candidate> = tasks
            .map(|task| {
                let missing = task.heavy.iter().filter(|name| {
                    self.shared_inputs.is_shared(name) && !claimant.holds.contains(name)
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
            return None;
        }
        let chosen = self.policy.placement.choose(&claimant.capabilities, &candidates);
        positions.get(chosen).or(positions.first()).map(|(_, _, run)| *run)
    }

    /// Returns true if the leases of a claimant leave it the devices for a thunk of this class.
    fn has_devices(&self, claimant: &Claimant, class: ResourceClass) -> bool {
        let granted = claimant.leases.iter().filter_map(|lease| self.granted.get(lease));
        let tasks = granted.filter_map(|granted| self.tasks.get(&granted.run));
        let all = claimant.capabilities.devices;
        class.devices == DeviceCounts::NONE
            || tasks
                .fold(all, |left, task| left.without(&task.class.devices))
                .include(&class.devices)
    }

    /// Returns true if the thunk failed on that claimant, and another one could run it.
    pub(super) fn is_avoided(&self, now: Time, run: RunId, claimant_id: ClaimantId) -> bool {
        let Some(task) = self.tasks.get(&run) else { return false };
        let Some(peers) = self.avoid.get(&task.name) else { return false };
        let peer = self.claimants.get(&claimant_id).and_then(|claimant| claimant.peer);
        let could = |claimant: &Claimant| {
            let trusted = !matches!(self.reputations.trust(now, claimant.peer), Trust::Nothing(_));
            let machine = &claimant.capabilities;
            trusted && claimant.window.slots > 0 && task.class.fits(machine)
        };
        peers.contains(&peer)
            && self.claimants.values().any(|other| !peers.contains(&other.peer) && could(other))
    }

    fn grant(&mut self, now: Time, run: RunId, claimant_id: ClaimantId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        let Some(claimant) = self.claimants.get_mut(&claimant_id) else { return };
        let lease = LeaseId(self.next_lease);
        self.next_lease += 1;
        self.counts.leased += 1;
        let cores = claimant.cores_of(task.class.cores);
        claimant.leases.insert(lease);
        claimant.cores += cores;
        claimant.last_sent = now;
        claimant.is_notified = false;
        task.heavy.iter().for_each(|name| claimant.holds.insert(*name));
        task.leases.push(lease);
        self.ready_queues.remove(task.class, task.queue_position);
        let started = (claimant_id == ClaimantId::Own).then_some(now);
        let granted = ActiveLease {
            run,
            claimant: claimant_id,
            cores,
            at: now,
            started,
            listed: now,
            pending: None,
        };
        self.granted.insert(lease, granted);
        let (name, thunk) = (task.name, task.thunk.clone());
        effects.push(Effect::Event(LeaseEvent::Leased(lease, name, claimant_id)));
        effects.push(match claimant_id {
            ClaimantId::Own => Effect::Run { lease, name, thunk, cores },
            ClaimantId::Stream(stream) => Effect::Lease { stream, lease, name, thunk },
        });
    }

    /// Notifies claimants without work, once, so that they may serve another requester.
    fn notify_idle(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for claimant_id in self.claimants.take_changed() {
            let Some(claimant) = self.claimants.get(&claimant_id) else { continue };
            let is_idle = claimant.leases.is_empty() && claimant.window.slots > 0;
            if is_idle && claimant.peer.is_some() && !claimant.is_notified {
                self.send(now, claimant_id, FromRequester::Dry, effects);
                if let Some(claimant) = self.claimants.get_mut(&claimant_id) {
                    claimant.is_notified = true;
                }
            }
        }
    }

    /// Returns the next time at which a claimant accepts more: after its backoff, or in its queue.
    fn next_room(&self, now: Time) -> Option<Time> {
        let with_free = || self.claimants.with_free_cores().map(|(_, claimant)| claimant);
        let queues = with_free().map(|claimant| claimant.queue_opens).filter(|at| *at > now);
        let idle = with_free().filter(|claimant| claimant.window.slots > claimant.cores);
        let pardons =
            idle.filter_map(|claimant| match self.reputations.trust(now, claimant.peer) {
                Trust::Nothing(until) => Some(until),
                Trust::Full | Trust::Probe => None,
            });
        pardons.chain(queues).min()
    }

    /// Uses slots that are free although nothing is ready: moves stuck leases to them, or starts
    /// second copies of late runs.
    pub(super) fn fill_idle_slots(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.claimants.update_free();
        let all = self.overview(now);
        let (mut stuck, mut late) = (self.stuck_leases(now), self.late_leases(now, &all));
        let mut copies = self.policy.speculation.copies_max(&all).saturating_sub(all.copies);
        let mut passed = BTreeSet::new();
        while self.ready_queues.is_empty() && !(stuck.is_empty() && late.is_empty()) {
            let Some(claimant_id) = self.next_claimant(now, FillTarget::Slots, &passed) else {
                break;
            };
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
                let Some(task) = self.tasks.get(&run) else { break };
                copies -= 1;
                self.counts.speculated += 1;
                effects.push(Effect::Event(LeaseEvent::Speculated(task.name, claimant_id)));
                self.grant(now, run, claimant_id, effects);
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
        self.tasks.get(&granted.run).is_some_and(|task| task.leases.len() == 1)
    }

    /// Returns the single leases that wait for a slot and will wait for long, the oldest first. (If
    /// a claimant has slots for all its leases, a waiting one waits for its inputs, and would do so
    /// elsewhere, too.)
    fn stuck_leases(&self, now: Time) -> VecDeque<LeaseId> {
        let mut stuck = Vec::new();
        for holder in self.claimants.values().filter(|holder| holder.cores > holder.window.slots) {
            let is_busy = self.time_until_free(now, holder) >= limits::LEASE_STALE;
            for lease in &holder.leases {
                let Some(granted) = self.granted.get(lease) else { continue };
                let is_old = granted.at + limits::LEASE_STALE <= now;
                let is_waiting = granted.started.is_none() && granted.pending.is_none();
                if is_waiting && (is_old || is_busy) && self.is_single(granted) {
                    stuck.push((granted.at, granted.run, *lease));
                }
            }
        }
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
            let task = self.tasks.get(&granted.run)?;
            let usual = self.run_times.get(Kind::of(&task.thunk)).mean;
            Some(usual - (now - granted.started?))
        });
        running.min().unwrap_or_default()
    }

    /// Returns the leases that are worth a copy, the most urgent first.
    fn late_leases(&self, now: Time, all: &Overview) -> VecDeque<LeaseId> {
        let due = self.granted.iter().filter(|(lease, _)| self.may_have_copy(now, **lease));
        let late = due.filter_map(|(lease, granted)| {
            Some((self.urgency_of(now, granted, all)?, granted.run, *lease))
        });
        let mut late: Vec<_> = late.collect();
        late.sort_unstable_by(|a, b| b.cmp(a));
        late.into_iter().map(|(_, _, lease)| lease).collect()
    }

    /// Returns true if the thunk of a lease may get another copy: this one is the newest, and has
    /// run for much longer than the copies before it had when it began.
    fn may_have_copy(&self, now: Time, lease: LeaseId) -> bool {
        let Some(task) = self.newest_copy_of(lease) else { return false };
        let at = |lease: &LeaseId| self.granted.get(lease).map_or(now, |granted| granted.at);
        let (first, last) = (task.leases.first().map_or(now, at), at(&lease));
        task.leases.len() < self.policy.speculation.copies_of_one()
            && now - last >= (last - first).saturating_mul(limits::LEASE_COPY_PATIENCE)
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
        let Some(claimant) = self.claimants.get(&claimant_id) else { return false };
        let Some((_, bound)) = self.free_cores(now, claimant_id, FillTarget::Slots) else {
            return false;
        };
        let machine = &claimant.capabilities;
        let is_theirs =
            |lease| self.granted.get(lease).is_some_and(|held| held.claimant == claimant_id);
        !task.leases.iter().any(is_theirs)
            && task.class.fits(machine)
            && claimant.has_room(claimant.cores_of(task.class.cores), bound)
            && self.has_devices(claimant, task.class)
            && !self.is_avoided(now, granted.run, claimant_id)
    }
}
