//! Sets up one run of the build command, and starts it.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_node::driver::Driver;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_watch::process::processes::Processes;
use mesh_watch::{SpawnOptions, WatchedCalls};
use rustix::rand::GetRandomFlags;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use super::pass_run::PassRun;
use super::{Build, not_started, plain_command};
use crate::interpose::binding::REAL_VARIABLE;
use crate::interpose::{launcher, preload};
use crate::mode::ExecutionMode;
use crate::output::{Cover, OutputCapture, PrintedLines};
use crate::pass::call_server::CallServer;
use crate::pass::{Parts, Pass, Scheduling, syscall_handler};
use crate::slots::build_command::{BuildCommand, Client, Surroundings};
use crate::slots::jobserver::Jobserver;
use crate::slots::slot_manager::SlotManager;
use crate::slots::{Jobs, Slots, jobs_for};
use crate::undo::cleanup_process::CleanupProcess;
use crate::undo::journal::Journal;
use crate::undo::{Guard, UndoLog};

/// Program whose calls of rustc need a variable.
const CARGO: &str = "cargo";

/// Variables that turn ccache off and on (ccache manual, `disable`). If it is off, it only executes
/// the compiler, so that the call becomes a thunk.
const CCACHE_SWITCHES: [&str; 2] = ["CCACHE_DISABLE", "CCACHE_NODISABLE"];

/// Variable that selects how ccache identifies a compiler. By default it uses size and time, which
/// here are those of the interposer, and the interposer outlives compilers (ccache manual,
/// `compiler_check`).
const CCACHE_CHECK: &str = "CCACHE_COMPILERCHECK";

/// Name of the jobserver's pipe.
const PIPE: &str = "slots";

/// Name of the socket.
const SOCKET: &str = "socket";

/// Size of `sun_path` (unix(7)), in bytes, including the zero byte at the end.
const SOCKET_PATH_BYTES: usize = 108;

impl Build<'_> {
    /// Sets up everything that a pass needs besides its command.
    pub(super) async fn prepare(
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
        let (command, shared, scheduling) = self.schedule(mode, &pipe).await?;
        let variable = command.variable(&pipe, &shared);
        if let Some(notice) = variable.as_ref().and_then(|(_, value)| command.notice(value)) {
            printed.hide(&notice);
        }
        let socket = place.path().join(SOCKET);
        let listener = UnixListener::bind(&socket).map_err(BuildError::io(&socket))?;
        let cover = if mode != ExecutionMode::Eager || !printed.is_empty() {
            Cover::All
        } else if is_watched {
            Cover::LiveTerminal
        } else {
            Cover::Nothing
        };
        let output = OutputCapture::open(&self.context.console, cover, printed);
        let (asking, mut questions) = mpsc::channel(1);
        // The tokens of a jobserver would be lost with the commands that a rollback kills.
        if mode != ExecutionMode::Lazy || command.client != Client::No {
            questions.close();
        }
        let pass = Pass::new(Parts {
            context: Arc::clone(&self.context),
            journal: Arc::clone(&journal),
            scheduling,
            mode,
            undo: (mode != ExecutionMode::Eager).then(|| self.undo_log(&journal, &place)),
            guards: guards.to_vec(),
            output: Arc::new(output.map_err(BuildError::io("the build's streams"))?),
            socket: socket.clone(),
            processes: Arc::new(Processes::before_build(is_watched)),
            channel: Arc::default(),
            questions: asking,
            owner: None,
            earlier_calls: Default::default(),
        });
        let current = watch::Sender::new(Arc::clone(&pass));
        let server = CallServer::start(listener, current.subscribe());
        Ok(PassRun {
            command,
            variable,
            mode,
            is_watched,
            pass,
            current,
            questions,
            shared,
            socket,
            server: server.map_err(BuildError::io("starting a thread"))?,
            journal,
            _cleanup: cleanup,
            place,
        })
    }

    pub(super) fn undo_log(&self, journal: &Arc<Journal>, place: &TempDir) -> Arc<UndoLog> {
        let excluded = [self.home, place.path()].map(canonical);
        Arc::new(UndoLog::new(Arc::clone(journal), excluded.into()))
    }

    /// Opens a session, and a jobserver at `pipe`. Also returns the build command, and its end of that pipe.
    pub(super) async fn schedule(
        &self,
        mode: ExecutionMode,
        pipe: &Path,
    ) -> Result<(BuildCommand, File, Scheduling), BuildError> {
        let slots = self.options.resources.slots;
        let jobserver = Jobserver::create(pipe, slots).map_err(BuildError::io(pipe))?;
        let shared = jobserver.shared().try_clone().map_err(BuildError::io(pipe))?;
        let (session, failed) = self.context.open_session().await;
        session.driver().set_output_policy(mode.output_policy()).await;
        let (command, slot_manager) = self.share_slots(session.driver(), jobserver);
        Ok((command, shared, Scheduling::new((session, failed), slot_manager)?))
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
    pub(super) fn command(&self, run: &PassRun) -> Result<Command, BuildError> {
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
        // Other builds keep the environment of the user. If they start Cargo, its calls are redirected.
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
        // A user who can connect to the socket can start tools as this one.
        let place = mesh_store::files::private_temporary(&name).rand_bytes(0).tempdir_in(parent);
        let place = place.map_err(BuildError::io(parent))?;
        Ok((Arc::new(journal), cleanup, place))
    }

    pub(super) fn spawn(&self, process: &mut Command, run: &PassRun) -> Result<Child, BuildError> {
        let words = &self.options.command;
        let mounts =
            self.context.tools.binding.as_ref().map(|binding| Arc::clone(binding.mounts()));
        let by_descriptor = run.command.client == Client::Descriptors;
        let inherited = if by_descriptor { vec![run.shared.as_raw_fd()] } else { Vec::new() };
        // A lazy build reports the reads of its input anyway.
        let may_prompt = run.mode == ExecutionMode::Eager && run.pass.output.terminal.is_some();
        let mut foreign = Vec::from_iter(may_prompt.then_some(0));
        foreign.extend(self.context.inherited.keys().filter(|_| run.mode == ExecutionMode::Lazy));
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
            // Any program may copy a restricted file.
            ExecutionMode::Eager => WatchedCalls::Opens,
        };
        let pass = run.current.subscribe();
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
