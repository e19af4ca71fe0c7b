//! Reliability: a requester's record of its peers. Peers that fail fast, or cannot be reached, must
//! not attract work.
//!
//! ```text
//!            failure                      backoff over                 success
//!  Trusted ----------> Backing off -----------------------> Probed -------------> Trusted
//!                      ^ twice as long      one thunk at a     |
//!                      '------ failure ------ time ------------'
//! ```

use std::collections::BTreeMap;

use crate::limits;
use crate::peer::PeerId;
use crate::sched::changes::Changes;
use crate::time::{Span, Time};

/// Record of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerReliability {
    /// Number of thunks that the peer reduced.
    pub succeeded: u64,
    /// Number of machine failures and lost leases.
    pub failed: u64,
    /// Total time from start to receipt of successful runs.
    pub busy: Span,
    /// Speed relative to other peers on the same kinds of thunks, in thousandths.
    pub speed_permille: u64,
    failures_in_a_row: u32,
    /// Number of times that the peer claimed work and handed it back, since its last success.
    hand_backs: u32,
    /// Number of runs that a copy begun later has overtaken, since its last success.
    overtaken: u32,
    /// Number of steps that failed there and passed elsewhere, less those for which successes have made up.
    faults: u32,
    /// True from such a step until the next success.
    is_faulty: bool,
    backoff_until: Time,
    updated: Time,
}

/// State of a worker that has failed steps which other machines have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fault {
    /// Number of those steps.
    pub steps: u32,
    /// Time until the worker gets a step again.
    pub quarantine: Span,
}

impl PeerReliability {
    /// Returns the fault of the peer, unless it has succeeded since.
    pub fn fault(&self, now: Time) -> Option<Fault> {
        self.is_faulty.then(|| Fault { steps: self.faults, quarantine: self.backoff_until - now })
    }

    fn new(now: Time) -> Self {
        Self {
            succeeded: 0,
            failed: 0,
            busy: Span::ZERO,
            speed_permille: 1000,
            failures_in_a_row: 0,
            hand_backs: 0,
            overtaken: 0,
            faults: 0,
            is_faulty: false,
            backoff_until: Time::ZERO,
            updated: now,
        }
    }
}

/// Amount of work that a peer may get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trust {
    /// As many thunks as it claims.
    Full,
    /// One thunk at a time, as a probe.
    Probe,
    /// No thunks until this time.
    Nothing(Time),
}

/// Records of all peers, up to [`limits::SCORES_KEPT`]. The record without a peer id is that of
/// this machine.
#[derive(Debug, Default)]
pub struct ReliabilityTable {
    all: BTreeMap<Option<PeerId>, PeerReliability>,
    changes: Changes<Option<PeerId>>,
}

impl ReliabilityTable {
    /// Returns the record of a peer, if it has one.
    pub fn get(&self, peer: Option<PeerId>) -> Option<&PeerReliability> {
        self.all.get(&peer)
    }

    /// Returns all records.
    pub fn iter(&self) -> impl Iterator<Item = (&Option<PeerId>, &PeerReliability)> {
        self.all.iter()
    }

    /// Returns the amount of work that a peer may get.
    pub fn trust(&self, now: Time, peer: Option<PeerId>) -> Trust {
        match self.all.get(&peer) {
            Some(reliability) if reliability.failures_in_a_row == 0 => Trust::Full,
            Some(reliability) if reliability.backoff_until > now => {
                Trust::Nothing(reliability.backoff_until)
            }
            Some(_) => Trust::Probe,
            None => Trust::Full,
        }
    }

