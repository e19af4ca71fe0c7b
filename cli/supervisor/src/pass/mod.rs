//! One pass of a build: the build command runs from its start or from a checkpoint, and the calls of its tools become
//! steps.
//!
//! ```text
//!   call ──plan──▶ memo has it ─────────────────────────▶ files written, answered
//!             ├──▶ lazy: placeholders, answered ─▶ run ─▶ placeholders filled
//!             ├──▶ eager: run ──────────────────────────▶ files written, answered
//!             └──▶ local: the real tool takes over
//! ```
//!
//! A step that fails in its sandbox is recorded, because the source or the model may be wrong. At
//! its place in the build, the failure is proven ([`proof`]), or the real tool runs. A call that
//! waits is at its place already. After the failure of a call that was answered early, the pass is
//! rolled back ([`transaction`]), and the build command runs again from there.

mod answer;
pub(crate) mod build_context;
pub(crate) mod call_server;
mod copies;
pub(crate) mod dependencies;
mod early;
mod failures;
mod links;
mod local_calls;
mod notes;
mod owners;
mod pipelining;
mod privileged;
mod proof;
pub(crate) mod question;
mod real_tool;
pub(crate) mod recipes;
mod requirements;
mod results;
mod saving;
pub(crate) mod stdin;
pub(crate) mod syscall_handler;
pub(crate) mod transaction;
mod waiters;
pub(crate) mod watched;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use build_context::BuildContext;
use failures::FailedRuns;
use mesh_frontend::{Inode, PlannedOutput};
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{Digest, OutputRef, ThunkName};
use mesh_protocol::sched::force::ForceError;
use mesh_protocol::thunk::OutputObject;
use mesh_recorder::host::Permit;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_runner::Session;
use mesh_watch::process::ancestors::ancestors;
use mesh_watch::process::exits::Exits;
use mesh_watch::process::processes::Processes;
use mesh_watch::process::state::ResourceLimits;
use mesh_watch::{Channel, Pid, orphan_handler};
use parking_lot::{Mutex, RwLock};
use question::Question;
use recipes::Recipes;
use results::Results;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use transaction::{Closing, Pause, Phase, Transaction};
use waiters::Waiters;

use crate::mode::ExecutionMode;
use crate::output::OutputCapture;
use crate::placeholder::files::BuildFiles;
use crate::placeholder::{ATTEND_EVERY, Fill, Placeholders};
use crate::slots::slot_manager::SlotManager;
use crate::step::{Step, StepEnd};
use crate::undo::journal::Journal;
use crate::undo::{Guard, UndoLog};

/// Beginning of the reason for a call that runs locally because its thunk failed. What the tool printed follows.
pub const SANDBOX_FAILED: &str = "its sandbox failed";

/// The outputs that a step has made.
pub(super) type Reduced = Result<Vec<(PlannedOutput, OutputObject)>, ForceError>;

/// Numbers of calls, by the digests of their commands.
type Occurrences = BTreeMap<Digest, u32>;

/// The pass that receives the calls of a build command.
pub(crate) type CurrentPass = watch::Receiver<Arc<Pass>>;

/// Parts of a new pass.
pub(super) struct Parts {
    pub(super) context: Arc<BuildContext>,
    pub(super) journal: Arc<Journal>,
    pub(super) scheduling: Scheduling,
    pub(super) mode: ExecutionMode,
    pub(super) undo: Option<Arc<UndoLog>>,
    pub(super) output: Arc<OutputCapture>,
    pub(super) socket: PathBuf,
    pub(super) guards: Vec<Arc<Guard>>,
    pub(super) processes: Arc<Processes>,
    pub(super) channel: Arc<OnceLock<Arc<Channel>>>,
    pub(super) questions: mpsc::Sender<Question>,
    pub(super) owner: Option<Pid>,
    pub(super) earlier_calls: Occurrences,
}

/// The parts that run thunks and share the slots. They last until a rollback.
pub(super) struct Scheduling {
    session: Session,
    failed: FailedRuns,
    slot_manager: SlotManager,
    exits: Arc<Exits>,
}

