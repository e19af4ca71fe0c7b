//! The default engine: namespaces, read-only inputs at their own paths, no network, resource limits.
//!
//! Goals: a job sees only what its thunk names; no process or file of a job outlives it, unless it offers to stay [`warm`]; root and ordinary
//! users get the same sandbox; a job costs a few milliseconds.
//! Non-goals: hiding the processor model and the kernel version, and protection against kernel bugs.
//! `docs/internals/sandbox.md` describes what a job can see of its host, and how the processes work together.
//!
//! The engine (in the user's program) starts one `launcher`. The launcher creates an `init` process per job,
//! which builds the file system and becomes the parent of the program. Where namespaces are refused, the
//! launcher of `container` takes its place, and where chroot is refused too, that of `mapped`.

mod best;
mod cgroup;
mod container;
mod entries;
mod feature;
mod filter;
mod guests;
mod identity;
mod init;
pub(crate) mod ipc;
mod launcher;
mod mapped;
#[path = "../../mapper/names.rs"]
mod mapper_names;
mod merged;
mod mounts;
pub(crate) mod process;
mod supervise;
mod warm;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;

pub use best::BestEngine;
pub use cgroup::cgroup_hierarchies;
pub use cgroup::own::memory_bytes;
pub use feature::Feature;
pub use launcher::probe::{ProbeResult, best_isolation, probe};
pub use launcher::run_launcher_if_asked;
use mesh_protocol::thunk::Isolation;
use mesh_store::Store;
use mesh_watch::helper;
use parking_lot::Mutex;

use self::guests::Guests;
use self::ipc::{LauncherConfig, LauncherReply};
use self::supervise::cache::CachedStore;
use self::supervise::{Running, spec};
use self::warm::{Resting, WarmJob};
use crate::devices::{self, DevicePool};
use crate::plan::devices::DeviceEdits;
use crate::query::has_queries;
use crate::{BoxError, Engine, EngineError, RunFuture, SandboxJob, StartGate};

/// Isolation that the owner of a machine chooses for its jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineChoice {
    /// This one, or an error.
    Only(Isolation),
    /// Sandboxes where they work, and the container engine elsewhere. A [`BestEngine`] can also do without both.
    Auto,
    /// The strongest isolation that works, however weak. Unless the worker is temporary, the same as [`Self::Auto`].
    Any,
}

/// Options and resource limits of all sandboxes of an engine.
#[derive(Clone, Debug)]
pub struct SandboxOptions {
    /// True to use control groups where this machine allows it.
    pub control_groups: bool,
    /// Maximum total size of the files of a job, which are kept in memory, and maximum total length of its
    /// outputs, holes included.
    pub files_bytes: u64,
    /// Maximum memory of all jobs together, files included; none: no limit.
    pub memory_bytes: Option<u64>,
    /// Maximum number of processes of a job at any time.
    pub processes_max: u64,
    /// Niceness that is added to that of the engine, from 0 to 19 (nice(2)).
    pub nice: u8,
    /// True to run [guests](SandboxJob::is_guest) at idle priority, which takes a second launcher.
    pub has_idle_guests: bool,
    /// Number of init processes that are created ahead, for jobs to come.
    pub ready: u32,
    /// Isolation of the jobs.
    pub engine: EngineChoice,
    /// True if the store and the key of the node are discarded with this process, as [`Isolation::Mapped`] requires.
    pub is_temporary: bool,
    /// Directories with descriptions of devices.
    pub device_directories: Vec<PathBuf>,
    /// True to give the compilers of build steps [huge pages](crate::huge_pages).
    pub huge_pages: bool,
}

impl Default for SandboxOptions {
    fn default() -> Self {
        Self {
            control_groups: true,
            files_bytes: memory_bytes() / 2,
            memory_bytes: None,
            processes_max: 4096,
            nice: 0,
            has_idle_guests: false,
            ready: 0,
            engine: EngineChoice::Auto,
            is_temporary: false,
            device_directories: devices::directories(),
            huge_pages: false,
        }
    }
}

/// Runs jobs in sandboxes. Cheap to clone; the launcher ends with the last clone.
#[derive(Clone)]
pub struct SandboxEngine(Arc<EngineState>);

struct EngineState {
    store: CachedStore,
    options: SandboxOptions,
    control_groups: Vec<String>,
    launcher: LauncherHandle,
    /// Launcher of guests, if they have idle priority.
    idle_launcher: Option<LauncherHandle>,
    /// True if the kernel enforces that priority.
    lowers_guests: bool,
    guests: Arc<Guests>,
    resting: Resting,
    isolation: Isolation,
    devices: DevicePool,
    /// Reason why sandboxes were tried first and not chosen.
    sandbox_failure: Option<String>,
}