    /// Records that a peer reduced a thunk in `took`. `usual` is the mean for such thunks, or zero
    /// if unknown.
    pub fn record_success(&mut self, now: Time, peer: Option<PeerId>, took: Span, usual: Span) {
        let reliability = self.entry(now, peer);
        reliability.succeeded += 1;
        reliability.busy += took;
        (reliability.hand_backs, reliability.overtaken) = (0, 0);
        // A run that was leased before a fault does not end the quarantine.
        if !reliability.is_faulty || reliability.backoff_until <= now {
            (reliability.failures_in_a_row, reliability.is_faulty) = (0, false);
            let makes_up = reliability.succeeded.is_multiple_of(limits::RUNS_PER_FAULT);
            reliability.faults = reliability.faults.saturating_sub(makes_up.into());
        }
        if usual > Span::ZERO {
            let speed = usual.permille_of(took).clamp(10, 100_000);
            reliability.speed_permille = (reliability.speed_permille * 7 + speed) / 8;
        }
    }

    /// Records a failure of the peer's machine, or that the peer vanished with leases.
    pub fn record_failure(&mut self, now: Time, peer: Option<PeerId>) {
        let reliability = self.entry(now, peer);
        reliability.failed += 1;
        let doubled =
            limits::BACKOFF_MIN.saturating_mul(1 << reliability.failures_in_a_row.min(20));
        reliability.failures_in_a_row += 1;
        reliability.backoff_until =
            reliability.backoff_until.max(now + doubled.min(limits::BACKOFF_MAX));
    }

    /// Records that a step has failed on the peer and passed on another machine. Its quarantine begins.
    pub fn record_fault(&mut self, now: Time, peer: PeerId) {
        let reliability = self.entry(now, Some(peer));
        let is_quarantined = reliability.is_faulty && reliability.backoff_until > now;
        reliability.failed += 1;
        reliability.failures_in_a_row = reliability.failures_in_a_row.max(1);
        // The steps that fail together show one fault.
        if !is_quarantined {
            let quarantine = limits::QUARANTINE_MIN.saturating_mul(1 << reliability.faults.min(20));
            reliability.backoff_until =
                reliability.backoff_until.max(now + quarantine.min(limits::QUARANTINE_MAX));
        }
        (reliability.faults, reliability.is_faulty) = (reliability.faults.saturating_add(1), true);
    }

    /// Sets the speed of a peer, in thousandths.
    pub(crate) fn set_speed(&mut self, now: Time, peer: Option<PeerId>, speed_permille: u64) {
        self.entry(now, peer).speed_permille = speed_permille;
    }

    /// Records that a peer claimed work and handed it back. Its owner may have returned, but a peer
    /// that does so repeatedly would keep the work from others.
    pub fn record_hand_back(&mut self, now: Time, peer: Option<PeerId>) {
        let reliability = self.entry(now, peer);
        reliability.hand_backs = reliability.hand_backs.saturating_add(1);
        if reliability.hand_backs >= limits::HAND_BACKS {
            self.record_failure(now, peer);
        }
    }

    /// Records that a copy begun later has reduced a thunk that the peer was late with. This
    /// happens to slow machines, and shows a machine that never answers.
    pub fn record_overtaken(&mut self, now: Time, peer: Option<PeerId>) {
        let reliability = self.entry(now, peer);
        reliability.overtaken = reliability.overtaken.saturating_add(1);
        if reliability.overtaken >= limits::OVERTAKEN {
            self.record_failure(now, peer);
        }
    }

    /// Bans a peer from all further work.
    pub fn ban(&mut self, now: Time, peer: PeerId) {
        self.record_failure(now, Some(peer));
        self.entry(now, Some(peer)).backoff_until = Time::MAX;
    }

    /// Counts a peer among those that have changed.
    pub(crate) fn mark_changed(&mut self, peer: Option<PeerId>) {
        self.changes.insert(peer);
    }

    /// Returns the peers whose records have changed since the last call; `None` if any may have.
    pub(crate) fn take_changes(&mut self) -> Option<Vec<Option<PeerId>>> {
        self.changes.take()
    }

