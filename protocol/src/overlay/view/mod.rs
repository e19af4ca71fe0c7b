//! The view: the members to which a node stays connected without work.
//!
//! Goals: idle connections are bounded, however large the mesh is; the overlay is a random graph,
//! which stays connected when members fail, and joins again after a partition; no connection closes
//! under a stream. Non-goal: knowing whether members outside the view are running.
//!
//! A mesh that fits into the view is fully connected. In a larger one, a node dials random members
//! until half of its view is filled, and *releases* random idle connections beyond all of it. The
//! gap between the two marks lets nodes agree without negotiating their neighbours. Each minute, a
//! node dials one more member (the *shuffle* of HyParView: Leitão, Pereira and Rodrigues, DSN 2007).
//! Otherwise the halves of a partition, whose views have filled meanwhile, would never meet again.
//!
//! ```text
//!            opened              surplus            agreed            closed
//!   (none) ─────────▶ Open ───────────────▶ Asking ────────▶ Closing ────────▶ resting
//!                     │  ▲      refused       │                 ▲
//!                     │  └────────────────────┘                 │
//!                     └─────────────────── agree ───────────────┘
//! ```
//!
//! Neither end opens a stream after it has asked or agreed. A resting member still counts as
//! present, until an attempt to reach it fails.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::time::Time;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Link {
    /// In use, or too new to release, until then.
    Open(Time),
    /// This node has asked the other end to release it.
    Asking,
    /// Both ends have agreed, and this node closes it then, if the other one has not.
    Closing(Time),
}

/// State machine for the connections of one node.
#[derive(Debug)]
pub struct View {
    size: usize,
    links: BTreeMap<PeerId, Link>,
    /// Members whose connection was released.
    resting: BTreeSet<PeerId>,
    /// Members that were present, and vanished without a release.
    lost: BTreeSet<PeerId>,
    /// Time of the last failure to reach each member that has given no sign of life since.
    failed: BTreeMap<PeerId, Time>,
    shuffle_at: Time,
    shuffles: u64,
    retry_at: Time,
    trim_at: Time,
    random: Random,
}

