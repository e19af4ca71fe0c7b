//! Decisions of [forwarded transfers](crate::wire::forwarding): whom an origin refers an asker to
//! ([`Referrals`]), and whether an asker accepts referrals, and for how long ([`NetworkLinks`]).
//!
//! Goals: an origin sends each range once, plus once for each forwarder that fails; a range reaches any
//! number of askers in logarithmic time; no member waits for a member that waits for it; a slow or
//! unreachable forwarder delays an asker once. Non-goal: knowing what members have. A referral is a
//! guess, and the asker returns if it is wrong.
//!
//! The receivers of each range form a tree, which fills level by level in the order of their requests.
//! Nobody waits for a new asker, so it may wait for anybody. An asker that returns may have a subtree,
//! so it is referred only to members that wait for no forwarder.

mod links;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use self::links::{ForwarderEnd, NetworkLinks};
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

/// The place from which a member gets a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Supply {
    Origin(Delivery),
    Forwarder,
    /// A lease has left the part out, and the member has not asked for it yet.
    Pending,
}

/// A member that has received a part, or is receiving it.
#[derive(Clone, Copy, Debug)]
struct Receiver {
    peer: PeerId,
    since: Time,
    supply: Supply,
    /// Number of askers that were referred to it.
    children: u32,
}

impl Receiver {
    fn is_direct(&self) -> bool {
        matches!(self.supply, Supply::Origin(_))
    }

    /// Returns true if the member probably has the part by now.
    fn is_settled(&self, now: Time) -> bool {
        self.since + limits::FORWARDING_SETTLED <= now
    }
}

/// The receivers of the parts that an origin has sent last.
#[derive(Debug, Default)]
pub struct Referrals {
    /// The receivers of each part, in the order of their first requests.
    receivers: BTreeMap<PartKey, Vec<Receiver>>,
    /// The keys of `receivers`, the oldest first.
    order: VecDeque<PartKey>,
    /// Number of receivers of all parts.
    count: usize,
    /// Position in `order` of the next part whose tree is cut back.
    next_cut: usize,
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
        let mut referrals: Vec<_> = ranges
            .iter()
            .map(|range| self.choose(now, asker, key(range), avoid, delivery))
            .collect();
        let referred = ranges.iter().zip(&referrals).filter(|(_, referral)| referral.is_some());
        if referred.map(|(range, _)| range.length).sum::<u64>() < limits::FORWARDING_BYTES_MIN {
            referrals.fill(None);
        }
        for (range, referral) in ranges.iter().zip(&referrals) {
            let supply = match (referral, delivery) {
                (None, _) => Supply::Origin(delivery),
                (Some(referral), _) if referral.relay == asker => continue,
                (Some(_), Delivery::Inlined) => Supply::Pending,
                (Some(_), Delivery::Asked) => Supply::Forwarder,
            };
            let parent = referral.filter(|_| supply == Supply::Forwarder).map(|it| it.relay);
            let receiver = Receiver { peer: asker, since: now, supply, children: 0 };
            self.record(key(range), receiver, parent);
        }
        self.shrink();
        debug_assert!(self.count <= limits::FORWARDING_RECEIVERS_TOTAL);
        debug_assert_eq!(self.order.len(), self.receivers.len());
        debug_assert!(self.order.len() <= limits::FORWARDING_RANGES);
        referrals
    }

    /// Stops referring askers to a member that has disconnected.
    pub fn forget(&mut self, peer: PeerId) {
        self.receivers.values_mut().for_each(|all| all.retain(|it| it.peer != peer));
        self.count = self.receivers.values().map(Vec::len).sum();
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
        let own = receivers.iter().enumerate().find(|(_, it)| it.peer == asker);
        if delivery == Delivery::Inlined && own.is_some() {
            return Some(Referral { relay: asker, is_announced: false });
        }
        // Members that returned may be waiting for this asker, so it must not wait for them.
        if own.is_some_and(|(_, it)| it.is_direct() && !it.is_settled(now)) {
            return None;
        }
        let returned = own.filter(|(_, it)| it.supply != Supply::Pending).map(|(at, _)| at);
        let can_forward = |at: usize, it: &Receiver| match returned {
            None => it.supply != Supply::Pending || it.is_settled(now),
            // On a slow link, a later receiver may still wait for the asker although it counts as settled.
            Some(own) => it.is_direct() || (at < own && it.is_settled(now)),
        };
        let (_, chosen) = receivers
            .iter()
            .enumerate()
            .filter(|(at, it)| {
                can_forward(*at, it) && it.peer != asker && !avoid.contains(&it.peer)
            })
            .min_by_key(|(_, it)| it.children / limits::FORWARDING_FAN_OUT)?;
        let is_announced = chosen.supply == Supply::Origin(Delivery::Inlined)
            && now < chosen.since + limits::FORWARDING_ANNOUNCED;
        Some(Referral { relay: chosen.peer, is_announced })
    }

    fn record(&mut self, key: PartKey, receiver: Receiver, parent: Option<PeerId>) {
        let receivers = self.receivers.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            Vec::with_capacity(1)
        });
        if let Some(parent) = receivers.iter_mut().find(|it| Some(it.peer) == parent) {
            parent.children = parent.children.saturating_add(1);
        }
        match receivers.iter().position(|it| it.peer == receiver.peer) {
            Some(at) if receivers[at].supply == Supply::Pending => {
                receivers.remove(at);
                receivers.push(receiver);
            }
            Some(at) => receivers[at] = Receiver { children: receivers[at].children, ..receiver },
            None => {
                receivers.push(receiver);
                self.count += 1;
            }
        }
    }

    /// Forgets the oldest parts, and cuts trees back to their first receivers, until both limits hold.
    fn shrink(&mut self) {
        while self.order.len() > limits::FORWARDING_RANGES
            && let Some(oldest) = self.order.pop_front()
        {
            self.count -= self.receivers.remove(&oldest).map_or(0, |all| all.len());
            self.next_cut = self.next_cut.saturating_sub(1);
        }
        const {
            let uncut = limits::FORWARDING_RANGES * limits::FORWARDING_RECEIVERS;
            assert!(uncut <= limits::FORWARDING_RECEIVERS_TOTAL, "one round of cuts is enough");
        }
        while self.count > limits::FORWARDING_RECEIVERS_TOTAL {
            let at = self.next_cut % self.order.len();
            if let Some(all) = self.receivers.get_mut(&self.order[at]) {
                self.count -= all.len().saturating_sub(limits::FORWARDING_RECEIVERS);
                all.truncate(limits::FORWARDING_RECEIVERS);
                all.shrink_to_fit();
            }
            self.next_cut = at + 1;
        }
    }
}

fn key(range: &WantedRange) -> PartKey {
    (range.name, range.start / limits::TRANSFER_PART_BYTES)
}
