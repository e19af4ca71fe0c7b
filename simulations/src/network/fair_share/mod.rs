//! Max-min fair sharing of links.

mod crowds;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use self::crowds::Crowd;
use super::Path;
use crate::kernel::{SimDuration, SimTime};

/// Number of a flow. Numbers are reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FlowId(pub u32);

/// Links and the flows that share them.
///
/// Rates are max-min fair: raising the rate of a flow would lower the rate of another one that is
/// no higher (Bertsekas and Gallager, "Data Networks", 6.5.2). Progressive filling finds them: the
/// link with the least bandwidth per flow fixes the rates of its flows, and the same step repeats
/// with the bandwidth that remains. Flows with weights rise in proportion to them, and a flow with a
/// limit stops there.
///
/// When flows start or end, only the links and flows connected to them are recomputed, once per
/// simulated instant.
#[derive(Debug)]
pub struct FairShare {
    links: Vec<LinkState>,
    flows: Vec<Flow>,
    free: Vec<FlowId>,
    dirty: Vec<u32>,
    /// New flows whose path has no shared link.
    unshared: Vec<FlowId>,
    /// Number of the current recomputation, for marks.
    round: u64,
    component: Component,
    /// Number of flows on one link from which they may form a crowd.
    crowd_min: usize,
    /// Crowds by their hubs.
    crowds: BTreeMap<u32, Crowd>,
    changed_crowds: BTreeSet<u32>,
}

#[derive(Debug)]
struct LinkState {
    bandwidth: f64,
    flows: Vec<FlowId>,
    mark: u64,
    left: f64,
    /// Number of flows without a fixed rate, and the sum of their loads times their weights.
    unfixed: u32,
    demand: f64,
    /// Hub of the crowd to which its flows belong.
    hub: Option<u32>,
}

/// Use of a link by a flow.
#[derive(Clone, Copy, Debug)]
struct Crossing {
    link: u32,
    /// Position of the flow in the list of the link.
    place: u32,
    /// Bytes that cross the link per byte of the flow.
    load: f64,
}

#[derive(Debug, Default)]
struct Flow {
    /// One for each link.
    crossings: Vec<Crossing>,
    limit: f64,
    weight: f64,
    left: f64,
    rate: f64,
    /// Rate that the current recomputation found.
    next_rate: f64,
    updated: SimTime,
    mark: u64,
    fixed: bool,
}

/// Links and flows that the current recomputation affects.
#[derive(Debug, Default)]
struct Component {
    links: Vec<u32>,
    flows: Vec<FlowId>,
    /// Levels at which links are full, with their numbers, and levels at which flows reach their
    /// limits, with their numbers plus the number of links.
    queue: BinaryHeap<Reverse<(u64, u32)>>,
}

impl FairShare {
    /// Creates links with these bandwidths, in bytes per second.
    pub fn new(bandwidths: &[f64]) -> Self {
        let link = |&bandwidth: &f64| LinkState {
            bandwidth,
            flows: Vec::new(),
            mark: 0,
            left: 0.0,
            unfixed: 0,
            demand: 0.0,
            hub: None,
        };
        Self {
            links: bandwidths.iter().map(link).collect(),
            flows: Vec::new(),
            free: Vec::new(),
            dirty: Vec::new(),
            unshared: Vec::new(),
            round: 0,
            component: Component::default(),
            crowd_min: usize::MAX,
            crowds: BTreeMap::new(),
            changed_crowds: BTreeSet::new(),
        }
    }

    /// Lets this many flows with one bottleneck form a [crowd](crowds). [`Self::update_rates`] then reports only the first
    /// of their ends, and [`SimTime::MAX`] for the others. The last report for a flow counts.
    pub(crate) fn with_crowds(self, crowd_min: usize) -> Self {
        Self { crowd_min, ..self }
    }

    /// Starts a flow of `bytes` along a path. Its rate is 0 until [`Self::update_rates`].
    pub fn add_flow(&mut self, now: SimTime, path: Path, bytes: f64) -> FlowId {
        let id = self.free.pop().unwrap_or(FlowId(self.flows.len() as u32));
        if id.0 as usize == self.flows.len() {
            self.flows.push(Flow::default());
        }
        let flow = &mut self.flows[id.0 as usize];
        let mut crossings = std::mem::take(&mut flow.crossings);
        crossings.clear();
        for (link, load) in path.loads() {
            if let Some(known) = crossings.iter_mut().find(|known| known.link == link) {
                known.load += load;
                continue;
            }
            let flows = &mut self.links[link as usize].flows;
            crossings.push(Crossing { link, place: flows.len() as u32, load });
            flows.push(id);
        }
        if crossings.is_empty() {
            self.unshared.push(id);
        }
        let Path { limit, weight, .. } = path;
        *flow = Flow { crossings, limit, weight, left: bytes, updated: now, ..Flow::default() };
        if self.crowds.is_empty() || !self.join_crowd(now, id) {
            self.dirty.extend(self.flows[id.0 as usize].crossings.iter().map(|it| it.link));
        }
        id
    }

