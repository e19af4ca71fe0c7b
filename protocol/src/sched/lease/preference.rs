//! Preferred members, which get leases before all others and before this machine.
//!
//! A member claims thunks only after an offer, and this machine would run them before. Ready thunks
//! therefore wait for the first claim of a preferred member, but not for long, and only once.

use std::collections::BTreeSet;

use super::claimants::Claimants;
use crate::limits;
use crate::peer::PeerId;
use crate::time::Time;

/// Preferred members of a requester.
#[derive(Debug, Default)]
pub(super) struct Preference {
    peers: BTreeSet<PeerId>,
    /// Time at which ready thunks began to wait for a claim, unless a preferred member has claimed
    /// since.
    waiting_since: Option<Time>,
}

impl Preference {
    /// Replaces the preferred members.
    pub(super) fn set(&mut self, peers: BTreeSet<PeerId>) {
        if self.peers != peers {
            *self = Self { peers, waiting_since: None };
        }
    }

    /// Returns true if no member is preferred.
    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Returns true if this claimant is preferred; `None` is this machine.
    pub(super) fn includes(&self, peer: Option<PeerId>) -> bool {
        peer.is_some_and(|peer| self.peers.contains(&peer))
    }

    /// Returns true if ready thunks must wait for the claim of a preferred member. Must be called
    /// only while thunks are ready.
    pub(super) fn must_wait(&mut self, now: Time, claimants: &Claimants) -> bool {
        if self.peers.is_empty() {
            return false;
        }
        if self.peers.iter().any(|peer| claimants.of_peer(*peer).is_some()) {
            self.waiting_since = None;
            return false;
        }
        now < *self.waiting_since.get_or_insert(now) + limits::PREFERRED_WAIT
    }

    /// Returns the time at which ready thunks stop waiting.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.waiting_since.map(|since| since + limits::PREFERRED_WAIT)
    }
}
