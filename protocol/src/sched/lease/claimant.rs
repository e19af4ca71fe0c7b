//! One claimant, as the requester knows it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::link::NetworkLink;
use super::tuning::{HOME_PERCENT, LOAD_PERCENT, RELAY_PERCENT};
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

/// Work that a machine may get, after its recent failures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Health {
    /// As much as it claims.
    #[default]
    Good,
    /// One task at a time, because it has not succeeded since its quarantine.
    Recovering,
    /// Only the failed tasks of others, one at a time, until another machine has repeated one of its own.
    Suspect,
    /// None until this time.
    Quarantined(Time),
}

/// See [`Assessment::unproven`].
pub(super) const UNTRIED: u32 = u32::MAX;

/// The requester's opinion of a machine. It outlasts claims, so a claimant only has a copy.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Assessment {
    pub(super) health: Health,
    pub(super) speed: Speed,
    pub(super) is_preferred: bool,
    /// Number of cores that the leases of a volunteer may have.
    pub(super) allowance: Option<u32>,
    /// Number of confirmed results that a new volunteer lacks; [`UNTRIED`] before its first result.
    pub(super) unproven: Option<u32>,
}

/// Known state of a claimant.
#[derive(Debug)]
pub(in crate::sched) struct Claimant {
    pub(super) id: ClaimantId,
    /// `None` for this machine.
    pub(super) peer: Option<PeerId>,
    /// Name of the member; empty if it is unknown.
    pub(super) name: String,
    /// Its ticket, if it is a volunteer.
    pub(super) cohort: Option<Cohort>,
    pub(in crate::sched) capabilities: Capabilities,
    pub(super) assessment: Assessment,
    pub(super) window: Window,
    /// See [`Progress::reserve`](crate::wire::claim::Progress::reserve).
    pub(super) reserve: u32,
    /// Time from which it may take over runs. Cores that the owner has only just left may be busy again at once.
    pub(super) relieves_from: Time,
    /// Time of its claim.
    pub(super) opened: Time,
    /// Time until which other workers may answer the same offer.
    pub(super) wave_end: Time,
    pub(super) leases: BTreeSet<LeaseId>,
    /// Total cores of those leases.
    pub(super) cores: u32,
    /// Its last lease since its health has changed. Older ones may last for hours, and show nothing.
    pub(super) last_lease: Option<LeaseId>,
    pub(super) last_granted: Time,
    pub(super) last_received: Time,
    pub(super) last_sent: Time,
    /// True if the claimant was notified that there is no work.
    pub(super) is_notified: bool,
    pub(super) holds: Holds,
    pub(super) link: NetworkLink,
}

impl Claimant {
    /// Returns the claimant of a stream, or this machine.
    pub(super) fn new(
        now: Time,
        worker: Option<(StreamId, PeerId)>,
        capabilities: Capabilities,
        window: Window,
    ) -> Self {
        Self {
            id: worker.map_or(ClaimantId::Own, |(stream, _)| ClaimantId::Stream(stream)),
            peer: worker.map(|(_, peer)| peer),
            name: String::new(),
            cohort: None,
            capabilities,
            assessment: Assessment::default(),
            window,
            reserve: 0,
            relieves_from: now,
            opened: now,
            wave_end: now,
            leases: BTreeSet::new(),
            cores: 0,
            last_lease: None,
            last_granted: now,
            last_received: now,
            last_sent: now,
            is_notified: false,
            holds: Holds::default(),
            link: NetworkLink::default(),
        }
    }

    /// Returns true unless it is a volunteer. It may then report a lack of progress, and continue jobs without a stream.
    pub(super) fn is_trusted(&self) -> bool {
        self.cohort.is_none()
    }

    pub(super) fn is_own(&self) -> bool {
        self.id == ClaimantId::Own
    }

    /// Returns the number of cores that a thunk takes on the claimant. A thunk that wants more than
    /// there are gets all of them. A worker enforces its own slots; on this machine, the requester
    /// does.
    pub(super) fn cores_of(&self, wanted: u16) -> u32 {
        let there = if self.is_own() { self.window.slots } else { self.capabilities.cores };
        u32::from(wanted).min(there).max(1)
    }

    /// Returns the slots that it lends, busy or not. A worker that is busy for others lends one through its queue.
    pub(super) fn slots(&self) -> u32 {
        self.window.slots.max(self.window.prefetch.min(1))
    }

    /// Returns the number of cores that further leases may have, until all have `total`.
    fn room_below(&self, total: u32) -> u32 {
        let is_tested = self.last_lease.is_some_and(|lease| self.leases.contains(&lease));
        let most = match self.assessment.health {
            _ if self.leases.len() >= limits::CLAIM_LEASES => 0,
            Health::Good => u32::MAX,
            Health::Recovering | Health::Suspect => (!is_tested).into(),
            Health::Quarantined(_) => 0,
        };
        total.min(self.assessment.allowance.unwrap_or(total)).saturating_sub(self.cores).min(most)
    }

    /// Returns the number of cores for leases that start at once.
    pub(super) fn idle(&self) -> u32 {
        self.room_below(self.window.slots)
    }

    /// Like [`Self::idle`], with those that wait in its queue.
    pub(super) fn room(&self) -> u32 {
        self.room_below(self.window.cores())
    }

    /// Like [`Self::room`], with those that starve beside its owner's processes.
    pub(super) fn room_with_reserve(&self) -> u32 {
        self.room_below(self.window.cores().saturating_add(self.reserve))
    }

    /// Returns the percentage by which its next run counts as slower than its speed says. The load of a full machine is
    /// unknown at the time when that run starts.
    pub(super) fn handicap(&self) -> i32 {
        let busy = if self.cores < self.window.slots { u64::from(self.cores) } else { 0 };
        let load = LOAD_PERCENT as u64 * busy / u64::from(self.window.slots.max(1));
        load as i32 + if self.link.is_relayed { RELAY_PERCENT } else { 0 }
    }

    /// Returns the speed with which its next run is planned. Without `knows_speeds`, all machines are alike.
    pub(super) fn pace(&self, knows_speeds: bool) -> Speed {
        let speed = if knows_speeds { self.assessment.speed } else { Speed::default() };
        speed.raised(if self.is_own() { HOME_PERCENT } else { 0 }).raised(-self.handicap())
    }

    /// Returns the time when the requester must act if nothing happens: send a message, or drop the
    /// claimant.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.peer?;
        Some((self.last_received + limits::CLAIM_TIMEOUT).min(self.last_sent + limits::HEARTBEAT))
    }
}

/// Values that a claimant probably has: those that it reported, produced, or needs for a lease.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// False for those that may still be on their way.
    values: BTreeMap<ValueName, bool>,
    order: VecDeque<ValueName>,
}

impl Holds {
    pub(super) fn contains(&self, name: &ValueName) -> bool {
        self.values.contains_key(name)
    }

    pub(super) fn has_received(&self, name: &ValueName) -> bool {
        self.values.get(name) == Some(&true)
    }

    pub(super) fn insert(&mut self, name: ValueName, is_received: bool) {
        if let Some(known) = self.values.get_mut(&name) {
            return *known |= is_received;
        }
        self.values.insert(name, is_received);
        self.order.push_back(name);
        if self.order.len() > limits::CLAIMANT_HOLDS
            && let Some(oldest) = self.order.pop_front()
        {
            self.values.remove(&oldest);
        }
    }
}