impl EngineState {
    fn can_watch(&self) -> bool {
        match self.isolation {
            // A job installs a listener of its own, and inherits from this process whatever prevents that.
            Isolation::Sandbox => mesh_watch::is_available(),
            // The broker has the listener, and passes the calls on.
            Isolation::Container | Isolation::Bare => true,
            Isolation::Mapped => false,
        }
    }
}

impl Drop for EngineState {
    fn drop(&mut self) {
        self.resting.clear();
        self.guests.close();
    }
}

/// Failure to start any engine.
struct StartFailure {
    error: EngineError,
    /// Reason of the first engine that was tried.
    of_sandbox: String,
}

impl From<EngineError> for StartFailure {
    fn from(error: EngineError) -> Self {
        let of_sandbox = match &error {
            EngineError::Start(step) => format!("cannot {step}"),
            other => other.to_string(),
        };
        Self { error, of_sandbox }
    }
}

impl SandboxEngine {
    /// Starts the launcher, which sets up what all sandboxes share. This takes some 10 ms. The program must
    /// call [`run_launcher_if_asked`] at the start of `main`.
    pub fn start(store: Store, options: SandboxOptions) -> Result<Self, EngineError> {
        Self::start_or_explain(store, options).map_err(|failure| failure.error)
    }

    /// Starts an engine with other limits. It has the isolation of this one, and shares its devices.
    pub fn successor(&self, options: SandboxOptions) -> Result<Self, EngineError> {
        let options = SandboxOptions { engine: EngineChoice::Only(self.0.isolation), ..options };
        Self::start_with(self.0.store.inner().clone(), options, self.0.devices.clone())
            .map_err(|failure| failure.error)
    }

    fn start_or_explain(store: Store, options: SandboxOptions) -> Result<Self, StartFailure> {
        let devices = DevicePool::read(&options.device_directories);
        Self::start_with(store, options, devices)
    }

    fn start_with(
        store: Store,
        options: SandboxOptions,
        mut devices: DevicePool,
    ) -> Result<Self, StartFailure> {
        let root = store.root();
        let Some(root) = root.to_str() else {
            let text = format!("use a store at {}: its path is not UTF-8", root.display());
            return Err(EngineError::Start(BoxError::from(text)).into());
        };
        let SandboxOptions { control_groups, files_bytes, memory_bytes, nice, ready, .. } = options;
        let config = |isolation| LauncherConfig {
            store: root.to_owned(),
            control_groups,
            nice,
            is_idle: false,
            memory_bytes,
            ready,
            isolation,
            // A node must not claim thunks that it cannot run.
            is_tried: ready > 0 || !matches!(options.engine, EngineChoice::Only(_)),
            host_files: devices.host_files.clone(),
        };
        let start = |isolation| {
            LauncherHandle::start(&config(isolation)).map(|started| (isolation, started))
        };
        let ((isolation, (launcher, facts)), sandbox_failure) = first_working(&options, start)?;
        let guests = Arc::new(Guests::default());
        // The kernel knows nothing of a supplied load, and would starve guests beside any real one.
        let lowers_guests = crate::proc::supplied_load().is_none();
        let idle_config =
            LauncherConfig { is_idle: lowers_guests, is_tried: false, ..config(isolation) };
        // A temporary worker has no owner to give way to, and its platform may lack what watching guests needs.
        let has_idle_guests = options.has_idle_guests && isolation != Isolation::Mapped;
        let idle_launcher =
            has_idle_guests.then(|| start_for_guests(&idle_config, &guests)).transpose()?;
        if isolation != Isolation::Sandbox && !std::mem::take(&mut devices).host_files.is_empty() {
            devices
                .notes
                .insert("devices are ignored, because only sandboxes can have them".to_owned());
        }
        let mut store = CachedStore::new(store);
        if facts.has_foreign_owner {
            store.room_for_owned_copies = files_bytes.min(memory_bytes.unwrap_or(u64::MAX));
        }
        Ok(Self(Arc::new(EngineState {
            store,
            options,
            control_groups: facts.control_groups,
            launcher,
            idle_launcher,
            lowers_guests,
            guests,
            resting: Resting::default(),
            isolation,
            devices,
            sandbox_failure,
        })))
    }

    /// Returns the isolation of the jobs.
    pub fn isolation(&self) -> Isolation {
        self.0.isolation
    }