    /// Ends a flow, complete or not, and returns the number of bytes that it did not move.
    pub fn remove_flow(&mut self, now: SimTime, id: FlowId) -> f64 {
        for at in 0..self.flows[id.0 as usize].crossings.len() {
            let Crossing { link, place, .. } = self.flows[id.0 as usize].crossings[at];
            self.dirty.push(link);
            let flows = &mut self.links[link as usize].flows;
            flows.swap_remove(place as usize);
            if let Some(&moved) = flows.get(place as usize) {
                let crossings = &mut self.flows[moved.0 as usize].crossings;
                if let Some(crossing) = crossings.iter_mut().find(|other| other.link == link) {
                    crossing.place = place;
                }
            }
        }
        self.unshared.retain(|&other| other != id);
        self.free.push(id);
        self.leave_crowd(now, id).unwrap_or_else(|| self.flows[id.0 as usize].bytes_left_at(now))
    }

    /// Returns whether rates are out of date.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.unshared.is_empty() || !self.changed_crowds.is_empty()
    }

    /// Recomputes the rates, and appends the new end of every flow whose rate changed to `done_at`.
    pub fn update_rates(&mut self, now: SimTime, done_at: &mut Vec<(FlowId, SimTime)>) {
        self.update_crowds(now, done_at);
        self.collect_component();
        self.fill();
        for &id in &self.component.flows {
            let flow = &mut self.flows[id.0 as usize];
            if flow.next_rate != flow.rate {
                flow.left = flow.bytes_left_at(now);
                flow.updated = now;
                flow.rate = flow.next_rate;
                done_at.push((id, now + SimDuration::from_seconds(flow.left / flow.rate)));
            }
        }
        for id in self.unshared.drain(..) {
            let flow = &mut self.flows[id.0 as usize];
            flow.rate = flow.limit.min(f64::MAX);
            done_at.push((id, now + SimDuration::from_seconds(flow.left / flow.limit)));
        }
        self.form_crowds(now, done_at);
    }

    /// Collects the links and flows that are connected to a changed link, and sums their demands.
    fn collect_component(&mut self) {
        let Self { links, flows, dirty, component, round, .. } = self;
        *round += 1;
        component.links.clear();
        component.flows.clear();
        let reach = |links: &mut Vec<LinkState>, at: u32, found: &mut Vec<u32>| {
            let link = &mut links[at as usize];
            if link.mark != *round {
                link.mark = *round;
                link.demand = 0.0;
                found.push(at);
            }
        };
        for link in dirty.drain(..) {
            if links[link as usize].hub.is_none() {
                reach(links, link, &mut component.links);
            }
        }
        let mut next = 0;
        while let Some(&at) = component.links.get(next) {
            next += 1;
            for place in 0..links[at as usize].flows.len() {
                let id = links[at as usize].flows[place];
                let flow = &mut flows[id.0 as usize];
                if flow.mark != *round {
                    flow.mark = *round;
                    flow.fixed = false;
                    component.flows.push(id);
                    for crossing in &flow.crossings {
                        reach(links, crossing.link, &mut component.links);
                        links[crossing.link as usize].demand += crossing.load * flow.weight;
                    }
                }
            }
        }
    }

    /// Computes the next rate of every flow of the component.
    fn fill(&mut self) {
        let Self { links, flows, component, .. } = self;
        component.queue.clear();
        for &at in &component.links {
            let link = &mut links[at as usize];
            link.left = link.bandwidth;
            link.unfixed = link.flows.len() as u32;
            if link.unfixed > 0 {
                component.queue.push(Reverse((link.share().to_bits(), at)));
            }
        }
        for &id in &component.flows {
            let flow = &flows[id.0 as usize];
            if flow.limit.is_finite() {
                let level = flow.limit / flow.weight;
                component.queue.push(Reverse((level.to_bits(), links.len() as u32 + id.0)));
            }
        }
        // Rounding must not lower the level.
        let mut level = 0.0_f64;
        while let Some(Reverse((share, at))) = component.queue.pop() {
            let Some(link) = links.get(at as usize) else {
                let flow = &mut flows[at as usize - links.len()];
                flow.fix(flow.limit, links);
                continue;
            };
            if link.unfixed == 0 {
                continue;
            }
            let current = link.share().to_bits();
            if current > share {
                component.queue.push(Reverse((current, at)));
                continue;
            }
            level = level.max(f64::from_bits(share));
            for place in 0..links[at as usize].flows.len() {
                let flow = &mut flows[links[at as usize].flows[place].0 as usize];
                flow.fix(level * flow.weight, links);
            }
        }
    }
}

impl LinkState {
    /// Returns the bandwidth per unit of weight for the flows without a fixed rate. It is never
    /// negative, so its bits sort like the number.
    fn share(&self) -> f64 {
        self.left / self.demand.max(f64::MIN_POSITIVE)
    }
}

