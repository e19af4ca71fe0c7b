//! Division of this machine's slots between its owner's thunks, and those of jobs that it leads for other members.
//!
//! While the owner has a thunk, no thunk of such a guest starts here, and those that run do not count against the
//! owner's slots. They continue, so that no work is lost.

use std::collections::BTreeSet;

use super::{Claimant, ClaimantId, Effect, Leases, Task};
use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::claim::Window;

/// Limits of the thunks that run on this machine.
#[derive(Default)]
pub(super) struct OwnSlots {
    /// Number of cores that the owner's thunks may keep busy.
    pub(super) limit: u32,
    /// Number of cores that thunks claimed from other members keep busy.
    pub(super) claimed: u32,
    /// Unfinished runs of guests.
    pub(super) guests: BTreeSet<RunId>,
}

impl Leases {
    /// Returns the number of this machine's cores that thunks of guests' jobs keep busy.
    pub fn guest_cores(&self) -> u32 {
        let own = self.claimants.get(&ClaimantId::Own).filter(|_| !self.own.guests.is_empty());
        let leases = own.into_iter().flat_map(|own| &own.leases);
        let granted = leases.filter_map(|lease| self.granted.get(lease));
        granted.filter(|it| self.own.guests.contains(&it.run)).map(|it| it.cores).sum()
    }

    /// Stops the thunks of guests' jobs on this machine. That counts as no failure.
    pub(super) fn evict_guests(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let own = self.claimants.get(&ClaimantId::Own).into_iter().flat_map(|own| &own.leases);
        let runs = own.filter_map(|lease| Some((*lease, self.granted.get(lease)?.run)));
        let guests: Vec<_> = runs.filter(|(_, run)| self.own.guests.contains(run)).collect();
        for (lease, run) in guests {
            self.revoke(now, lease, effects);
            self.requeue(run, None, "the owner needs the machine", effects);
        }
    }

    /// Returns true if a run must not start on this claimant, because the owner needs the machine.
    pub(super) fn yields(&self, run: RunId, claimant_id: ClaimantId) -> bool {
        claimant_id == ClaimantId::Own && self.own.guests.contains(&run) && !self.has_only_guests()
    }

    /// Sets the window of this machine to the cores that may be busy now.
    pub(super) fn update_own_window(&mut self) {
        let slots = match self.has_only_guests() {
            true => self.own.limit.saturating_sub(self.own.claimed),
            false => self.own.limit.saturating_add(self.guest_cores()),
        };
        let window = Window { slots, prefetch: 0 };
        // A claimant that is borrowed for a change is looked at again.
        if self.claimants.get(&ClaimantId::Own).is_some_and(|own| own.window != window)
            && let Some(own) = self.claimants.get_mut(&ClaimantId::Own)
        {
            own.window = window;
        }
    }

    /// Returns the slots of a claimant that a task may use, busy or not.
    pub(super) fn slots_for(&self, task: &Task, claimant: &Claimant) -> u32 {
        let session = task.session.filter(|_| claimant.peer.is_none());
        claimant.window.slots.min(self.sessions.slots(session))
    }

    /// Returns the slots of this machine that a task may use, busy or not.
    pub(super) fn own_slots(&self, task: &Task) -> u32 {
        self.claimants.get(&ClaimantId::Own).map_or(0, |own| self.slots_for(task, own))
    }

    /// Returns true if a task fits below a claimant's `bound`, and on this machine into the slots of its session.
    pub(super) fn has_room(&self, task: &Task, claimant: &Claimant, bound: u32) -> bool {
        let session = task.session.filter(|_| claimant.peer.is_none());
        let cores = claimant.cores_of(task.class.cores).min(self.sessions.slots(session));
        claimant.has_room(cores, bound) && self.sessions.has_room(session, cores)
    }

    /// Returns true if there may be slots for which no thunk is ready: on any claimant, or those of one session.
    pub(super) fn has_spare_slots(&self) -> bool {
        self.ready_queues.is_empty()
            || self.sessions.with_free_slots().any(|it| !self.ready_queues.has_thunks_of(it))
    }

    fn has_only_guests(&self) -> bool {
        !self.own.guests.is_empty() && self.own.guests.len() >= self.tasks.len()
    }
}