impl Scheduling {
    pub(super) fn new(
        (session, failed): (Session, FailedRuns),
        slot_manager: SlotManager,
    ) -> Result<Self, BuildError> {
        let ended = slot_manager.clone();
        let exits = Exits::start(move |pid| ended.process_ended_blocking(pid));
        let exits = Arc::new(exits.map_err(BuildError::io("watching processes"))?);
        Ok(Self { session, failed, slot_manager, exits })
    }
}

/// One pass of a build.
pub(crate) struct Pass {
    pub(crate) context: Arc<BuildContext>,
    pub(crate) files: BuildFiles,
    pub(crate) slot_manager: SlotManager,
    pub(crate) exits: Arc<Exits>,
    pub(super) session: Session,
    pub(super) mode: ExecutionMode,
    /// `None` if no call may be answered early.
    pub(super) transaction: Option<Transaction>,
    journal: Arc<Journal>,
    /// The `make` at whose checkpoint the pass began.
    pub(super) owner: Option<Pid>,
    /// Calls before that checkpoint.
    earlier_calls: Occurrences,
    /// Closed if the build makes no checkpoints.
    questions: mpsc::Sender<Question>,
    /// Files that earlier rollbacks have left to other programs.
    pub(super) guards: Vec<Arc<Guard>>,
    /// True once a program of the build connects to another one, or reads the build's input.
    reaches_out: watch::Sender<bool>,
    /// Resource limits of mesh, which the build's processes inherit.
    pub(super) limits: Option<ResourceLimits>,
    /// Permits for the planning of calls.
    cores: Semaphore,
    pub(super) recipes: Recipes,
    pub(super) output: Arc<OutputCapture>,
    /// Socket to which the interposers connect.
    pub(super) socket: PathBuf,
    /// Standard input, if its content cannot be read again.
    pub(super) input: Option<Inode>,
    pub(super) runtime: Handle,
    pub(super) processes: Arc<Processes>,
    state: Mutex<PassState>,
    failed: FailedRuns,
    /// Tool calls that are being served.
    pub(crate) calls: Waiters,
    /// System calls of the build that wait for their answers.
    pub(super) waiting_calls: Waiters,
    /// Those of them that wait for steps, also for ones that have failed.
    pub(super) waiting_for_steps: Waiters,
    /// Receives these calls.
    channel: Arc<OnceLock<Arc<Channel>>>,
    /// Callers for which a program runs as another user.
    privileged: Waiters,
    /// Locked for reading while a file of the build is written. True once no more may be written.
    is_over: RwLock<bool>,
    late_notes: notes::LateNotes,
}

#[derive(Default)]
pub(super) struct PassState {
    pub(super) names: BTreeSet<ThunkName>,
    occurrences: Occurrences,
    pub(super) by_placeholder: BTreeMap<Inode, Arc<Step>>,
}

impl Pass {
    /// Creates a pass without steps.
    pub(super) fn new(parts: Parts) -> Arc<Self> {
        let Scheduling { session, failed, slot_manager, exits } = parts.scheduling;
        // Otherwise there are no placeholders, or the user has asked for them.
        let is_lazy = parts.mode == ExecutionMode::Lazy;
        let placeholders = Placeholders::new(Some(Arc::clone(&parts.journal)))
            .reporting_to(parts.undo.clone())
            .keeping_outsiders_waiting(is_lazy);
        let state = PassState { occurrences: parts.earlier_calls.clone(), ..PassState::default() };
        let pass = Arc::new(Self {
            files: BuildFiles::new(
                parts.context.store.clone(),
                parts.context.mapped_root(),
                placeholders,
            ),
            context: parts.context,
            slot_manager,
            exits,
            session,
            mode: parts.mode,
            transaction: parts.undo.map(Transaction::new),
            journal: parts.journal,
            owner: parts.owner,
            earlier_calls: parts.earlier_calls,
            questions: parts.questions,
            guards: parts.guards,
            reaches_out: watch::Sender::new(false),
            limits: ResourceLimits::own(),
            cores: Semaphore::new(mesh_node::node::cores() as usize + 1),
            recipes: Recipes::default(),
            output: parts.output,
            socket: parts.socket,
            input: stdin::read_once(),
            runtime: Handle::current(),
            processes: parts.processes,
            state: Mutex::new(state),
            failed,
            calls: Waiters::default(),
            waiting_calls: Waiters::default(),
            waiting_for_steps: Waiters::default(),
            privileged: Waiters::default(),
            channel: parts.channel,
            is_over: RwLock::default(),
            late_notes: notes::LateNotes::default(),
        });
        if is_lazy {
            let pass = Arc::downgrade(&pass);
            // All threads of the runtime may wait for a placeholder.
            std::thread::spawn(move || {
                while pass
                    .upgrade()
                    .map(|it| it.files.placeholders.attend(Instant::now()))
                    .is_some()
                {
                    std::thread::sleep(ATTEND_EVERY);
                }
            });
        }
        pass
    }

