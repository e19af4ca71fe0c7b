//! Options for simulators. Real nodes use none of them.

use super::claimant::ClaimantId;
use super::schedule::{FillTarget, Schedule};
use super::{Effect, Leases};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::sched::member::Simulation;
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
        self.granter.set_directed(simulation.is_directed);
        self.idle.set_quiet(simulation.is_quiet);
        self.schedule.table.claimants_mut().is_quiet = simulation.is_quiet;
    }

    /// Returns true if a run waits for a lease.
    pub fn is_queued(&self, run: RunId) -> bool {
        self.schedule.table.task(run).is_some_and(|task| task.leases.is_empty())
    }

    /// Returns the claimants that accept another lease. The list is complete while a run is queued.
    pub fn rooms(&self, now: Time) -> impl Iterator<Item = Room> {
        self.schedule.table.claimants().with_free_cores().filter_map(move |(id, claimant)| {
            let free =
                |target| self.schedule.free_cores(now, *id, target).map_or(0, |(room, _)| room);
            let most = limits::CLAIM_LEASES.saturating_sub(claimant.leases.len()) as u32;
            let [slots, all] = [FillTarget::Slots, FillTarget::Queues].map(|it| free(it).min(most));
            let queued = claimant.cores.saturating_sub(claimant.window.slots);
            (all > 0).then_some(Room { peer: claimant.peer, slots, queue: all - slots, queued })
        })
    }
}

impl Schedule {
    /// Leases a queued run to the claimant that the driver has chosen, if that has room.
    pub(super) fn place(
        &mut self,
        now: Time,
        run: RunId,
        peer: Option<PeerId>,
        effects: &mut Vec<Effect>,
    ) {
        let id = peer.map_or(Some(ClaimantId::Own), |peer| self.table.claimants().of_peer(peer));
        let id = id.filter(|id| self.free_cores(now, *id, FillTarget::Queues).is_some());
        let is_queued = self.table.task(run).is_some_and(|task| task.leases.is_empty());
        if let Some(id) = id.filter(|_| is_queued) {
            self.grant(now, run, id, effects);
        }
    }
}