    /// Returns the devices that jobs can have.
    pub fn devices(&self) -> &DevicePool {
        &self.0.devices
    }

    /// Ends the launcher with all jobs, whatever clones remain, and waits for it. Only then does the CPU time of
    /// the jobs count as that of this process's children, for time(1).
    pub fn stop(&self) {
        self.0.resting.clear();
        self.0.launcher.stop();
        self.0.idle_launcher.iter().for_each(LauncherHandle::stop);
    }

    /// Returns the limits that control groups enforce here. mesh polls the others.
    pub fn control_groups(&self) -> &[String] {
        &self.0.control_groups
    }
}

impl Engine for SandboxEngine {
    fn run(&self, job: SandboxJob) -> RunFuture<'_> {
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            let (cancelled, _guard) = pipe()?;
            if let Some(warm) = WarmJob::of(&job) {
                return blocking(move || warm.run(&state, job, &cancelled)).await;
            }
            let wanted = &job.thunk.spec().limits.devices;
            if !wanted.is_empty() && state.isolation < Isolation::Sandbox {
                return Err(EngineError::NeedsSandbox("uses a device".to_owned()));
            }
            let devices = state.devices.acquire(wanted, state.store.inner()).await?;
            let start = Instant::now();
            blocking(move || {
                let ended = launch(&state, &job, &devices.edits)?.finish(
                    state.store.inner(),
                    &cancelled,
                    start,
                );
                drop(devices);
                ended
            })
            .await
        })
    }

    fn run_gated(&self, job: SandboxJob, gate: StartGate) -> RunFuture<'_> {
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            // A job that waits must not keep devices or a resting program from one that may run.
            if !job.thunk.spec().limits.devices.is_empty() || WarmJob::of(&job).is_some() {
                gate.wait().await;
                return self.run(job).await;
            }
            let launches = Arc::clone(&state);
            let launched = blocking(move || launch(&launches, &job, &DeviceEdits::default()));
            let opened = async {
                gate.wait().await;
                Instant::now()
            };
            let (running, start) = tokio::join!(launched, opened);
            let (cancelled, _guard) = pipe()?;
            blocking(move || running?.finish(state.store.inner(), &cancelled, start)).await
        })
    }

    fn freeze_guests(&self, is_frozen: bool) {
        self.0.guests.freeze(is_frozen);
    }

    fn can_watch(&self) -> bool {
        self.0.can_watch()
    }
}

/// Starts the first engine that works among those that the options allow. Also returns why it is not that of sandboxes.
fn first_working<T>(
    options: &SandboxOptions,
    start: impl Fn(Isolation) -> Result<T, EngineError>,
) -> Result<(T, Option<String>), StartFailure> {
    use Isolation::{Bare, Container, Mapped, Sandbox};
    let others: &[Isolation] = match options.engine {
        EngineChoice::Only(Mapped) if !options.is_temporary => {
            return Err(EngineError::NotTemporary.into());
        }
        EngineChoice::Only(isolation) => return Ok((start(isolation)?, None)),
        EngineChoice::Any if options.is_temporary => &[Container, Bare, Mapped],
        EngineChoice::Any | EngineChoice::Auto => &[Container],
    };
    let StartFailure { mut error, of_sandbox } = match start(Sandbox) {
        Ok(started) => return Ok((started, None)),
        Err(error) => error.into(),
    };
    for isolation in others {
        match (start(*isolation), &mut error) {
            (Ok(started), _) => return Ok((started, Some(of_sandbox))),
            (Err(EngineError::Start(next)), EngineError::Start(all))
                if *isolation != Bare && next.to_string() != all.to_string() =>
            {
                *all = format!("{all}, and the {isolation} engine cannot {next}").into();
            }
            (Err(_), _) => {}
        }
    }
    Err(StartFailure { error, of_sandbox })
}

/// Starts the launcher of guests, and the thread that watches its jobs.
fn start_for_guests(
    config: &LauncherConfig,
    guests: &Arc<Guests>,
) -> Result<LauncherHandle, EngineError> {
    let (launcher, _) = LauncherHandle::start(config)?;
    if config.is_idle {
        let (guests, pid) = (Arc::clone(guests), launcher.pid);
        std::thread::Builder::new()
            .name("mesh-guests".to_owned())
            .spawn(move || guests.watch(pid))?;
    }
    Ok(launcher)
}

/// Returns the two ends of a pipe. To cancel a job, the future of its run owns the second one; when the future is
/// dropped, the job's thread sees the end of the pipe at the first one.
fn pipe() -> Result<(OwnedFd, OwnedFd), EngineError> {
    rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(system)
}