    /// Returns the parts of an eager pass that begins where this one began.
    pub(super) fn parts(&self) -> Parts {
        Parts {
            context: Arc::clone(&self.context),
            journal: Arc::clone(&self.journal),
            scheduling: Scheduling {
                session: self.session.clone(),
                failed: self.failed.clone(),
                slot_manager: self.slot_manager.clone(),
                exits: Arc::clone(&self.exits),
            },
            mode: ExecutionMode::Eager,
            undo: None,
            output: Arc::clone(&self.output),
            socket: self.socket.clone(),
            guards: self.guards.clone(),
            processes: Arc::clone(&self.processes),
            channel: Arc::clone(&self.channel),
            questions: self.questions.clone(),
            owner: None,
            earlier_calls: self.earlier_calls.clone(),
        }
    }

    /// Returns the calls since the start of the build command.
    pub(super) fn calls_so_far(&self) -> Occurrences {
        self.state.lock().occurrences.clone()
    }

    /// Makes the placeholder at `path` a file, or waits until another caller has done so.
    pub(crate) async fn materialise(
        self: &Arc<Self>,
        path: &Path,
        inode: Inode,
        output: OutputRef,
    ) -> StepEnd {
        let step = self.state.lock().by_placeholder.get(&inode).cloned();
        match step {
            Some(step) if self.fill_dependencies_alone(&step, &output).await => StepEnd::Done,
            Some(step) => {
                self.begin(&step);
                self.wait_for_output(&step, &output.tag).await
            }
            None => self.fill_foreign(path, inode, output).await,
        }
    }

    /// Fills a placeholder that another build left (`mesh infer`). Removes it if its step fails, so that the build
    /// command makes the file again.
    pub(crate) async fn fill_foreign(
        &self,
        path: &Path,
        inode: Inode,
        output: OutputRef,
    ) -> StepEnd {
        let filled = match self.session.submit(output.clone()).await {
            Ok(object) => self
                .files
                .placeholders
                .adopt(path, inode, output)
                .map_err(BuildError::io(path))
                .and_then(|()| self.fill(inode, &object)),
            Err(error) if error.cause == FailureCause::Stopped => return StepEnd::Failed,
            Err(error) => {
                let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
                let text = format!(
                    "removed the placeholder {} of an earlier build: {error}",
                    path.display()
                );
                let adopted = self
                    .files
                    .placeholders
                    .adopt(path, inode, output)
                    .map_err(BuildError::io(path));
                adopted
                    .and_then(|()| self.remove(inode, path))
                    .and(Err(BuildError::new(ErrorKind::FoundWrong, text)))
            }
        };
        match filled {
            Ok(()) => StepEnd::Done,
            Err(error) => {
                self.context.console.note(&error);
                StepEnd::Failed
            }
        }
    }

    /// Runs a step in the background, unless it was started before.
    pub(super) fn begin(self: &Arc<Self>, step: &Arc<Step>) {
        if step.begin() {
            let (pass, step) = (Arc::clone(self), Arc::clone(step));
            self.runtime.spawn(async move {
                let end = pass.run(&step).await;
                step.finish(end);
            });
        }
    }

