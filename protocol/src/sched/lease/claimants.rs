//! All claimants of a requester, with indexes, so that the cost of an event does not grow with their number.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::claimant::{Claimant, ClaimantId, Health, UNTRIED};
use crate::limits;
use crate::peer::{PeerId, StreamId};
use crate::time::Time;
use crate::wire::admission::Cohort;

/// Place where the next lease of a claimant would be.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Opening {
    Slot,
    Queue,
    /// A core that its owner uses.
    Reserve,
    /// A slot of a new volunteer that lacks this number of confirmed results.
    Probation(u32),
}

/// Position of a claimant with room in the order in which they are served.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Rank {
    pub(super) opening: Opening,
    is_preferred: Reverse<bool>,
    /// The results of volunteers may need second runs.
    pub(super) is_volunteer: bool,
    pace: Reverse<i32>,
    pub(super) id: ClaimantId,
}

impl Rank {
    /// Returns the rank that precedes all with this opening.
    pub(super) fn first(opening: Opening) -> Self {
        let (is_preferred, pace) = (Reverse(true), Reverse(i32::MAX));
        Self { opening, is_preferred, is_volunteer: false, pace, id: ClaimantId::Own }
    }

    /// Returns the rank that follows all which differ from this one only in their pace.
    pub(super) fn slowest(self) -> Self {
        Self { pace: Reverse(i32::MIN), id: ClaimantId::Stream(StreamId(u64::MAX)), ..self }
    }
}

/// The entries of one claimant in the indexes.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
struct Entries {
    rank: Option<Rank>,
    /// Set if it is worth waiting for.
    speed: Option<Reverse<i32>>,
    cohort: Option<Cohort>,
    /// Slots of a worker that can check the results of new volunteers.
    checkers: usize,
    /// Leases of a new volunteer.
    unproven: usize,
    /// True for a new volunteer that has had a lease.
    is_on_probation: bool,
}

impl Entries {
    fn of(claimant: &Claimant, knows_speeds: bool) -> Self {
        let assessment = claimant.assessment;
        let opening = match assessment.unproven {
            Some(missing) => (claimant.idle() > 0).then_some(Opening::Probation(missing)),
            None if claimant.idle() > 0 => Some(Opening::Slot),
            None if claimant.room() > 0 => Some(Opening::Queue),
            None => (claimant.room_with_reserve() > 0).then_some(Opening::Reserve),
        };
        let rank = |opening| Rank {
            opening,
            is_preferred: Reverse(assessment.is_preferred),
            is_volunteer: claimant.cohort.is_some(),
            pace: Reverse(claimant.pace(knows_speeds).order()),
            id: claimant.id,
        };
        let is_reliable = assessment.health == Health::Good
            && assessment.unproven.is_none()
            && !claimant.is_own();
        let slots = if is_reliable { claimant.slots() as usize } else { 0 };
        Self {
            rank: opening.map(rank),
            speed: (slots > 0).then(|| Reverse(assessment.speed.order())),
            cohort: claimant.cohort,
            checkers: slots,
            unproven: assessment.unproven.map_or(0, |_| claimant.leases.len()),
            is_on_probation: assessment
                .unproven
                .is_some_and(|it| it != UNTRIED || !claimant.leases.is_empty()),
        }
    }

    /// Returns 1 for a new volunteer with an idle slot.
    fn newcomers(&self) -> usize {
        self.rank.is_some_and(|it| matches!(it.opening, Opening::Probation(_))).into()
    }
}

