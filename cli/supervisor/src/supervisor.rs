//! The supervisor: runs the user's build command with its tools interposed, pass by pass.

pub(crate) mod checkpoint;
mod interruption;
mod pass_run;
mod preparation;
mod standstill;
mod suspension;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use interruption::Interruption;
use mesh_frontend::PathMapping;
use mesh_node::node::raise_open_files;
use mesh_recorder::child::{RunningCommand, Signals, code_of, run_to_end, signal_of};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_sandbox::BestEngine;
use mesh_store::{Store, files};
use mesh_watch::process::witness::Witness;
use pass_run::{PassEnd, PassRun, complain};
use rustix::process::{Resource, Rlimit, Signal, getrlimit};
use standstill::Standstill;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::interpose::tools::InterposedTools;
use crate::mode::ExecutionMode;
use crate::options::{BuildOptions, CallService};
use crate::output::PrintedLines;
use crate::output::presenter::{FinishedStep, Presenter};
use crate::pass::build_context::BuildContext;
use crate::pass::question::Question;
use crate::pass::stdin::Input;
use crate::tree_lock::TreeLock;
use crate::undo::{self, Guard, journal};

/// Time without calls after which a service stores their history.
const SAVED_AFTER: Duration = Duration::from_millis(100);

/// Exit code of a build in which mesh has refused a change, and whose command has succeeded.
const INCOMPLETE: u8 = 1;

/// Maximum number of passes that look for the reason why a target is missing. Calls with random arguments would need ever more.
const EXPLAINING_PASSES_MAX: usize = 8;

/// Outcome of a build.
#[derive(Debug)]
pub struct BuildEnd {
    /// Exit code of the build command; `None` if a signal to this process ended the build.
    pub code: Option<u8>,
    /// Signal that ended the build, and by which this process has to end.
    pub signal: Option<Signal>,
    /// A step that was answered early failed, and the build was rolled back.
    pub rolled_back: bool,
    /// Reason why the build stopped answering calls early, if it did so before its command ended.
    pub early_commit_reason: Option<String>,
    /// Root directory of the project.
    pub root: Option<PathBuf>,
    /// Steps of all passes.
    pub steps: Vec<FinishedStep>,
    /// Time spent on planning.
    pub infer: Duration,
    /// Total size of the inputs that thunks named, and of the outputs that were written, in bytes.
    pub bytes: (u64, u64),
}

/// Runs a build to its end, with this mapping of paths.
pub fn supervise_with(
    options: &BuildOptions,
    mapping: PathMapping,
    home: &Path,
    store: &Store,
    console: &Arc<dyn Presenter>,
    runtime: Runtime,
) -> Result<BuildEnd, BuildError> {
    let builds = home.join("builds");
    files::create_private_directory(&builds).map_err(BuildError::io(&builds))?;
    let builds = builds.canonicalize().map_err(BuildError::io(&builds))?;
    // Single calls wait for their tools, and leave no placeholders.
    let lock = match options.service {
        Some(_) => TreeLock::default(),
        None => TreeLock::acquire(&options.command, &**console),
    };
    journal::clean_all(&builds).map_err(BuildError::io(&builds))?;
    if options.service.is_none() {
        for message in undo::take_unreported(&builds) {
            console.warn(&format_args!("after a build that was killed: {message}"));
        }
    }
    let ended = runtime.block_on(async {
        let (engine, tools) = side_by_side(
            || BestEngine::start(store.clone(), options.sandbox.clone()),
            || InterposedTools::find(home, options),
        );
        let engine = match engine {
            Ok(engine) => Arc::new(engine),
            Err(error) => return plain(options, &**console, &error).await,
        };
        engine.fallback_note().iter().for_each(|note| console.note(note));
        let context = tools.and_then(|tools| {
            BuildContext::new(
                store.clone(),
                engine.clone(),
                Arc::clone(console),
                home,
                options,
                mapping,
                tools,
            )
        });
        let context = match context {
            Ok(context) => Arc::new(context),
            Err(error) => return plain(options, &**console, &error).await,
        };
        let open_files = raise_open_files();
        let build = Build { options, context, home, builds: &builds, lock: &lock, open_files };
        let ended = match &options.service {
            Some(service) => build.serve(service).await,
            None => build.guarded_passes().await,
        };
        engine.stop();
        ended
    });
    // The remaining threads wait for processes that outlive the build.
    runtime.shutdown_background();
    ended
}

/// Runs two functions at the same time, or one after the other if no thread can be created.
fn side_by_side<A: Send, B>(first: impl Fn() -> A + Sync, second: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, &first);
        let second = second();
        (thread.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(&first), second)
    })
}

/// Minimum limit of open files. A build needs them for placeholders, calls and processes.
const OPEN_FILES_MIN: u64 = 256;

