//! Reconnection: decides which peer to dial at which time, with backoff and a limit on simultaneous
//! attempts. Pure: time and seed are parameters.

use std::collections::BTreeMap;

use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::time::{Span, Time};

/// Range of the waiting time between attempts.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// Waiting time after the first failure.
    pub min: Span,
    /// Maximum waiting time.
    pub max: Span,
}

#[derive(Clone, Copy, Debug)]
struct Attempts {
    failures: u32,
    next: Time,
    is_under_way: bool,
    /// True if a stream waits for this attempt.
    is_needed: bool,
}

/// Peers to which this node should be connected and is not.
pub struct Reconnect {
    backoff: Backoff,
    peers: BTreeMap<PeerId, Attempts>,
    random: Random,
}

impl Reconnect {
    /// Returns a schedule without peers.
    pub fn new(backoff: Backoff, seed: u64) -> Self {
        Self { backoff, peers: BTreeMap::new(), random: Random::new(seed) }
    }

    /// Schedules a peer: immediately if it is new here, otherwise after its backoff.
    pub fn schedule(&mut self, peer: PeerId, now: Time) {
        if self.peers.len() < limits::MEMBERS_KEPT {
            let new = Attempts { failures: 0, next: now, is_under_way: false, is_needed: false };
            self.peers.entry(peer).or_insert(new);
        }
    }

    /// Schedules a peer regardless of its backoff, because it has a new address.
    pub fn schedule_now(&mut self, peer: PeerId, now: Time) {
        self.schedule(peer, now);
        if let Some(attempts) = self.peers.get_mut(&peer) {
            attempts.next = attempts.next.min(now);
        }
    }

    /// Schedules a peer for which a stream waits. It need not wait for other attempts, which may all
    /// be to absent members.
    pub fn schedule_needed(&mut self, peer: PeerId, now: Time) {
        self.schedule_now(peer, now);
        self.peers.entry(peer).and_modify(|attempts| attempts.is_needed = true);
    }

    /// Returns the number of peers that are scheduled or being dialled.
    pub fn pending(&self) -> usize {
        self.peers.len()
    }

    /// Removes a peer that is connected, or should not be.
    pub fn forget(&mut self, peer: PeerId) {
        self.peers.remove(&peer);
    }

    /// Schedules the next attempt after a failure. The waiting time doubles each time, and varies
    /// randomly so that a mesh that lost its network does not reconnect all at once.
    pub fn failed(&mut self, peer: PeerId, now: Time) {
        let Backoff { min, max } = self.backoff;
        let Some(attempts) = self.peers.get_mut(&peer) else { return };
        let doubled = min.saturating_mul(1 << attempts.failures.min(20));
        let wait = doubled.min(max);
        let spread = self.random.span_below(wait / 2 + Span::from_us(1));
        attempts.next = now + (wait - wait / 4 + spread);
        attempts.failures = attempts.failures.saturating_add(1);
        (attempts.is_under_way, attempts.is_needed) = (false, false);
    }

    /// Returns the peers to dial now. Each is being dialled until [`Reconnect::failed`] or
    /// [`Reconnect::forget`].
    pub fn due(&mut self, now: Time) -> Vec<PeerId> {
        let mut room = self.room();
        let mut due = Vec::new();
        for (peer, attempts) in &mut self.peers {
            let room = &mut room[usize::from(attempts.is_needed)];
            if !attempts.is_under_way && attempts.next <= now && *room > 0 {
                (attempts.is_under_way, *room) = (true, *room - 1);
                due.push(*peer);
            }
        }
        due
    }

    /// Returns the numbers of further attempts that may begin: ordinary ones, and needed ones.
    fn room(&self) -> [usize; 2] {
        let mut room = [limits::DIALS, limits::DIALS_NEEDED];
        for attempts in self.peers.values().filter(|attempts| attempts.is_under_way) {
            let room = &mut room[usize::from(attempts.is_needed)];
            *room = room.saturating_sub(1);
        }
        room
    }

    /// Returns the time when the next peer is due; `None` if no peer waits, or if one of the
    /// current attempts must end first.
    pub fn next_deadline(&self) -> Option<Time> {
        let room = self.room();
        let may_begin = |it: &&Attempts| !it.is_under_way && room[usize::from(it.is_needed)] > 0;
        self.peers.values().filter(may_begin).map(|attempts| attempts.next).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId([1; 32]);

    fn reconnect() -> Reconnect {
        Reconnect::new(Backoff { min: Span::from_ms(1), max: Span::from_ms(60) }, 1)
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum_and_news_end_it() {
        let mut reconnect = reconnect();
        let mut now = Time::ZERO;
        reconnect.schedule(PEER, now);
        let mut waits = Vec::new();
        for _ in 0..12 {
            assert_eq!(reconnect.due(now), [PEER]);
            assert_eq!(reconnect.due(now), [], "one attempt at a time");
            reconnect.failed(PEER, now);
            let next = reconnect.next_deadline().unwrap();
            waits.push(next - now);
            now = next;
        }
        for (count, wait) in waits.iter().enumerate() {
            let middle = (1_000 << count.min(20)).min(60_000);
            assert!((middle * 3 / 4..=middle * 5 / 4).contains(&wait.us()), "{count}: {wait}");
        }
        reconnect.due(now);
        reconnect.failed(PEER, now);
        assert_eq!(reconnect.due(now), []);
        reconnect.schedule_now(PEER, now);
        assert_eq!(reconnect.due(now), [PEER]);
        reconnect.forget(PEER);
        assert_eq!(reconnect.next_deadline(), None);
    }

    #[test]
    fn the_number_of_simultaneous_attempts_is_limited() {
        let mut reconnect = reconnect();
        for number in 0..100 {
            reconnect.schedule(PeerId([number; 32]), Time::ZERO);
        }
        let first = reconnect.due(Time::ZERO);
        assert_eq!(first.len(), limits::DIALS);
        assert_eq!(reconnect.next_deadline(), None);
        reconnect.forget(first[0]);
        assert_eq!(reconnect.next_deadline(), Some(Time::ZERO));
        assert_eq!(reconnect.due(Time::ZERO).len(), 1);
        reconnect.schedule_needed(PeerId([99; 32]), Time::ZERO);
        assert_eq!(reconnect.next_deadline(), Some(Time::ZERO));
        assert_eq!(reconnect.due(Time::ZERO), [PeerId([99; 32])]);
    }
}
