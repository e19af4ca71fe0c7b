//! Tasks that the event loop starts. Each returns exactly one [`TaskResult`] unless it is stopped,
//! even if it panics: a bug must not block a slot or a build forever.

use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::claim::JobKey;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::sched::lease::OutputCopy;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::LeaseId;
use mesh_protocol::wire::offer::Offer;
use tokio::task::{AbortHandle, Id, JoinSet};

use super::checks::ReceiptResult;
use super::client::ClientId;
use super::executor::{JobResult, LocalResult};
use super::lookups::Found;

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
    Volunteers(super::VolunteerEvent),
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