impl Flow {
    /// Fixes the rate, unless it is fixed already, and takes it from the links.
    fn fix(&mut self, rate: f64, links: &mut [LinkState]) {
        if std::mem::replace(&mut self.fixed, true) {
            return;
        }
        self.next_rate = rate;
        for crossing in &self.crossings {
            let link = &mut links[crossing.link as usize];
            link.unfixed -= 1;
            link.demand -= crossing.load * self.weight;
            link.left = (link.left - crossing.load * rate).max(0.0);
        }
    }

    fn bytes_left_at(&self, now: SimTime) -> f64 {
        (self.left - self.rate * (now - self.updated).seconds()).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn path(links: &[u32]) -> Path {
        let mut path = Path::default();
        links.iter().for_each(|&link| path.push(link));
        path
    }

    #[test]
    fn rates_are_max_min_fair_for_one_long_and_two_short_flows() {
        // Textbook example: one long flow and two short ones over unequal links.
        let mut net = FairShare::new(&[10.0, 30.0]);
        let long = net.add_flow(SimTime::ZERO, path(&[0, 1]), 50.0);
        let near = net.add_flow(SimTime::ZERO, path(&[0]), 50.0);
        let far = net.add_flow(SimTime::ZERO, path(&[1]), 50.0);
        let mut done = Vec::new();
        net.update_rates(SimTime::ZERO, &mut done);
        let seconds = |id| done.iter().find(|(flow, _)| *flow == id).map(|(_, at)| at.seconds());
        assert_eq!(
            [seconds(long), seconds(near), seconds(far)],
            [Some(10.0), Some(10.0), Some(2.0)]
        );
    }

    #[test]
    fn flows_on_other_links_are_not_recomputed() {
        let mut net = FairShare::new(&[10.0, 10.0]);
        let mut done = Vec::new();
        net.add_flow(SimTime::ZERO, path(&[0]), 100.0);
        net.update_rates(SimTime::ZERO, &mut done);
        done.clear();
        let other = net.add_flow(SimTime::from_ns(5), path(&[1]), 100.0);
        net.update_rates(SimTime::from_ns(5), &mut done);
        assert_eq!(done.len(), 1);
        assert_eq!(done[0].0, other);
    }

    #[test]
    fn removing_a_flow_returns_its_remaining_bytes() {
        let mut net = FairShare::new(&[10.0]);
        let flow = net.add_flow(SimTime::ZERO, path(&[0]), 100.0);
        net.update_rates(SimTime::ZERO, &mut Vec::new());
        assert_eq!(net.remove_flow(SimTime::from_seconds(3.0), flow), 70.0);
    }

    proptest! {
        /// After any sequence of starts and ends, no link is overloaded, and every flow is at its
        /// limit or has a bottleneck: a saturated link on which no flow is faster for its weight.
        #[test]
        fn rates_are_max_min_fair(
            bandwidths in prop::collection::vec(1.0_f64..1000.0, 4),
            actions in prop::collection::vec((prop::collection::btree_set(0_u32..4, 1..4), any::<bool>(), 0_usize..8, prop::option::of((0.01_f64..100.0, 1.0_f64..500.0))), 1..60),
        ) {
            let mut net = FairShare::new(&bandwidths);
            let mut alive: Vec<FlowId> = Vec::new();
            for (n, (links, leave, which, tcp)) in actions.into_iter().enumerate() {
                let now = SimTime::from_ns(n as u64 * 1000);
                if leave && !alive.is_empty() {
                    net.remove_flow(now, alive.swap_remove(which % alive.len()));
                } else {
                    let links: Vec<u32> = links.into_iter().collect();
                    let (weight, limit) = tcp.unwrap_or((1.0, f64::INFINITY));
                    alive.push(net.add_flow(now, Path { weight, limit, ..path(&links) }, 1e12));
                }
                net.update_rates(now, &mut Vec::new());
                let rate = |id: &FlowId| net.flows[id.0 as usize].rate;
                let load = |link: u32| net.links[link as usize].flows.iter().map(rate).sum::<f64>();
                for (link, bandwidth) in bandwidths.iter().enumerate() {
                    prop_assert!(load(link as u32) <= bandwidth * (1.0 + 1e-9));
                }
                for id in &alive {
                    let flow = &net.flows[id.0 as usize];
                    let level = |id: &FlowId| rate(id) / net.flows[id.0 as usize].weight;
                    prop_assert!(flow.rate <= flow.limit * (1.0 + 1e-9));
                    let bottleneck = flow.crossings.iter().any(|&Crossing { link, .. }| {
                        load(link) >= bandwidths[link as usize] * (1.0 - 1e-9)
                            && net.links[link as usize].flows.iter().all(|other| level(other) <= level(id) * (1.0 + 1e-9))
                    });
                    prop_assert!(bottleneck || flow.rate == flow.limit, "{id:?} could be faster");
                }
            }
        }
    }
}
