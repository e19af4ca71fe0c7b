//! Claim protocols: how work and free slots find each other.
//!
//! The state machines are the same in all of them. A requester's [`Offerer`] decides when to send
//! an offer, a worker's [`Claims`] decides how to respond, and leases follow claims.
//!
//! | protocol | recipients of an offer | messages per offer | not modelled |
//! |---|---|---|---|
//! | pull | all hosts, by gossip | hosts × degree / 2, of which the requester sends the degree | lost messages, control messages of gossip |
//! | broadcast | all hosts, directly | hosts, all from the requester | the time that the requester's uplink needs for them |
//! | central | all hosts, instantly | none | cost and outages of the central scheduler |
//! | probing | hosts drawn at random for each offer | probes × thunks, at most hosts, all from the requester | see below |
//!
//! Central is the baseline for the others. Offers are neither delayed nor spaced, workers do not
//! spread their claims, claims arrive instantly, and the requester has the claims of all idle slots
//! before it places new tasks. Leases and receipts travel as in the other protocols. Central is not
//! an optimal schedule: each requester still places only its own tasks, and a worker turns to a
//! second requester no faster.
//!
//! Probing is batch sampling with late binding, as in Sparrow (Ousterhout, Wendell, Zaharia,
//! Stoica, SOSP 2013). The offer that a probed host stores acts as a reservation, and the host
//! claims when it has a free slot. Differences to Sparrow: the host chooses a requester by fair
//! share instead of by the order of the probes; the requester probes again for tasks that remain
//! after [`OFFER_REFRESH`](mesh_protocol::limits::OFFER_REFRESH); and it does not cancel
//! reservations when no task is left, so a late claim finds nothing.
//!
//! Volunteers receive offers of their own. If workers keep offers until they are withdrawn, an offer
//! with the classes of the previous one is news only to hosts that have started since. It counts as
//! messages to all hosts, and only those receive it. With several requesters, an offer that has grown
//! reaches all hosts, behind the previous one with which they compare it.
//!
//! [`Offerer`]: mesh_protocol::sched::offer::Offerer
//! [`Claims`]: mesh_protocol::sched::claim::Claims

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_protocol::limits;
use mesh_protocol::sched::offer::{OfferDelays, has_grown};
use mesh_protocol::time::Span;
use mesh_protocol::wire::offer::{Offer, ResourceClass};

use super::MeshSim;
use super::event::MeshEvent;
use super::member::peer;
use super::world::MeshWorld;
use crate::kernel::{Purpose, RandomStream, SimDuration};
use crate::platform::HostId;

/// Number of peers to which a host forwards a gossip message (gossipsub's degree D).
pub const GOSSIP_DEGREE: u64 = 6;

/// Protocol by which work and free slots find each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClaimProtocol {
    /// Requesters gossip offers and workers claim, as real nodes do.
    #[default]
    Pull,
    /// Requesters send every offer to every host.
    Broadcast,
    /// All hosts know everything instantly: the upper bound for decentralised protocols.
    Central,
    /// Requesters send an offer to this many random hosts per thunk.
    Probing(u32),
}

impl ClaimProtocol {
    /// All protocols by their names in scenarios, with their default settings.
    pub const ALL: [(&'static str, Self); 4] = [
        ("pull", Self::Pull),
        ("broadcast", Self::Broadcast),
        ("central", Self::Central),
        ("probing", Self::Probing(2)),
    ];

    /// Returns the delays of offers, and the interval over which workers spread their claims.
    pub(super) fn timing(self) -> (OfferDelays, Span) {
        match self {
            Self::Central => (OfferDelays { settle: Span::ZERO, interval: Span::ZERO }, Span::ZERO),
            Self::Pull | Self::Broadcast | Self::Probing(_) => {
                (OfferDelays::default(), limits::CLAIM_SPREAD)
            }
        }
    }
}

/// A requester's last offer, and the hosts that have started since.
type LastOffer = (Offer, BTreeSet<HostId>);

/// Recipients of offers. Pairs have the trusted members first, and the volunteers second.
#[derive(Default)]
pub(super) struct Offers {
    /// Number of offers so far.
    count: u64,
    hosts: [Rc<[HostId]>; 2],
    last: [BTreeMap<HostId, LastOffer>; 2],
}

impl Offers {
    /// Creates the table from the role of each host.
    pub(super) fn new(is_volunteer: impl Iterator<Item = bool> + Clone) -> Self {
        let hosts = [false, true].map(|role| {
            (0..)
                .map(HostId)
                .zip(is_volunteer.clone())
                .filter(|(_, it)| *it == role)
                .map(|(host, _)| host)
                .collect()
        });
        Self { hosts, ..Self::default() }
    }

    /// Records that a host has started, and knows no offers.
    pub(super) fn note_start(&mut self, host: HostId, is_volunteer: bool) {
        for (_, started) in self.last[usize::from(is_volunteer)].values_mut() {
            started.insert(host);
        }
    }

    /// Records an offer. Returns the previous one, if that has the same classes.
    fn repetition(&mut self, from: HostId, offer: &Offer, is_public: bool) -> Option<LastOffer> {
        let previous =
            self.last[usize::from(is_public)].insert(from, (offer.clone(), BTreeSet::new()));
        previous.filter(|(it, _)| it.ready.keys().eq(offer.ready.keys()))
    }
}

impl MeshWorld<'_> {
    fn deliver_offer(&mut self, to: HostId, from: HostId, offer: &Rc<[Offer]>, delay: SimDuration) {
        if self.members[to.index()].is_some() {
            let at = self.queue.now() + delay;
            self.queue.schedule(at, MeshEvent::OfferReceived(to, peer(from), Rc::clone(offer)));
        }
    }
}

