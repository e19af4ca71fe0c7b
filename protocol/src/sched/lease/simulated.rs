//! Options for simulators. Real nodes use none of them.

use super::grant::{CHECK_INTERVAL, FillTarget};
use super::{ClaimantId, Effect, Leases};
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
        self.simulation = simulation;
        self.claimants.is_quiet = simulation.is_quiet;
    }

    /// Returns true if a run waits for a lease.
    pub fn is_queued(&self, run: RunId) -> bool {
        self.tasks.get(&run).is_some_and(|task| task.leases.is_empty())
    }

    /// Returns the claimants that accept another lease. The list is complete while a run is queued.
    pub fn rooms(&self, now: Time) -> impl Iterator<Item = Room> {
        self.claimants.with_free_cores().filter_map(move |(id, claimant)| {
            let free = |target| self.free_cores(now, *id, target).map_or(0, |(room, _)| room);
            let most = limits::CLAIM_LEASES.saturating_sub(claimant.leases.len()) as u32;
            let [slots, all] = [FillTarget::Slots, FillTarget::Queues].map(|it| free(it).min(most));
            let queued = claimant.cores.saturating_sub(claimant.window.slots);
            (all > 0).then_some(Room { peer: claimant.peer, slots, queue: all - slots, queued })
        })
    }

    pub(super) fn on_place(
        &mut self,
        now: Time,
        run: RunId,
        peer: Option<PeerId>,
        effects: &mut Vec<Effect>,
    ) {
        let id = peer.map_or(Some(ClaimantId::Own), |peer| self.claimants.of_peer(peer));
        let id = id.filter(|id| self.free_cores(now, *id, FillTarget::Queues).is_some());
        if let Some(id) = id.filter(|_| self.is_queued(run)) {
            self.grant(now, run, id, effects);
        }
    }

    /// Returns the time of the next check for uses of idle slots. A quiet machine omits the checks
    /// that would find nothing.
    pub(super) fn check_deadline(&self) -> Option<Time> {
        let check = self.next_check?;
        if !self.simulation.is_quiet || self.granted.is_empty() {
            return Some(check);
        }
        self.has_spare_slots().then(|| first_check(check, self.steady_until))
    }

    /// Moves the next check past those that a quiet machine has omitted before `until`.
    pub(super) fn skip_checks(&mut self, until: Time) {
        if let Some(check) = self.next_check.filter(|_| self.simulation.is_quiet) {
            let next = first_check(check, until);
            self.next_check = Some(self.check_deadline().map_or(next, |due| due.min(next)));
        }
    }
}

/// Returns the first of the periodic checks from `check` on that is not before `from`.
fn first_check(check: Time, from: Time) -> Time {
    check + CHECK_INTERVAL.saturating_mul((from - check).us().div_ceil(CHECK_INTERVAL.us()))
}
