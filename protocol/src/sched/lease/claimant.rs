//! One claimant, as the requester knows it.

use std::collections::{BTreeSet, VecDeque};

use super::line::Line;
use crate::limits;
use crate::name::ValueName;
use crate::peer::{PeerId, StreamId};
use crate::sched::history::Speed;
use crate::time::Time;
use crate::wire::admission::Cohort;
use crate::wire::claim::{Capabilities, LeaseId, Window};

/// Identifies a claimant. The requester's own slots are a claimant like any other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ClaimantId {
    /// This machine.
    Own,
    /// The worker at the other end of a claim stream.
    Stream(StreamId),
}

/// Known state of a claimant.
#[derive(Debug)]
pub(in crate::sched) struct Claimant {
    /// `None` for this machine.
    pub(super) peer: Option<PeerId>,
    /// Name of the member; empty if it is unknown.
    pub(super) name: String,
    /// Its ticket, if it is a volunteer.
    pub(super) cohort: Option<Cohort>,
    pub(in crate::sched) capabilities: Capabilities,
    /// False if its jobs cannot watch system calls, as those of [commands](super::Input::Command) do.
    pub(in crate::sched) runs_commands: bool,
    pub(super) window: Window,
    /// See [`Progress::reserve`](crate::wire::claim::Progress::reserve).
    pub(super) reserve: u32,
    /// Time from which it may take over starved runs. Cores that have only just become free may be busy again at once.
    pub(super) relieves_from: Time,
    /// True if it accepts the messages that are newer than release 0.2.0.
    pub(super) is_current: bool,
    /// True if it is trusted to report a lack of progress, and continues long jobs without a stream.
    pub(super) resumes: bool,
    /// Changes only through [`Claimants::set_speed`](super::claimants::Claimants::set_speed).
    pub(super) speed: Speed,
    /// Time of its claim.
    pub(super) opened: Time,
    pub(super) leases: BTreeSet<LeaseId>,
    /// Total cores of those leases.
    pub(super) cores: u32,
    /// Time from which thunks may wait in its queue. Until then, the other workers that answer the same offer may
    /// bring free slots.
    pub(super) queue_opens: Time,
    /// Time of the last message from the claimant.
    pub(super) last_received: Time,
    /// Time of the last message to the claimant.
    pub(super) last_sent: Time,
    /// True if the claimant was notified that there is no work.
    pub(super) is_notified: bool,
    pub(super) holds: Holds,
    /// Time of its last lease.
    pub(super) last_granted: Time,
    pub(super) line: Line,
}

impl Claimant {
    pub(super) fn new(
        now: Time,
        peer: Option<PeerId>,
        capabilities: Capabilities,
        window: Window,
    ) -> Self {
        Self {
            peer,
            name: String::new(),
            cohort: None,
            capabilities,
            runs_commands: true,
            window,
            reserve: 0,
            relieves_from: now,
            is_current: false,
            resumes: false,
            speed: Speed::default(),
            opened: now,
            leases: BTreeSet::new(),
            cores: 0,
            queue_opens: if peer.is_some() { now + limits::CLAIM_SPREAD } else { now },
            last_received: now,
            last_sent: now,
            is_notified: false,
            holds: Holds::default(),
            last_granted: now,
            line: Line::default(),
        }
    }

    /// Returns the number of cores that a thunk takes on the claimant. A thunk that wants more than
    /// there are gets all of them. A worker enforces its own slots; on this machine, the requester
    /// does.
    pub(super) fn cores_of(&self, wanted: u16) -> u32 {
        let there = match self.peer {
            Some(_) => self.capabilities.cores,
            None => self.window.slots,
        };
        u32::from(wanted).min(there).max(1)
    }

    /// Returns the slots that it lends, busy or not. A worker that is busy for others lends one through its queue.
    pub(super) fn slots(&self) -> u32 {
        self.window.slots.max(self.window.prefetch.min(1))
    }

    /// Returns true if a thunk fits below `bound`. A claimant without leases accepts any thunk that
    /// its machine can run, however small its window is, or the thunk would wait forever.
    pub(super) fn has_room(&self, cores: u32, bound: u32) -> bool {
        let few = self.leases.len() < limits::CLAIM_LEASES;
        few && bound > 0 && (self.cores == 0 || self.cores.saturating_add(cores) <= bound)
    }

    /// Returns true if the claimant has fewer leases than its window and its reserve allow.
    pub(super) fn has_free_cores(&self) -> bool {
        self.window.cores().saturating_add(self.reserve) > self.cores
    }

    /// Returns the time when the requester must act if nothing happens: send a message, or drop the
    /// claimant.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.peer?;
        Some((self.last_received + limits::CLAIM_TIMEOUT).min(self.last_sent + limits::HEARTBEAT))
    }
}

/// Values that a claimant probably has: those that it reported, received or produced.
#[derive(Debug, Default)]
pub(super) struct Holds {
    set: BTreeSet<ValueName>,
    order: VecDeque<ValueName>,
}

impl Holds {
    pub(super) fn contains(&self, name: &ValueName) -> bool {
        self.set.contains(name)
    }

    pub(super) fn insert(&mut self, name: ValueName) {
        if !self.set.insert(name) {
            return;
        }
        self.order.push_back(name);
        if self.order.len() > limits::CLAIMANT_HOLDS
            && let Some(oldest) = self.order.pop_front()
        {
            self.set.remove(&oldest);
        }
    }
}
