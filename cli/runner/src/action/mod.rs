//! Actions of Remote Execution as [`Work`].
//!
//! ```text
//!   place ─▶ elsewhere: its thunk is offered ──comes back──▶ here: its thunk runs in this process ──cannot──▶ plainly
//! ```
//!
//! Only the first two show which files of the system it uses, so a [plain run](plainly) is never reused.

mod plainly;
mod service;

use std::sync::Arc;

use mesh_events::CommandEnd;
use mesh_node::driver::Place;
use mesh_node::leasing::run_answering;
use mesh_protocol::sched::offload::{Need, Return};
use mesh_recorder::team::ActionCache;
use mesh_recorder::{
    Action, ActionEnd, ActionPlanner, BuildError, ErrorKind, OnlyHere, RemoteResult, Uncacheable,
    chosen_names,
};
use mesh_sandbox::{BestEngine, Engine, Exit, SandboxJob};
use mesh_store::Store;
use mesh_store::privacy::Owners;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;

pub use self::service::{Actions, Images};
use crate::{Items, Session, SessionOptions, Turn, Work};

/// Exit status that a shell reports for a program that was killed.
const KILLED: u8 = 137;

/// Maximum number of runs of an action in the sandboxes of one place.
const RUNS_MAX: u32 = 3;

/// The means to run the actions of one workspace.
struct Runner {
    store: Store,
    options: SessionOptions,
    engine: Arc<BestEngine>,
    planner: Result<ActionPlanner, OnlyHere>,
    /// True once all work has to end. Each thread that needs the timers of the runtime has a receiver until it has.
    is_stopped: watch::Sender<bool>,
}

impl Runner {
    /// Tells the outputs of an action from those that a client makes by itself.
    fn note_products(&self, end: &ActionEnd) {
        end.objects().for_each(|it| self.store.privacy().note_product(it, &self.options.directory));
    }
}

/// An action that has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ActionRun {
    /// Its end.
    pub end: ActionEnd,
    /// Name of the other member that has made it.
    pub member: Option<String>,
    /// True if it is that of an earlier run.
    pub is_reused: bool,
    /// Reason why it will not be reused.
    pub uncacheable: Option<String>,
}

impl ActionRun {
    fn of(end: ActionEnd, member: Option<String>) -> Self {
        Self { end, member, is_reused: false, uncacheable: None }
    }

    fn event(&self, label: &str) -> CommandEnd {
        CommandEnd {
            id: None,
            argv: vec![label.to_owned()],
            code: self.end.code,
            is_reused: self.is_reused,
            is_disturbed: false,
            member: self.member.clone(),
            time: Default::default(),
            usage: self.end.usage,
            uncacheable: self.uncacheable.clone(),
        }
    }
}

/// An action to submit. Dropping the way to its result ends it, wherever it runs.
#[derive(Clone)]
struct Submitted {
    action: Arc<Action>,
    runner: Arc<Runner>,
    cache: Arc<ActionCache>,
}

impl Work for Submitted {
    type Done = Result<ActionRun, BuildError>;

    fn enter(self, session: Session) -> impl Future<Output = Self::Done> {
        let mut turn = Turn::new(&session, Need::Anywhere, Items::new());
        async move {
            while let Some(place) = turn.place(|| vec![self.action.label.clone()]).await {
                let (work, (_waits, given_up)) = (self.clone(), oneshot::channel::<()>());
                // An attempt blocks at times, so it has a thread while it has a place.
                let counted = self.runner.is_stopped.subscribe();
                let thread = spawn_blocking(move || {
                    let _counted = counted;
                    let run = Handle::current().block_on(async {
                        tokio::select! {
                            biased;
                            _ = given_up => Ok(None),
                            run = work.attempt(place, &turn) => run,
                        }
                    });
                    (turn, run)
                });
                let run;
                (turn, run) =
                    thread.await.map_err(|it| BuildError::new(ErrorKind::Internal, it))?;
                if let Some(run) = run? {
                    turn.conclude(run.event(&self.action.label));
                    return Ok(run);
                }
            }
            Err(BuildError::new(ErrorKind::Unavailable, "no more actions start"))
        }
    }
}

/// Repeats a run in a sandbox that says nothing about its action: watching it may have disturbed it, or the planner had an
/// old description of a file, which it has now forgotten.
async fn until_valid<T, F: Future<Output = Result<T, OnlyHere>>>(
    run: impl Fn() -> F,
) -> Result<T, OnlyHere> {
    for _ in 1..RUNS_MAX {
        let end = run().await;
        if !matches!(
            end,
            Err(OnlyHere::OtherInput(_) | OnlyHere::Uncacheable(Uncacheable::Interrupted))
        ) {
            return end;
        }
    }
    run().await
}

