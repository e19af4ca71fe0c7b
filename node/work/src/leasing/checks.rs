//! Audits and trials: verify the result of another member by running the thunk on this machine.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_node_net::in_place::in_place;
use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::{
    Answer, AuditResult, AuditRuns, Finding, Summary, Trial, TrialStep,
};
use mesh_protocol::sched::force::{Failure, FailureClass};
use mesh_protocol::sched::lease::Dispute;
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::time::Span;
use mesh_sandbox::query::has_queries;
use mesh_store::Store;
use tokio::sync::{Semaphore, oneshot};

use super::executor::ThunkExecutor;

/// Function that reads the result of a watched command, whose format only the recorder knows.
pub type Summarizer = fn(&Store, &Thunk, &Reduction) -> Summary;

/// Result of fetching a receipt's outputs, with that of the audit if there was one.
pub(super) type ReceiptResult = Result<Option<AuditOutcome>, String>;

/// Result of an audit.
pub(super) struct AuditOutcome {
    pub(super) peer: PeerId,
    pub(super) name: ThunkName,
    pub(super) finding: Finding,
    /// End of the run on this machine, if the command gets that one.
    pub(super) replacement: Option<Result<Box<Reduction>, Failure>>,
}

/// One audit.
pub(super) struct Audit {
    /// Worker whose result is audited.
    pub(super) peer: PeerId,
    pub(super) name: ThunkName,
    pub(super) thunk: Arc<Thunk>,
    /// Result that the worker returned.
    pub(super) reported: Reduction,
    pub(super) summarize: Summarizer,
    pub(super) executor: ThunkExecutor,
    /// Limits concurrent audits to the number of slots of this machine.
    pub(super) permits: Arc<Semaphore>,
}

impl Audit {
    /// Runs the audit. Returns `None` if this machine cannot run the thunk, or nobody will use the result.
    pub(super) async fn run(self) -> Option<AuditOutcome> {
        let _permit = self.permits.acquire().await.ok()?;
        let (finding, replacement) = match has_queries(&self.thunk) {
            true => self.repeat_command().await.map(|(finding, end)| (finding, Some(end)))?,
            false => (Finding::Audited(self.compare().await?), None),
        };
        Some(AuditOutcome { peer: self.peer, name: self.name, finding, replacement })
    }

    async fn compare(&self) -> Option<AuditResult> {
        let mut runs = AuditRuns::new(Arc::new(self.reported.outputs.clone()));
        loop {
            if let Some(result) = runs.record(self.outputs().await?) {
                return Some(result);
            }
        }
    }

    async fn repeat_command(&self) -> Option<(Finding, Result<Box<Reduction>, Failure>)> {
        let summary = |end: Option<&Reduction>| {
            let read = |it| in_place(|| (self.summarize)(&self.executor.store, &self.thunk, it));
            end.map_or(Summary::Unusable, read)
        };
        let reported = Some(summary(Some(&self.reported))).filter(|it| *it != Summary::Unusable)?;
        let end = self.execute().await;
        let first = summary(end.as_ref().ok());
        let finding = match reported.compare(first, None) {
            // The user may have interrupted the command.
            _ if end.as_ref().is_err_and(|it| it.class != FailureClass::Program) => {
                Finding::Audited(AuditResult::Varies)
            }
            Finding::Open => {
                reported.compare(first, Some(summary(self.execute().await.as_ref().ok())))
            }
            finding => finding,
        };
        Some((finding, end.map(Box::new)))
    }

    async fn execute(&self) -> Result<Reduction, Failure> {
        self.executor.execute(self.name, Arc::clone(&self.thunk), None).await.1
    }

    /// Runs the thunk here, and returns its outputs: `Some(None)` if the program fails, and `None`
    /// if this machine does. Does not write to the memo, whose entry names the first executor.
    async fn outputs(&self) -> Option<Option<Outputs>> {
        match self.execute().await {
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
/// Notifies `adjourn` if only the last run is left, and must wait for the next minute.
pub(super) async fn hold_trial(
    executor: ThunkExecutor,
    permits: Arc<Semaphore>,
    dispute: &Dispute,
    age: Span,
    adjourn: oneshot::Sender<()>,
) -> Option<AuditResult> {
    let now = || Span::from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    let mut trial = Trial::new(dispute.expected, now() - age, now());
    let mut adjourn = Some(adjourn);
    loop {
        let permit = permits.acquire().await.ok()?;
        let (_, reduced) = executor.execute(dispute.name, Arc::clone(&dispute.thunk), None).await;
        drop(permit);
        match trial.record(reduced.ok().as_ref().map(Answer::of), now()) {
            TrialStep::Run(pause) => {
                if let Some(adjourn) = adjourn.take_if(|_| pause > limits::TRIAL_PAUSE) {
                    // Nobody listens unless the step is portable.
                    let _ = adjourn.send(());
                }
                tokio::time::sleep(pause.into()).await;
            }
            TrialStep::End(result) => return result,
        }
    }
}
