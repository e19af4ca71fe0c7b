//! Flows of bytes over the shared links, each of which ends with an event.

use super::{FairShare, FlowId, Path, Topology};
use crate::kernel::{EventId, EventQueue, SimTime};

/// Flows on the links of a topology, each of which belongs to a transfer with a key of type `K`.
pub(crate) struct Flows<K> {
    share: FairShare,
    has_crowds: bool,
    /// Transfer of each flow, and the event of its end once it has a rate.
    flows: Vec<(K, Option<EventId>)>,
    changes: Vec<(FlowId, SimTime)>,
}

impl<K: Copy> Flows<K> {
    /// Creates idle links. From `crowd_min` on, the flows with one bottleneck share one event.
    pub(crate) fn new(topology: &Topology, crowd_min: Option<usize>) -> Self {
        let share =
            FairShare::new(&topology.bandwidth).with_crowds(crowd_min.unwrap_or(usize::MAX));
        Self { share, has_crowds: crowd_min.is_some(), flows: Vec::new(), changes: Vec::new() }
    }

    /// Starts a flow. It gets its end in the next [`Self::update`].
    pub(crate) fn start(&mut self, now: SimTime, path: Path, bytes: u64, key: K) -> FlowId {
        let flow = self.share.add_flow(now, path, bytes as f64);
        let at = flow.0 as usize;
        self.flows.resize(self.flows.len().max(at + 1), (key, None));
        self.flows[at] = (key, None);
        flow
    }

    /// Removes a flow, complete or not.
    pub(crate) fn stop<E>(&mut self, queue: &mut EventQueue<E>, flow: FlowId) {
        self.share.remove_flow(queue.now(), flow);
        queue.replace(&mut self.flows[flow.0 as usize].1, None);
    }

    /// Updates the rates at the end of an instant, and reschedules the ends that they affect.
    pub(crate) fn update<E>(&mut self, queue: &mut EventQueue<E>, done: impl Fn(K) -> E) {
        if !self.share.is_dirty() {
            return;
        }
        self.share.update_rates(queue.now(), &mut self.changes);
        for (flow, at) in self.changes.drain(..) {
            let (key, end) = &mut self.flows[flow.0 as usize];
            // Without crowds, such an end is a real one, which leads the simulation to its horizon.
            let has_event = at < SimTime::MAX || !self.has_crowds;
            queue.replace(end, has_event.then(|| (at, done(*key))));
        }
    }
}
