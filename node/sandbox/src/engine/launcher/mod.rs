//! The launcher: a process with one thread that creates the init process of every sandbox.
//!
//! The program around the engine has many threads, so a forked child of it cannot safely continue; it is also
//! larger. It therefore starts itself again under another name. That process sets up what all sandboxes share
//! ([`namespaces`]), and then waits for jobs on its standard input, a socket.
//!
//! ```text
//!   engine ──LauncherConfig──▶ launcher ──LauncherReply──▶ engine
//!   engine ──(job socket, spec, files, streams)──▶ launcher ──clone──▶ init (pid 1)
//!                                              init ◀──job socket──▶ engine
//! ```
//!
//! The launcher ends when the engine closes its end of the socket, or when the thread that started the
//! launcher ends. The kernel then kills every job: `PR_SET_PDEATHSIG` kills each init, and the end of an init
//! kills its pid namespace.

mod idmap;
mod namespaces;
mod network;
pub(super) mod probe;

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

use mesh_protocol::thunk::Isolation;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;
use rustix::process::Signal;

use self::network::JobNetwork;
use self::probe::PROBE_NAME;
use super::cgroup::{JobCgroup, LauncherCgroups};
use super::container::ContainerLauncher;
use super::filter::{self, JobFilter};
use super::init::program::set_limits_of_all;
use super::init::{self, InitContext, JobFds, JobSource};
use super::ipc::{
    self, LauncherConfig, LauncherFacts, LauncherReply, OomCause, SandboxEvent, Step, StepError,
};
use super::mapped::MappedLauncher;
use super::process::{self, Cloned, SingleThreaded};

/// Name of the launcher, in `argv[0]`.
pub(super) const LAUNCHER_NAME: &str = "mesh-launcher";

/// Namespaces that each sandbox has for itself, besides a network. The user and host-name namespaces are
/// those of the launcher.
pub(super) const NAMESPACES: libc::c_int =
    libc::CLONE_NEWNS | libc::CLONE_NEWPID | libc::CLONE_NEWIPC;

/// Maximum number of init processes that are created ahead. Creating them takes locks of the whole kernel,
/// for which the members on one machine would wait if many of them began together.
const READY_MAX: u32 = 64;

/// Idle time before an init process is created ahead. Jobs in quick succession would otherwise wait for it.
const QUIET_NS: i64 = 5_000_000;

/// Distance between the process numbers of two jobs: 2^64 divided by the golden ratio, which spreads any number of
/// consecutive jobs evenly (Knuth, TAOCP 6.4).
const PID_STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

/// Becomes the launcher if this process was started as one, and then does not return. Programs must call this
/// at the start of `main`, before they create threads.
pub fn run_launcher_if_asked() {
    let name = std::env::args_os().next().unwrap_or_default();
    if name.as_bytes() == LAUNCHER_NAME.as_bytes() {
        process::exit(run());
    }
    if name.as_bytes() == PROBE_NAME.as_bytes() {
        process::exit(probe::run());
    }
}

/// Closes inherited descriptors, and returns the socket to the engine.
pub(super) fn begin() -> Result<(SingleThreaded, OwnedFd), Errno> {
    let single = SingleThreaded::check().map_err(|_| Errno::AGAIN)?;
    // This reads the auxiliary vector, which the child processes inherit. They may not read
    // `/proc/self/auxv`, and before Linux 6.4, there is no other way.
    let _ = rustix::param::page_size();
    process::close_inherited(&single)?;
    Ok((single, take_control()?))
}

