//! Transfers of objects between hosts.

use super::lease::Lease;
use super::replicas::Replica;
use super::slab::Key;
use super::state::{OracleEvent, OracleSim};
use crate::kernel::{EventId, Purpose, RandomStream, SimDuration, SimTime};
use crate::network::{FairShare, FlowId, Model, Topology};
use crate::platform::HostId;
use crate::simulation::{DataModel, TransferRecord};
use crate::workload::{ObjectId, ObjectOrigin};

/// Transfer of an object to a host.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) object: ObjectId,
    pub(super) to: HostId,
    /// `None` while no host that is up has the object.
    from: Option<HostId>,
    /// Positions in the `incoming` list of `to` and the `outgoing` list of `from`. A join may fetch a million inputs.
    incoming_at: usize,
    outgoing_at: usize,
    /// Time at which this source was chosen.
    started: SimTime,
    waiters: Vec<Key<Lease>>,
    /// Whether the transfer sends a result to its user.
    pub(super) is_result: bool,
    event: Option<EventId>,
    flow: Option<FlowId>,
}

/// State of the network model.
#[derive(Debug)]
pub(super) struct Network {
    fair: Option<FairShare>,
    /// Transfer of each flow.
    transfers: Vec<Option<Key<Transfer>>>,
    changes: Vec<(FlowId, SimTime)>,
    /// Number of transfers started so far, which varies the choice of sources.
    started: u64,
}

/// Maximum number of replicas among which the least busy host is chosen.
const SOURCES_MAX: usize = 8;

impl Network {
    pub(super) fn new(model: Model, topology: &Topology) -> Self {
        let fair = (model == Model::Fair).then(|| FairShare::new(topology.bandwidths()));
        Self { fair, transfers: Vec::new(), changes: Vec::new(), started: 0 }
    }
}

