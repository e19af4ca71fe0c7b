//! Early transfers: an input travels to the planned host of its task as soon as it exists, as in
//! SimGrid's model of task graphs.
//!
//! They only save time. The lease of a task waits for those that are under way, and fetches whatever
//! else its host lacks, so an early transfer that fails is not repeated.

use std::collections::BTreeMap;

use super::state::Phase;
use super::transfers::Receiver;
use super::{LeaseKey, OracleSim, Placement, TransferKey};
use crate::platform::HostId;
use crate::simulation::{DataModel, TransferStart};
use crate::workload::{ObjectId, TaskId};

/// Plans of tasks, and the inputs that were sent for them.
#[derive(Debug, Default)]
pub(super) struct EarlyTransfers {
    /// Planned host of each task, until it is placed. Empty if transfers start late.
    planned: Vec<Option<HostId>>,
    /// Bytes that arrived for each task before its lease waited for them.
    arrived: Vec<u64>,
    /// Inputs that were sent, each with its transfer until that ends. Only for
    /// [`DataModel::Edges`], in which hosts have no replicas that would show this.
    edges: BTreeMap<(TaskId, ObjectId, HostId), Option<TransferKey>>,
}

impl EarlyTransfers {
    pub(super) fn new(start: TransferStart, tasks: usize) -> Self {
        let tasks = if start == TransferStart::Early { tasks } else { 0 };
        Self { planned: vec![None; tasks], arrived: vec![0; tasks], edges: BTreeMap::new() }
    }

    /// Ends the plan of a task that was placed.
    pub(super) fn on_placed(&mut self, task: TaskId) {
        self.planned.get_mut(task.index()).and_then(Option::take);
    }

    /// Records the end of a transfer for a task, with the bytes that no lease has counted.
    pub(super) fn on_arrived(&mut self, task: TaskId, object: ObjectId, host: HostId, bytes: u64) {
        self.arrived[task.index()] += bytes;
        self.edges.entry((task, object, host)).and_modify(|transfer| *transfer = None);
    }

    /// Returns the bytes that arrived for a task since the last call.
    pub(super) fn take_bytes(&mut self, task: TaskId) -> u64 {
        self.arrived.get_mut(task.index()).map_or(0, std::mem::take)
    }
}

impl OracleSim<'_> {
    /// Records the planned host of a task, and sends it the inputs that exist.
    pub(super) fn plan(&mut self, Placement { task, host }: Placement) -> Result<(), &'static str> {
        let phase = self.tasks.get(task.index()).map_or(Phase::Unrevealed, |state| state.phase);
        if phase == Phase::Unrevealed {
            return Err("the task of this plan is not known");
        }
        if host.index() >= self.hosts.len() {
            return Err("no such host");
        }
        let is_open = matches!(phase, Phase::Waiting | Phase::Ready | Phase::Orphaned);
        if let Some(planned) = self.early.planned.get_mut(task.index()).filter(|_| is_open) {
            *planned = Some(host);
            self.setup.graph.inputs(task).iter().for_each(|&input| self.send_early(task, input));
        }
        Ok(())
    }

    /// Sends an input to the planned host of a task, if that host needs it and accepts leases.
    pub(super) fn send_early(&mut self, task: TaskId, input: ObjectId) {
        let Some(&Some(host)) = self.early.planned.get(task.index()) else { return };
        let is_due = self.exists[input.index()]
            && self.host_states[host].is_available()
            && self.needs_fetch(host, input)
            && !self.early.edges.contains_key(&(task, input, host))
            && self.choose_source(input, host).is_some();
        if is_due {
            let transfer = self.fetch(input, host, Receiver::Plan(task));
            if self.setup.data == DataModel::Edges {
                self.early.edges.insert((task, input, host), transfer);
            }
        }
    }

    /// Fetches an input for a lease, unless it was sent early. Returns true if the lease must wait.
    pub(super) fn await_input(
        &mut self,
        lease: LeaseKey,
        edge @ (_, input, host): (TaskId, ObjectId, HostId),
    ) -> bool {
        match self.early.edges.remove(&edge) {
            Some(None) => return false,
            Some(Some(transfer)) => self.transfers.join(transfer, Receiver::Lease(lease)),
            None => _ = self.fetch(input, host, Receiver::Lease(lease)),
        }
        true
    }
}
