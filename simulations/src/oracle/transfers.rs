//! The transfers in progress: their ends, their flows on the links, and the leases that wait for them.

use super::replicas::{Replica, Replicas};
use super::state::OracleEvent;
use super::{LeaseKey, TransferKey};
use crate::kernel::{EventId, EventQueue, SimDuration, SimTime};
use crate::network::{FlowId, Flows, Model, Topology};
use crate::platform::{HostId, Hosts};
use crate::simulation::{DataModel, Setup};
use crate::workload::{ObjectId, TaskId};
use slab::Slab;

/// Reason for a transfer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Receiver {
    /// A lease waits for an input.
    Lease(LeaseKey),
    /// A user waits for a result.
    User,
    /// A task that is planned on the host will read the object.
    Plan(TaskId),
}

/// Transfer of an object to a host.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) object: ObjectId,
    bytes: u64,
    pub(super) to: HostId,
    /// `None` while no host that is up has the object.
    pub(super) from: Option<HostId>,
    /// Positions in the `incoming` list of `to` and the `outgoing` list of `from`. A join may fetch a million inputs.
    incoming_at: usize,
    outgoing_at: usize,
    /// Time at which this source was chosen.
    pub(super) started: SimTime,
    pub(super) waiters: Vec<LeaseKey>,
    /// True if the transfer sends a result to its user.
    pub(super) is_result: bool,
    /// First task for which the object was sent early.
    pub(super) planned_for: Option<TaskId>,
    event: Option<EventId>,
    flow: Option<FlowId>,
}

impl Transfer {
    /// Returns true if a lease or a user waits for the transfer.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_result || !self.waiters.is_empty()
    }
}

/// All transfers, indexed by their hosts and flows.
pub(super) struct Transfers {
    all: Slab<Transfer>,
    incoming: Vec<Vec<TransferKey>>,
    outgoing: Vec<Vec<TransferKey>>,
    /// True if hosts keep what they fetch, so that leases share transfers.
    has_replicas: bool,
    /// `None` if transfers do not share links.
    flows: Option<Flows<TransferKey>>,
    started: u64,
}

impl Transfers {
    pub(super) fn new(setup: &Setup<'_>, topology: &Topology, hosts: usize) -> Self {
        Self {
            all: Slab::default(),
            incoming: vec![Vec::new(); hosts],
            outgoing: vec![Vec::new(); hosts],
            has_replicas: setup.data == DataModel::Objects,
            flows: (setup.network == Model::Fair).then(|| Flows::new(topology, None)),
            started: 0,
        }
    }

    pub(super) fn get(&self, key: TransferKey) -> Option<&Transfer> {
        self.all.get(key)
    }

    pub(super) fn incoming(&self, host: HostId) -> &[TransferKey] {
        &self.incoming[host.index()]
    }

    pub(super) fn outgoing(&self, host: HostId) -> &[TransferKey] {
        &self.outgoing[host.index()]
    }

    /// Returns the number of transfers started so far, which varies the choice of sources.
    pub(super) fn started(&self) -> u64 {
        self.started
    }

    /// Adds a transfer without a source. Returns `None` if the object is on its way to the host already.
    pub(super) fn add(
        &mut self,
        replicas: &mut Replicas,
        (object, bytes): (ObjectId, u64),
        to: HostId,
        receiver: Receiver,
    ) -> Option<TransferKey> {
        if self.has_replicas
            && let Some(Replica::Incoming(key)) = replicas.get(to, object)
        {
            self.join(key, receiver);
            return None;
        }
        let key = self.all.insert(Transfer {
            object,
            bytes,
            to,
            from: None,
            incoming_at: self.incoming[to.index()].len(),
            outgoing_at: 0,
            started: SimTime::ZERO,
            waiters: Vec::new(),
            is_result: false,
            planned_for: None,
            event: None,
            flow: None,
        });
        if self.has_replicas {
            replicas.add_incoming(to, object, key);
        }
        self.incoming[to.index()].push(key);
        self.join(key, receiver);
        Some(key)
    }

    /// Adds a reason to a transfer.
    pub(super) fn join(&mut self, key: TransferKey, receiver: Receiver) {
        let Some(transfer) = self.all.get_mut(key) else { return };
        match receiver {
            Receiver::Lease(lease) => transfer.waiters.push(lease),
            Receiver::User => transfer.is_result = true,
            Receiver::Plan(task) => _ = transfer.planned_for.get_or_insert(task),
        }
    }