/// Claimants by their ids. The indexes are those of the last [`Claimants::reindex`].
#[derive(Debug, Default)]
pub(super) struct Claimants {
    all: BTreeMap<ClaimantId, (Claimant, Entries)>,
    by_peer: BTreeMap<Option<PeerId>, ClaimantId>,
    /// False if the order of the claimants ignores their speeds.
    knows_speeds: bool,
    ranks: BTreeSet<Rank>,
    by_speed: BTreeSet<(Reverse<i32>, ClaimantId)>,
    /// Slots that can check results: all, and by ticket.
    checkers: (usize, BTreeMap<Option<Cohort>, usize>),
    /// Number of new volunteers with an idle slot, by ticket.
    newcomers: BTreeMap<Option<Cohort>, usize>,
    /// Number of leases of new volunteers.
    pub(super) unproven_leases: usize,
    /// Number of new volunteers that have had a lease.
    pub(super) on_probation: usize,
    /// Claimants whose entries may be out of date.
    stale: BTreeSet<ClaimantId>,
    /// Claimants that may have changed since the last [`Claimants::take_changed`].
    changed: BTreeSet<ClaimantId>,
    /// Time of the next check of each claimant. It is never after the claimant's deadline, because
    /// deadlines only move forward.
    due: BTreeSet<(Time, ClaimantId)>,
    /// Connected members that are reached through a relay.
    relayed: BTreeSet<PeerId>,
    /// True if claimants have no deadlines but those of [`Claimants::expire_at`].
    pub(super) is_quiet: bool,
}

impl Claimants {
    pub(super) fn new(knows_speeds: bool) -> Self {
        Self { knows_speeds, ..Self::default() }
    }

    /// Returns the number of claimants without this machine.
    pub(super) fn workers(&self) -> u32 {
        u32::try_from(self.all.len().saturating_sub(1)).unwrap_or(u32::MAX)
    }

    pub(super) fn is_crowd(&self) -> bool {
        self.workers() > limits::CROWD
    }

    pub(super) fn get(&self, id: ClaimantId) -> Option<&Claimant> {
        self.all.get(&id).map(|(claimant, _)| claimant)
    }

