//! Division of this machine's slots between sessions, and between its owner and guests.
//!
//! Several sessions share one lease machine, and none may use the slots of another. A run without a session is limited
//! only by the slots of the machine.
//!
//! A guest is a job that this node leads for another member. While the owner has a thunk, no thunk of a guest starts
//! here, and those that run do not count against the owner's slots. They continue, so that no work is lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::sched::force::RunId;

/// Identifies a group of runs that has its own slots on this machine, such as a build.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Share {
    slots: u32,
    /// Cores of the session's leases on this machine. They continue when the slots are reduced.
    busy: u32,
}

/// Limits of the thunks that run on this machine.
#[derive(Default)]
pub(super) struct OwnSlots {
    /// Number of cores that the owner's thunks may keep busy.
    limit: u32,
    /// Number of cores that thunks claimed from other members keep busy.
    claimed: u32,
    /// Number of cores that the owner's other processes leave to guests; `None` if they leave all.
    free: Option<u32>,
    /// Unfinished runs of guests.
    guests: BTreeSet<RunId>,
    /// The sessions that have slots or keep cores busy.
    sessions: BTreeMap<SessionId, Share>,
}

impl OwnSlots {
    pub(super) fn set_limit(&mut self, cores: u32) {
        self.limit = cores;
    }

    pub(super) fn set_claimed(&mut self, cores: u32) {
        self.claimed = cores;
    }

    pub(super) fn set_free(&mut self, cores: u32) {
        self.free = Some(cores).filter(|cores| *cores < self.limit);
    }

    pub(super) fn free(&self) -> Option<u32> {
        self.free
    }

    pub(super) fn add_guest(&mut self, run: RunId) {
        self.guests.insert(run);
    }

    pub(super) fn remove_guest(&mut self, run: RunId) {
        self.guests.remove(&run);
    }

    pub(super) fn guests(&self) -> &BTreeSet<RunId> {
        &self.guests
    }

    /// Returns true if one of this number of unfinished runs must not start here, because the owner needs the machine.
    pub(super) fn yields(&self, run: RunId, unfinished: usize) -> bool {
        self.guests.contains(&run) && !self.has_only_guests(unfinished)
    }

    /// Returns the number of cores that may be busy now, including those that guests keep busy.
    pub(super) fn total(&self, unfinished: usize, guest_cores: u32) -> u32 {
        if self.has_only_guests(unfinished) {
            self.limit.saturating_sub(self.claimed)
        } else {
            self.limit.saturating_add(guest_cores)
        }
    }

    fn has_only_guests(&self, unfinished: usize) -> bool {
        !self.guests.is_empty() && self.guests.len() >= unfinished
    }

    pub(super) fn set_slots(&mut self, session: SessionId, slots: u32) {
        self.change(Some(session), |share| share.slots = slots);
    }

    pub(super) fn slots(&self, session: Option<SessionId>) -> u32 {
        self.share(session).slots
    }

    /// Returns true if a thunk of a session may start. One that wants more cores than there are slots runs alone.
    pub(super) fn has_room(&self, session: Option<SessionId>, cores: u32) -> bool {
        let Share { slots, busy } = self.share(session);
        slots > 0 && busy.saturating_add(cores.min(slots)) <= slots
    }

    /// Returns the number of cores that all sessions keep busy.
    pub(super) fn busy(&self) -> u32 {
        self.sessions.values().map(|share| share.busy).sum()
    }

    pub(super) fn occupy(&mut self, session: Option<SessionId>, cores: u32) {
        self.change(session, |share| share.busy += cores);
    }

    pub(super) fn release(&mut self, session: Option<SessionId>, cores: u32) {
        self.change(session, |share| share.busy -= cores);
    }

    fn share(&self, session: Option<SessionId>) -> Share {
        let unlimited = Share { slots: u32::MAX, busy: 0 };
        session
            .map_or(unlimited, |session| self.sessions.get(&session).copied().unwrap_or_default())
    }

    fn change(&mut self, session: Option<SessionId>, change: impl FnOnce(&mut Share)) {
        let Some(session) = session else { return };
        let share = self.sessions.entry(session).or_default();
        change(share);
        if *share == Share::default() {
            self.sessions.remove(&session);
        }
    }
}
