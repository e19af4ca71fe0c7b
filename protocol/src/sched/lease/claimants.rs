//! All claimants of a requester, with indexes of those that need attention.
//!
//! A requester may have a thousand claimants. The indexes track those that changed, so that an
//! event costs O(affected) instead of O(all).

use std::collections::{BTreeMap, BTreeSet};

use super::claimant::{Claimant, ClaimantId};
use super::line::Line;
use crate::limits;
use crate::peer::{PeerId, StreamId};
use crate::sched::changes::Changes;
use crate::sched::history::Speed;
use crate::time::Time;

/// Claimants by their ids.
#[derive(Debug)]
pub(super) struct Claimants {
    all: BTreeMap<ClaimantId, Claimant>,
    by_peer: BTreeMap<PeerId, ClaimantId>,
    /// Claimants by the classes of their speeds.
    by_speed: BTreeSet<(i32, ClaimantId)>,
    /// Claimants that may have free cores. All that do are included.
    with_free: BTreeSet<ClaimantId>,
    /// Those of them that have changed since the last [`Claimants::update_free`].
    unchecked: Changes<ClaimantId>,
    /// Claimants whose [openings](super::openings) may have changed.
    pub(super) stale: Changes<ClaimantId>,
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
    /// Returns an index with this machine only.
    pub(super) fn new(own: Claimant) -> Self {
        let by_speed = BTreeSet::from([(own.speed.class(), ClaimantId::Own)]);
        let all = BTreeMap::from([(ClaimantId::Own, own)]);
        let (with_free, changed) = (BTreeSet::from([ClaimantId::Own]), BTreeSet::new());
        Self {
            all,
            by_peer: BTreeMap::new(),
            by_speed,
            with_free,
            unchecked: Changes::ALL,
            stale: Changes::ALL,
            changed,
            due: BTreeSet::new(),
            relayed: BTreeSet::new(),
            is_quiet: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the number of claimants without this machine.
    pub(super) fn workers(&self) -> u32 {
        u32::try_from(self.by_peer.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn is_crowd(&self) -> bool {
        self.workers() > limits::CROWD
    }

    pub(super) fn get(&self, id: &ClaimantId) -> Option<&Claimant> {
        self.all.get(id)
    }

    pub(super) fn of_peer(&self, peer: PeerId) -> Option<ClaimantId> {
        self.by_peer.get(&peer).copied()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = ClaimantId> {
        self.all.keys().copied()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Claimant> {
        self.all.values()
    }

    /// Returns a claimant for modification, and marks it as changed.
    pub(super) fn get_mut(&mut self, id: &ClaimantId) -> Option<&mut Claimant> {
        if self.all.contains_key(id) {
            self.mark_changed(*id);
        }
        self.all.get_mut(id)
    }

    fn mark_changed(&mut self, id: ClaimantId) {
        self.with_free.insert(id);
        self.changed.insert(id);
        self.unchecked.insert(id);
        self.stale.insert(id);
    }

    /// Marks the openings of some machines as stale, or those of all.
    pub(super) fn invalidate_peers(
        &mut self,
        machines: Option<impl IntoIterator<Item = Option<PeerId>>>,
    ) {
        let id = |machine: Option<PeerId>| match machine {
            Some(peer) => self.by_peer.get(&peer).copied(),
            None => Some(ClaimantId::Own),
        };
        self.stale.merge(machines.map(|machines| machines.into_iter().filter_map(id)));
    }

    /// Sets the speed of a machine, if it is a claimant.
    pub(super) fn set_speed(&mut self, machine: Option<PeerId>, speed: Speed) {
        let Some(id) = machine.map_or(Some(ClaimantId::Own), |peer| self.of_peer(peer)) else {
            return;
        };
        let Some(claimant) = self.all.get_mut(&id) else { return };
        self.by_speed.remove(&(std::mem::replace(&mut claimant.speed, speed).class(), id));
        self.by_speed.insert((speed.class(), id));
        self.stale.insert(id);
    }

    /// Returns the claimants that are certainly faster, the fastest first.
    pub(super) fn faster_than(
        &self,
        speed: Speed,
    ) -> impl Iterator<Item = (ClaimantId, &Claimant)> {
        let higher =
            self.by_speed.iter().rev().take_while(move |(class, _)| *class > speed.class());
        let higher = higher.filter_map(|(_, id)| Some((*id, self.all.get(id)?)));
        higher.take(2 * limits::LEASE_CHOICE).filter(move |(_, it)| it.speed.exceeds(speed))
    }

    /// Returns true if some claimants are faster than others.
    pub(super) fn are_unequal(&self) -> bool {
        self.by_speed.first().map(|(class, _)| class)
            != self.by_speed.last().map(|(class, _)| class)
    }

    /// Returns the line to a member, if that is a claimant.
    pub(super) fn line_mut(&mut self, peer: PeerId) -> Option<&mut Line> {
        let id = self.of_peer(peer)?;
        self.get_mut(&id).map(|claimant| &mut claimant.line)
    }

    /// Sets whether the connection to a member passes through a relay, for this claim and later ones.
    pub(super) fn set_relayed(&mut self, peer: PeerId, is_relayed: bool) {
        if is_relayed {
            self.relayed.insert(peer);
        } else {
            self.forget_route(peer);
        }
        if let Some(line) = self.line_mut(peer) {
            line.is_relayed = is_relayed;
        }
    }

    pub(super) fn forget_route(&mut self, peer: PeerId) {
        self.relayed.remove(&peer);
    }

    /// Adds a claimant. No other one may have the same peer.
    pub(super) fn insert(&mut self, stream: StreamId, mut claimant: Claimant) {
        let id = ClaimantId::Stream(stream);
        if let Some(peer) = claimant.peer {
            self.by_peer.insert(peer, id);
            claimant.line.is_relayed = self.relayed.contains(&peer);
        }
        if let Some(deadline) = claimant.deadline().filter(|_| !self.is_quiet) {
            self.due.insert((deadline, id));
        }
        self.by_speed.insert((claimant.speed.class(), id));
        self.all.insert(id, claimant);
        self.mark_changed(id);
    }

    pub(super) fn remove(&mut self, id: ClaimantId) {
        let Some(claimant) = self.all.remove(&id) else { return };
        self.by_speed.remove(&(claimant.speed.class(), id));
        if let Some(peer) = claimant.peer {
            self.by_peer.remove(&peer);
        }
        self.with_free.remove(&id);
        self.changed.remove(&id);
        self.stale.insert(id);
    }

    /// Removes claimants without free cores from the index.
    pub(super) fn update_free(&mut self) {
        let unchecked = self.unchecked.take();
        for id in unchecked.unwrap_or_else(|| self.with_free.iter().copied().collect()) {
            if self.all.get(&id).is_some_and(|it| !it.has_free_cores()) {
                self.with_free.remove(&id);
                self.stale.insert(id);
            }
        }
    }

    /// Returns a claimant if it is among those of [`Claimants::with_free_cores`].
    pub(super) fn get_with_free_cores(&self, id: ClaimantId) -> Option<&Claimant> {
        self.all.get(self.with_free.get(&id)?)
    }

    /// Returns the claimants that had free cores at the last [`Claimants::update_free`], and those
    /// that changed since.
    pub(super) fn with_free_cores(&self) -> impl Iterator<Item = (&ClaimantId, &Claimant)> {
        self.with_free.iter().filter_map(|id| self.all.get_key_value(id))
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
            let deadline = self.all.get(&id).and_then(Claimant::deadline);
            if deadline == Some(at) || (self.is_quiet && deadline.is_some()) {
                return;
            }
            self.due.pop_first();
            if let Some(deadline) = deadline {
                self.due.insert((deadline, id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use crate::thunk::Platform;
    use crate::wire::claim::{Capabilities, Window};

    const MACHINE: Capabilities = Capabilities::new(Platform::X86_64Linux, 4, 1024);

    fn claimant(now: Time, peer: Option<u8>) -> Claimant {
        let window = Window { slots: 4, prefetch: 1 };
        Claimant::new(now, peer.map(|peer| PeerId([peer; 32])), MACHINE, window)
    }

    /// Compares the indexes with a search of all claimants.
    #[test]
    fn indexes_match_a_search_of_all_claimants() {
        let mut random = Random::new(7);
        let mut claimants = Claimants::new(claimant(Time::ZERO, None));
        let mut now = Time::ZERO;
        for step in 0..5_000_u64 {
            now = now + random.span_below(limits::HEARTBEAT / 20);
            let peer = random.below(40) as u8;
            match (random.below(8), claimants.of_peer(PeerId([peer; 32]))) {
                (0, Some(id)) => claimants.remove(id),
                (1..4, Some(id)) => claimants.get_mut(&id).unwrap().last_sent = now,
                (4, Some(id)) => claimants.get_mut(&id).unwrap().last_received = now,
                (_, Some(id)) => claimants.get_mut(&id).unwrap().cores = random.below(7) as u32,
                (_, None) => claimants.insert(StreamId(step), claimant(now, Some(peer))),
            }
            claimants.update_deadlines();
            assert_eq!(
                claimants.next_deadline(),
                claimants.values().filter_map(Claimant::deadline).min()
            );
            let over = |claimant: &Claimant| claimant.deadline().is_some_and(|at| at <= now);
            let due = claimants.due(now);
            assert!(claimants.all.iter().all(|(id, claimant)| !over(claimant) || due.contains(id)));
            let with_free = |claimants: &Claimants| {
                claimants.with_free_cores().map(|(id, _)| *id).collect::<BTreeSet<_>>()
            };
            let is_roomy = |(_, claimant): &(&ClaimantId, &Claimant)| claimant.has_free_cores();
            let found: BTreeSet<ClaimantId> =
                claimants.all.iter().filter(is_roomy).map(|(id, _)| *id).collect();
            assert!(found.is_subset(&with_free(&claimants)));
            claimants.update_free();
            assert_eq!(with_free(&claimants), found);
        }
        assert!(claimants.len() > 10);
        assert!(claimants.due.len() < 10 * claimants.len(), "{}", claimants.due.len());
    }

    #[test]
    fn changed_claimants_are_returned_once() {
        let mut claimants = Claimants::new(claimant(Time::ZERO, None));
        claimants.insert(StreamId(1), claimant(Time::ZERO, Some(1)));
        claimants.insert(StreamId(2), claimant(Time::ZERO, Some(2)));
        let [one, two] = [1, 2].map(|stream| ClaimantId::Stream(StreamId(stream)));
        assert_eq!(claimants.take_changed(), BTreeSet::from([one, two]));
        assert!(claimants.get(&one).is_some() && claimants.take_changed().is_empty());
        claimants.get_mut(&two);
        assert_eq!(claimants.take_changed(), BTreeSet::from([two]));
    }
}
