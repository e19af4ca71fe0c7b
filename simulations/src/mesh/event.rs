//! Events of the mesh engine, and the data that they carry.

use std::rc::Rc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::audit::{AuditRuns, Trial};
use mesh_protocol::sched::claim;
use mesh_protocol::sched::lease::Dispute;
use mesh_protocol::time::Time;
use mesh_protocol::wire::claim::{FromRequester, FromWorker, LeaseId, Open};
use mesh_protocol::wire::offer::Offer;

use super::member::{Execution, Fetched};
use crate::kernel::{SimDuration, SimTime};
use crate::platform::HostId;
use crate::simulation::HostEvent;
use crate::workload::{JobId, TaskId};

pub(super) enum MeshEvent {
    JobArrived(JobId),
    Timer(HostId, u32),
    OfferReceived(HostId, PeerId, Rc<[Offer]>),
    /// The next message of a stream reaches this end.
    MessageReceived(u32, StreamEnd),
    InputsFetched(HostId, u32, claim::JobKey, Fetched),
    /// The sandbox of an execution has started; the rest takes this long.
    SandboxStarted(HostId, u32, Execution, SimDuration),
    Executed(HostId, u32, Execution),
    /// A member sends a message.
    SendMessage(u32, StreamEnd, Box<Message>),
    /// A user's command has submitted a task to its node.
    TaskSubmitted(TaskId),
    /// A user's command has received the result of a task.
    ResultReceived(HostId, TaskId),
    /// A work item on a shared machine has ended.
    CpuTimeElapsed(usize),
    /// The outputs of a receipt have arrived, or the fetch has failed.
    OutputsFetched(u32, PendingReceipt),
    /// An execution of a check has ended.
    CheckDone(Box<Check>),
    Host(HostId, HostEvent),
    /// Other hosts detect the outage of a host.
    OutageDetected(HostId),
    /// The last message of a worker has reached a requester, which will drop it at this time.
    WorkerSilent(HostId, StreamId, Time),
    BurstPoll,
    /// The sender of a download begins to send a part.
    PartRequested(DownloadId),
    PartReceived(DownloadId),
    /// The receiver of a download detects that its sender is down.
    SenderLost(DownloadId),
    /// An execution of a trial has ended after this time.
    TrialRan(Box<Hearing>, SimDuration),
    /// The conviction of a volunteer reaches all members.
    Excluded(PeerId),
    /// The external policy of a requester asked for a message at this time.
    PolicyWake(HostId),
    /// The session of a job has a deadline, or the slots of the workers have changed.
    SessionTimer(JobId),
}

/// Message on a claim stream.
pub(super) enum Message {
    Opened(Open),
    FromWorker(FromWorker),
    FromRequester(FromRequester),
    Closed,
}

/// End of a claim stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    Worker,
    Requester,
}

impl StreamEnd {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Worker => Self::Requester,
            Self::Requester => Self::Worker,
        }
    }
}

/// Identifies a download. Numbers are not reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DownloadId(pub(super) u64);

/// Receipt whose outputs are on their way to the requester.
pub(super) struct PendingReceipt {
    pub(super) home: HostId,
    /// Worker, with its incarnation.
    pub(super) worker: (HostId, u32),
    pub(super) lease: LeaseId,
    pub(super) task: TaskId,
    pub(super) outputs: Outputs,
    /// True if the result is checked once its outputs have arrived.
    pub(super) is_checked: bool,
    /// Time at which the lease was granted.
    pub(super) granted: SimTime,
}

/// Receipt that is being checked.
pub(super) struct Check {
    pub(super) receipt: PendingReceipt,
    pub(super) runs: AuditRuns,
    pub(super) took: SimDuration,
}

/// Trial of a volunteer.
pub(super) struct Hearing {
    pub(super) home: HostId,
    pub(super) dispute: Box<Dispute>,
    pub(super) trial: Trial,
}
