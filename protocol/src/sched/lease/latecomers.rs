//! Members that have not claimed yet, and are worth a wait.
//!
//! A member claims only after an offer, and the first slots would take the most urgent tasks before. Tasks therefore
//! wait for a preferred member, and for a faster one, but not for long and only once.

use std::collections::BTreeSet;

use super::claimants::Claimants;
use super::tuning::LATECOMER_WAIT;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::history::History;
use crate::time::{Span, Time};

#[derive(Debug, Default)]
pub(super) struct Latecomers {
    /// Members that get leases before all others, and before this machine.
    preferred: BTreeSet<PeerId>,
    /// Time at which ready tasks began to wait for one of them, unless one has claimed since.
    preferred_since: Option<Time>,
    /// The fastest member among those that answer offers.
    pub(super) fastest: Option<PeerId>,
    /// Time for which tasks have waited for it since its last claim, and the beginning of a further wait.
    waited: (Span, Option<Time>),
    /// Time until which workers answer the last offer.
    pub(super) wave_end: Time,
}

impl Latecomers {
    pub(super) fn prefer(&mut self, peers: BTreeSet<PeerId>) {
        if self.preferred != peers {
            (self.preferred, self.preferred_since) = (peers, None);
        }
    }

    pub(super) fn is_preferred(&self, machine: Option<PeerId>) -> bool {
        machine.is_some_and(|peer| self.preferred.contains(&peer))
    }

    /// Begins or ends the wait for a preferred member, while tasks are ready.
    pub(super) fn expect_preferred(&mut self, now: Time, claimants: &Claimants) {
        let has_claimed = |peer: &PeerId| claimants.of(Some(*peer)).is_some();
        let is_absent = !self.preferred.is_empty() && !self.preferred.iter().any(has_claimed);
        self.preferred_since = is_absent.then(|| self.preferred_since.unwrap_or(now));
    }

    /// Returns the end of that wait, if it lasts.
    pub(super) fn preferred_until(&self, now: Time) -> Option<Time> {
        Some(self.preferred_since? + limits::PREFERRED_WAIT).filter(|until| now < *until)
    }

    /// Records a claim of a trusted member, or of a volunteer without `peer`. Returns the end of its wave.
    pub(super) fn on_claim(&mut self, now: Time, peer: Option<PeerId>, history: &History) -> Time {
        let speed = |peer| history.speed(peer).order();
        if peer.is_some() && (self.fastest.is_none() || speed(peer) >= speed(self.fastest)) {
            (self.fastest, self.waited) = (peer, (Span::ZERO, None));
        }
        if self.wave_end <= now {
            self.wave_end = now + limits::CLAIM_SPREAD;
        }
        self.wave_end
    }

    /// Returns the time for which tasks have waited for the fastest member, if they may wait longer.
    pub(super) fn waited(&self, now: Time, claimants: &Claimants) -> Option<Span> {
        self.fastest.filter(|_| claimants.of(self.fastest).is_none())?;
        Some(self.waited_until(now)).filter(|it| *it < LATECOMER_WAIT)
    }

    fn waited_until(&self, now: Time) -> Span {
        let (before, since) = self.waited;
        before + (now - since.unwrap_or(now))
    }

    /// Records whether tasks wait for the fastest member from now on. One that does not come is forgotten.
    pub(super) fn set_waiting(&mut self, now: Time, is_waiting: bool) {
        self.waited = (self.waited_until(now), is_waiting.then_some(now));
        if self.waited.0 >= LATECOMER_WAIT {
            (self.fastest, self.waited) = (None, (Span::ZERO, None));
        }
    }
}