    /// Runs a step, and fills its placeholders.
    async fn run(self: &Arc<Self>, step: &Arc<Step>) -> StepEnd {
        let end = match self.reduce(step).await {
            Ok(reduced) => {
                if let Some((transaction, number)) =
                    self.transaction.as_ref().zip(step.number.get())
                    && step.prediction.get().is_some_and(|it| !it.agrees_with(&reduced))
                {
                    // The readers of its object continue, so that the build finds further steps.
                    let (pass, finished) = (Arc::clone(self), Arc::clone(step));
                    let filled =
                        tokio::task::spawn_blocking(move || pass.fill_all(&finished, &reduced))
                            .await;
                    transaction.mispredicted(*number);
                    return if matches!(filled, Ok(Ok(()))) {
                        StepEnd::Done
                    } else {
                        StepEnd::Failed
                    };
                }
                let (pass, finished) = (Arc::clone(self), Arc::clone(step));
                let delivered =
                    tokio::task::spawn_blocking(move || pass.deliver_outputs(&finished, &reduced))
                        .await;
                let delivered = delivered
                    .unwrap_or_else(|error| Err(BuildError::new(ErrorKind::Internal, error)));
                // Whatever the error is, a call that waits will see it.
                delivered.inspect_err(|_| self.context.let_wait(step.call))
            }
            Err(error) => {
                if self.is_own_failure(step, &error) {
                    let reason = self.failed_reason(&error);
                    self.context.record_failure(step.call, reason);
                } else if error.cause != FailureCause::Stopped {
                    self.context.let_wait(step.call);
                }
                Err(BuildError::new(ErrorKind::FoundWrong, error))
            }
        };
        let (transaction, number) = (self.transaction.as_ref(), step.number.get());
        match (end, transaction.zip(number)) {
            (Ok(()), Some((transaction, number))) => {
                transaction.finished(*number);
                StepEnd::Done
            }
            (Ok(()), None) => StepEnd::Done,
            (Err(_), _) => {
                if let Some(transaction) = transaction {
                    transaction.failed();
                }
                StepEnd::Failed
            }
        }
    }