fn run() -> i32 {
    let Ok((single, control)) = begin() else { return 2 };
    let accept = |control: &OwnedFd, config: &LauncherConfig, facts| {
        // Only now, so that a busy machine does not delay the start of a node.
        if config.is_idle {
            process::lower_priority();
        }
        ipc::send(control, &LauncherReply::Yes(facts), &[])
    };
    let error = match configure(&control) {
        Ok(config) if config.isolation == Isolation::Sandbox => {
            match Launcher::set_up(&config, single) {
                Ok(it) => {
                    let facts = LauncherFacts {
                        control_groups: it.groups.names(),
                        has_foreign_owner: it.has_foreign_owner,
                    };
                    return accept(&control, &config, facts)
                        .and_then(|()| it.serve(control))
                        .is_err()
                        .into();
                }
                Err(error) => error,
            }
        }
        Ok(config) if config.isolation == Isolation::Mapped => match MappedLauncher::set_up(single)
        {
            Ok(it) => {
                return accept(&control, &config, LauncherFacts::default())
                    .and_then(|()| it.serve(control))
                    .is_err()
                    .into();
            }
            Err(error) => error,
        },
        Ok(config) => match ContainerLauncher::set_up(config.isolation, single) {
            Ok(it) => {
                return accept(&control, &config, LauncherFacts::default())
                    .and_then(|()| it.serve(control))
                    .is_err()
                    .into();
            }
            Err(error) => error,
        },
        Err(error) => error,
    };
    // A send fails only if the engine has ended.
    let _ = ipc::send(&control, &LauncherReply::No(error), &[]);
    1
}

/// Receives the options, and applies those that all kinds of launchers have. Enters the root of the store.
fn configure(control: &OwnedFd) -> Result<LauncherConfig, StepError> {
    process::reset_signals();
    process::ignore_termination();
    // Ctrl-C in the terminal must reach only the engine.
    mesh_watch::process::create_session().step("create a session")?;
    rustix::process::umask(rustix::fs::Mode::empty());
    let received = ipc::receive::<LauncherConfig>(control).and_then(|it| it.ok_or(Errno::PIPE));
    let (config, _) = received.step("receive the options of the sandboxes")?;
    // Jobs inherit the niceness.
    rustix::process::nice(config.nice.into()).step("lower the priority of jobs")?;
    rustix::process::chdir(&*config.store).step_at("enter the store", &config.store)?;
    let limited = set_limits_of_all();
    if config.isolation != Isolation::Mapped {
        limited?;
    }
    if rustix::fs::statvfs(".").is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        let step = format!("execute programs in {}, which is mounted with noexec", config.store);
        return Err(Errno::ACCESS).step(step);
    }
    Ok(config)
}

/// Moves the socket away from standard input, which jobs would inherit.
fn take_control() -> Result<OwnedFd, Errno> {
    let control = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?;
    let null = File::options().read(true).write(true).open("/dev/null");
    let null = null.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    rustix::stdio::dup2_stdin(&null)?;
    Ok(control)
}

/// Event that wakes the launcher.
enum WakeEvent {
    /// The engine has sent a job, or closed the socket.
    Work,
    /// These init processes have ended.
    Ended(Vec<i32>),
    /// Nothing has happened for [`QUIET_NS`].
    Quiet,
}

/// Both sides of a new init process.
enum SpawnedInit {
    Parent(i32, InitProcess),
    Child(JobCgroup),
}

/// The source of the job of a new init process, and its groups; none in the launcher.
type Child = Option<(JobSource, JobCgroup)>;

struct InitProcess {
    pidfd: OwnedFd,
    group: JobCgroup,
    network: JobNetwork,
    /// Socket to the engine, once there is a job. If init was killed, the launcher reports on it instead.
    socket: Option<OwnedFd>,
    /// True if a signal ended the process.
    is_killed: bool,
}

impl InitProcess {
    /// Reports to the engine if this init process was killed for lack of memory.
    fn report_oom_kill(&self) {
        let out_of_memory = self.group.out_of_memory();
        if let Some(socket) = &self.socket
            && self.is_killed
            && out_of_memory != OomCause::No
        {
            // A send fails only if the engine has cancelled the job.
            let _ = ipc::send(socket, &SandboxEvent::Overwhelmed(out_of_memory), &[]);
        }
    }
}

/// An init process that was created ahead, and the socket on which it waits for its job.
struct WarmProcess {
    pid: i32,
    init: InitProcess,
    job_socket: OwnedFd,
}

struct Launcher {
    single: SingleThreaded,
    groups: LauncherCgroups,
    has_foreign_owner: bool,
    filter: JobFilter,
    /// See [`InitContext::pid_position`]. It begins at random, so that machines differ as well.
    pid_position: u64,
    /// Number of init processes to create ahead.
    ready: usize,
    warm: Vec<WarmProcess>,
    /// By process id.
    running: BTreeMap<i32, InitProcess>,
    /// Groups and networks for reuse. There are at most as many as jobs ever ran at once.
    idle_groups: Vec<JobCgroup>,
    idle_networks: Vec<JobNetwork>,
    /// Groups that could not be removed yet.
    leftover: Vec<JobCgroup>,
    jobs: u64,
}