    /// Returns the claimant of a machine; `None` is this one.
    pub(super) fn of(&self, machine: Option<PeerId>) -> Option<&Claimant> {
        self.get(*self.by_peer.get(&machine)?)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Claimant> {
        self.all.values().map(|(claimant, _)| claimant)
    }

    /// Returns a claimant for modification, and marks it as changed.
    pub(super) fn get_mut(&mut self, id: ClaimantId) -> Option<&mut Claimant> {
        let (claimant, _) = self.all.get_mut(&id)?;
        self.stale.insert(id);
        self.changed.insert(id);
        Some(claimant)
    }

    pub(super) fn of_mut(&mut self, machine: Option<PeerId>) -> Option<&mut Claimant> {
        self.get_mut(*self.by_peer.get(&machine)?)
    }

    /// Sets whether the connection to a member passes through a relay, for this claim and later ones.
    pub(super) fn set_relayed(&mut self, peer: PeerId, is_relayed: bool) {
        self.forget_route(peer);
        self.relayed.extend(is_relayed.then_some(peer));
        self.of_mut(Some(peer)).into_iter().for_each(|it| it.link.is_relayed = is_relayed);
    }

    pub(super) fn forget_route(&mut self, peer: PeerId) {
        self.relayed.remove(&peer);
    }

    /// Adds a claimant. No other one may have the same peer.
    pub(super) fn insert(&mut self, mut claimant: Claimant) {
        let id = claimant.id;
        self.by_peer.insert(claimant.peer, id);
        claimant.link.is_relayed = claimant.peer.is_some_and(|it| self.relayed.contains(&it));
        self.due.extend(claimant.deadline().filter(|_| !self.is_quiet).map(|at| (at, id)));
        self.all.insert(id, (claimant, Entries::default()));
        self.get_mut(id);
    }

    pub(super) fn remove(&mut self, id: ClaimantId) {
        let Some((claimant, entries)) = self.all.remove(&id) else { return };
        self.by_peer.remove(&claimant.peer);
        self.replace(id, entries, Entries::default());
    }

    pub(super) fn reindex(&mut self) {
        while let Some(id) = self.stale.pop_first() {
            let Some((claimant, entries)) = self.all.get_mut(&id) else { continue };
            let new = Entries::of(claimant, self.knows_speeds);
            let old = std::mem::replace(entries, new);
            if old != new {
                self.replace(id, old, new);
            }
        }
    }

    fn replace(&mut self, id: ClaimantId, old: Entries, new: Entries) {
        old.rank.iter().for_each(|rank| _ = self.ranks.remove(rank));
        self.ranks.extend(new.rank);
        old.speed.iter().for_each(|speed| _ = self.by_speed.remove(&(*speed, id)));
        self.by_speed.extend(new.speed.map(|speed| (speed, id)));
        self.unproven_leases = self.unproven_leases + new.unproven - old.unproven;
        self.on_probation += usize::from(new.is_on_probation);
        self.on_probation -= usize::from(old.is_on_probation);
        let ((all, by_ticket), cohort) = (&mut self.checkers, old.cohort.or(new.cohort));
        *all = *all + new.checkers - old.checkers;
        let slots = by_ticket.remove(&cohort).unwrap_or(0) + new.checkers - old.checkers;
        by_ticket.extend((slots > 0).then_some((cohort, slots)));
        let count = self.newcomers.remove(&cohort).unwrap_or(0) + new.newcomers() - old.newcomers();
        self.newcomers.extend((count > 0).then_some((cohort, count)));
    }

    /// Returns the claimants with room in the order in which they are served, from a rank on.
    pub(super) fn ranked(&self, from: Bound<Rank>) -> impl Iterator<Item = (Rank, &Claimant)> {
        let ranks = self.ranks.range((from, Bound::Unbounded));
        ranks.filter_map(|rank| Some((*rank, self.get(rank.id)?)))
    }

    /// Returns the claimants with an idle slot in that order, without new volunteers.
    pub(super) fn idle(&self) -> impl Iterator<Item = &Claimant> {
        let idle = self.ranks.range(..Rank::first(Opening::Queue));
        idle.filter_map(|rank| self.get(rank.id))
    }

    /// Returns the healthy workers that lend slots, busy or not, the fastest first.
    pub(super) fn fastest(&self) -> impl Iterator<Item = &Claimant> {
        self.by_speed.iter().filter_map(|(_, id)| self.get(*id))
    }

    /// Returns the slots of the workers that can check results: all, and those of a ticket or of trusted members.
    pub(super) fn checkers(&self, of: Option<Cohort>) -> (usize, usize) {
        (self.checkers.0, self.checkers.1.get(&of).copied().unwrap_or(0))
    }

    /// Returns the tickets of the new volunteers that have an idle slot.
    pub(super) fn tickets_of_newcomers(&self) -> impl Iterator<Item = Option<Cohort>> {
        self.newcomers.keys().copied()
    }

    /// Returns the claimants that may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<ClaimantId> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the claimants whose deadline may have passed, in id order.
    pub(super) fn due(&self, now: Time) -> BTreeSet<ClaimantId> {
        self.due.iter().take_while(|(at, _)| *at <= now).map(|(_, id)| *id).collect()
    }

    /// Sets the deadline of a claimant whose stream is quiet.
    pub(super) fn expire_at(&mut self, stream: StreamId, at: Time) {
        self.due.insert((at, ClaimantId::Stream(stream)));
    }

    /// Returns the first deadline of all claimants.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Updates the first deadline. Must be called after claimants sent or received messages, or
    /// were removed.
    pub(super) fn update_deadlines(&mut self) {
        while let Some((at, id)) = self.due.first().copied() {
            let deadline = self.get(id).and_then(Claimant::deadline);
            if deadline == Some(at) || (self.is_quiet && deadline.is_some()) {
                return;
            }
            self.due.pop_first();
            self.due.extend(deadline.map(|deadline| (deadline, id)));
        }
    }
}
