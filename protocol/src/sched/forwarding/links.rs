//! An asker's measurements of its links to other members, and its experience with forwarders.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::peer::PeerId;
use crate::time::{Span, Time};
use crate::wire::forwarding::Role;

/// Factor by which a forwarder may take longer than the origin would. The forwarder may still be receiving
/// the bytes, over a link that many workers share.
const FORWARDING_SLACK: u64 = 16;

/// Time for which an asker waits for a forwarder at least, if the origin is near.
const NEAR_PATIENCE: Span = Span::from_s(5);

/// Assumed speed of a distant member until it is measured: a home link.
const FAR_BYTES_PER_S: u64 = 2_000_000;

/// End of a request to a forwarder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForwarderEnd {
    /// The forwarder answered, perhaps that it lacks the bytes.
    Answered,
    /// The forwarder took too long, or sent something else.
    Failed,
    /// There is no connection to the forwarder.
    Unreachable,
}

#[derive(Clone, Copy, Debug, Default)]
struct NetworkLink {
    /// Shortest time until an answer began.
    round_trip: Option<Span>,
    /// Speed of the last large answer.
    bytes_per_s: Option<u64>,
    /// Time until which the member is not used as a forwarder.
    avoided_until: Time,
}

impl NetworkLink {
    fn is_near(&self) -> bool {
        self.round_trip.is_some_and(|it| it < limits::NEAR_ROUND_TRIP)
    }
}

/// The links of one node to other members.
#[derive(Debug, Default)]
pub struct NetworkLinks {
    links: BTreeMap<PeerId, NetworkLink>,
    /// Number of unreachable forwarders in a row, and the time of the last one.
    unreachable: (u32, Time),
}

impl NetworkLinks {
    /// Records an answer of `bytes` that began after `first` and ended after `whole`.
    pub fn record_answer(&mut self, peer: PeerId, bytes: u64, first: Span, whole: Span) {
        let link = self.link_mut(peer);
        link.round_trip = Some(link.round_trip.map_or(first, |known| known.min(first)));
        if bytes >= limits::LINE_SAMPLE_BYTES {
            link.bytes_per_s = Some(bytes.saturating_mul(1_000_000) / whole.us().max(1));
        }
    }

    /// Records the end of a request to a forwarder.
    pub fn record_forwarder(&mut self, now: Time, forwarder: PeerId, end: ForwarderEnd) {
        match end {
            ForwarderEnd::Answered => return self.unreachable.0 = 0,
            ForwarderEnd::Failed => {}
            // Several requests to one forwarder fail together.
            ForwarderEnd::Unreachable if now < self.link(forwarder).avoided_until => {}
            ForwarderEnd::Unreachable => {
                self.unreachable = (self.unreachable.0.saturating_add(1), now)
            }
        }
        self.link_mut(forwarder).avoided_until = now + limits::FORWARDING_PAUSE;
    }

    /// Returns the role in which to ask an origin, or `None` for a plain transfer. `failed` has the
    /// forwarders that have failed in this fetch.
    pub fn role_of(&self, now: Time, origin: PeerId, failed: &BTreeSet<PeerId>) -> Option<Role> {
        let link = self.link(origin);
        let (unreachable, last) = self.unreachable;
        let is_isolated =
            unreachable >= limits::FORWARDING_ATTEMPTS && now < last + limits::FORWARDING_PAUSE;
        let is_fast = link.bytes_per_s.is_some_and(|it| it >= limits::FAST_BYTES_PER_S);
        let has_given_up = failed.len() >= limits::FORWARDING_ATTEMPTS as usize;
        if is_isolated || is_fast || has_given_up {
            return None;
        }
        let avoided = self.links.iter().filter(|(_, link)| now < link.avoided_until);
        let avoid = failed.iter().chain(avoided.map(|(peer, _)| peer)).copied();
        let is_far = link.round_trip.is_some() && !link.is_near();
        Some(Role::Origin {
            avoid: avoid.take(limits::FORWARDERS_AVOIDED).collect(),
            bytes_per_s: link.bytes_per_s.or(is_far.then_some(FAR_BYTES_PER_S)),
        })
    }

    /// Returns true if the asker should fetch a piece from the origin before it accepts a referral:
    /// a near origin may be faster than any forwarder.
    pub fn needs_sample(&self, origin: PeerId) -> bool {
        let link = self.link(origin);
        link.is_near() && link.bytes_per_s.is_none()
    }

    /// Returns the time that a forwarder may take for `bytes` that the origin could send too.
    pub fn patience(&self, origin: PeerId, bytes: u64) -> Span {
        let link = self.link(origin);
        let least = if link.is_near() { NEAR_PATIENCE } else { limits::TRANSFER_BRIEF };
        let speed = link.bytes_per_s.unwrap_or(FAR_BYTES_PER_S).max(1);
        let direct = Span::from_us(bytes.saturating_mul(1_000_000) / speed);
        direct.saturating_mul(FORWARDING_SLACK).clamp(least, limits::TRANSFER_ANSWER)
    }

    fn link(&self, peer: PeerId) -> NetworkLink {
        self.links.get(&peer).copied().unwrap_or_default()
    }

    fn link_mut(&mut self, peer: PeerId) -> &mut NetworkLink {
        if self.links.len() >= limits::SCORES_KEPT && !self.links.contains_key(&peer) {
            self.links.pop_first();
        }
        self.links.entry(peer).or_default()
    }
}
