//! Decisions of [forwarded transfers](crate::wire::forwarding): whom an origin refers an asker to
//! ([`Referrals`]), and whether an asker accepts referrals, and for how long ([`Lines`]).
//!
//! Goals: an origin sends each range once, plus once for each forwarder that fails; no member waits for
//! a member that waits for it; a slow or unreachable forwarder delays an asker once. Non-goal: knowing
//! what members have. A referral is a guess, and the asker returns if it is wrong.

mod lines;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use self::lines::{ForwarderEnd, Lines};
use crate::limits;
use crate::name::ValueName;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::forwarding::Referral;
use crate::wire::transfer::WantedRange;

/// An object, and the index of one of its parts.
type PartKey = (ValueName, u64);

/// Way in which an origin sends bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// In the answer to a request.
    Asked,
    /// Inside a lease, which the receiver does not expect.
    Inlined,
}

/// A member that has received a part, or is receiving it.
#[derive(Clone, Copy, Debug)]
struct Receiver {
    peer: PeerId,
    since: Time,
    /// `None` if the member was referred to another one.
    delivery: Option<Delivery>,
}

impl Receiver {
    /// Returns true if the member waits for nobody but the origin.
    fn can_forward(&self, now: Time) -> bool {
        self.delivery.is_some() || self.since + limits::FORWARDING_SETTLED <= now
    }
}

/// The receivers of the parts that an origin has sent last.
#[derive(Debug, Default)]
pub struct Referrals {
    receivers: BTreeMap<PartKey, Vec<Receiver>>,
    /// The keys of `receivers`, the oldest first.
    order: VecDeque<PartKey>,
    /// Number of requests so far, which rotates the choice of a forwarder.
    turn: usize,
}

impl Referrals {
    /// Returns for each range the member that `asker` should ask, or `None` if the origin sends it.
    /// Records `asker` as a receiver of all ranges. A lease does not carry a range again: `asker` is
    /// then referred to itself, and asks if it has lost the range.
    pub fn route(
        &mut self,
        now: Time,
        asker: PeerId,
        ranges: &[WantedRange],
        avoid: &BTreeSet<PeerId>,
        delivery: Delivery,
    ) -> Vec<Option<Referral>> {
        self.turn = self.turn.wrapping_add(1);
        let mut referrals: Vec<_> = ranges
            .iter()
            .map(|range| self.choose(now, asker, key(range), avoid, delivery))
            .collect();
        let referred = ranges.iter().zip(&referrals).filter(|(_, referral)| referral.is_some());
        if referred.map(|(range, _)| range.length).sum::<u64>() < limits::FORWARDING_BYTES_MIN {
            referrals.fill(None);
        }
        let is_new = |referral: &Option<Referral>| referral.is_none_or(|it| it.relay != asker);
        for (range, referral) in ranges.iter().zip(&referrals).filter(|(_, it)| is_new(it)) {
            let delivery = referral.is_none().then_some(delivery);
            self.record(key(range), Receiver { peer: asker, since: now, delivery });
        }
        debug_assert_eq!(self.order.len(), self.receivers.len());
        debug_assert!(self.order.len() <= limits::FORWARDING_RANGES);
        referrals
    }

    /// Stops referring askers to a member that has disconnected.
    pub fn forget(&mut self, peer: PeerId) {
        self.receivers.values_mut().for_each(|all| all.retain(|it| it.peer != peer));
    }

    fn choose(
        &self,
        now: Time,
        asker: PeerId,
        key: PartKey,
        avoid: &BTreeSet<PeerId>,
        delivery: Delivery,
    ) -> Option<Referral> {
        let receivers = self.receivers.get(&key)?;
        if delivery == Delivery::Inlined && receivers.iter().any(|it| it.peer == asker) {
            return Some(Referral { relay: asker, is_announced: false });
        }
        // Others may be waiting for this asker, so it must not wait for them.
        let is_awaited = |it: &Receiver| {
            it.peer == asker && it.delivery.is_some() && now < it.since + limits::FORWARDING_SETTLED
        };
        if receivers.iter().any(is_awaited) {
            return None;
        }
        let forwarders = receivers
            .iter()
            .filter(|it| it.peer != asker && it.can_forward(now) && !avoid.contains(&it.peer));
        let chosen = forwarders.clone().nth(self.turn.checked_rem(forwarders.count())?)?;
        let is_announced = chosen.delivery == Some(Delivery::Inlined)
            && now < chosen.since + limits::FORWARDING_ANNOUNCED;
        Some(Referral { relay: chosen.peer, is_announced })
    }

    fn record(&mut self, key: PartKey, receiver: Receiver) {
        let receivers = self.receivers.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            Vec::with_capacity(1)
        });
        receivers.retain(|it| it.peer != receiver.peer);
        if receivers.len() >= limits::FORWARDING_RECEIVERS {
            if receiver.delivery.is_none() {
                return;
            }
            let referred = receivers.iter().position(|it| it.delivery.is_none());
            receivers.remove(referred.unwrap_or(0));
        }
        receivers.push(receiver);
        if self.order.len() > limits::FORWARDING_RANGES
            && let Some(oldest) = self.order.pop_front()
        {
            self.receivers.remove(&oldest);
        }
    }
}

fn key(range: &WantedRange) -> PartKey {
    (range.name, range.start / limits::TRANSFER_PART_BYTES)
}