    /// Reduces every output of a step.
    pub(super) async fn reduce(&self, step: &Step) -> Reduced {
        let mut reduced = Vec::new();
        if step.outputs.is_empty() {
            return self.reduce_printer(step).await.map(|()| reduced);
        }
        let (required, optional): (Vec<_>, Vec<_>) =
            step.outputs.iter().partition(|output| output.required);
        for output in required.into_iter().chain(optional) {
            match self.session.submit(step.output(&output.tag)).await {
                Ok(object) => reduced.push((output.clone(), object)),
                // The thunk ran, and did not produce this optional output.
                Err(_) if !output.required && !reduced.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(reduced)
    }

    /// Runs a step that leaves no file, whose only output never exists.
    async fn reduce_printer(&self, step: &Step) -> Result<(), ForceError> {
        let Some(output) = &step.printer else { return Ok(()) };
        match self.session.submit(output.clone()).await {
            Ok(_) => Ok(()),
            Err(error) => match self.context.store.find_reduction(step.name) {
                Ok(Some(_)) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Returns the reason why a call runs locally after its sandbox failed.
    pub(super) fn failed_reason(&self, error: &ForceError) -> String {
        let reason = format!("{SANDBOX_FAILED}: {}", error.reason);
        let relocation = self.context.relocation.as_ref();
        let restored = relocation.and_then(|it| it.restore_text(reason.as_bytes()));
        restored.map_or(reason, String::from_utf8_lossy_owned)
    }

    /// Returns true if the step failed itself, and not because of another step that it needs.
    pub(super) fn is_own_failure(&self, step: &Step, error: &ForceError) -> bool {
        let blamed = error.path.last().is_some_and(|name| self.failed.contains(name));
        let state = self.state.lock();
        let others = error.path.iter().any(|name| *name != step.name && state.names.contains(name));
        blamed && !others
    }

    /// Fills a step's placeholders, and prints the output of its tool.
    fn deliver_outputs(
        &self,
        step: &Step,
        reduced: &[(PlannedOutput, OutputObject)],
    ) -> Result<(), BuildError> {
        self.fill_all(step, reduced)?;
        let reduction = self.results().reduction(step)?;
        let (stdout, stderr) = self.results().tool_output(&reduction, step.output_rules)?;
        let output = step.destination.address(stdout, stderr);
        // After a rollback, its number belongs to another step.
        let _writing = self.writing()?;
        match step.number.get().filter(|_| self.mode == ExecutionMode::Lazy) {
            Some(number) => self.output.finished(*number, output),
            None => self.output.print(output),
        }
        Ok(())
    }

    fn fill_all(
        &self,
        step: &Step,
        reduced: &[(PlannedOutput, OutputObject)],
    ) -> Result<(), BuildError> {
        for output in &step.outputs {
            let object = reduced.iter().find(|(known, _)| known.tag == output.tag);
            for inode in step.take_placeholders(&output.tag) {
                match object {
                    Some((_, object)) => self.fill(inode, object)?,
                    None if self.mode == ExecutionMode::OnUse => {
                        self.remove(inode, &output.path)?
                    }
                    // The output is optional, but the build has already seen a file there.
                    None => {
                        let text = format!("the tool has not created {}", output.path.display());
                        return Err(BuildError::new(ErrorKind::NotFound, text));
                    }
                }
                self.state.lock().by_placeholder.remove(&inode);
            }
        }
        Ok(())
    }

    fn fill(&self, inode: Inode, object: &OutputObject) -> Result<(), BuildError> {
        let _writing = self.writing()?;
        let (name, executable) = file_of(object)?;
        let (mut bytes, content) = self.context.open_output(name)?;
        let path = self.files.placeholders.path(inode).unwrap_or_default();
        let filled = self.files.placeholders.fill(inode, (&mut bytes, content), executable);
        match filled.map_err(BuildError::io(&path))? {
            Fill::Done(filled) => {
                self.files.stored.record(&filled.metadata, name);
                self.context.record_written(name.digest().length);
                if executable {
                    mesh_store::wait_for_writers(&filled.path())?;
                }
            }
            Fill::Overwritten => self.context.console.warn(&format_args!(
                "kept {}: another program saved it before its step had finished",
                path.display()
            )),
            Fill::Gone => {}
        }
        Ok(())
    }

    fn remove(&self, inode: Inode, path: &Path) -> Result<(), BuildError> {
        self.files.placeholders.remove(inode).map_err(BuildError::io(path))
    }

    /// Returns the guard that is necessary to write a file of the build, or an error once the pass
    /// is over.
    pub(super) fn writing(&self) -> Result<Permit<'_>, BuildError> {
        let is_over = self.is_over.read();
        match *is_over {
            false => Ok(is_over),
            true => Err(BuildError::new(ErrorKind::Internal, "the build has been rolled back")),
        }
    }

    /// Ends the pass. From now on, it writes no files of the build.
    pub(crate) fn forbid_writes(&self) {
        *self.is_over.write() = true;
    }

    /// Stops answering calls early.
    pub(super) fn stop_early_answers(&self, reason: &str) {
        if let Some(transaction) = &self.transaction {
            transaction.stop(reason.into());
        }
    }

    /// Stops answering calls early, and waits until nothing is pending. If steps run only on use,
    /// there is nothing to wait for.
    pub(super) async fn quiesce(&self, reason: impl Into<Closing>) {
        if let Some(transaction) =
            self.transaction.as_ref().filter(|_| self.mode == ExecutionMode::Lazy)
        {
            transaction.quiesce(reason.into()).await;
        }
    }

    /// Waits until nothing is pending, and answers no call early until the result is dropped.
    async fn pause(&self) -> Option<Pause<'_>> {
        Some(self.transaction.as_ref().filter(|_| self.mode == ExecutionMode::Lazy)?.pause().await)
    }

    /// Waits until a step that was answered early has failed.
    pub(crate) async fn wait_failed(&self) {
        match &self.transaction {
            Some(transaction) => transaction.reached(Phase::Failed).await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the build may depend on a program outside of it, and has no placeholders any more.
    pub(crate) async fn wait_until_reaching_out(&self) {
        // Cannot fail, because `self` has the sender.
        let _ = self.reaches_out.subscribe().wait_for(|it| *it).await;
        if let Some(transaction) = &self.transaction {
            transaction.reached(Phase::Committed).await;
        }
    }

    /// Sets the channel at which the system calls of the build arrive.
    pub(super) fn watched_through(&self, channel: Arc<Channel>) {
        let _ = self.channel.set(channel);
    }

    /// Lets another process answer the calls of programs that outlive the build, if there are any.
    pub(super) async fn hand_over(&self) {
        /// Maximum time for calls to get the slot for which they wait.
        const PATIENCE: Duration = Duration::from_millis(500);
        self.wait_for_privileged().await;
        let Some(channel) = self.channel.get() else { return };
        let is_over = channel.is_unused() || self.processes.is_empty();
        channel.stop();
        if is_over {
            return;
        }
        let mut waiting = self.waiting_calls.subscribe();
        let _ = tokio::time::timeout(PATIENCE, waiting.wait_for(Vec::is_empty)).await;
        // If this fails, the kernel refuses their calls.
        let _ = orphan_handler::start(channel);
    }

    /// Returns true if a rollback would undo what `caller` does to another process.
    pub(super) fn may_affect(&self, caller: Pid, pid: Pid) -> bool {
        match self.owner {
            // It removes its previous checkpoint.
            Some(owner) if question::is_checkpoint(pid) => caller == owner,
            Some(owner) => ancestors(pid).any(|it| it == owner),
            None => self.processes.contains(pid),
        }
    }

    /// Kills all processes of the build. `command` is the build command.
    pub(crate) fn kill_all(&self, command: Pid) {
        self.processes.kill(command);
    }

    /// Completes the pass after its command has ended: runs every step, or with `only` those whose
    /// placeholders are at these paths.
    pub(crate) async fn drain(
        self: &Arc<Self>,
        only: Option<&[PathBuf]>,
    ) -> Result<(), BuildError> {
        self.slot_manager.command_ended().await;
        if let Some(paths) = only {
            for path in paths {
                self.materialise_target(path).await?;
            }
            if !paths.is_empty() {
                self.print_undelivered();
            }
            return Ok(());
        }
        self.quiesce(Closing::CommandEnded).await;
        Ok(())
    }

    /// Prints the messages of steps that have run, but whose files stay placeholders.
    fn print_undelivered(&self) {
        let numbered = |step: &Arc<Step>| Some((*step.number.get()?, Arc::clone(step)));
        let steps =
            BTreeMap::from_iter(self.state.lock().by_placeholder.values().filter_map(numbered));
        for step in steps.values() {
            let Ok(Some(reduction)) = self.context.store.find_recorded(step.name) else { continue };
            match self.results().tool_output(&reduction, step.output_rules) {
                Ok((stdout, stderr)) => self.output.print(step.destination.address(stdout, stderr)),
                Err(error) => {
                    self.context.console.note(&format_args!("{}: {error}", step.description))
                }
            }
        }
    }

    async fn materialise_target(self: &Arc<Self>, path: &Path) -> Result<(), BuildError> {
        let metadata = std::fs::metadata(path).map_err(BuildError::io(path))?;
        let output = self.files.output_at(path, &metadata).map_err(BuildError::io(path))?;
        let Some(output) = output else { return Ok(()) };
        match self.materialise(path, Inode::of(&metadata), output).await {
            StepEnd::Done => Ok(()),
            StepEnd::Failed => {
                let text = format!("cannot produce {}", path.display());
                Err(BuildError::new(ErrorKind::FoundWrong, text))
            }
        }
    }

    /// Does work that may run a preprocessor. A wide build has more calls at once than this machine has cores.
    pub(super) fn on_own_core<T>(&self, work: impl FnOnce() -> T) -> T {
        let _core = self.runtime.block_on(self.cores.acquire());
        work()
    }

    /// Blocks until `what` completes. Thunks may use the caller's slot meanwhile.
    pub(super) fn waiting<T>(&self, pid: Pid, what: impl Future<Output = T>) -> T {
        self.runtime.block_on(async {
            self.slot_manager.begin_wait(pid).await;
            let got = what.await;
            self.slot_manager.end_wait(pid).await;
            got
        })
    }

    fn results(&self) -> Results<'_> {
        Results { pass: self }
    }

    /// Cancels all runs.
    pub(crate) async fn cancel(&self, reason: &str) {
        self.session.driver().cancel(reason).await;
    }
}

pub(super) fn file_of(
    object: &OutputObject,
) -> Result<(mesh_protocol::name::ValueName, bool), BuildError> {
    match object {
        OutputObject::File { name, executable } => Ok((*name, *executable)),
        other => {
            let text = format!("a tool produced {other:?} instead of a file");
            Err(BuildError::new(ErrorKind::Internal, text))
        }
    }
}
