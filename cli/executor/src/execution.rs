//! The services `Execution`, `ActionCache` and `Capabilities`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bazel_remote_apis::build::bazel::semver::SemVer;
use bazel_remote_apis::google::longrunning::{Operation, operation};
use mesh_protocol::name::Digest;
use mesh_recorder::Action;
use mesh_runner::{ActionRun, Actions};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status, async_trait};

use crate::api::action_cache_server::ActionCache;
use crate::api::capabilities_server::Capabilities;
use crate::api::execution_server::Execution;
use crate::api::{self, digest_function, execution_stage, symlink_absolute_path_strategy};
use crate::blobs::Blobs;
use crate::inputs::Inputs;
use crate::request::{self, Description};
use crate::{Answers, blocking, digest, failure, limits, outputs};

/// Time for which an action runs on after its last client has gone, so that one which has lost its stream can return.
const PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of misses that are remembered.
const MISSES_MAX: usize = 1 << 14;

/// The actions that run. Clones share them.
#[derive(Clone)]
pub(crate) struct Executions(Arc<State>);

struct State {
    blobs: Blobs,
    inputs: Inputs,
    actions: Actions,
    /// The latest states of the operations that have not ended, by name.
    operations: Mutex<HashMap<String, watch::Sender<Operation>>>,
    /// Actions for which other members had no result. Their clients run them next, without a second look-up.
    misses: Mutex<HashSet<Digest>>,
    next_number: AtomicU64,
    /// True once all actions have to end. Each has a receiver until it has.
    is_stopped: watch::Sender<bool>,
}

impl Executions {
    pub(crate) fn new(store: Store, actions: Actions) -> Self {
        let (blobs, (operations, misses, next_number, is_stopped)) =
            (Blobs(store), Default::default());
        let inputs = Inputs::new(blobs.clone());
        Self(Arc::new(State {
            blobs,
            inputs,
            actions,
            operations,
            misses,
            next_number,
            is_stopped,
        }))
    }

    pub(crate) fn forget_inputs(&self) {
        self.0.inputs.forget();
    }

    pub(crate) fn actions(&self) -> &Actions {
        &self.0.actions
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_stopped.is_closed()
    }

    pub(crate) async fn stop(&self) {
        self.0.is_stopped.send_replace(true);
        self.0.is_stopped.closed().await;
        self.0.actions.stop().await;
    }

    async fn read(&self, name: Digest, description: &Arc<Description>) -> Result<Action, Status> {
        let (state, description) = (Arc::clone(&self.0), Arc::clone(description));
        blocking(move || {
            request::read((&state.blobs, &state.inputs), (name, &description), |it| {
                state.actions.image(it)
            })
        })
        .await
    }

    async fn describe(&self, run: ActionRun) -> Result<api::ExecuteResponse, Status> {
        let store = self.0.blobs.0.clone();
        blocking(move || {
            let timed_out = run
                .end
                .is_timed_out
                .then(|| Status::deadline_exceeded("the action has reached its timeout"));
            Ok(api::ExecuteResponse {
                result: Some(outputs::result(&store, &run)?),
                cached_result: run.is_reused,
                status: failure::embedded(timed_out.as_ref()),
                message: run
                    .uncacheable
                    .map_or_default(|it| format!("mesh does not cache it: {it}")),
                ..Default::default()
            })
        })
        .await
    }

    async fn run(
        &self,
        action: Action,
        may_reuse: bool,
        description: &Arc<Description>,
    ) -> Result<api::ExecuteResponse, Status> {
        let name = action.digest;
        let end = match action.is_cached && !may_reuse {
            true => self.0.actions.rerun(action).await,
            false => self.0.actions.run(action).await,
        };
        match end {
            Ok(run) => self.describe(run).await,
            Err(error) => {
                // An input may have been damaged since it was translated. The client can provide it again.
                self.forget_inputs();
                self.read(name, description).await.and(Err(failure::of(error)))
            }
        }
    }

    /// Ends an operation with the end of its work, unless nobody waits for it any more.
    async fn follow(
        self,
        state: watch::Sender<Operation>,
        work: impl Future<Output = Result<api::ExecuteResponse, Status>>,
    ) {
        let deserted = async {
            loop {
                state.closed().await;
                tokio::time::sleep(PATIENCE).await;
                if state.is_closed() {
                    break;
                }
            }
        };
        let mut is_stopped = self.0.is_stopped.subscribe();
        let end = tokio::select! {
            end = work => end,
            () = deserted => Err(Status::cancelled("nobody has waited for the action")),
            _ = is_stopped.wait_for(|it| *it) => Err(Status::unavailable("mesh has stopped")),
        };
        let name = state.borrow().name.clone();
        self.0.operations.lock().remove(&name);
        state.send_replace(ended(name, end));
    }
}

/// Returns an operation that is done. The protocol has errors in the response.
fn ended(name: String, end: Result<api::ExecuteResponse, Status>) -> Operation {
    let response = end.unwrap_or_else(|it| api::ExecuteResponse {
        status: failure::embedded(Some(&it)),
        ..Default::default()
    });
    let response = failure::packed("build.bazel.remote.execution.v2.ExecuteResponse", &response);
    Operation {
        name,
        metadata: None,
        done: true,
        result: Some(operation::Result::Response(response)),
    }
}

