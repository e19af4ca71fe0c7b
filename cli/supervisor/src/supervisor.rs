//! The supervisor: runs the user's build command with its tools interposed, pass by pass.

mod interruption;
mod pass_run;
mod suspension;

use std::ffi::{OsStr, OsString};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use interruption::Interruption;
use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_node::driver::Driver;
use mesh_node::node::raise_open_files;
use mesh_protocol::name::ThunkName;
use mesh_protocol::relocation::Relocation;
use mesh_recorder::child::{RunningCommand, Signals, code_of, run_to_end, signal_of};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_sandbox::{BestEngine, SandboxOptions};
use mesh_store::{Store, files};
use mesh_watch::process::witness::Witness;
use mesh_watch::{SpawnOptions, WatchedCalls};
use pass_run::{PassEnd, PassRun, complain};
use rustix::process::{Resource, Rlimit, Signal, getrlimit};
use rustix::rand::GetRandomFlags;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::interpose::binding::REAL_VARIABLE;
use crate::interpose::tools::InterposedTools;
use crate::interpose::{launcher, preload};
use crate::mode::ExecutionMode;
use crate::output::console::Console;
use crate::output::{Cover, OutputCapture, PrintedLines};
use crate::pass::build_context::BuildContext;
use crate::pass::call_server::CallServer;
use crate::pass::stdin::{self, Input};
use crate::pass::transaction::Transaction;
use crate::pass::{Parts, Pass, syscall_handler};
use crate::placeholder::Placeholders;
use crate::slots::build_command::{BuildCommand, Client, Surroundings};
use crate::slots::jobserver::Jobserver;
use crate::slots::slot_manager::SlotManager;
use crate::slots::{Jobs, Slots, jobs_for};
use crate::step::driver::ExecutionResources;
use crate::tree_lock::TreeLock;
use crate::undo::cleanup_process::CleanupProcess;
use crate::undo::journal::{self, Journal};
use crate::undo::{self, Guard, UndoLog};

/// Program whose calls of rustc need a variable.
const CARGO: &str = "cargo";

/// Variables that turn ccache off and on (ccache manual, `disable`). If it is off, it only executes
/// the compiler, so that the call becomes a thunk.
const CCACHE_SWITCHES: [&str; 2] = ["CCACHE_DISABLE", "CCACHE_NODISABLE"];

/// Variable that selects how ccache identifies a compiler. By default it uses size and time, which
/// here are those of the interposer, and the interposer outlives compilers (ccache manual,
/// `compiler_check`).
const CCACHE_CHECK: &str = "CCACHE_COMPILERCHECK";

/// Time without calls after which a service stores their history.
const SAVED_AFTER: Duration = Duration::from_millis(100);

/// Exit code of a build in which mesh has refused a change, and whose command has succeeded.
const INCOMPLETE: u8 = 1;

/// Maximum number of passes that look for the reason why a target is missing. Calls with random arguments would need ever more.
const EXPLAINING_PASSES_MAX: usize = 8;

/// Name of the jobserver's pipe.
const PIPE: &str = "slots";

/// Name of the socket.
const SOCKET: &str = "socket";

/// Size of `sun_path` (unix(7)), in bytes, including the zero byte at the end.
const SOCKET_PATH_BYTES: usize = 108;

/// Receiver of the events of watched calls that other members may run.
#[derive(Clone)]
pub struct Offers(pub mesh_runner::Observer);

impl std::fmt::Debug for Offers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Offers")
    }
}

/// Options of a build.
#[derive(Clone, Debug)]
pub struct BuildOptions {
    /// The build command.
    pub command: Vec<OsString>,
    /// Time at which steps run.
    pub mode: ExecutionMode,
    /// Files to produce. Other outputs stay placeholders. Not with [`ExecutionMode::Eager`].
    pub targets: Option<Vec<PathBuf>>,
    /// Resources that run thunks.
    pub resources: ExecutionResources,
    /// Interposes tools that are called by absolute path too, where the system allows it.
    pub bind: bool,
    /// Root directory of the project, whose path should not matter. By default, it is found through
    /// version control.
    pub root: Option<PathBuf>,
    /// Replaces the path of the project by `.` in debug information and `__FILE__`.
    pub map_paths: bool,
    /// Rule for what leaves this machine.
    pub rule: Arc<mesh_protocol::disclosure::Rule>,
    /// Names of tools whose calls are recorded if no model covers them.
    pub watched: Vec<String>,
    /// Set if other members may run the tools which `watched` names one by one.
    pub offers: Option<Offers>,
    /// Runs each step once even if its result is known, and replaces that result.
    pub rerun: bool,
    /// Answers calls from outside instead of running the build command.
    pub service: Option<CallService>,
    /// Options for the sandboxes of thunks that run here.
    pub sandbox: SandboxOptions,
    /// Returns true if a member that runs thunks is connected. Called only on a machine that cannot isolate.
    pub has_workers: fn() -> bool,
    /// Returns the number of slots of the connected workers. Called only if a node runs.
    pub remote_slots: fn() -> u32,
}