impl Submitted {
    /// Keeps the outputs of a plain run on this machine, because nobody has seen what it read. The same content from a
    /// sandbox is free.
    fn mark(&self, end: &ActionEnd, is_plain: bool) {
        let Runner { store, options, planner, .. } = &*self.runner;
        let (privacy, private) = (store.privacy(), Owners::unknown());
        let names = chosen_names(store, &options.directory, &self.action, end);
        if is_plain {
            let new = match planner {
                Ok(planner) => planner.new_objects(&self.action, end),
                Err(_) => end.objects().collect(),
            };
            new.into_iter().chain(names).for_each(|it| privacy.mark_object(it, &private));
        } else {
            let marked = end.objects().chain(names).filter(|it| privacy.of_object(*it) == private);
            marked.for_each(|it| privacy.mark_object(it, &Owners::default()));
        }
    }

    /// Returns nothing if the action has come back.
    async fn attempt(&self, place: Place, turn: &Turn) -> Result<Option<ActionRun>, BuildError> {
        let store = &self.runner.store;
        let mut run = match place {
            Place::Elsewhere => match until_valid(|| self.offer(turn)).await {
                Ok(run) => run,
                Err(reason) => {
                    let way = match reason {
                        OnlyHere::NoResult(_) => Return::NoResult,
                        _ => Return::Refused,
                    };
                    turn.come_back(way, &reason);
                    return Ok(None);
                }
            },
            Place::Here => match until_valid(|| self.in_sandbox()).await {
                Ok(end) => ActionRun::of(end, None),
                Err(reason) if self.action.image.is_some() => {
                    let text = format!("it cannot run in its image: {reason}");
                    return Err(BuildError::new(ErrorKind::Unavailable, text));
                }
                Err(reason) => {
                    turn.explain_plain_run(&reason);
                    let end = plainly::run(store, &self.action).await?;
                    ActionRun { uncacheable: Some(reason.to_string()), ..ActionRun::of(end, None) }
                }
            },
        };
        self.mark(&run.end, run.uncacheable.is_some());
        self.runner.note_products(&run.end);
        run.end.names.clone_from(&self.action.outputs);
        if let Err(reason) = self.cache.add(&self.action, &run.end) {
            run.uncacheable = Some(reason.to_string());
        }
        Ok(Some(run))
    }

    async fn offer(&self, turn: &Turn) -> Result<ActionRun, OnlyHere> {
        let Runner { store, options, planner, .. } = &*self.runner;
        let planner = planner.as_ref().map_err(Clone::clone)?;
        let planning = options.events.planning();
        let mut command = planner.plan(&self.action)?;
        drop(planning);
        let member = turn.force(&mut command).await?;
        let _planning = options.events.planning();
        let reduction = store.find_reduction(command.name).ok().flatten();
        let result = reduction.and_then(|it| command.result(&it)).ok_or(OnlyHere::ResultLost)?;
        let end = planner.conclude(&self.action, &mut command, &result)?;
        match end.leaving_link() {
            Some(path) => Err(OnlyHere::Other(format!(
                "its output {path:?} is a link that leads out of its files"
            ))),
            None => Ok(ActionRun::of(end, member)),
        }
    }

    async fn in_sandbox(&self) -> Result<ActionEnd, OnlyHere> {
        let Runner { store, engine, planner, .. } = &*self.runner;
        let planner = planner.as_ref().map_err(Clone::clone)?;
        if engine.working().is_none() || !engine.can_watch() {
            return Err(OnlyHere::Other(
                "this machine has no sandbox for it; see `mesh doctor`".to_owned(),
            ));
        }
        let mut command = planner.plan(&self.action)?;
        let job = SandboxJob::new(command.name, Arc::clone(&command.thunk));
        let outcome = run_answering((&**engine, store), job, |query| command.answer(query)).await;
        let outcome = outcome.map_err(|it| OnlyHere::NoResult(it.to_string()))?;
        let streams = [outcome.stdout, outcome.stderr];
        if outcome.exit == Exit::TimedOut {
            let mut end = ActionEnd::new(KILLED, streams.map(|it| it.digest()), outcome.usage);
            end.is_timed_out = true;
            return Ok(end);
        }
        let Some(report) = outcome.outputs.get(&command.tag).filter(|_| outcome.is_success())
        else {
            let messages =
                store.read(outcome.stderr.digest(), mesh_protocol::limits::STREAM_OBJECT_BYTES);
            let messages = String::from_utf8_lossy(&messages.unwrap_or_default()).into_owned();
            // The recorder in the sandbox has the last word.
            let cause = messages.lines().last().and_then(|it| it.strip_prefix("mesh: "));
            return Err(command.refusal.clone().unwrap_or_else(|| {
                OnlyHere::NoResult(cause.unwrap_or("its sandbox has ended early").to_owned())
            }));
        };
        planner.conclude(
            &self.action,
            &mut command,
            &RemoteResult { report: report.clone(), streams },
        )
    }
}