/// Returns the present state of an operation and its last one, after which its sender is dropped.
fn states(receiver: watch::Receiver<Operation>) -> Response<Answers<Operation>> {
    Response::new(Box::pin(WatchStream::new(receiver).map(Ok)))
}

#[async_trait]
impl Execution for Executions {
    type ExecuteStream = Answers<Operation>;
    type WaitExecutionStream = Answers<Operation>;

    async fn execute(
        &self,
        request: Request<api::ExecuteRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let (description, request) =
            (Arc::new(Description::of(request.metadata())), request.into_inner());
        digest::check_function(request.digest_function)?;
        let name = digest::parse(request.action_digest.as_ref())?;
        let action = self.read(name, &description).await?;
        let mut operation = format!("{}-{}", name.hex(), std::process::id());
        let may_reuse = action.is_cached && !request.skip_cache_lookup;
        if !may_reuse {
            operation.push_str(&format!("-{}", self.0.next_number.fetch_add(1, Ordering::Relaxed)));
        }
        let asks_others = !self.0.misses.lock().remove(&name);
        let stage = execution_stage::Value::Executing.into();
        let metadata = api::ExecuteOperationMetadata {
            stage,
            action_digest: request.action_digest,
            ..Default::default()
        };
        let metadata = Some(failure::packed(
            "build.bazel.remote.execution.v2.ExecuteOperationMetadata",
            &metadata,
        ));
        let mut operations = self.0.operations.lock();
        if let Some(same) = operations.get(&operation) {
            return Ok(states(same.subscribe()));
        }
        let (sender, receiver) = watch::channel(Operation {
            name: operation.clone(),
            metadata,
            done: false,
            result: None,
        });
        operations.insert(operation, sender.clone());
        let this = self.clone();
        tokio::spawn(self.clone().follow(sender, async move {
            if may_reuse
                && let Some(run) = this.0.actions.find(name, &action.label, asks_others).await
            {
                return this.describe(run).await;
            }
            this.run(action, may_reuse, &description).await
        }));
        Ok(states(receiver))
    }

    async fn wait_execution(
        &self,
        request: Request<api::WaitExecutionRequest>,
    ) -> Result<Response<Self::WaitExecutionStream>, Status> {
        let receiver =
            self.0.operations.lock().get(&request.get_ref().name).map(watch::Sender::subscribe);
        // The client then asks for the action again, and finds it in the cache.
        receiver.map(states).ok_or_else(|| Status::not_found("the operation has ended"))
    }
}

#[async_trait]
impl ActionCache for Executions {
    async fn get_action_result(
        &self,
        request: Request<api::GetActionResultRequest>,
    ) -> Result<Response<api::ActionResult>, Status> {
        digest::check_function(request.get_ref().digest_function)?;
        let name = digest::parse(request.get_ref().action_digest.as_ref())?;
        let label = Some(Description::of(request.metadata()).label).filter(|it| !it.is_empty());
        let label = label.unwrap_or_else(|| format!("the action {name:?}"));
        let Some(run) = self.0.actions.find(name, &label, true).await else {
            let mut misses = self.0.misses.lock();
            if misses.len() >= MISSES_MAX {
                misses.clear();
            }
            misses.insert(name);
            return Err(Status::not_found("no result holds on this machine"));
        };
        Ok(Response::new(self.describe(run).await?.result.unwrap_or_default()))
    }

    async fn update_action_result(
        &self,
        _: Request<api::UpdateActionResultRequest>,
    ) -> Result<Response<api::ActionResult>, Status> {
        Err(Status::permission_denied("mesh keeps only the results of actions that it has run"))
    }
}

#[async_trait]
impl Capabilities for Executions {
    async fn get_capabilities(
        &self,
        _: Request<api::GetCapabilitiesRequest>,
    ) -> Result<Response<api::ServerCapabilities>, Status> {
        let (function, version) = (digest_function::Value::Sha256.into(), |minor| {
            Some(SemVer { major: 2, minor, ..Default::default() })
        });
        Ok(Response::new(api::ServerCapabilities {
            cache_capabilities: Some(api::CacheCapabilities {
                digest_functions: vec![function],
                action_cache_update_capabilities: Some(api::ActionCacheUpdateCapabilities {
                    update_enabled: false,
                }),
                max_batch_total_size_bytes: limits::BATCH_BYTES.cast_signed(),
                max_cas_blob_size_bytes: limits::BLOB_BYTES.cast_signed(),
                symlink_absolute_path_strategy: symlink_absolute_path_strategy::Value::Allowed
                    .into(),
                ..Default::default()
            }),
            execution_capabilities: Some(api::ExecutionCapabilities {
                digest_function: function,
                digest_functions: vec![function],
                exec_enabled: true,
                ..Default::default()
            }),
            low_api_version: version(0),
            high_api_version: version(3),
            deprecated_api_version: None,
        }))
    }
}