impl Launcher {
    fn set_up(config: &LauncherConfig, single: SingleThreaded) -> Result<Self, StepError> {
        let groups = match config.control_groups {
            true => LauncherCgroups::prepare(config.memory_bytes),
            false => LauncherCgroups::none(),
        };
        let store = idmap::mapped_store(&single);
        let has_foreign_owner = store.is_none() && rustix::process::geteuid().is_root();
        namespaces::drop_root()?;
        namespaces::enter(&single, store, &config.host_files)?;
        // Last, because a change of the user resets this signal.
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
            .step("set the signal for the engine's end")?;
        let filter = JobFilter::compile()?;
        filter::install_for_launcher().map_err(|_| Errno::INVAL).step("filter system calls")?;
        let tried = config.is_tried.then(|| probe::build_sandbox(&filter, &single)).transpose()?;
        Ok(Self {
            single,
            groups,
            has_foreign_owner,
            filter,
            pid_position: RandomState::new().hash_one(()),
            ready: config.ready.min(READY_MAX) as usize,
            warm: Vec::new(),
            running: BTreeMap::new(),
            idle_groups: Vec::new(),
            idle_networks: Vec::from_iter(tried),
            leftover: Vec::new(),
            jobs: 0,
        })
    }

    fn serve(mut self, control: OwnedFd) -> Result<(), Errno> {
        loop {
            let child = match self.wait(&control)? {
                WakeEvent::Quiet => self.prefork(),
                WakeEvent::Ended(pids) => {
                    pids.into_iter().for_each(|pid| self.reap_process(pid));
                    None
                }
                WakeEvent::Work => match ipc::receive::<()>(&control)? {
                    Some(((), fds)) => JobFds::new(fds).and_then(|job| self.launch(job)),
                    None => {
                        self.end_all();
                        return Ok(());
                    }
                },
            };
            if let Some((source, group)) = child {
                // This is the child. If it kept these descriptors open, other processes would not notice the
                // end of the launcher.
                drop(control);
                drop(self.warm);
                drop(self.running);
                init::run(
                    source,
                    &InitContext {
                        group: &group,
                        filter: &self.filter,
                        single: &self.single,
                        pid_position: self.pid_position,
                    },
                );
            }
        }
    }

    /// Kills and reaps every job, and then removes the groups. A group that contains a process cannot be
    /// removed.
    fn end_all(&mut self) {
        let warm = self.warm.drain(..).map(|warm| warm.init);
        let inits: Vec<InitProcess> =
            std::mem::take(&mut self.running).into_values().chain(warm).collect();
        for init in &inits {
            // Fails if the process has already ended.
            let _ = rustix::process::pidfd_send_signal(&init.pidfd, Signal::KILL);
        }
        while let Ok(Some(_)) = process::reap(true) {}
        let groups = inits.iter().map(|init| &init.group);
        for group in groups.chain(&self.idle_groups).chain(&self.leftover) {
            self.groups.remove(group);
        }
    }

