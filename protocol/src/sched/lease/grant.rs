//! Grants leases.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::{ActiveLease, Claimant, ClaimantId, Effect, LeaseEvent, Leases};
use crate::limits;
use crate::sched::estimate::Kind;
use crate::sched::force::RunId;
use crate::sched::placement::Candidate;
use crate::sched::reputation::Trust;
use crate::thunk::DeviceCounts;
use crate::time::{Span, Time};
use crate::wire::claim::{FromRequester, KeptOutputs, LeaseId};
use crate::wire::offer::ResourceClass;

/// Interval of the checks for late and stuck leases while slots are idle.
pub(super) const CHECK_INTERVAL: Span = Span::from_us(limits::LEASE_STALE.us() / 2);

/// Thunks fill all slots first, and then the workers' queues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FillTarget {
    Slots,
    Queues,
}

/// Preferred, own and directly connected claimants first, then the share of free slots, the speed and the id.
type ClaimantRank = ((bool, bool, bool), u64, u64, ClaimantId);

impl Leases {
    /// Grants leases until no claimant takes more.
    pub(super) fn assign(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.update_own_window();
        if !self.ready_queues.is_empty() {
            self.claimants.update_free();
        }
        let must_wait =
            !self.ready_queues.is_empty() && self.preference.must_wait(now, &self.claimants);
        self.preference_deadline = self.preference.deadline().filter(|_| must_wait);
        let targets: &[FillTarget] = if must_wait || self.simulation.is_directed {
            &[]
        } else {
            &[FillTarget::Slots, FillTarget::Queues]
        };
        let has_withheld = Cell::new(false);
        for target in targets.iter().copied() {
            let mut passed = BTreeSet::new();
            while !self.ready_queues.is_empty() {
                let Some(claimant_id) = self.next_claimant(now, target, &passed) else { break };
                match self.choose_thunk(now, claimant_id, target, &has_withheld) {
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
        if has_withheld.get() && !self.ready_queues.is_empty() {
            self.next_grant = self.next_grant.into_iter().chain([now + CHECK_INTERVAL]).min();
        }
        self.grant_checks(now, effects);
        if self.granted.is_empty() {
            self.overdue.clear();
            self.in_transfer = 0;
        } else if self.has_spare_slots() {
            let is_eager = self.policy.speculation.is_eager(self.batch.thunks);
            let check = now + if is_eager { Span::ZERO } else { CHECK_INTERVAL };
            self.next_check = Some(self.next_check.map_or(check, |next| next.min(check)));
        }
    }

    /// Returns the claimant to serve next: a preferred member, then this machine, then one with a
    /// direct connection, then the one with the largest share of free slots, then the fastest.
    pub(super) fn next_claimant(
        &self,
        now: Time,
        target: FillTarget,
        passed: &BTreeSet<ClaimantId>,
    ) -> Option<ClaimantId> {
        // Otherwise every event would search the queues once for each new volunteer, in vain.
        let needs_proven = self.has_only_replicas();
        let rooms = self.claimants.with_free_cores().filter_map(|(claimant_id, claimant)| {
            let volunteer = claimant.cohort.and(claimant.peer).filter(|_| needs_proven);
            if passed.contains(claimant_id)
                || volunteer.is_some_and(|it| !self.volunteers.is_proven(it))
            {
                return None;
            }
            let (room, bound) = self.free_cores_of(now, claimant, target)?;
            let speed = self.speed_permille(claimant.peer);
            let is_first = (
                self.preference.includes(claimant.peer),
                *claimant_id == ClaimantId::Own,
                !claimant.line.is_relayed,
            );
            Some((is_first, u64::from(room) * 1000 / u64::from(bound), speed, *claimant_id))
        });
        let first = |a: &ClaimantRank, b: &ClaimantRank| {
            (a.0, a.1, a.2).cmp(&(b.0, b.1, b.2)).then(b.3.cmp(&a.3))
        };
        rooms.max_by(first).map(|(_, _, _, claimant_id)| claimant_id)
    }

    /// Returns the free cores of a claimant for that target, and the total; `None` if it gets
    /// nothing.
    pub(super) fn free_cores(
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
        let volunteer = claimant.cohort.and(claimant.peer);
        let bound = volunteer.map_or(bound, |peer| bound.min(self.volunteers.allowance(peer)));
        let room = bound.saturating_sub(claimant.cores);
        (room > 0).then_some((room, bound))
    }

    /// Grants a thunk that has just become ready to a free worker that has its inputs.
    pub(super) fn grant_near_inputs(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(&run) else { return };
        if task.inputs.products.is_empty()
            || !self.preference.is_empty()
            || self.simulation.is_directed
        {
            return;
        }
        let holders = self.holders_of_inputs(now, task);
        if let Some(holder) = holders.into_iter().find(|id| self.can_start(now, run, *id)) {
            self.grant(now, run, holder, effects);
        }
    }

    /// Returns true if a claimant has a free slot for a run, and may get it.
    pub(super) fn can_start(&self, now: Time, run: RunId, claimant_id: ClaimantId) -> bool {
        let Some(task) = self.tasks.get(&run) else { return false };
        let Some(claimant) = self.claimants.get(&claimant_id) else { return false };
        let Some((_, bound)) = self.free_cores(now, claimant_id, FillTarget::Slots) else {
            return false;
        };
        task.class.fits(&claimant.capabilities)
            && self.admits(task, claimant)
            && self.has_room(task, claimant, bound)
            && self.has_devices(claimant, task.class)
            && !self.is_avoided(now, run, claimant_id)
            && !self.yields(run, claimant_id)
            && !self.is_withheld(now, task, claimant)
    }

    /// Chooses a thunk for a claimant. Sets `has_withheld` if one waits for another claimant.
    fn choose_thunk(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        target: FillTarget,
        has_withheld: &Cell<bool>,
    ) -> Option<RunId> {
        let (_, bound) = self.free_cores(now, claimant_id, target)?;
        let claimant = self.claimants.get(&claimant_id)?;
        let is_withheld = |run| {
            let task = self.tasks.get(&run);
            let is_withheld = task.is_some_and(|task| self.is_withheld(now, task, claimant));
            has_withheld.set(has_withheld.get() || is_withheld);
            is_withheld
        };
        let suits = |class: ResourceClass, run: RunId| {
            self.tasks.get(&run).is_some_and(|task| self.has_room(task, claimant, bound))
                && self.has_devices(claimant, class)
                && !self.is_avoided(now, run, claimant_id)
                && self.tasks.get(&run).is_some_and(|task| self.admits(task, claimant))
                && !is_withheld(run)
                && !self.yields(run, claimant_id)
        };
        let positions = match claimant_id {
            ClaimantId::Own => {
                let has_slot = |session| self.sessions.has_room(session, 1);
                self.ready_queues.first_for_own(&claimant.capabilities, has_slot, suits)
            }
            ClaimantId::Stream(_) => self.ready_queues.first_for(
                &claimant.capabilities,
                claimant.cohort.is_some(),
                suits,
            ),
        };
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
    pub(super) fn has_devices(&self, claimant: &Claimant, class: ResourceClass) -> bool {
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
        let could = |claimant| self.could_run(now, task, claimant);
        peers.contains(&peer)
            && self.claimants.values().any(|other| !peers.contains(&other.peer) && could(other))
    }

    pub(super) fn grant(
        &mut self,
        now: Time,
        run: RunId,
        claimant_id: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let lease = LeaseId(self.next_lease);
        let parties = self.tasks.get(&run).zip(self.claimants.get(&claimant_id));
        debug_assert!(parties.is_none_or(|(task, claimant)| self.admits(task, claimant)));
        if let Some(terms) = parties.and_then(|(task, claimant)| self.terms(lease, task, claimant))
        {
            self.send(now, claimant_id, FromRequester::Terms(terms), effects);
        }
        if claimant_id == ClaimantId::Own {
            self.copy_inputs(now, run, effects);
        }
        let Some(task) = self.tasks.get_mut(&run) else { return };
        let Some(claimant) = self.claimants.get_mut(&claimant_id) else { return };
        self.steady_until = Time::ZERO;
        self.next_lease += 1;
        self.counts.leased += 1;
        let mut cores = claimant.cores_of(task.class.cores);
        if claimant_id == ClaimantId::Own {
            cores = cores.min(self.sessions.slots(task.session)).max(1);
            self.sessions.occupy(task.session, cores);
        }
        claimant.leases.insert(lease);
        claimant.cores += cores;
        (claimant.last_sent, claimant.last_granted) = (now, now);
        claimant.is_notified = false;
        task.heavy.iter().for_each(|name| claimant.holds.insert(*name));
        for other in &task.leases {
            self.granted.entry(*other).and_modify(|other| other.had_copy = true);
        }
        task.leases.push(lease);
        self.ready_queues.remove(task.class, task.queue_position, task.session);
        let started = (claimant_id == ClaimantId::Own).then_some(now);
        let granted = ActiveLease {
            run,
            kind: Kind::of(&task.thunk),
            had_copy: task.leases.len() > 1,
            claimant: claimant_id,
            cores,
            cohort: claimant.cohort,
            at: now,
            started,
            listed: now,
            pending: None,
            ended: None,
            kept: KeptOutputs::new(),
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
    pub(super) fn next_room(&self, now: Time) -> Option<Time> {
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
}