/// Returns an error if the limits of this process are too low for a build with mesh.
pub fn check_limits() -> Result<(), BuildError> {
    let limit = getrlimit(Resource::Nofile).maximum;
    match limit {
        Some(limit) if limit < OPEN_FILES_MIN => {
            let text = format!("only {limit} files can be open, and mesh needs {OPEN_FILES_MIN}");
            Err(BuildError::new(ErrorKind::Unavailable, text))
        }
        _ => Ok(()),
    }
}

/// Runs a build as if mesh were absent, and reports the reason.
pub async fn plain(
    options: &BuildOptions,
    console: &dyn Presenter,
    reason: &dyn std::fmt::Display,
) -> Result<BuildEnd, BuildError> {
    console.note(&format_args!("{reason}; building as if mesh were absent"));
    let _sharing = console.hide_block();
    let mut command = plain_command(&options.command)?;
    let signals = Signals::listen()?;
    let child = command.spawn().map_err(not_started(&options.command))?;
    let status = run_to_end(child, signals).await?;
    Ok(BuildEnd {
        code: Some(code_of(status)),
        signal: signal_of(status),
        rolled_back: false,
        early_commit_reason: None,
        root: None,
        steps: Vec::new(),
        infer: Duration::ZERO,
        bytes: (0, 0),
    })
}

fn plain_command(words: &[OsString]) -> Result<Command, BuildError> {
    let Some((program, arguments)) = words.split_first() else {
        return Err(BuildError::new(ErrorKind::Usage, "the build command is missing"));
    };
    let mut command = Command::new(program);
    command.args(arguments);
    Ok(command)
}

/// Classifies a failed start of the command as a shell does.
fn not_started(words: &[OsString]) -> impl FnOnce(std::io::Error) -> BuildError {
    let program = PathBuf::from(words.first().cloned().unwrap_or_default());
    move |error| {
        let code = match error.raw_os_error() {
            Some(libc::ENOENT) => ErrorKind::NoCommand,
            Some(libc::EACCES | libc::ENOEXEC | libc::EISDIR) => ErrorKind::NotExecutable,
            _ => return BuildError::io(program)(error),
        };
        BuildError::new(code, format_args!("{}: {error}", program.display()))
    }
}

struct Build<'a> {
    options: &'a BuildOptions,
    context: Arc<BuildContext>,
    home: &'a Path,
    builds: &'a Path,
    lock: &'a TreeLock,
    /// Limit of open files for the build command.
    open_files: Rlimit,
}