    /// Waits for a job, for the end of one, or for an idle moment if an init process is to be created ahead.
    /// Only returns the event; the caller handles it.
    fn wait(&self, control: &OwnedFd) -> Result<WakeEvent, Errno> {
        let mut polled = vec![PollFd::new(control, PollFlags::IN)];
        polled.extend(self.running.values().map(|job| PollFd::new(&job.pidfd, PollFlags::IN)));
        let quiet = Timespec { tv_sec: 0, tv_nsec: QUIET_NS };
        let quiet = (self.warm.len() < self.ready).then_some(&quiet);
        let found = rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, quiet))?;
        let ready = |fd: &PollFd<'_>| !fd.revents().is_empty();
        if found == 0 {
            return Ok(WakeEvent::Quiet);
        }
        let jobs = self.running.keys().zip(&polled[1..]);
        let ended: Vec<i32> = jobs.filter(|(_, fd)| ready(fd)).map(|(pid, _)| *pid).collect();
        Ok(if ended.is_empty() { WakeEvent::Work } else { WakeEvent::Ended(ended) })
    }

    fn reap_process(&mut self, pid: i32) {
        while let Ok(Some(reaped)) = process::reap(false) {
            if let Some(init) = self.running.get_mut(&reaped.pid) {
                init.is_killed = reaped.status & 0x7f != 0;
            }
        }
        if let Some(init) = self.running.remove(&pid) {
            init.report_oom_kill();
            let InitProcess { mut group, network, .. } = init;
            match self.groups.reset(&mut group) {
                true => self.idle_groups.push(group),
                false => self.leftover.push(group),
            }
            if network.is_unused() {
                self.idle_networks.push(network);
            }
        }
        let groups = &self.groups;
        self.leftover.retain(|group| !groups.remove(group));
    }

    /// Creates one init process ahead. After a failure no more are created ahead: the next job meets the same
    /// failure, and reports it.
    fn prefork(&mut self) -> Child {
        let made = ipc::socket_pair()
            .step("create a socket")
            .and_then(|(job_socket, awaited)| Ok((self.make()?, job_socket, awaited)));
        match made {
            Ok((SpawnedInit::Child(group), _, awaited)) => {
                return Some((JobSource::Awaited(awaited), group));
            }
            Ok((SpawnedInit::Parent(pid, init), job_socket, _)) => {
                self.warm.push(WarmProcess { pid, init, job_socket });
            }
            Err(_) => self.ready = self.warm.len(),
        }
        None
    }

    /// Starts a job, in an init process that was created ahead if there is one. In a newly created process,
    /// returns the job to run there.
    fn launch(&mut self, job: JobFds) -> Child {
        // Init processes that have ended meanwhile are skipped.
        while let Some(WarmProcess { pid, init, job_socket }) = self.warm.pop() {
            if ipc::send(&job_socket, &(), &job.fds()).is_ok() {
                self.started(&job, pid, init);
                return None;
            }
            self.running.insert(pid, init);
        }
        match self.make() {
            Ok(SpawnedInit::Child(group)) => return Some((JobSource::Job(job), group)),
            Ok(SpawnedInit::Parent(pid, init)) => self.started(&job, pid, init),
            Err(error) => {
                // A send fails only if the engine has cancelled the job.
                let _ = ipc::send(&job.socket, &SandboxEvent::Failed(error), &[]);
            }
        }
        None
    }

    fn started(&mut self, job: &JobFds, pid: i32, mut init: InitProcess) {
        init.socket = rustix::io::fcntl_dupfd_cloexec(&job.socket, 0).ok();
        // A send fails only if the engine has cancelled the job, which init notices as well.
        let _ = ipc::send(&job.socket, &SandboxEvent::Started, &[init.pidfd.as_fd()]);
        self.running.insert(pid, init);
    }

    /// Creates an init process.
    fn make(&mut self) -> Result<SpawnedInit, StepError> {
        self.jobs += 1;
        self.pid_position = self.pid_position.wrapping_add(PID_STRIDE);
        let group = self.idle_groups.pop().unwrap_or_else(|| self.groups.job(self.jobs));
        let cloned = self.network().step("create a network namespace").and_then(|network| {
            let cloned = process::clone(NAMESPACES, &self.single).step("create a process")?;
            Ok((cloned, network))
        });
        match cloned {
            Ok((Cloned::Child, _)) => Ok(SpawnedInit::Child(group)),
            Ok((Cloned::Parent { pid, pidfd }, network)) => {
                let (socket, is_killed) = (None, false);
                Ok(SpawnedInit::Parent(
                    pid,
                    InitProcess { pidfd, group, network, socket, is_killed },
                ))
            }
            Err(error) => {
                self.leftover.push(group);
                Err(error)
            }
        }
    }

    /// Moves the launcher into a network for the next job, which is reused or new.
    fn network(&mut self) -> Result<JobNetwork, Errno> {
        match self.idle_networks.pop() {
            Some(network) => network.enter().map(|()| network),
            None => JobNetwork::make(&self.single),
        }
    }
}
