//! Fetches of objects: the choice of a source, and the arrival.

use super::state::OracleEvent;
use super::transfers::Receiver;
use super::{OracleSim, TransferKey};
use crate::kernel::{Purpose, RandomStream, SimDuration};
use crate::platform::HostId;
use crate::simulation::{DataModel, TransferRecord};
use crate::workload::{ObjectId, ObjectOrigin};

/// Maximum number of replicas among which the least busy host is chosen.
const SOURCES_MAX: usize = 8;

impl OracleSim<'_> {
    /// Starts a transfer of an object and returns it. If one to this host is in progress, the receiver
    /// joins that one instead.
    pub(super) fn fetch(
        &mut self,
        object: ObjectId,
        to: HostId,
        receiver: Receiver,
    ) -> Option<TransferKey> {
        let bytes = self.setup.graph.object(object).bytes;
        let key = self.transfers.add(&mut self.replicas, (object, bytes), to, receiver)?;
        self.start_transfer(key);
        Some(key)
    }

    /// Starts a transfer from the least busy source. Without a source, retries after the detection
    /// delay.
    fn start_transfer(&mut self, key: TransferKey) {
        let Some(transfer) = self.transfers.get(key) else { return };
        let (object, to) = (transfer.object, transfer.to);
        let now = self.queue.now();
        let Some(from) = self.choose_source(object, to) else {
            let again = now + self.setup.platform.detection_delay + SimDuration::from_ns(1);
            let event = self.queue.schedule(again, OracleEvent::TransferRetry(key));
            self.transfers.set_event(key, Some(event));
            return;
        };
        self.transfers.start(&mut self.queue, key, from, &self.topology, &self.hosts);
    }

    /// Returns the host, among some that have the object, with the fewest outgoing transfers.
    pub(super) fn choose_source(&self, object: ObjectId, to: HostId) -> Option<HostId> {
        if self.setup.data == DataModel::Edges {
            return Some(self.made_at[object.index()]);
        }
        let sources = self.replicas.hosts(object);
        let owner = match self.setup.graph.object(object).origin {
            ObjectOrigin::Source(job) => Some(self.setup.home(job)),
            ObjectOrigin::Common => Some(self.home_for(to)),
            ObjectOrigin::Product(_) => None,
        };
        let offset = if sources.len() > SOURCES_MAX {
            let entity = (u64::from(object.0) << 32) ^ self.transfers.started();
            RandomStream::new(self.setup.seed, Purpose::Source, entity).below(sources.len())
        } else {
            0
        };
        let some = sources.iter().cycle().skip(offset).take(sources.len().min(SOURCES_MAX));
        let candidates = owner.into_iter().chain(some.copied());
        candidates.min_by_key(|&host| {
            (!self.topology.has_route(&self.hosts, host, to), self.transfers.outgoing(host).len())
        })
    }

    /// Returns the user's host from which `to` fetches an object that all users have.
    fn home_for(&self, to: HostId) -> HostId {
        let count = self.setup.platform.groups[self.setup.home].count;
        let spread = HostId(self.home_start + to.0 % count);
        if self.is_home[spread.index()] {
            spread
        } else {
            self.setup.home(crate::workload::JobId(0))
        }
    }

    /// Completes a transfer.
    pub(super) fn on_transfer_done(&mut self, key: TransferKey) {
        let from = self.transfers.set_event(key, None).and_then(|transfer| transfer.from);
        self.transfers.stop(&mut self.queue, key);
        let Some(transfer) = self.transfers.remove(&mut self.replicas, key) else { return };
        let bytes = self.setup.graph.object(transfer.object).bytes;
        if let Some(from) = from {
            let (to, started, finished) = (transfer.to, transfer.started, self.queue.now());
            self.history.add_transfer(TransferRecord { from, to, bytes, started, finished });
        }
        self.totals.summary.bytes_moved += bytes;
        self.totals.summary.transfers += 1;
        if self.setup.data == DataModel::Objects {
            self.replicas.add(transfer.to, transfer.object);
        }
        // The first waiter started the fetch, so the bytes count as its own.
        let mut share = bytes;
        for lease in transfer.waiters {
            self.on_input_received(lease, std::mem::take(&mut share));
        }
        if let Some(task) = transfer.planned_for {
            self.early.on_arrived(task, transfer.object, transfer.to, share);
        }
        if transfer.is_result
            && let ObjectOrigin::Product(task) = self.setup.graph.object(transfer.object).origin
        {
            self.finish_job_part(task);
        }
    }

    /// Looks for a source again; without one, marks the object as lost if anybody waits for it.
    pub(super) fn on_transfer_retry(&mut self, key: TransferKey) {
        let Some(transfer) = self.transfers.set_event(key, None) else { return };
        let (object, to, is_awaited) = (transfer.object, transfer.to, transfer.is_awaited());
        if self.choose_source(object, to).is_some() {
            self.start_transfer(key);
        } else if is_awaited {
            self.mark_lost(object);
        } else {
            self.transfers.remove(&mut self.replicas, key);
        }
    }
}
