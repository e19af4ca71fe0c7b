//! Messages of the keepers of a job about themselves. [`crate::sched::failover`] has the rules.

use serde::{Deserialize, Serialize};

use crate::name::ValueName;
use crate::peer::PeerId;
use crate::time::Span;

/// The keepers of a job, with the number of changes since its submission.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Lineup {
    /// Number of changes.
    pub generation: u64,
    /// Keepers in the order of their seats.
    pub keepers: Vec<PeerId>,
}

impl Lineup {
    /// Returns the lineup that replaces this one.
    pub fn followed_by(&self, keepers: Vec<PeerId>) -> Self {
        Self { generation: self.generation.saturating_add(1), keepers }
    }
}

/// Evidence that a machine stays on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Steadiness {
    /// True if it has a battery, or has been suspended since it booted.
    pub sleeps: bool,
    /// Time for which its node has run.
    pub uptime: Span,
}

impl Steadiness {
    /// Returns a key that is greater for a better keeper. Similar machines have equal keys, so that they share the jobs.
    pub fn rank(self) -> (bool, Option<u32>) {
        const HOUR_S: u64 = 60 * 60;
        (!self.sleeps, (self.uptime.s() / HOUR_S).min(7 * 24).checked_ilog(4))
    }
}

/// The part of a member's state that survives a restart. Each change makes it greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Vote {
    /// Latest known term.
    pub term: u64,
    /// Result that was accepted last, with the term in which it was proposed.
    pub accepted: Option<(u64, ValueName)>,
    /// Final result.
    pub committed: Option<ValueName>,
}

impl Vote {
    /// Returns the result whose files the member has promised to keep.
    pub fn result(&self) -> Option<ValueName> {
        self.committed.or(self.accepted.map(|(_, result)| result))
    }
}

/// Position of a member in its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// It has the lease.
    Leader,
    /// It has recently heard from the leader, or still expects to.
    Follower,
    /// It asks for a new term.
    Candidate,
}

/// State of a member, as it tells the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// Its saved vote.
    pub vote: Vote,
    /// Its role.
    pub role: Role,
}