impl Build<'_> {
    /// Runs the build, and reports the files of other programs that its second run has met.
    async fn guarded_passes(&self) -> Result<BuildEnd, BuildError> {
        let mut guards = Vec::new();
        let mut ended = self.passes(&mut guards).await;
        for guard in guards {
            complain(&*self.context.console, guard.finish());
            for path in guard.refused() {
                self.context.console.warn(&format_args!(
                    "did not let the build change {} a second time, because another program has saved it since \
                     the first; check the file, and build again",
                    path.display()
                ));
                // The build command may have ignored the error.
                if let Ok(BuildEnd { code: Some(code @ 0), .. }) = &mut ended {
                    *code = INCOMPLETE;
                }
            }
        }
        ended
    }

    async fn passes(&self, guards: &mut Vec<Arc<Guard>>) -> Result<BuildEnd, BuildError> {
        let mut mode = self.options.mode;
        let mut printed = PrintedLines::default();
        let input = Input::at_start();
        let mut signals = Signals::listen()?;
        loop {
            let (code, signal, early_commit_reason) =
                match self.pass(mode, printed, guards, &mut signals).await? {
                    PassEnd::Ended(status, reason) => {
                        (Some(code_of(status)), signal_of(status), reason)
                    }
                    PassEnd::Interrupted(signal) => (None, Some(signal), None),
                    PassEnd::RolledBack(lines, guard) => {
                        let stays_lazy = self.may_stay_lazy(guard, guards);
                        printed = *lines;
                        input.rewind();
                        if mode == ExecutionMode::Lazy && !stays_lazy {
                            mode = ExecutionMode::Eager;
                        }
                        continue;
                    }
                };
            let rolled_back = !guards.is_empty();
            return Ok(BuildEnd { code, signal, rolled_back, early_commit_reason, ..self.end() });
        }
    }

    /// Records a rollback with its guard. Returns true if the build may run ahead again.
    fn may_stay_lazy(&self, guard: Guard, guards: &mut Vec<Arc<Guard>>) -> bool {
        // A guard protects its files from one further run.
        let stays_lazy = self.context.pace.roll_back() && guard.is_empty();
        guards.push(Arc::new(guard));
        stays_lazy
    }

    /// Returns what is known about all passes.
    fn end(&self) -> BuildEnd {
        BuildEnd {
            code: None,
            signal: None,
            rolled_back: false,
            early_commit_reason: None,
            root: Some(self.context.root.clone()),
            steps: self.context.take_steps(),
            infer: self.context.infer(),
            bytes: self.context.bytes(),
        }
    }

    /// Answers calls until none has come for a while.
    async fn serve(&self, service: &CallService) -> Result<BuildEnd, BuildError> {
        let run = self.prepare(ExecutionMode::Eager, PrintedLines::default(), &[]).await?;
        let mut signals = Signals::listen()?;
        let mut calls = run.pass.calls.subscribe();
        // Callers wait until the link exists.
        let fresh = service.socket.with_extension(std::process::id().to_string());
        let linked = std::os::unix::fs::symlink(&run.socket, &fresh)
            .and_then(|()| std::fs::rename(&fresh, &service.socket));
        linked.map_err(BuildError::io(&service.socket))?;
        let mut is_saved = true;
        loop {
            let patience = if is_saved { service.idle } else { SAVED_AFTER };
            let changed = tokio::select! {
                changed = tokio::time::timeout(patience, calls.changed()) => changed,
                _ = signals.next() => break,
            };
            match (changed, calls.borrow().len()) {
                (Ok(_), _) => is_saved = false,
                (Err(_), 0) if is_saved => break,
                (Err(_), 0) => {
                    self.context.console.save(&self.context.root, self.context.take_steps());
                    is_saved = true;
                }
                (Err(_), _) => {}
            }
        }
        // A later caller finds no socket, and starts another service.
        let _ = std::fs::remove_file(&service.socket);
        run.pass.cancel("the service has ended").await;
        run.pass.forbid_writes();
        run.close()?;
        Ok(BuildEnd { code: Some(0), ..self.end() })
    }

    async fn pass(
        &self,
        mode: ExecutionMode,
        printed: PrintedLines,
        guards: &mut Vec<Arc<Guard>>,
        signals: &mut Signals,
    ) -> Result<PassEnd, BuildError> {
        let planning = self.context.events.planning();
        let mut run = self.prepare(mode, printed, guards).await?;
        let mut process = self.command(&run)?;
        drop(planning);
        // Without substitutes for the streams, the build command writes to ours directly.
        let covers = run.pass.output.covers_all();
        let _sharing = (!covers).then(|| self.context.console.hide_block());
        let child = self.spawn(&mut process, &run)?;
        // Closes our copies of the streams that the build command has now.
        drop(process);
        let mut running = RunningCommand::new(child);
        let witness = Witness::start();
        // The task ends with this set.
        let (mut tasks, pass) = (JoinSet::new(), Arc::clone(&run.pass));
        tasks.spawn(async move { suspension::follow(&pass).await });
        let mut standstill = Standstill::new(running.pid());
        loop {
            match self.next_event(&mut run, &mut running, signals).await {
                // A target is missing because its step has failed. The next pass shows the messages of the tool.
                PassEvent::Ended(Err(_))
                    if run.pass.has_failed()
                        && run.pass.owner.is_none()
                        && guards.len() < EXPLAINING_PASSES_MAX =>
                {
                    return run.roll_back(running).await;
                }
                PassEvent::Ended(status) => return run.succeed(status).await,
                PassEvent::Signal(signal) => {
                    return Interruption { run, running, signals, witness, signal }.finish().await;
                }
                PassEvent::Question(question) => {
                    self.try_checkpoint(&mut run, &mut standstill, question).await
                }
                PassEvent::Failed(asked) => {
                    let Some(owner) = run.pass.owner else { return run.roll_back(running).await };
                    if let Err(error) =
                        self.return_to_checkpoint(&mut run, owner, asked, guards).await
                    {
                        run.kill(&mut running).await?;
                        return run.abandon().and(Err(error));
                    }
                }
            }
        }
    }

    async fn next_event(
        &self,
        run: &mut PassRun,
        running: &mut RunningCommand,
        signals: &mut Signals,
    ) -> PassEvent {
        let (pass, targets) = (&run.pass, self.options.targets.as_deref());
        let whole = async {
            let status = running.ended().await?;
            // A command that has failed has said why a target is missing.
            let is_wanted = |target: &&PathBuf| status.success() || target.exists();
            let targets = targets.map(|all| Vec::from_iter(all.iter().filter(is_wanted).cloned()));
            pass.drain(targets.as_deref()).await?;
            Ok::<_, BuildError>(status)
        };
        // A server, or a command that starts a build through one (ssh, docker), must not keep other builds waiting.
        let unlocking = async {
            pass.wait_until_reaching_out().await;
            self.lock.release();
            std::future::pending().await
        };
        tokio::select! {
            never = unlocking => never,
            status = whole => PassEvent::Ended(status),
            signal = signals.next() => PassEvent::Signal(signal),
            () = pass.wait_failed() => PassEvent::Failed(None),
            () = pass.output.wait_unread() => PassEvent::Signal(Signal::PIPE),
            Some(question) = run.questions.recv() => {
                if pass.has_failed() { PassEvent::Failed(Some(question)) } else { PassEvent::Question(question) }
            }
        }
    }
}

/// Event that ends the wait for a pass.
enum PassEvent {
    Ended(Result<ExitStatus, BuildError>),
    Signal(Signal),
    /// A step has failed. A `make` may have asked a question since.
    Failed(Option<Question>),
    Question(Question),
}