impl View {
    /// Returns an empty view of this many idle connections.
    pub fn new(size: usize, now: Time, seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            size,
            links: BTreeMap::new(),
            resting: BTreeSet::new(),
            lost: BTreeSet::new(),
            failed: BTreeMap::new(),
            shuffle_at: now + limits::VIEW_SHUFFLE / 2 + random.span_below(limits::VIEW_SHUFFLE),
            shuffles: 0,
            retry_at: now,
            trim_at: now,
            random,
        }
    }

    /// Returns true if a node can stay connected to this many others.
    pub fn fits(&self, others: usize) -> bool {
        others <= self.size
    }

    /// Returns true if the member is connected or resting.
    pub fn is_present(&self, peer: PeerId) -> bool {
        self.links.contains_key(&peer) || self.resting.contains(&peer)
    }

    /// Returns the members whose connections were released.
    pub fn resting(&self) -> impl Iterator<Item = PeerId> {
        self.resting.iter().copied()
    }

    /// Returns true if the last attempt to reach the member has failed, not long ago.
    pub fn is_down(&self, peer: PeerId, now: Time) -> bool {
        self.failed.get(&peer).is_some_and(|at| now < *at + limits::VIEW_DOWN)
    }

    /// Returns true if new streams to the member must wait for the end of a release.
    pub fn holds_streams(&self, peer: PeerId) -> bool {
        matches!(self.links.get(&peer), Some(Link::Asking | Link::Closing(_)))
    }

    /// Returns true if this node has no connection.
    pub fn is_alone(&self) -> bool {
        self.links.is_empty()
    }

    /// Records the first connection to a member. Returns true if it was not present.
    pub fn opened(&mut self, peer: PeerId, now: Time) -> bool {
        if self.is_alone() {
            // The failures may have been those of this node's own line.
            self.failed.clear();
        }
        let was_present = self.is_present(peer);
        self.forget(peer);
        self.links.insert(peer, Link::Open(now + limits::VIEW_IDLE));
        !was_present
    }

    /// Records that a connection is needed now.
    pub fn used(&mut self, peer: PeerId, now: Time) {
        if let Some(Link::Open(until)) = self.links.get_mut(&peer) {
            *until = (*until).max(now + limits::VIEW_IDLE);
        }
    }

    /// Records the end of the last connection to a member. Returns true if it was released.
    pub fn closed(&mut self, peer: PeerId) -> bool {
        match self.links.remove(&peer) {
            // The end that has agreed may close before its answer is read.
            Some(Link::Asking | Link::Closing(_)) => self.resting.insert(peer),
            Some(Link::Open(_)) => {
                self.lost.insert(peer);
                false
            }
            None => false,
        }
    }

    /// Records a failed attempt to reach a member. Returns true if it was resting.
    pub fn failed(&mut self, peer: PeerId, now: Time) -> bool {
        if self.links.contains_key(&peer) {
            return false;
        }
        self.failed.insert(peer, now);
        self.resting.remove(&peer) && self.lost.insert(peer)
    }

    /// Records a sign of life from a member. Returns true if it was lost, and should be dialled to
    /// become present again.
    pub fn heard_of(&mut self, peer: PeerId) -> bool {
        self.failed.remove(&peer);
        self.lost.contains(&peer)
    }

    /// Forgets a former member, except for its connection. Returns true if it was resting.
    pub fn forget(&mut self, peer: PeerId) -> bool {
        self.failed.remove(&peer);
        self.lost.remove(&peer);
        self.resting.remove(&peer)
    }

    /// Decides on a member's request to release its connection.
    pub fn agree(&mut self, peer: PeerId, is_needed: bool, now: Time) -> bool {
        let open = self.links.values().filter(|link| matches!(link, Link::Open(_))).count();
        let Some(link) = self.links.get_mut(&peer) else { return false };
        let agrees = match link {
            Link::Open(_) => !is_needed && open > limits::VIEW_VITAL,
            Link::Asking | Link::Closing(_) => true,
        };
        if agrees {
            *link = Link::Closing(now + limits::LINK_PATIENCE);
        }
        agrees
    }

    /// Records the answer to this node's request. Returns true if the connection is to be closed.
    pub fn answered(&mut self, peer: PeerId, has_agreed: bool, now: Time) -> bool {
        let Some(link) = self.links.get_mut(&peer) else { return false };
        if *link == Link::Asking {
            *link = match has_agreed {
                true => Link::Closing(now + limits::LINK_PATIENCE),
                false => Link::Open(now + limits::VIEW_REFUSED),
            };
        }
        has_agreed && matches!(link, Link::Closing(_))
    }

    /// Returns the members that agreed to a release, and whose connections should have closed.
    pub fn overdue(&self, now: Time) -> Vec<PeerId> {
        let is_overdue = |link: &Link| matches!(link, Link::Closing(at) if *at <= now);
        self.links.iter().filter(|(_, link)| is_overdue(link)).map(|(peer, _)| *peer).collect()
    }

    /// Returns the time when [`Self::surplus`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        (self.links.len() > self.capacity()).then_some(self.trim_at)
    }

    /// Returns the members to ask for a release. Each request must be [answered](Self::answered).
    pub fn surplus(&mut self, now: Time) -> Vec<PeerId> {
        self.trim_at = now + limits::VIEW_TRIM;
        let is_idle = |link: &Link| matches!(link, Link::Open(until) if *until <= now);
        let idle: Vec<PeerId> =
            self.links.iter().filter(|(_, link)| is_idle(link)).map(|(peer, _)| *peer).collect();
        let count = idle.len().saturating_sub(self.capacity());
        let surplus = self.draw(idle, count);
        self.links.extend(surplus.iter().map(|peer| (*peer, Link::Asking)));
        surplus
    }

    /// Returns the members to dial, of these others, beside the attempts that are under way.
    pub fn wanted(&mut self, others: &[PeerId], dialling: usize, now: Time) -> Vec<PeerId> {
        debug_assert!(self.resting.iter().chain(&self.lost).all(|it| !self.links.contains_key(it)));
        debug_assert!(self.resting.is_disjoint(&self.lost));
        let is_short = self.links.len() < self.floor();
        let mut wanted = if self.fits(others.len()) {
            // A member with a smaller view would release its connection again.
            let is_wanted = |it: &PeerId| !self.links.contains_key(it) && self.may_wake(*it);
            others.iter().copied().filter(is_wanted).collect()
        } else if is_short {
            self.fill(others, dialling, now)
        } else {
            Vec::new()
        };
        if self.shuffle_at <= now {
            self.shuffle_at = now + limits::VIEW_SHUFFLE;
            wanted.extend(self.shuffle(others).filter(|peer| !wanted.contains(peer)));
        }
        wanted
    }

    fn may_wake(&self, peer: PeerId) -> bool {
        !self.resting.contains(&peer) || self.links.len() <= limits::VIEW_VITAL
    }

    /// Returns random members that bring the connections up to their floor. Those that have failed
    /// come last, and at a bounded rate.
    fn fill(&mut self, others: &[PeerId], dialling: usize, now: Time) -> Vec<PeerId> {
        let missing = self.floor().saturating_sub(self.links.len() + dialling);
        if missing == 0 {
            return Vec::new();
        }
        let apart = others.iter().copied().filter(|peer| !self.links.contains_key(peer));
        let (mut down, fresh): (Vec<_>, Vec<_>) = apart.partition(|peer| self.is_down(*peer, now));
        let mut wanted = self.draw(fresh, missing);
        if wanted.len() < missing && self.retry_at <= now {
            self.retry_at = now + limits::VIEW_RETRY;
            down.sort_by_key(|peer| self.failed.get(peer).copied());
            wanted.extend(down.into_iter().take(missing - wanted.len()));
        }
        wanted
    }

    /// Returns one member outside the view. Every other one is a lost member, if there is any.
    fn shuffle(&mut self, others: &[PeerId]) -> Option<PeerId> {
        self.shuffles += 1;
        if self.shuffles.is_multiple_of(2) && !self.lost.is_empty() {
            let at = self.random.below(self.lost.len() as u64);
            return self.lost.iter().nth(at as usize).copied();
        }
        let start = self.random.below(others.len() as u64) as usize;
        let (before, from) = others.split_at(start);
        from.iter().chain(before).copied().find(|peer| !self.links.contains_key(peer))
    }

    /// Returns up to `count` random ones of these members.
    fn draw(&mut self, mut peers: Vec<PeerId>, count: usize) -> Vec<PeerId> {
        let count = count.min(peers.len());
        let next = |_| peers.swap_remove(self.random.below(peers.len() as u64) as usize);
        (0..count).map(next).collect()
    }

    /// Returns the number of connections below which this node dials.
    fn floor(&self) -> usize {
        (self.size / 2).max(self.size.min(limits::VIEW_VITAL + 1))
    }

    /// Returns the number of idle connections above which this node releases some.
    fn capacity(&self) -> usize {
        self.size.max(limits::VIEW_MIN)
    }
}
