//! The claim streams that workers have opened to this node.

use std::collections::BTreeMap;

use mesh_node_net::BoxStream;
use mesh_protocol::limits;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::lease::Input;
use mesh_protocol::wire::admission::Grant;
use mesh_protocol::wire::claim::Open;

use super::streams::{ClaimStreams, Outgoing, ToWorker};

/// Maximum number of claim streams of one peer: the current one, its replacement, and some that are
/// closing.
const STREAMS_PER_PEER: usize = 4;

/// A bounded number of streams, each with a bounded queue of outgoing messages.
#[derive(Default)]
pub(super) struct ServedStreams {
    workers: BTreeMap<StreamId, (PeerId, ToWorker)>,
    /// Names and roles of the workers whose streams have not had their first message.
    grants: BTreeMap<StreamId, Box<Grant>>,
    worker_cores: BTreeMap<PeerId, u32>,
    next_stream: u64,
    overflowed: Vec<StreamId>,
}

impl ServedStreams {
    pub(super) fn accept(
        &mut self,
        streams: &ClaimStreams,
        peer: PeerId,
        grant: Option<Box<Grant>>,
        stream: BoxStream,
    ) {
        let workers = &self.workers;
        let of_peer = workers.values().filter(|(other, _)| *other == peer).count();
        if of_peer >= STREAMS_PER_PEER || workers.len() >= limits::CLAIMANTS + STREAMS_PER_PEER {
            return tracing::debug!(%peer, "refusing a claim stream: there are too many");
        }
        let id = StreamId(self.next_stream);
        self.next_stream += 1;
        let is_volunteer = grant.as_ref().is_some_and(|it| it.cohort().is_some());
        let readable = is_volunteer.then(|| streams.transfers.readable_by(peer));
        let queue = streams.serve(id, (peer, readable), stream);
        self.workers.insert(id, (peer, queue));
        self.grants.extend(grant.map(|grant| (id, grant)));
    }

    pub(super) fn on_opened(&mut self, stream: StreamId, peer: PeerId, open: Open) -> Input {
        self.worker_cores.insert(peer, open.capabilities.cores);
        match self.grants.remove(&stream) {
            Some(grant) => Input::OpenedBy(stream, grant, open),
            None => Input::Opened(stream, peer, open),
        }
    }

    pub(super) fn queue(&mut self, stream: StreamId, outgoing: Outgoing) {
        let Some((peer, queue)) = self.workers.get(&stream) else { return };
        if queue.try_send(outgoing).is_err() {
            tracing::debug!(%peer, "closing a claim stream: the worker does not read its messages");
            self.workers.remove(&stream);
            self.overflowed.push(stream);
        }
    }

    pub(super) fn close(&mut self, stream: StreamId) {
        self.workers.remove(&stream);
        self.grants.remove(&stream);
    }

    pub(super) fn streams(&self) -> Vec<StreamId> {
        self.workers.keys().copied().collect()
    }

    pub(super) fn peer(&self, stream: StreamId) -> Option<PeerId> {
        self.workers.get(&stream).map(|(peer, _)| *peer)
    }

    /// Returns a stream that was closed because its queue was full.
    pub(super) fn pop_overflowed(&mut self) -> Option<StreamId> {
        self.overflowed.pop()
    }

    /// Returns the number of cores that each connected member has reported in a claim.
    pub(super) fn cores(&self) -> &BTreeMap<PeerId, u32> {
        &self.worker_cores
    }

    /// Forgets a member that has disconnected.
    pub(super) fn forget(&mut self, peer: PeerId) {
        self.worker_cores.remove(&peer);
    }
}