/// Runs `work` on a thread of its own, because most steps of a job block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(EngineError::System(std::io::Error::other(error))))
}

fn system(errno: rustix::io::Errno) -> EngineError {
    EngineError::System(errno.into())
}

/// Starts to build the sandbox of a job. The program waits for [`Running::finish`].
fn launch(
    state: &EngineState,
    job: &SandboxJob,
    devices: &DeviceEdits,
) -> Result<Running, EngineError> {
    let demanded = job.thunk.spec().limits.isolation;
    if demanded > state.isolation.max(Isolation::Bare) {
        return Err(EngineError::Isolation(demanded));
    }
    if state.isolation == Isolation::Mapped && has_queries(&job.thunk) {
        return Err(EngineError::NeedsSandbox("asks for its files while it runs".to_owned()));
    }
    if has_queries(&job.thunk) && !state.can_watch() {
        return Err(EngineError::Build("watch a command there; see `mesh doctor`".into()));
    }
    let idle_launcher = state.idle_launcher.as_ref().filter(|_| job.is_guest);
    let launcher = idle_launcher.unwrap_or(&state.launcher);
    let is_idle = idle_launcher.is_some() && state.lowers_guests;
    let spec = spec::prepare(&job.thunk, &state.store, &state.options, devices, is_idle)?;
    let guest = job.is_guest.then(|| state.guests.admit()).transpose().map_err(system)?;
    let send = |fds: &[BorrowedFd<'_>]| {
        let pipes = job.pipes.iter().flat_map(|pipes| pipes.iter().map(AsFd::as_fd));
        ipc::send(&launcher.control, &(), &Vec::from_iter(fds.iter().copied().chain(pipes)))
    };
    Running::launch(
        spec,
        (job.name, Arc::clone(&job.thunk)),
        state.options.memory_bytes,
        guest,
        send,
    )
}

/// The engine's handle of the launcher.
struct LauncherHandle {
    pid: u32,
    control: OwnedFd,
    monitor: Mutex<Option<JoinHandle<()>>>,
}

impl LauncherHandle {
    fn stop(&self) {
        // The launcher sees the end of the socket, and ends with all remaining jobs.
        let _ = rustix::net::shutdown(self.control.as_fd(), rustix::net::Shutdown::Both);
        if let Some(monitor) = self.monitor.lock().take() {
            let _ = monitor.join();
        }
    }

    fn start(config: &LauncherConfig) -> Result<(Self, ipc::LauncherFacts), EngineError> {
        let (near, far) = ipc::socket_pair().map_err(system)?;
        let (pid, monitor) = spawn_launcher(far)?;
        ipc::send(&near, config, &[]).map_err(|_| EngineError::Died)?;
        let reply = ipc::receive::<LauncherReply>(&near).map_err(system)?;
        let launcher = Self { pid, control: near, monitor: Mutex::new(Some(monitor)) };
        match reply {
            Some((LauncherReply::Yes(facts), _)) => Ok((launcher, facts)),
            Some((LauncherReply::No(error), _)) => Err(EngineError::Start(error.into())),
            None => Err(EngineError::Start("run the launcher: it ended without a reply".into())),
        }
    }
}

/// Starts the launcher on a thread that waits for its end. `PR_SET_PDEATHSIG` kills a process when the thread
/// that created it ends, not only when the process of that thread does.
fn spawn_launcher(socket: OwnedFd) -> Result<(u32, JoinHandle<()>), EngineError> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("mesh-launcher".to_owned()).spawn(move || {
        let spawned = helper::spawn(
            helper::command().stdin(socket).stdout(Stdio::null()).stderr(Stdio::null()),
            launcher::LAUNCHER_NAME,
            helper::Environment::Empty,
        );
        let (spawned, child) = match spawned {
            Ok(child) => (Ok(child.id()), Some(child)),
            Err(error) => (Err(error), None),
        };
        // Cannot fail: the receiver waits for this message.
        let _ = sender.send(spawned);
        if let Some(mut child) = child {
            let _ = child.wait();
            cgroup::sweep_all();
        }
    })?;
    match receiver.recv() {
        Ok(Ok(pid)) => Ok((pid, thread)),
        Ok(Err(error)) => Err(EngineError::Start(format!("start the launcher: {error}").into())),
        Err(_) => Err(EngineError::Died),
    }
}

impl Drop for LauncherHandle {
    fn drop(&mut self) {
        self.stop();
    }
}