    fn entry(&mut self, now: Time, peer: Option<PeerId>) -> &mut PeerReliability {
        if self.all.len() >= limits::SCORES_KEPT && !self.all.contains_key(&peer) {
            let oldest =
                self.all.iter().min_by_key(|(peer, reliability)| (reliability.updated, **peer));
            if let Some(oldest) = oldest.map(|(peer, _)| *peer) {
                self.all.remove(&oldest);
                self.changes.insert(oldest);
            }
        }
        self.changes.insert(peer);
        let reliability = self.all.entry(peer).or_insert_with(|| PeerReliability::new(now));
        reliability.updated = now;
        reliability
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: Option<PeerId> = Some(PeerId([1; 32]));

    #[test]
    fn a_banned_peer_stays_banned() {
        let mut reliability = ReliabilityTable::default();
        reliability.ban(Time::ZERO, PeerId([1; 32]));
        reliability.record_failure(Time::ZERO, PEER);
        assert_eq!(reliability.trust(Time::from_us(u64::MAX - 1), PEER), Trust::Nothing(Time::MAX));
    }

    #[test]
    fn each_failure_doubles_the_backoff_and_success_ends_it() {
        let mut reliability = ReliabilityTable::default();
        let mut now = Time::ZERO;
        assert_eq!(reliability.trust(now, PEER), Trust::Full);
        for exponent in 0..10_u32 {
            reliability.record_failure(now, PEER);
            let backoff_until =
                now + limits::BACKOFF_MIN.saturating_mul(1 << exponent).min(limits::BACKOFF_MAX);
            assert_eq!(reliability.trust(now, PEER), Trust::Nothing(backoff_until));
            assert_eq!(reliability.trust(backoff_until, PEER), Trust::Probe);
            now = backoff_until;
        }
        reliability.record_success(now, PEER, Span::from_ms(1), Span::ZERO);
        assert_eq!(reliability.trust(now, PEER), Trust::Full);
        reliability.record_failure(now, PEER);
        assert_eq!(reliability.trust(now, PEER), Trust::Nothing(now + limits::BACKOFF_MIN));
    }

    #[test]
    fn repeated_hand_backs_count_as_failures() {
        let mut reliability = ReliabilityTable::default();
        for _ in 1..limits::HAND_BACKS {
            reliability.record_hand_back(Time::ZERO, PEER);
        }
        assert_eq!(reliability.trust(Time::ZERO, PEER), Trust::Full);
        reliability.record_hand_back(Time::ZERO, PEER);
        let first = Time::ZERO + limits::BACKOFF_MIN;
        assert_eq!(reliability.trust(Time::ZERO, PEER), Trust::Nothing(first));
        reliability.record_hand_back(first, PEER);
        assert_eq!(
            reliability.trust(first, PEER),
            Trust::Nothing(first + limits::BACKOFF_MIN.saturating_mul(2))
        );
        reliability.record_success(first, PEER, Span::from_us(1), Span::ZERO);
        reliability.record_hand_back(first, PEER);
        assert_eq!(
            reliability.trust(first + limits::BACKOFF_MIN.saturating_mul(3), PEER),
            Trust::Full
        );
    }

    #[test]
    fn speed_is_relative_to_the_usual_run_time() {
        let mut reliability = ReliabilityTable::default();
        for _ in 0..50 {
            reliability.record_success(Time::ZERO, PEER, Span::from_us(500), Span::from_us(1000));
        }
        let speed = reliability.get(PEER).unwrap().speed_permille;
        assert!((1950..=2000).contains(&speed), "{speed}");
    }

    #[test]
    fn the_least_recently_updated_record_is_evicted_first() {
        let mut reliability = ReliabilityTable::default();
        let peer = |i: u32| {
            let mut key = [0; 32];
            key[..4].copy_from_slice(&i.to_be_bytes());
            Some(PeerId(key))
        };
        for i in 0..=limits::SCORES_KEPT as u32 {
            reliability.record_failure(Time::from_us(u64::from(i)), peer(i));
        }
        assert_eq!(reliability.iter().count(), limits::SCORES_KEPT);
        assert!(reliability.get(peer(0)).is_none() && reliability.get(peer(1)).is_some());
    }
}
