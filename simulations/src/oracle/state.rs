//! Events of the engine, and the states of tasks.

use super::{LeaseKey, TransferKey};
use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::simulation::HostEvent;
use crate::workload::{JobId, TaskId};

#[derive(Clone, Copy, Debug)]
pub(super) enum OracleEvent {
    /// A job arrives.
    JobArrived(JobId),
    /// A lease reaches its host.
    LeaseReceived(LeaseKey),
    /// The latency of a transfer has passed; its bytes start to move.
    TransferStarted(TransferKey),
    /// A transfer is complete.
    TransferDone(TransferKey),
    /// A task has been executed.
    Executed(LeaseKey),
    /// A receipt reaches the requester.
    ReceiptReceived(LeaseKey),
    /// A transfer without a source looks for one again.
    TransferRetry(TransferKey),
    /// The availability of a host changes.
    Host(HostId, HostEvent),
    /// Other hosts detect the outage.
    OutageDetected(HostId),
    /// The policy asked to be called at this time.
    PolicyWake,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The job has not arrived, or the task that reveals this one is not done.
    Unrevealed,
    /// An input does not exist.
    Waiting,
    /// The policy may place the task.
    Ready,
    /// The task is leased to a host.
    Leased(LeaseKey),
    /// The host went down, and the requester has not detected it yet.
    Orphaned,
    /// The requester has the receipt.
    Done,
}

#[derive(Debug)]
pub(super) struct TaskState {
    pub(super) phase: Phase,
    /// Number of inputs that do not exist.
    pub(super) missing: u32,
    /// Number of times that the task was placed.
    pub(super) attempts: u32,
    /// Time at which the task first became ready; [`SimTime::MAX`] before that, and after its receipt.
    pub(super) ready_at: SimTime,
}

/// Changes to report to the policy at the end of the instant.
#[derive(Debug, Default)]
pub(super) struct PolicyUpdates {
    pub(super) revealed: Vec<TaskId>,
    /// Tasks that were ready and may no longer be placed.
    pub(super) unready: Vec<TaskId>,
    pub(super) ready: Vec<TaskId>,
    /// Hosts whose outage was detected.
    pub(super) lost_hosts: Vec<HostId>,
    /// Hosts whose owners have begun to use them.
    pub(super) owned_hosts: Vec<HostId>,
    pub(super) done: Vec<(TaskId, HostId)>,
}

impl PolicyUpdates {
    pub(super) fn clear(&mut self) {
        self.revealed.clear();
        self.unready.clear();
        self.lost_hosts.clear();
        self.owned_hosts.clear();
        self.ready.clear();
        self.done.clear();
    }
}