impl MeshSim<'_> {
    /// Sends an offer to the hosts that the protocol selects: volunteers if it is public.
    pub(super) fn publish(&mut self, from: HostId, mut offer: Offer, is_public: bool) {
        if self.simulation.keeps_offers {
            // A simulated worker that was lost has lost its jobs too.
            offer.ready.remove(&ResourceClass::AWAITED);
        }
        let hosts = Rc::clone(&self.offers.hosts[usize::from(is_public)]);
        // Positions count the hosts without the sender.
        let sender = hosts.binary_search(&from).unwrap_or(usize::MAX);
        let others = hosts.len() - usize::from(sender != usize::MAX);
        let host_at = |at: usize| hosts[at + usize::from(at >= sender)];
        let mut rng = RandomStream::new(self.world.setup.seed, Purpose::Gossip, self.offers.count);
        self.offers.count += 1;
        let repeated = self
            .offers
            .repetition(from, &offer, is_public)
            .filter(|_| self.simulation.keeps_offers);
        let has_rivals = self.world.homes.len() > 1;
        let (previous, started) = match repeated {
            Some((previous, _)) if has_rivals && has_grown(&previous, &offer) => {
                (Some(previous), None)
            }
            repeated => (None, repeated.map(|(_, started)| started)),
        };
        let positions: Vec<usize> = match (self.settings.claims, started) {
            (ClaimProtocol::Probing(probes), _) => {
                let thunks: usize = offer.ready.values().map(|count| *count as usize).sum();
                sample(others, others.min(thunks.saturating_mul(probes as usize)), &mut rng)
                    .into_iter()
                    .collect()
            }
            (_, Some(started)) => {
                let found = started.iter().filter_map(|host| hosts.binary_search(host).ok());
                found.map(|at| at - usize::from(at > sender)).collect()
            }
            (_, None) => (0..others).collect(),
        };
        let (offer, latency, all) = (
            Rc::from_iter(previous.into_iter().chain([offer])),
            self.world.setup.platform.control_latency,
            others as u64,
        );
        let (messages, sent) = match self.settings.claims {
            ClaimProtocol::Pull => {
                let hops_max =
                    f64::log2((others + 1).max(2) as f64) / f64::log2(GOSSIP_DEGREE as f64);
                for at in positions {
                    let mut rng = rng.after_pairs(at as u64);
                    // Most hosts are leaves of the tree along which a message spreads.
                    let hops = (hops_max * rng.unit_positive().sqrt()).ceil().max(1.0);
                    let delay = latency.seconds() * hops * (1.0 + rng.unit() / 2.0);
                    self.world.deliver_offer(
                        host_at(at),
                        from,
                        &offer,
                        SimDuration::from_seconds(delay),
                    );
                }
                (all * GOSSIP_DEGREE / 2, all.min(GOSSIP_DEGREE))
            }
            ClaimProtocol::Central => {
                self.deliver_instantly(from, &offer, positions.into_iter().map(host_at));
                (0, 0)
            }
            claims @ (ClaimProtocol::Broadcast | ClaimProtocol::Probing(_)) => {
                let sent =
                    if claims == ClaimProtocol::Broadcast { all } else { positions.len() as u64 };
                positions
                    .into_iter()
                    .for_each(|at| self.world.deliver_offer(host_at(at), from, &offer, latency));
                (sent, sent)
            }
        };
        self.world.totals.summary.messages += messages;
        self.world.totals.summary.offer_messages += messages;
        self.world.totals.summary.offers_sent += sent;
    }

    /// Delivers an offer to all hosts at once. All of them decide before any decision takes effect,
    /// since an effect may be the next offer.
    fn deliver_instantly(
        &mut self,
        from: HostId,
        offers: &[Offer],
        others: impl Iterator<Item = HostId>,
    ) {
        let mut decided = Vec::new();
        for to in others {
            let actions = self.world.handle(to, |member, now, actions| {
                member.receive_offers(now, peer(from), offers, actions);
                // Claims are due immediately.
                member.on_timer(now, actions);
            });
            decided.push((to, actions));
        }
        for (host, actions) in decided {
            self.perform_all(host, actions);
        }
    }
}

/// Draws `count` distinct numbers below `bound`, uniformly (Floyd's algorithm: Bentley,
/// Communications of the ACM 30(9), 1987).
fn sample(bound: usize, count: usize, rng: &mut RandomStream) -> BTreeSet<usize> {
    let mut drawn = BTreeSet::new();
    for last in bound.saturating_sub(count)..bound {
        let at = rng.below(last + 1);
        if !drawn.insert(at) {
            drawn.insert(last);
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_distinct_and_uniform() {
        let mut seen = [0_u32; 7];
        for seed in 0..700 {
            let mut rng = RandomStream::new(seed, Purpose::Gossip, 0);
            let drawn = sample(7, 3, &mut rng);
            assert_eq!(drawn.len(), 3);
            drawn.iter().for_each(|at| seen[*at] += 1);
        }
        assert!(seen.iter().all(|count| (240..360).contains(count)), "{seen:?}");
        let mut rng = RandomStream::new(1, Purpose::Gossip, 0);
        assert_eq!(sample(4, 4, &mut rng).len(), 4);
        assert!(sample(4, 0, &mut rng).is_empty());
    }
}