impl OracleSim<'_> {
    /// Fetches an object for a lease, or as a result if `lease` is `None`. If a transfer of the
    /// object to this host is in progress, the lease waits for that one.
    pub(super) fn fetch(&mut self, object: ObjectId, to: HostId, lease: Option<Key<Lease>>) {
        let keeps = self.setup.data == DataModel::Objects;
        if keeps
            && let Some(Replica::Incoming(key)) = self.replicas.get(to, object)
            && let Some(transfer) = self.transfers.get_mut(key)
        {
            transfer.waiters.extend(lease);
            transfer.is_result |= lease.is_none();
            return;
        }
        let key = self.transfers.insert(Transfer {
            object,
            to,
            from: None,
            incoming_at: self.host_states[to.index()].incoming.len(),
            outgoing_at: 0,
            started: self.queue.now(),
            waiters: lease.into_iter().collect(),
            is_result: lease.is_none(),
            event: None,
            flow: None,
        });
        if keeps {
            self.replicas.add_incoming(to, object, key);
        }
        self.host_states[to.index()].incoming.push(key);
        self.start_transfer(key);
    }

    /// Starts a transfer from the least busy source. Without a source, retries after the detection
    /// delay.
    fn start_transfer(&mut self, key: Key<Transfer>) {
        let Some(transfer) = self.transfers.get(key) else { return };
        let (object, to) = (transfer.object, transfer.to);
        let now = self.queue.now();
        let Some(from) = self.choose_source(object, to) else {
            let again = now + self.setup.platform.detection_delay + SimDuration::from_ns(1);
            let event = self.queue.schedule(again, OracleEvent::TransferRetry(key));
            if let Some(transfer) = self.transfers.get_mut(key) {
                transfer.event = Some(event);
            }
            return;
        };
        self.network.started += 1;
        let (path, latency) = self.topology.path(&self.hosts, from, to);
        let bytes = self.setup.graph.object(object).bytes as f64;
        let event = if self.network.fair.is_some() {
            self.queue.schedule(
                now + SimDuration::from_seconds(latency),
                OracleEvent::TransferStarted(key),
            )
        } else {
            let seconds = latency + bytes / self.topology.bottleneck(&path);
            self.queue
                .schedule(now + SimDuration::from_seconds(seconds), OracleEvent::TransferDone(key))
        };
        if let Some(transfer) = self.transfers.get_mut(key) {
            let outgoing = &mut self.host_states[from.index()].outgoing;
            transfer.outgoing_at = outgoing.len();
            outgoing.push(key);
            (transfer.from, transfer.started) = (Some(from), now);
            transfer.event = Some(event);
        }
    }

    /// Returns the host, among some that have the object, with the fewest outgoing transfers.
    pub(super) fn choose_source(&self, object: ObjectId, to: HostId) -> Option<HostId> {
        if self.setup.data == DataModel::Edges {
            return Some(self.made_at[object.index()]);
        }
        let sources = self.replicas.hosts(object);
        let owner = match self.setup.graph.object(object).origin {
            ObjectOrigin::Source(job) => Some(self.home(job)),
            ObjectOrigin::Common => Some(self.home_for(to)),
            ObjectOrigin::Product(_) => None,
        };
        let offset = if sources.len() > SOURCES_MAX {
            let entity = (u64::from(object.0) << 32) ^ self.network.started;
            RandomStream::new(self.setup.seed, Purpose::Source, entity).below(sources.len())
        } else {
            0
        };
        let some = sources.iter().cycle().skip(offset).take(sources.len().min(SOURCES_MAX));
        let candidates = owner.into_iter().chain(some.copied());
        candidates.min_by_key(|host| self.host_states[host.index()].outgoing.len())
    }

    /// Returns the user's host from which `to` fetches an object that all users have.
    fn home_for(&self, to: HostId) -> HostId {
        let count = self.setup.platform.groups[self.setup.home].count;
        let spread = HostId(self.home_start + to.0 % count);
        if self.is_home[spread.index()] { spread } else { self.home(crate::workload::JobId(0)) }
    }

    /// Adds the flow to the shared links when the latency has passed.
    pub(super) fn on_transfer_started(&mut self, key: Key<Transfer>) {
        let now = self.queue.now();
        let Some(transfer) = self.transfers.get_mut(key) else { return };
        let (Some(from), Some(fair)) = (transfer.from, self.network.fair.as_mut()) else { return };
        let (path, _) = self.topology.path(&self.hosts, from, transfer.to);
        let bytes = self.setup.graph.object(transfer.object).bytes as f64;
        let flow = fair.add_flow(now, path, bytes);
        transfer.flow = Some(flow);
        transfer.event = None;
        let index = flow.0 as usize;
        if self.network.transfers.len() <= index {
            self.network.transfers.resize(index + 1, None);
        }
        self.network.transfers[index] = Some(key);
    }

    /// Updates the rates at the end of an instant, and reschedules the ends of the transfers that
    /// they affect.
    pub(super) fn update_rates(&mut self) {
        let now = self.queue.now();
        let Some(fair) = self.network.fair.as_mut().filter(|fair| fair.is_dirty()) else { return };
        let mut changes = std::mem::take(&mut self.network.changes);
        fair.update_rates(now, &mut changes);
        for (flow, at) in changes.drain(..) {
            let Some(key) = self.network.transfers[flow.0 as usize] else { continue };
            let Some(transfer) = self.transfers.get_mut(key) else { continue };
            let event = self.queue.schedule(at, OracleEvent::TransferDone(key));
            if let Some(old) = transfer.event.replace(event) {
                self.queue.cancel(old);
            }
        }
        self.network.changes = changes;
    }

    /// Completes a transfer.
    pub(super) fn on_transfer_done(&mut self, key: Key<Transfer>) {
        let from = self.transfers.get_mut(key).and_then(|transfer| {
            transfer.event = None;
            transfer.from
        });
        self.stop_transfer(key);
        let Some(transfer) = self.remove_transfer(key) else { return };
        let bytes = self.setup.graph.object(transfer.object).bytes;
        if let Some(from) = from {
            let (to, started, finished) = (transfer.to, transfer.started, self.queue.now());
            self.history.add_transfer(TransferRecord { from, to, bytes, started, finished });
        }
        self.totals.bytes += bytes;
        self.totals.transfers += 1;
        if self.setup.data == DataModel::Objects {
            self.replicas.add(transfer.to, transfer.object);
        }
        // The first waiter started the fetch, so the bytes count as its own.
        let mut share = bytes;
        for lease in transfer.waiters {
            self.on_input_received(lease, std::mem::take(&mut share));
        }
        if transfer.is_result
            && let ObjectOrigin::Product(task) = self.setup.graph.object(transfer.object).origin
        {
            self.finish_job_part(task);
        }
    }

    /// Looks for a source again; without one, marks the object as lost.
    pub(super) fn on_transfer_retry(&mut self, key: Key<Transfer>) {
        let Some(transfer) = self.transfers.get_mut(key) else { return };
        transfer.event = None;
        let (object, to) = (transfer.object, transfer.to);
        if self.choose_source(object, to).is_some() {
            self.start_transfer(key);
        } else {
            self.mark_lost(object);
        }
    }

    /// Returns whether the source went down, so that the transfer neither moves nor waits for an
    /// event.
    pub(super) fn is_stalled(&self, key: Key<Transfer>) -> bool {
        self.transfers.get(key).is_some_and(|t| t.from.is_none() && t.event.is_none())
    }

    /// Returns whether a result is on its way to its user.
    pub(super) fn is_result_incoming(&self, home: HostId, object: ObjectId) -> bool {
        match self.replicas.get(home, object) {
            Some(Replica::Incoming(key)) => self.transfers.get(key).is_some_and(|t| t.is_result),
            _ => false,
        }
    }

    /// Stops a transfer without removing it.
    pub(super) fn stop_transfer(&mut self, key: Key<Transfer>) {
        let now = self.queue.now();
        let Some(transfer) = self.transfers.get_mut(key) else { return };
        if let Some(event) = transfer.event.take() {
            self.queue.cancel(event);
        }
        if let (Some(flow), Some(fair)) = (transfer.flow.take(), self.network.fair.as_mut()) {
            fair.remove_flow(now, flow);
            self.network.transfers[flow.0 as usize] = None;
        }
        if let Some(from) = transfer.from.take() {
            let at = transfer.outgoing_at;
            let moved = remove(&mut self.host_states[from.index()].outgoing, at, key);
            if let Some(moved) = moved.and_then(|key| self.transfers.get_mut(key)) {
                moved.outgoing_at = at;
            }
        }
    }

    /// Removes a stopped transfer.
    pub(super) fn remove_transfer(&mut self, key: Key<Transfer>) -> Option<Transfer> {
        let transfer = self.transfers.remove(key)?;
        let incoming = &mut self.host_states[transfer.to.index()].incoming;
        let moved = remove(incoming, transfer.incoming_at, key);
        if let Some(moved) = moved.and_then(|key| self.transfers.get_mut(key)) {
            moved.incoming_at = transfer.incoming_at;
        }
        if self.setup.data == DataModel::Objects {
            self.replicas.remove_incoming(transfer.to, transfer.object);
        }
        Some(transfer)
    }

    /// Removes a lease from the transfers to its host, and cancels those that nothing else waits
    /// for.
    pub(super) fn remove_waiter(&mut self, lease: Key<Lease>, host: HostId) {
        for at in (0..self.host_states[host.index()].incoming.len()).rev() {
            let key = self.host_states[host.index()].incoming[at];
            let Some(transfer) = self.transfers.get_mut(key) else { continue };
            transfer.waiters.retain(|&waiter| waiter != lease);
            if transfer.waiters.is_empty() && !transfer.is_result {
                self.stop_transfer(key);
                self.remove_transfer(key);
            }
        }
    }
}

/// Removes a transfer from its position in a list, and returns the one that has moved there.
fn remove(list: &mut Vec<Key<Transfer>>, at: usize, key: Key<Transfer>) -> Option<Key<Transfer>> {
    let removed = list.swap_remove(at);
    debug_assert!(removed == key, "a transfer knows its position");
    list.get(at).copied()
}
