//! Actions of Remote Execution as [commands](crate::Command). They differ from others in how they run on this machine.
//!
//! ```text
//!   place ─▶ elsewhere: its thunk is offered ──comes back──▶ here: its thunk runs in this process ──cannot──▶ plainly
//! ```
//!
//! Only the first two show which files of the system it uses, so a [plain run](plainly) is never reused.

mod plainly;
mod service;

use std::sync::Arc;

use mesh_events::Events;
use mesh_node::driver::Place;
use mesh_node::leasing::run_answering;
use mesh_recorder::{
    Action, ActionEnd, BuildError, ErrorKind, OnlyHere, RecordOptions, RemoteCommand, RemoteResult,
    Workspace,
};
use mesh_sandbox::{BestEngine, Engine, Exit, SandboxJob};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;

pub use self::service::{ActionRun, Actions, Images};
use crate::session::sandboxed::{self, Executed, Sandboxes};
use crate::{Attempts, Caller, Ran};

/// Exit status that a shell reports for a program that was killed.
const KILLED: u8 = 137;

/// The client of an action. Dropping the way to its result ends the action, wherever it runs.
#[derive(Clone)]
struct Client {
    action: Arc<Action>,
    workspace: Arc<Workspace>,
    engine: Arc<BestEngine>,
    events: Events,
    /// True once all work has to end. Each thread that needs the timers of the runtime has a receiver until it has.
    is_stopped: watch::Sender<bool>,
}

impl Caller for Client {
    async fn attempt(&self, place: Place, mut attempts: Attempts) -> Result<Attempts, BuildError> {
        let (client, (_waits, given_up)) = (self.clone(), oneshot::channel::<()>());
        let counted = self.is_stopped.subscribe();
        let attempt = async move {
            let ran = match place {
                Place::Elsewhere => attempts.offer().await?,
                Place::Here => Some(client.run_here(&attempts).await?),
            };
            ran.into_iter().for_each(|it| attempts.conclude(Ok(it)));
            Ok(attempts)
        };
        let thread = spawn_blocking(move || {
            let _counted = counted;
            Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = given_up => Err(BuildError::new(ErrorKind::Unavailable, "its client has gone")),
                    attempts = attempt => attempts,
                }
            })
        });
        thread.await.map_err(|it| BuildError::new(ErrorKind::Internal, it))?
    }
}

impl Client {
    async fn run_here(&self, attempts: &Attempts) -> Result<Ran, BuildError> {
        let own = OwnSandboxes { client: self, attempts };
        match sandboxed::run(&own, &attempts.recorder, (attempts.options, true)).await? {
            Ok(ran) => Ok(ran),
            Err((_, reason)) if self.action.image.is_some() => {
                let text = format!("it cannot run in its image: {reason}");
                Err(BuildError::new(ErrorKind::Unavailable, text))
            }
            Err((_, reason)) => {
                attempts.turn.explain_plain_run(&reason);
                let end = plainly::run(&self.workspace.store, &self.action).await?;
                Ok((self.workspace.keep(&self.action, end, Some(&reason)), None))
            }
        }
    }
}

/// The sandboxes of this process, for one action.
struct OwnSandboxes<'a> {
    client: &'a Client,
    attempts: &'a Attempts,
}

impl Sandboxes for OwnSandboxes<'_> {
    fn plan(&self, _: RecordOptions) -> Result<RemoteCommand, OnlyHere> {
        let (engine, Attempts { recorder, command, .. }) = (&self.client.engine, self.attempts);
        if engine.working().is_none() || !engine.can_watch() {
            let text = "this machine has no sandbox for it; see `mesh doctor`";
            return Err(OnlyHere::Other(text.to_owned()));
        }
        recorder.plan_action(command).ok_or(OnlyHere::OtherCommand)?
    }

    async fn execute(&self, command: &mut RemoteCommand) -> Result<Executed, OnlyHere> {
        let Client { action, workspace, engine, .. } = self.client;
        command.stays_here = true;
        let job = SandboxJob::new(command.name, Arc::clone(&command.thunk));
        let outcome =
            run_answering((&**engine, &workspace.store), job, |it| command.answer(it)).await;
        let outcome = outcome.map_err(|it| OnlyHere::NoResult(it.to_string()))?;
        let streams = [outcome.stdout, outcome.stderr];
        if outcome.exit == Exit::TimedOut {
            let mut end = ActionEnd::new(KILLED, streams.map(|it| it.digest()), outcome.usage);
            end.is_timed_out = true;
            return Ok(Executed::Ended(Box::new(workspace.keep(action, end, None))));
        }
        let Some(report) = outcome.outputs.get(&command.tag).filter(|_| outcome.is_success())
        else {
            let messages = workspace
                .store
                .read(outcome.stderr.digest(), mesh_protocol::limits::STREAM_OBJECT_BYTES);
            let messages = String::from_utf8_lossy(&messages.unwrap_or_default()).into_owned();
            // The recorder in the sandbox has the last word.
            let cause = messages.lines().last().and_then(|it| it.strip_prefix("mesh: "));
            return Err(command.refusal.clone().unwrap_or_else(|| {
                OnlyHere::NoResult(cause.unwrap_or("its sandbox has ended early").to_owned())
            }));
        };
        let result = RemoteResult { report: report.clone(), streams };
        Ok(Executed::Reported { result, is_known: false, member: None })
    }

    fn events(&self) -> &Events {
        &self.client.events
    }
}