    /// Starts a transfer from this source.
    pub(super) fn start(
        &mut self,
        queue: &mut EventQueue<OracleEvent>,
        key: TransferKey,
        from: HostId,
        topology: &Topology,
        hosts: &Hosts,
    ) {
        let Some(transfer) = self.all.get_mut(key) else { return };
        self.started += 1;
        let (path, latency) = topology.path(hosts, from, transfer.to);
        let (seconds, event) = match self.flows {
            Some(_) => (latency, OracleEvent::TransferStarted(key)),
            None => (
                latency + transfer.bytes as f64 / topology.bottleneck(&path),
                OracleEvent::TransferDone(key),
            ),
        };
        let outgoing = &mut self.outgoing[from.index()];
        transfer.outgoing_at = outgoing.len();
        outgoing.push(key);
        transfer.from = Some(from);
        transfer.started = queue.now();
        transfer.event =
            Some(queue.schedule(queue.now() + SimDuration::from_seconds(seconds), event));
    }

    /// Sets the event that a transfer waits for, and returns the transfer.
    pub(super) fn set_event(
        &mut self,
        key: TransferKey,
        event: Option<EventId>,
    ) -> Option<&Transfer> {
        let transfer = self.all.get_mut(key)?;
        transfer.event = event;
        Some(transfer)
    }

    /// Adds the flow to the shared links when the latency has passed.
    pub(super) fn start_flow(
        &mut self,
        now: SimTime,
        key: TransferKey,
        topology: &Topology,
        hosts: &Hosts,
    ) {
        let Some(transfer) = self.all.get_mut(key) else { return };
        let (Some(from), Some(flows)) = (transfer.from, &mut self.flows) else { return };
        let (path, _) = topology.path(hosts, from, transfer.to);
        transfer.flow = Some(flows.start(now, path, transfer.bytes, key));
        transfer.event = None;
    }

    /// Updates the rates at the end of an instant, and reschedules the ends of the transfers that
    /// they affect.
    pub(super) fn update_rates(&mut self, queue: &mut EventQueue<OracleEvent>) {
        if let Some(flows) = &mut self.flows {
            flows.update(queue, OracleEvent::TransferDone);
        }
    }

    /// Returns whether the source went down, so that the transfer neither moves nor waits for an
    /// event.
    pub(super) fn is_stalled(&self, key: TransferKey) -> bool {
        self.all.get(key).is_some_and(|t| t.from.is_none() && t.event.is_none())
    }

    /// Returns whether a result is on its way to its user.
    pub(super) fn is_result_incoming(
        &self,
        replicas: &Replicas,
        home: HostId,
        object: ObjectId,
    ) -> bool {
        match replicas.get(home, object) {
            Some(Replica::Incoming(key)) => self.all.get(key).is_some_and(|t| t.is_result),
            _ => false,
        }
    }

    /// Stops a transfer without removing it.
    pub(super) fn stop(&mut self, queue: &mut EventQueue<OracleEvent>, key: TransferKey) {
        let Some(transfer) = self.all.get_mut(key) else { return };
        queue.replace(&mut transfer.event, None);
        if let (Some(flow), Some(flows)) = (transfer.flow.take(), &mut self.flows) {
            flows.stop(queue, flow);
        }
        if let Some(from) = transfer.from.take() {
            let at = transfer.outgoing_at;
            let moved = remove(&mut self.outgoing[from.index()], at, key);
            if let Some(moved) = moved.and_then(|key| self.all.get_mut(key)) {
                moved.outgoing_at = at;
            }
        }
    }

    /// Removes a stopped transfer.
    pub(super) fn remove(&mut self, replicas: &mut Replicas, key: TransferKey) -> Option<Transfer> {
        let transfer = self.all.try_remove(key)?;
        let incoming = &mut self.incoming[transfer.to.index()];
        let moved = remove(incoming, transfer.incoming_at, key);
        if let Some(moved) = moved.and_then(|key| self.all.get_mut(key)) {
            moved.incoming_at = transfer.incoming_at;
        }
        if self.has_replicas {
            replicas.remove_incoming(transfer.to, transfer.object);
        }
        Some(transfer)
    }

    /// Removes a lease from the transfers to its host, and cancels those that nothing else waits
    /// for.
    pub(super) fn remove_waiter(
        &mut self,
        queue: &mut EventQueue<OracleEvent>,
        replicas: &mut Replicas,
        lease: LeaseKey,
        host: HostId,
    ) {
        for at in (0..self.incoming[host.index()].len()).rev() {
            let key = self.incoming[host.index()][at];
            let Some(transfer) = self.all.get_mut(key) else { continue };
            let was_awaited = transfer.is_awaited();
            transfer.waiters.retain(|&waiter| waiter != lease);
            if was_awaited && !transfer.is_awaited() {
                self.stop(queue, key);
                self.remove(replicas, key);
            }
        }
    }
}

/// Removes a transfer from its position in a list, and returns the one that has moved there.
fn remove(list: &mut Vec<TransferKey>, at: usize, key: TransferKey) -> Option<TransferKey> {
    let removed = list.swap_remove(at);
    debug_assert!(removed == key, "a transfer knows its position");
    list.get(at).copied()
}