/// Service for single calls of tools, without a build command.
#[derive(Clone, Debug)]
pub struct CallService {
    /// Path at which callers find the socket.
    pub socket: PathBuf,
    /// Time without calls after which the service ends.
    pub idle: Duration,
}

/// A step of a build whose files were written.
#[derive(Clone, Debug)]
pub struct FinishedStep {
    /// Files that the step has written, or may have written.
    pub outputs: Vec<PathBuf>,
    /// The thunk.
    pub thunk: ThunkName,
    /// True if the memo had the result.
    pub reused: bool,
    /// Reason why other copies of the project cannot use the result.
    pub path_bound: Option<String>,
    /// Relocation with which the thunk should run, if the build may have left that for later.
    pub relocation: Option<Arc<Relocation>>,
}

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

/// Runs a build to its end.
pub fn run(
    options: &BuildOptions,
    home: &Path,
    store: &Store,
    console: &Arc<dyn Console>,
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

/// Runs a build as if mesh were absent, and reports the reason.
pub fn run_plain(
    options: &BuildOptions,
    console: &dyn Console,
    reason: &dyn std::fmt::Display,
    runtime: &Runtime,
) -> Result<BuildEnd, BuildError> {
    runtime.block_on(plain(options, console, reason))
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

async fn plain(
    options: &BuildOptions,
    console: &dyn Console,
    reason: &dyn std::fmt::Display,
) -> Result<BuildEnd, BuildError> {
    console.note(&format_args!("{reason}; building as if mesh were absent"));
    let mut command = plain_command(&options.command)?;
    let _sharing = console.hide_block();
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
        let (mut printed, mut rolled_back) = (PrintedLines::default(), false);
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
                        // A guard protects its files from one further run.
                        let stays_lazy = self.context.pace.roll_back() && guard.is_empty();
                        guards.push(guard);
                        (printed, rolled_back) = (*lines, true);
                        input.rewind();
                        if mode == ExecutionMode::Lazy && !stays_lazy {
                            mode = ExecutionMode::Eager;
                        }
                        continue;
                    }
                };
            return Ok(BuildEnd { code, signal, rolled_back, early_commit_reason, ..self.end() });
        }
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
        guards: &[Arc<Guard>],
        signals: &mut Signals,
    ) -> Result<PassEnd, BuildError> {
        let run = self.prepare(mode, printed, guards).await?;
        let mut process = self.command(&run)?;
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
        let targets = self.options.targets.as_deref();
        let event = {
            let whole = async {
                let status = running.ended().await?;
                // A command that has failed has said why a target is missing.
                let is_wanted = |target: &&PathBuf| status.success() || target.exists();
                let targets =
                    targets.map(|all| Vec::from_iter(all.iter().filter(is_wanted).cloned()));
                run.pass.drain(targets.as_deref()).await?;
                Ok::<_, BuildError>(status)
            };
            // A server, or a command that starts a build through one (ssh, docker), must not keep other builds waiting.
            let unlocking = async {
                run.pass.wait_until_reaching_out().await;
                self.lock.release();
                std::future::pending().await
            };
            tokio::select! {
                never = unlocking => never,
                status = whole => PassEvent::Ended(status),
                signal = signals.next() => PassEvent::Signal(signal),
                () = run.pass.wait_failed() => PassEvent::Failed,
                () = run.pass.output.wait_unread() => PassEvent::Signal(Signal::PIPE),
            }
        };
        match event {
            // A target is missing because its step has failed. The next pass shows the messages of the tool.
            PassEvent::Ended(Err(_))
                if run.pass.has_failed() && guards.len() < EXPLAINING_PASSES_MAX =>
            {
                run.roll_back(&*self.context.console, running).await
            }
            PassEvent::Ended(status) => run.succeed(status).await,
            PassEvent::Signal(signal) => {
                Interruption { run, running, signals, witness, signal }.finish().await
            }
            PassEvent::Failed => run.roll_back(&*self.context.console, running).await,
        }
    }

    /// Sets up everything that a pass needs besides its command.
    async fn prepare(
        &self,
        mode: ExecutionMode,
        mut printed: PrintedLines,
        guards: &[Arc<Guard>],
    ) -> Result<PassRun, BuildError> {
        let (journal, cleanup, place) = self.create_journal()?;
        let is_watched = mesh_watch::is_available();
        let mode = if is_watched { mode } else { ExecutionMode::Eager };
        if !is_watched {
            self.context.console.note(&"mesh cannot watch the build here; building in eager mode");
        }
        let pipe = place.path().join(PIPE);
        let slots = self.options.resources.slots;
        let jobserver = Jobserver::create(&pipe, slots).map_err(BuildError::io(&pipe))?;
        let shared = jobserver.shared().try_clone().map_err(BuildError::io(&pipe))?;
        let driver = Pass::driver(&self.context, self.home, self.options.resources).await;
        driver.0.set_output_policy(mode.output_policy()).await;
        let (command, slot_manager) = self.share_slots(&driver.0, jobserver);
        let variable = command.variable(&pipe, &shared);
        if let Some(notice) = variable.as_ref().and_then(|(_, value)| command.notice(value)) {
            printed.hide(&notice);
        }
        let socket = place.path().join(SOCKET);
        let listener = UnixListener::bind(&socket).map_err(BuildError::io(&socket))?;
        let undo = (mode != ExecutionMode::Eager).then(|| {
            let excluded = [self.home, place.path()].map(canonical);
            Arc::new(UndoLog::new(Arc::clone(&journal), excluded.into()))
        });
        let cover = if mode != ExecutionMode::Eager || !printed.is_empty() {
            Cover::All
        } else if is_watched {
            Cover::LiveTerminal
        } else {
            Cover::Nothing
        };
        let output = OutputCapture::open(&self.context.console, cover, printed);
        let pass = Pass::new(Parts {
            context: Arc::clone(&self.context),
            placeholders: Placeholders::new(Some(Arc::clone(&journal))).reporting_to(undo.clone()),
            driver,
            slot_manager,
            mode,
            transaction: undo.map(Transaction::new),
            guards: guards.to_vec(),
            output: output.map_err(BuildError::io("the build's streams"))?,
            socket: socket.clone(),
            is_watched,
            input: stdin::read_once(),
        })?;
        let server = CallServer::start(listener, Arc::clone(&pass));
        Ok(PassRun {
            command,
            variable,
            mode,
            is_watched,
            pass,
            shared,
            socket,
            server: server.map_err(BuildError::io("starting a thread"))?,
            journal,
            _cleanup: cleanup,
            _place: place,
        })
    }

    /// Gives the build command the jobs that the mesh can use, and starts the task that shares the slots.
    fn share_slots(&self, driver: &Driver, jobserver: Jobserver) -> (BuildCommand, SlotManager) {
        let (own, has_node) = (self.options.resources.slots, driver.has_leasing());
        let follow = has_node.then_some(self.options.remote_slots);
        let remote = follow.map_or(0, |remote_slots| remote_slots());
        let around = Surroundings {
            variable: &|name| std::env::var_os(name),
            version: &version_of,
            has_node,
            width: (remote > 0).then(|| jobs_for(own, remote)),
        };
        let command = BuildCommand::new(self.options.command.clone(), around);
        let jobs = if has_node { command.jobs } else { Jobs::Limited(0) };
        let mut slots = Slots::new(own, command.client != Client::No).with_jobs(jobs);
        slots.set_remote(remote);
        let pace = self.context.pace.clone();
        (command, SlotManager::start(driver.clone(), jobserver, slots, pace, follow))
    }

    /// Returns the build command with its environment.
    fn command(&self, run: &PassRun) -> Result<Command, BuildError> {
        let mut process = plain_command(&run.command.words)?;
        process.env(SOCKET_VARIABLE, &run.socket);
        if let Some(links) = &self.context.tools.links {
            process.env("PATH", path_with(links)?);
        }
        let binding = self.context.tools.binding.as_ref();
        process.envs(binding.map(|binding| (REAL_VARIABLE, binding.real())));
        if binding.is_some() && !rustix::process::geteuid().is_root() {
            // In a user namespace, chown(2) fails with an error that fakeroot does not expect.
            process.env("FAKEROOTDONTTRYCHOWN", "1");
        }
        let check = std::env::var_os(CCACHE_CHECK).is_none_or(|check| check == "mtime");
        process.envs(check.then_some((CCACHE_CHECK, "%compiler% -v")));
        let is_chosen = CCACHE_SWITCHES.iter().any(|name| std::env::var_os(name).is_some());
        process.envs((!is_chosen).then_some((CCACHE_SWITCHES[0], "1")));
        // Other builds keep the environment of the user.
        if run.command.words.iter().any(|word| word.to_string_lossy().contains(CARGO)) {
            let directory = std::env::current_dir().map_err(BuildError::io("."))?;
            let launcher = launcher::for_cargo(self.context.tools.interposer.path(), &directory);
            let launcher = launcher.map_err(BuildError::io(self.home))?;
            process.envs(launcher.map(|launcher| (launcher::VARIABLE, launcher)));
        }
        if run.mode != ExecutionMode::Eager {
            let libraries = preload::libraries(self.home, process.get_program());
            process.envs(libraries.map(|libraries| (preload::VARIABLE, libraries)));
        }
        run.pass.output.redirect(&mut process);
        process.envs(run.variable.clone());
        Ok(process)
    }

    /// Creates the journal and the directory of a pass, and starts the process that removes both if
    /// this one is killed. It starts first, so that neither ever exists without it.
    fn create_journal(&self) -> Result<(Arc<Journal>, CleanupProcess, TempDir), BuildError> {
        let journal = Journal::new_path(self.builds).map_err(BuildError::io(self.builds))?;
        let mut random = [0; 8];
        rustix::rand::getrandom(&mut random, GetRandomFlags::empty())
            .map_err(|error| BuildError::io("random bytes")(error.into()))?;
        let name = format!("mesh-build-{:016x}", u64::from_le_bytes(random));
        let parents = [std::env::temp_dir(), PathBuf::from("/tmp"), self.builds.to_owned()];
        // Compilers work without a usable TMPDIR, so their build has to work too.
        let usable = || parents.iter().filter(|parent| takes_sockets(parent, &name));
        let usable =
            usable().find(|parent| Jobserver::is_plain(parent)).or_else(|| usable().next());
        let parent = usable.unwrap_or(&parents[0]);
        let cleanup = CleanupProcess::start(&journal, &parent.join(&name), self.lock.share());
        let cleanup = cleanup.map_err(BuildError::io("starting the cleanup process"))?;
        let journal = Journal::create(journal).map_err(BuildError::io(self.builds))?;
        let place = tempfile::Builder::new().prefix(&name).rand_bytes(0).tempdir_in(parent);
        let place = place.map_err(BuildError::io(parent))?;
        Ok((Arc::new(journal), cleanup, place))
    }

    fn spawn(&self, process: &mut Command, run: &PassRun) -> Result<Child, BuildError> {
        let words = &self.options.command;
        let mounts =
            self.context.tools.binding.as_ref().map(|binding| Arc::clone(binding.mounts()));
        let by_descriptor = run.command.client == Client::Descriptors;
        let inherited = if by_descriptor { vec![run.shared.as_raw_fd()] } else { Vec::new() };
        // A lazy build reports the reads of its input anyway.
        let may_prompt = run.mode == ExecutionMode::Eager && run.pass.output.terminal.is_some();
        let foreign = Vec::from_iter(may_prompt.then_some(0));
        let options = SpawnOptions { inherited, foreign, mounts, open_files: self.open_files };
        if !run.is_watched {
            return mesh_watch::spawn_unwatched(process, options).map_err(not_started(words));
        }
        let watched = match run.mode {
            ExecutionMode::Lazy if run.pass.input.is_some() => WatchedCalls::ChangesAndInput,
            ExecutionMode::Lazy | ExecutionMode::OnUse => WatchedCalls::Changes,
            ExecutionMode::Eager if run.pass.guards.iter().any(|guard| guard.is_active()) => {
                WatchedCalls::Changes
            }
            ExecutionMode::Eager if self.context.tools.binding.is_some() => WatchedCalls::Opens,
            // Without placeholders and bound tools, opens do not matter.
            ExecutionMode::Eager => WatchedCalls::Executions,
        };
        let pass = Arc::clone(&run.pass);
        let serve = move |listener| syscall_handler::serve(listener, &pass);
        mesh_watch::spawn(process, watched, options, serve).map_err(not_started(words))
    }
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Returns true if the build's socket fits into a new directory of this name in `parent`. Its path
/// has to be absolute, because the build's processes have different working directories.
fn takes_sockets(parent: &Path, name: &str) -> bool {
    let socket = parent.join(name).join(SOCKET);
    socket.is_absolute()
        && socket.as_os_str().len() < SOCKET_PATH_BYTES
        && tempfile::tempfile_in(parent).is_ok()
}

/// Returns the version that a program prints.
fn version_of(program: &OsStr) -> Option<String> {
    let answer = Command::new(program).arg("--version").stdin(Stdio::null()).output().ok()?;
    String::from_utf8(answer.stdout).ok()
}

/// Returns `PATH` with the directory of links in front.
fn path_with(links: &Path) -> Result<OsString, BuildError> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let all = std::iter::once(links.to_owned()).chain(std::env::split_paths(&path));
    std::env::join_paths(all).map_err(|error| BuildError::Other {
        kind: ErrorKind::Data,
        text: error.to_string(),
        hint: Some("set MESH_HOME to a path without a colon"),
    })
}

/// Event that ends the wait for a pass.
enum PassEvent {
    Ended(Result<ExitStatus, BuildError>),
    Signal(Signal),
    Failed,
}
