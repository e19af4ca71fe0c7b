//! Options for simulators. Real nodes use none of them.

use super::claimant::ClaimantId;
use super::openings::Round;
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

    /// Returns true if a run waits for the driver to place it. The machine places the second runs of doubted ones itself.
    pub fn is_queued(&self, run: RunId) -> bool {
        self.schedule.is_queued(run) && !self.schedule.verifier.is_doubted(run)
    }

    /// Returns the claimants that accept another lease. The list is complete while a run is queued.
    pub fn rooms(&self, now: Time) -> impl Iterator<Item = Room> {
        self.schedule.table.claimants().with_free_cores().filter_map(move |(id, claimant)| {
            let free = |target| self.schedule.directed_room(now, *id, target);
            let most = limits::CLAIM_LEASES.saturating_sub(claimant.leases.len()) as u32;
            let [slots, all] = [FillTarget::Slots, FillTarget::Queues].map(|it| free(it).min(most));
            let queued = claimant.cores.saturating_sub(claimant.window.slots);
            (all > 0).then_some(Room { peer: claimant.peer, slots, queue: all - slots, queued })
        })
    }
}

impl Schedule {
    /// Returns true if a claimant is barred from no program.
    pub(super) fn takes_any_run(&self, id: ClaimantId) -> bool {
        let peer = self.table.claimant(id).and_then(|claimant| claimant.peer);
        peer.is_none_or(|peer| self.verifier.volunteers().is_blameless(peer))
    }

    /// Returns the number of runs that the driver may place on a claimant, up to a target.
    fn directed_room(&self, now: Time, id: ClaimantId, target: FillTarget) -> u32 {
        match self.free_cores(now, id, target) {
            Some((room, _)) if self.takes_any_run(id) => room,
            _ => self.invited.get(&id).copied().unwrap_or(0),
        }
    }

    /// Leases the second runs that results of volunteers need, before the driver fills the slots.
    pub(super) fn grant_doubted(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.refresh(now);
        for target in [FillTarget::Slots, FillTarget::Queues] {
            let mut next = RunId(0);
            while let Some(run) = self.verifier.doubts.next_queued(next)
                && self.next_claimant(now, target, &mut Round::default()).is_some()
            {
                next = RunId(run.0 + 1);
                let mut round = Round::default();
                while self.is_queued(run)
                    && let Some(id) = self.next_claimant(now, target, &mut round)
                {
                    round.passed.insert(id);
                    if self.can_take(now, run, id, target) {
                        self.grant(now, run, id, effects);
                    }
                }
                if !self.is_queued(run) {
                    self.verifier.doubts.set_leased(run);
                }
            }
        }
    }

    /// Leases a queued run to the claimant that the driver has chosen, if that has room.
    pub(super) fn place(
        &mut self,
        now: Time,
        run: RunId,
        peer: Option<PeerId>,
        effects: &mut Vec<Effect>,
    ) {
        let id = peer.map_or(Some(ClaimantId::Own), |peer| self.table.claimants().of_peer(peer));
        let accepts = |id: &ClaimantId| {
            self.directed_room(now, *id, FillTarget::Queues) > 0
                && self.table.claimant(*id).is_some_and(|it| self.verifier.admits(run, it))
        };
        if let Some(id) = id.filter(|id| self.is_queued(run) && accepts(id)) {
            self.grant(now, run, id, effects);
        }
    }
}
