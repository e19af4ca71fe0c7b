//! Crowds: many flows with one bottleneck, such as those of all workers on the link of a user.
//!
//! They all have the same rate, so one count of the bytes that each has moved serves all, as virtual time does in fair
//! queueing. A start or an end then costs O(log n) instead of O(n). The rates stay max-min fair: a crowd dissolves when
//! another link would be full sooner, or a stranger crosses one of its links.

use std::collections::{BTreeMap, BTreeSet};

use super::{FairShare, Flow, FlowId, LinkState};
use crate::kernel::{SimDuration, SimTime};

/// All flows of one link, its *hub*. Their other links have no further flows.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    rate: f64,
    /// Bytes that a flow has moved from the start of the crowd until `updated`.
    moved: f64,
    updated: SimTime,
    /// Value of `moved` at which each flow ends. It is also the flow's `left`.
    ends: BTreeSet<(u64, FlowId)>,
    /// Rate at which each link is full.
    caps: BTreeSet<(u64, u32)>,
    /// The only flow whose end was reported.
    leader: Option<FlowId>,
}

impl Crowd {
    fn moved_at(&self, now: SimTime) -> f64 {
        self.moved + self.rate * (now - self.updated).seconds()
    }

    /// Records that the number of a link's flows has changed from `before`.
    fn recount(&mut self, hub: u32, (at, link): (u32, &mut LinkState), before: usize) {
        self.caps.remove(&(link.cap(before), at));
        link.hub = (!link.flows.is_empty()).then_some(hub);
        self.caps.extend(link.hub.map(|_| (link.cap(link.flows.len()), at)));
    }
}

impl LinkState {
    /// Returns the bits of the equal rates at which this many flows fill the link. They sort like the numbers.
    fn cap(&self, flows: usize) -> u64 {
        (self.bandwidth / flows as f64).to_bits()
    }
}

impl Flow {
    fn is_plain(&self) -> bool {
        self.weight == 1.0
            && self.limit == f64::INFINITY
            && self.crossings.iter().all(|crossing| crossing.load == 1.0)
    }
}

impl FairShare {
    /// Adds a new flow to the crowd that it fits, and returns true. Otherwise, dissolves the crowds that it meets.
    pub(super) fn join_crowd(&mut self, now: SimTime, id: FlowId) -> bool {
        let Self { links, flows, crowds, .. } = self;
        let flow = &mut flows[id.0 as usize];
        let crossed = || flow.crossings.iter().map(|it| (it.link, &links[it.link as usize]));
        let hubs = BTreeSet::from_iter(crossed().filter_map(|(_, link)| link.hub));
        let fits = |hub: &u32| {
            flow.is_plain()
                && crossed().any(|(at, _)| at == *hub)
                && crossed().all(|(_, it)| it.hub.map_or(it.flows.len() == 1, |its| its == *hub))
        };
        let hub = hubs.first().copied().filter(fits);
        let Some((hub, crowd)) = hub.and_then(|hub| Some((hub, crowds.get_mut(&hub)?))) else {
            hubs.into_iter().for_each(|hub| self.dissolve(now, hub));
            return false;
        };
        flow.left += crowd.moved_at(now);
        crowd.ends.insert((flow.left.to_bits(), id));
        for crossing in &flow.crossings {
            let link = &mut links[crossing.link as usize];
            let before = link.flows.len() - 1;
            crowd.recount(hub, (crossing.link, link), before);
        }
        self.changed_crowds.insert(hub);
        true
    }

    /// Takes a flow out of its crowd, after its links have dropped it. Returns the bytes that it did not move.
    pub(super) fn leave_crowd(&mut self, now: SimTime, id: FlowId) -> Option<f64> {
        let flow = &self.flows[id.0 as usize];
        let hub = self.links[flow.crossings.first()?.link as usize].hub?;
        let crowd = self.crowds.get_mut(&hub)?;
        crowd.ends.remove(&(flow.left.to_bits(), id));
        crowd.leader.take_if(|leader| *leader == id);
        for crossing in &flow.crossings {
            let link = &mut self.links[crossing.link as usize];
            let before = link.flows.len() + 1;
            crowd.recount(hub, (crossing.link, link), before);
        }
        let left = (flow.left - crowd.moved_at(now)).max(0.0);
        self.changed_crowds.insert(hub);
        if crowd.ends.is_empty() {
            self.crowds.remove(&hub);
        }
        Some(left)
    }

    /// Updates the rates of the crowds that have changed, and reports their first ends.
    pub(super) fn update_crowds(&mut self, now: SimTime, done_at: &mut Vec<(FlowId, SimTime)>) {
        for hub in std::mem::take(&mut self.changed_crowds) {
            let Some(crowd) = self.crowds.get_mut(&hub) else { continue };
            let cap = self.links[hub as usize].cap(crowd.ends.len());
            let is_bottleneck = crowd.caps.first().is_some_and(|(least, _)| *least == cap);
            let Some(&(end, first)) = crowd.ends.first().filter(|_| is_bottleneck) else {
                self.dissolve(now, hub);
                continue;
            };
            (crowd.moved, crowd.updated) = (crowd.moved_at(now), now);
            crowd.rate = f64::from_bits(cap);
            let overtaken = crowd.leader.replace(first).filter(|leader| *leader != first);
            done_at.extend(overtaken.map(|leader| (leader, SimTime::MAX)));
            let left = (f64::from_bits(end) - crowd.moved).max(0.0);
            done_at.push((first, now + SimDuration::from_seconds(left / crowd.rate)));
        }
    }

