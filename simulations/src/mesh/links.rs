//! Flows of bytes over the shared links, each of which ends with an event.

use super::downloads::DownloadId;
use super::event_loop::MeshEvent;
use crate::kernel::{EventId, EventQueue, SimTime};
use crate::network::{FairShare, FlowId, Path, Topology};

/// Number of flows with one bottleneck from which they share one event.
const CROWD_MIN: usize = 256;

/// Links, and the download that each flow belongs to.
pub(super) struct Links {
    share: FairShare,
    /// Download of each flow, and the event of its end once it has a rate.
    flows: Vec<(DownloadId, Option<EventId>)>,
    changes: Vec<(FlowId, SimTime)>,
}

impl Links {
    pub(super) fn new(topology: &Topology) -> Self {
        Self {
            share: FairShare::new(topology.bandwidths()).with_crowds(CROWD_MIN),
            flows: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Starts a flow. [`MeshEvent::PartReceived`] reports its end.
    pub(super) fn start(
        &mut self,
        now: SimTime,
        path: Path,
        bytes: u64,
        download: DownloadId,
    ) -> FlowId {
        let flow = self.share.add_flow(now, path, bytes as f64);
        let at = flow.0 as usize;
        self.flows.resize(self.flows.len().max(at + 1), (download, None));
        self.flows[at] = (download, None);
        flow
    }

    /// Removes a flow, complete or not.
    pub(super) fn stop(&mut self, queue: &mut EventQueue<MeshEvent>, flow: FlowId) {
        self.share.remove_flow(queue.now(), flow);
        if let Some(end) = self.flows[flow.0 as usize].1.take() {
            queue.cancel(end);
        }
    }

    /// Updates the rates at the end of an instant, and reschedules the ends that they affect.
    pub(super) fn update(&mut self, queue: &mut EventQueue<MeshEvent>) {
        if !self.share.is_dirty() {
            return;
        }
        self.share.update_rates(queue.now(), &mut self.changes);
        for (flow, at) in self.changes.drain(..) {
            let (download, end) = &mut self.flows[flow.0 as usize];
            let event = MeshEvent::PartReceived(*download);
            let next = (at < SimTime::MAX).then(|| queue.schedule(at, event));
            if let Some(earlier) = std::mem::replace(end, next) {
                queue.cancel(earlier);
            }
        }
    }
}
