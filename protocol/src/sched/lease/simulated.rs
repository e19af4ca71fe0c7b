//! Options for simulators. Real nodes use none of them.

use std::ops::Bound;

use super::Leases;
use super::claimant::Claimant;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::sched::simulation::Simulation;
use crate::time::Time;

/// Claimant that accepts another lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Room {
    /// The worker; `None` for this machine.
    pub peer: Option<PeerId>,
    /// Number of slots without a lease.
    pub slots: u32,
    /// Number of further leases that may wait in its queue.
    pub queue: u32,
    /// Number of leases that wait there already.
    pub queued: u32,
}

impl Leases {
    pub(crate) fn simulate(&mut self, simulation: Simulation) {
        self.is_directed = simulation.is_directed;
        self.schedule.table.claimants.is_quiet = simulation.is_quiet;
    }

    /// Returns true if a run waits for the driver to place it. The machine places the second runs of doubted ones itself.
    pub fn is_queued(&self, run: RunId) -> bool {
        self.schedule.table.is_queued(run) && !self.schedule.verifier.is_doubted(run)
    }

    /// Returns the claimants that accept another lease. The list is complete while a run is queued.
    pub fn rooms(&self, now: Time) -> impl Iterator<Item = Room> {
        let claimants = self.schedule.table.claimants.ranked(Bound::Unbounded);
        let rooms = claimants.filter_map(|(_, it)| Some((it.id, self.room_of(now, it)?)));
        let mut rooms = Vec::from_iter(rooms);
        rooms.sort_unstable_by_key(|(id, _)| *id);
        rooms.into_iter().map(|(_, room)| room)
    }

    fn room_of(&self, now: Time, claimant: &Claimant) -> Option<Room> {
        let volunteers = self.schedule.verifier.volunteers();
        let [slots, all] = match claimant.assessment.unproven {
            Some(_) => [*self.probation.invited.get(&claimant.id)?; 2],
            // The driver cannot know from which programs a volunteer is barred.
            None if claimant.peer.is_some_and(|it| !volunteers.is_blameless(it)) => return None,
            None if now < claimant.wave_end => [claimant.idle(); 2],
            None => [claimant.idle(), claimant.room()],
        };
        let most = limits::CLAIM_LEASES.saturating_sub(claimant.leases.len()) as u32;
        let (slots, all) = (slots.min(most), all.min(most));
        let queued = claimant.cores.saturating_sub(claimant.window.slots);
        (all > 0).then_some(Room { peer: claimant.peer, slots, queue: all - slots, queued })
    }

    /// Leases a queued run to the claimant that the driver has chosen, if that has room.
    pub(super) fn place(&mut self, run: RunId, machine: Option<PeerId>) {
        let s = &self.schedule;
        let accepts =
            |it: &&Claimant| self.room_of(s.now, it).is_some() && s.verifier.admits(run, it);
        let to = s.table.claimants.of(machine).filter(accepts).map(|it| it.id);
        if let Some(to) = to.filter(|_| s.table.is_queued(run)) {
            self.schedule.grant(run, to);
        }
    }
}