    /// Turns the flows of each busy link of the last recomputation into a crowd, if they are one.
    pub(super) fn form_crowds(&mut self, now: SimTime, done_at: &mut Vec<(FlowId, SimTime)>) {
        let is_busy = |at: &u32| self.links[*at as usize].flows.len() >= self.crowd_min;
        for hub in Vec::from_iter(self.component.links.iter().copied().filter(is_busy)) {
            let Some(caps) = self.caps_of_crowd(hub) else { continue };
            caps.iter().for_each(|(_, at)| self.links[*at as usize].hub = Some(hub));
            let mut crowd = Crowd { caps, updated: now, ..Crowd::default() };
            for &id in &self.links[hub as usize].flows {
                let flow = &mut self.flows[id.0 as usize];
                flow.left = flow.bytes_left_at(now);
                crowd.ends.insert((flow.left.to_bits(), id));
                done_at.push((id, SimTime::MAX));
            }
            self.crowds.insert(hub, crowd);
            self.changed_crowds.insert(hub);
        }
        self.update_crowds(now, done_at);
    }

    /// Returns the caps of the links that the flows of a hub cross, if these flows are a new crowd.
    fn caps_of_crowd(&self, hub: u32) -> Option<BTreeSet<(u64, u32)>> {
        let center = &self.links[hub as usize];
        let (cap, mut counts) = (center.cap(center.flows.len()), BTreeMap::<u32, usize>::new());
        let flows = || center.flows.iter().map(|id| &self.flows[id.0 as usize]);
        let is_crowded = |link: &LinkState| link.cap(link.flows.len()) < cap;
        let is_member = |flow: &Flow| {
            flow.is_plain()
                && !flow.crossings.iter().any(|it| is_crowded(&self.links[it.link as usize]))
        };
        if center.hub.is_some() || !flows().all(is_member) {
            return None;
        }
        for crossing in flows().flat_map(|flow| &flow.crossings) {
            *counts.entry(crossing.link).or_default() += 1;
        }
        let caps = counts.into_iter().map(|(at, count)| {
            let link = &self.links[at as usize];
            (link.flows.len() == count).then(|| (link.cap(count), at))
        });
        caps.collect()
    }

    /// Leaves the flows of a crowd to the next recomputation.
    fn dissolve(&mut self, now: SimTime, hub: u32) {
        let Some(crowd) = self.crowds.remove(&hub) else { return };
        let moved = crowd.moved_at(now);
        for (_, id) in crowd.ends {
            let flow = &mut self.flows[id.0 as usize];
            (flow.left, flow.rate, flow.updated) = ((flow.left - moved).max(0.0), 0.0, now);
        }
        for (_, at) in crowd.caps {
            self.links[at as usize].hub = None;
            self.dirty.push(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::network::Path;

    /// Start in milliseconds, links and bytes.
    type Transfer = (u64, BTreeSet<u32>, f64);

    /// Returns the end of each transfer in seconds, and the number of the ends that were reported.
    fn simulate(mut net: FairShare, transfers: &[Transfer]) -> (Vec<f64>, usize) {
        let start = |at: usize| SimTime::from_ns(transfers[at].0 * 1_000_000);
        let mut due = BTreeMap::from_iter((0..transfers.len()).map(|at| (at, start(at))));
        let (mut flows, mut ends) = (BTreeMap::new(), vec![0.0; transfers.len()]);
        let mut reports = 0;
        while let Some(now) = due.values().min().copied() {
            assert!(now < SimTime::MAX, "a flow has no end");
            for (at, _) in Vec::from_iter(due.extract_if(.., |_, due| *due == now)) {
                if let Some((id, _)) = flows.extract_if(.., |_, of| *of == at).next() {
                    assert!(net.remove_flow(now, id) < 1e-3);
                    ends[at] = now.seconds();
                    continue;
                }
                let mut path = Path::default();
                transfers[at].1.iter().for_each(|link| path.push(*link));
                flows.insert(net.add_flow(now, path, transfers[at].2), at);
            }
            let mut changes = Vec::new();
            net.update_rates(now, &mut changes);
            reports += changes.len();
            due.extend(changes.into_iter().map(|(id, end)| (flows[&id], end)));
        }
        (ends, reports)
    }

    #[test]
    fn the_cost_of_a_crowd_is_linear() {
        let reports = |count: u32| {
            let transfers = (1..=count).map(|at| (u64::from(at), BTreeSet::from([0, at]), 1000.0));
            let net = FairShare::new(&vec![100.0; count as usize + 1]).with_crowds(4);
            simulate(net, &Vec::from_iter(transfers)).1
        };
        assert!(reports(1000) <= 11 * reports(100));
    }

    proptest! {
        /// Most flows cross one of two hubs, and one of six other links.
        #[test]
        fn crowds_change_no_end(
            bandwidths in prop::collection::vec(1.0_f64..100.0, 8),
            transfers in prop::collection::vec((0_u64..20_000, prop_oneof![
                8 => (2_u32..6).prop_map(|far| BTreeSet::from([0, far])),
                4 => (5_u32..8).prop_map(|far| BTreeSet::from([1, far])),
                1 => prop::collection::btree_set(0_u32..8, 1..4),
            ], 0.0_f64..100.0), 1..40),
            least in 1_usize..5,
        ) {
            let (plain, _) = simulate(FairShare::new(&bandwidths), &transfers);
            let (crowded, _) = simulate(FairShare::new(&bandwidths).with_crowds(least), &transfers);
            for (plain, crowded) in plain.into_iter().zip(crowded) {
                prop_assert!((plain - crowded).abs() < 1e-5, "{plain} {crowded}");
            }
        }
    }
}
