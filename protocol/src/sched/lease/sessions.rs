//! The slots that each session has on this machine.
//!
//! Several sessions share one lease machine, and none may use the slots of another. A run without a session is limited
//! only by the slots of the machine.

use std::collections::BTreeMap;

/// Identifies a group of runs that has its own slots on this machine, such as a build.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Share {
    slots: u32,
    /// Cores of the session's leases on this machine. They continue when the slots are reduced.
    busy: u32,
}

/// The sessions that have slots or keep cores busy.
#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<SessionId, Share>);

impl Sessions {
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

    pub(super) fn with_free_slots(&self) -> impl Iterator<Item = SessionId> {
        self.0.iter().filter(|(_, share)| share.busy < share.slots).map(|(session, _)| *session)
    }

    /// Returns the number of cores that all sessions keep busy.
    pub(super) fn busy(&self) -> u32 {
        self.0.values().map(|share| share.busy).sum()
    }

    pub(super) fn occupy(&mut self, session: Option<SessionId>, cores: u32) {
        self.change(session, |share| share.busy += cores);
    }

    pub(super) fn release(&mut self, session: Option<SessionId>, cores: u32) {
        self.change(session, |share| share.busy -= cores);
    }

    fn share(&self, session: Option<SessionId>) -> Share {
        let unlimited = Share { slots: u32::MAX, busy: 0 };
        session.map_or(unlimited, |session| self.0.get(&session).copied().unwrap_or_default())
    }

    fn change(&mut self, session: Option<SessionId>, change: impl FnOnce(&mut Share)) {
        let Some(session) = session else { return };
        let share = self.0.entry(session).or_default();
        change(share);
        if *share == Share::default() {
            self.0.remove(&session);
        }
    }
}
