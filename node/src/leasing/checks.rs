//! Audits and trials: verify the result of another member by running the thunk on this machine.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::graph::Outputs;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::{Answer, AuditResult, Trial, TrialStep, compare};
use mesh_protocol::sched::force::FailureClass;
use mesh_protocol::sched::lease::Dispute;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Span;
use tokio::sync::Semaphore;

use super::executor::ThunkExecutor;

/// Result of fetching a receipt's outputs, with that of the audit if there was one.
pub(super) type ReceiptResult = Result<Option<AuditOutcome>, String>;

/// Result of an audit.
pub(super) struct AuditOutcome {
    pub(super) peer: PeerId,
    pub(super) name: ThunkName,
    pub(super) result: AuditResult,
}

/// One audit.
pub(super) struct Audit {
    /// Worker whose result is audited.
    pub(super) peer: PeerId,
    pub(super) name: ThunkName,
    pub(super) thunk: Arc<Thunk>,
    /// Outputs that the worker returned.
    pub(super) reported: Outputs,
    pub(super) executor: ThunkExecutor,
    /// Limits concurrent audits to the number of slots of this machine.
    pub(super) permits: Arc<Semaphore>,
}

impl Audit {
    /// Runs the audit. Returns `None` if this machine cannot run the thunk.
    pub(super) async fn run(self) -> Option<AuditOutcome> {
        let _permit = self.permits.acquire().await.ok()?;
        let result = self.compare().await?;
        Some(AuditOutcome { peer: self.peer, name: self.name, result })
    }

    async fn compare(&self) -> Option<AuditResult> {
        let first = self.outputs().await?;
        if let Some(result) = compare(&self.reported, first.as_ref(), None) {
            return Some(result);
        }
        let second = self.outputs().await?;
        compare(&self.reported, first.as_ref(), Some(second.as_ref()))
    }

    /// Runs the thunk here, and returns its outputs: `Some(None)` if the program fails, and `None`
    /// if this machine does. Does not write to the memo, whose entry names the first executor.
    async fn outputs(&self) -> Option<Option<Outputs>> {
        let (_, reduced) = self.executor.execute(self.name, Arc::clone(&self.thunk), None).await;
        match reduced {
            Ok(reduction) => Some(Some(Arc::new(reduction.outputs))),
            Err(failure) if failure.class == FailureClass::Program => Some(None),
            Err(failure) => {
                tracing::info!(name = %self.name, reason = %failure.reason, "cannot audit a result");
                None
            }
        }
    }
}

/// Holds the trial of a volunteer whose lease began `age` ago. Returns `None` if it proves nothing.
pub(super) async fn hold_trial(
    executor: ThunkExecutor,
    permits: Arc<Semaphore>,
    dispute: Dispute,
    age: Span,
) -> Option<AuditResult> {
    let now = || Span::from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    let mut trial = Trial::new(dispute.expected, now() - age, now());
    loop {
        let permit = permits.acquire().await.ok()?;
        let (_, reduced) = executor.execute(dispute.name, Arc::clone(&dispute.thunk), None).await;
        drop(permit);
        match trial.record(reduced.ok().as_ref().map(Answer::of), now()) {
            TrialStep::Run(pause) => tokio::time::sleep(pause.into()).await,
            TrialStep::End(result) => return result,
        }
    }
}
