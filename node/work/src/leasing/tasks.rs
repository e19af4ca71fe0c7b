//! Tasks that the event loop starts. Each returns exactly one [`TaskResult`] unless it is stopped,
//! even if it panics: a bug must not block a slot or a build forever.

use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::AuditResult;
use mesh_protocol::sched::claim::JobKey;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::sched::lease::{Dispute, OutputCopy};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::LeaseId;
use mesh_protocol::wire::offer::Offer;
use mesh_protocol::wire::reputation::Endorsement;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, Id, JoinSet};

use super::checks::ReceiptResult;
use super::client::ClientId;
use super::executor::{JobResult, LocalResult};
use super::withdrawals::Notices;

/// Result of a task.
pub(super) enum TaskResult {
    /// The trees of an offer that this machine has.
    OfferChecked(PeerId, Offer, BTreeSet<ValueName>),
    Fetched(JobKey, Result<Arc<Thunk>, Failure>),
    Ran(JobKey, Box<JobResult>),
    Own(LeaseId, ThunkName, Box<LocalResult>),
    /// With true if the result describes a failure.
    OutputsFetched(LeaseId, ReceiptResult, bool),
    /// Results of recording the reductions of workers.
    Recorded(Vec<(ThunkName, Result<(), Failure>)>),
    /// The result of a thunk of a build, if another member knows it.
    LookedUp(ClientId, ThunkName, Found),
    /// The outputs of a copy that did not arrive.
    Copied(OutputCopy, BTreeSet<ValueName>),
    /// A thunk has waited long enough for its look-up.
    Waited(ClientId, ThunkName),
    Volunteers(VolunteerEvent),
}

#[derive(Default)]
pub(super) struct Tasks {
    running: JoinSet<TaskResult>,
    /// Results of tasks that panic.
    fallbacks: HashMap<Id, TaskResult>,
}

impl Tasks {
    pub(super) fn spawn(
        &mut self,
        if_it_panics: TaskResult,
        work: impl Future<Output = TaskResult> + Send + 'static,
    ) -> AbortHandle {
        let task = self.running.spawn(work);
        self.fallbacks.insert(task.id(), if_it_panics);
        task
    }

    pub(super) fn spawn_blocking(
        &mut self,
        if_it_panics: TaskResult,
        work: impl FnOnce() -> TaskResult + Send + 'static,
    ) {
        let task = self.running.spawn_blocking(work);
        self.fallbacks.insert(task.id(), if_it_panics);
    }

    /// Waits for the next result, or forever if there are no tasks. Cancel-safe.
    pub(super) async fn next(&mut self) -> TaskResult {
        loop {
            match self.running.join_next_with_id().await {
                Some(Ok((id, result))) => {
                    self.fallbacks.remove(&id);
                    return result;
                }
                Some(Err(error)) => {
                    let fallback = self.fallbacks.remove(&error.id());
                    if let (true, Some(result)) = (error.is_panic(), fallback) {
                        return result;
                    }
                }
                None => std::future::pending().await,
            }
        }
    }
}

/// Result of a look-up.
pub(super) enum Found {
    Nothing,
    /// The result is in the memo now.
    Adopted(Arc<Reduction>),
    /// This worker has the result, and keeps its outputs.
    At(PeerId),
    /// This second key and the result that it stands for are in the memo now.
    ByKey(ThunkName, Arc<Reduction>),
}

/// Message to the leasing task, or result of one of its tasks.
pub(crate) enum VolunteerEvent {
    /// A driver has this choice of workers.
    Audience(ClientId, Audience),
    /// There are new convictions or revocations.
    Exclusions,
    Notices(oneshot::Sender<Notices>),
    /// This member has shared the reputation of its volunteers.
    Testified(PeerId, Box<Endorsement>),
    /// The trial of this volunteer has only its last run left, which must wait for the next minute.
    Adjourned(PeerId),
    Decided(Arc<Dispute>, Option<AuditResult>),
    /// The memo was searched for withdrawn results. No more can follow if `is_final`.
    Swept {
        has_succeeded: bool,
        is_final: bool,
    },
    Saved,
    Done,
}
