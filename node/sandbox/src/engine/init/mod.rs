//! The init process of a sandbox (pid 1): builds the sandbox, starts the program, reaps orphans and passes
//! the outputs to the engine.
//!
//! States: begin → (created ahead: wait for a job) → build → wait until the program may start → run →
//! (program ended: kill the rest) → report → send outputs → exit. If the engine closes its end of the socket,
//! in any state, init exits, and the kernel kills the other processes.

mod limits;
pub(super) mod lookups;
pub(super) mod oom_score;
mod outputs;
pub(super) mod processes;
pub(super) mod program;
pub(super) mod rootfs;
mod undeclared;

use std::fs::File;
use std::mem::offset_of;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use mesh_protocol::time::Span;
use mesh_watch::notify;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Signal};

use self::lookups::LookupLog;
use self::oom_score::OomScore;
use self::processes::JobProcesses;
use self::program::Program;
use super::cgroup::JobCgroup;
use super::entries::open_input;
use super::filter::JobFilter;
use super::ipc::{
    self, OomCause, Order, OtherFiles, ProgramExit, SandboxEvent, SandboxSpec, Step, StepError,
};
use super::mounts;
use super::process::{self, Cloned, SingleThreaded};

/// Interval at which the usage of a job is measured.
const WATCH_INTERVAL: Duration = Duration::from_millis(20);

/// Interval at which the processes of a frozen job are stopped again.
const FREEZE_INTERVAL: Duration = Duration::from_millis(100);

/// Lowest process number of a program. The kernel continues there after the highest one.
const FIRST_PID_MIN: u64 = 300;

/// The descriptors that the engine sends for one job.
pub(super) struct JobFds {
    pub(super) socket: OwnedFd,
    spec: File,
    /// Contents of small inputs, also of other jobs. It must be closed before the program starts.
    pub(super) small_files: OwnedFd,
    pub(super) stdout: OwnedFd,
    pub(super) stderr: OwnedFd,
    pipes: Option<[OwnedFd; 2]>,
}

impl JobFds {
    /// Returns `None` if the number of descriptors is wrong.
    pub(super) fn new(mut fds: Vec<OwnedFd>) -> Option<Self> {
        let pipes = fds.split_off(fds.len().min(5)).try_into().ok();
        let [socket, spec, small_files, stdout, stderr] = fds.try_into().ok()?;
        Some(Self { socket, spec: File::from(spec), small_files, stdout, stderr, pipes })
    }

    /// Returns the descriptors in the order in which they are sent.
    pub(super) fn fds(&self) -> Vec<BorrowedFd<'_>> {
        let Self { socket, spec, small_files, stdout, stderr, pipes } = self;
        let always =
            [socket.as_fd(), spec.as_fd(), small_files.as_fd(), stdout.as_fd(), stderr.as_fd()];
        always.into_iter().chain(pipes.iter().flatten().map(AsFd::as_fd)).collect()
    }

    /// Reads the spec, and adds the pipes to it. They have to stay open until the program starts.
    pub(super) fn read_spec(&mut self) -> Result<SandboxSpec, StepError> {
        let mut spec = ipc::read_spec(&mut self.spec).step("read the work order")?;
        if let Some(pipes) = &self.pipes {
            crate::query::pass_on(pipes, &mut spec.environment).step("pass on the pipes")?;
        }
        Ok(spec)
    }
}

/// The job of an init process.
pub(super) enum JobSource {
    /// The job is known.
    Job(JobFds),
    /// The job will arrive on this socket.
    Awaited(OwnedFd),
}

/// Preparations of the launcher that do not depend on the job.
pub(super) struct InitContext<'a> {
    pub(super) group: &'a JobCgroup,
    pub(super) filter: &'a JobFilter,
    pub(super) single: &'a SingleThreaded,
    /// Position of the job's first process number in the range of all, as a fraction of 2^64.
    pub(super) pid_position: u64,
}

/// Runs the job in its sandbox, and exits.
pub(super) fn run(source: JobSource, context: &InitContext<'_>) -> ! {
    let status = match run_job(source, context) {
        Ok(()) => 0,
        Err(_) => 1,
    };
    process::exit(status)
}

fn run_job(source: JobSource, context: &InitContext<'_>) -> Result<(), Errno> {
    let begun = begin(context);
    let mut job = match source {
        JobSource::Job(job) => job,
        JobSource::Awaited(socket) => {
            let received = ipc::receive::<()>(&socket)?;
            let Some(job) = received.and_then(|((), fds)| JobFds::new(fds)) else { return Ok(()) };
            job
        }
    };
    let prepared = begun.and_then(|score| Ok((prepare(&mut job, context)?, score)));
    let JobFds { socket, small_files, stdout, stderr, .. } = job;
    drop(small_files);
    let failed = |error| ipc::send(&socket, &SandboxEvent::Failed(error), &[]);
    let ((spec, stdin), score) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => return failed(error),
    };
    if ipc::receive::<()>(&socket)?.is_none() {
        return Ok(());
    }
    let streams = [stdin, stdout, stderr];
    match Init::start(&spec, context, &score, &streams) {
        Ok(init) => init.finish(&socket, &spec),
        Err(error) => failed(error),
    }
}

/// Prepares what does not depend on the job.
fn begin(context: &InitContext<'_>) -> Result<OomScore, StepError> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
        .step("set the signal for the launcher's end")?;
    // Only possible while /proc is the host's and this process owns its directory there.
    let score = OomScore::open();
    // The job must not read the launcher's memory through /proc/1.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)
        .step("protect the memory of the init process")?;
    context.group.join().step("join the job's control groups")?;
    // Only a kernel without CONFIG_CHECKPOINT_RESTORE refuses it. Numbers then begin at 2.
    let _ = set_first_pid(context.pid_position);
    rootfs::begin()?;
    Ok(score)
}

/// Sets the number of the next process in this pid namespace. Programs derive seeds and unique names from it.
fn set_first_pid(position: u64) -> Option<()> {
    let end: u64 = std::fs::read_to_string("/proc/sys/kernel/pid_max").ok()?.trim().parse().ok()?;
    let last = FIRST_PID_MIN + (((position >> 32) * end.checked_sub(FIRST_PID_MIN)?) >> 32);
    std::fs::write("/proc/sys/kernel/ns_last_pid", last.to_string()).ok()
}

/// Builds the sandbox. Returns its spec and the standard input of the program.
fn prepare(
    job: &mut JobFds,
    context: &InitContext<'_>,
) -> Result<(SandboxSpec, OwnedFd), StepError> {
    let spec = job.read_spec()?;
    context
        .group
        .bound(spec.memory_bytes, spec.processes)
        .step("set the limits of the job's control groups")?;
    // Only now: the group becomes the root of the namespace, whose limits cannot be written from inside where
    // systemd has mounted the hierarchy (cgroups(7), `nsdelegate`). Without a namespace, a job sees the name of its group.
    let _ = process::unshare(libc::CLONE_NEWCGROUP, context.single);
    // Both paths are on read-only mounts. Otherwise the job, whose user owns these files, could change their
    // mode and times through a descriptor that was only opened for reading.
    let stored = spec.stdin.as_ref().map(|path| open_input(&format!("{}/{path}", mounts::STORE)));
    let stored = stored.transpose()?;
    rootfs::build(&spec, job.small_files.as_fd())?;
    let stdin = stored.map_or_else(|| open_input("/dev/null"), Ok)?;
    Ok((spec, stdin))
}

/// The means by which a job sees only its own files. Each engine has its own.
pub(super) trait Walls {
    /// Returns up to two descriptors that are readable when a process waits for an answer.
    fn sources(&self, is_frozen: bool) -> Vec<&OwnedFd>;

    /// Serves one of the sources that are readable. Fails with the reason to decline the job.
    fn serve(&mut self, readable: [bool; 2]) -> Result<(), String>;

    /// Handles the end of some processes.
    fn on_exit(&mut self) {}

    /// Fails with what the job has done, if that is possible only in a sandbox. All its processes have ended or rest.
    fn check(&mut self, _spec: &SandboxSpec, _has_ended: bool) -> Result<(), String> {
        Ok(())
    }

    /// Returns true if the files of the job are in memory, and not on the disk.
    fn has_files_in_memory(&self) -> bool {
        false
    }
}

/// The walls of a sandbox, with the listener for its log of lookups if it has one.
struct Namespaces(Option<(OwnedFd, LookupLog)>);

impl Walls for Namespaces {
    fn sources(&self, _: bool) -> Vec<&OwnedFd> {
        self.0.iter().map(|(listener, _)| listener).collect()
    }

    fn serve(&mut self, [call, _]: [bool; 2]) -> Result<(), String> {
        self.0.as_mut().filter(|_| call).map_or(Ok(()), |(listener, log)| log.serve(listener))
    }

    fn has_files_in_memory(&self) -> bool {
        true
    }
}

/// An init process whose program runs.
pub(super) struct Init<'a> {
    group: &'a JobCgroup,
    events: OwnedFd,
    program: i32,
    processes: JobProcesses,
    walls: Box<dyn Walls>,
    cpu_time: Span,
    memory_peak_bytes: u64,
    over_bound: bool,
    /// The first limit of this machine that the job has exceeded, besides that on memory.
    limit: Option<String>,
}

impl<'a> Init<'a> {
    fn start(
        spec: &SandboxSpec,
        context: &InitContext<'a>,
        score: &OomScore,
        streams: &[OwnedFd; 3],
    ) -> Result<Self, StepError> {
        let InitContext { group, filter, single, .. } = context;
        let events = process::child_events().step("create a signal descriptor")?;
        let (program, processes) = (Program::new(spec, group)?, JobProcesses::open()?);
        if !lookups::is_wanted(spec) {
            let start = || process::clone_to_exec(|| program.exec_or_exit(filter, streams), single);
            let pid = score.with_job_score(start).step("create the program's process")?;
            return Ok(Self::new(group, events, pid, processes, Namespaces(None)));
        }
        let (log, mut logged) = (LookupLog::create(processes.clone())?, spec.clone());
        lookups::pass_on(&log.file, &mut logged)?;
        let logged = Program::new(&logged, group)?;
        let (near, far) = ipc::socket_pair().step("create a socket")?;
        // Its first calls need an answer, so this process must not be suspended.
        let start = || match process::clone(0, single)? {
            Cloned::Parent { pid, .. } => Ok::<_, Errno>(pid),
            Cloned::Child => match notify::install(&notify::lookups::filter()) {
                Ok(listener) => {
                    // Without it, each call of the program fails.
                    let _ = ipc::send(&far, &(), &[listener.as_fd()]);
                    drop(listener);
                    logged.exec_or_exit(filter, streams)
                }
                // A process has only one listener, and the node may run below one, as in WSL 2.
                Err(_) => program.exec_or_exit(filter, streams),
            },
        };
        let pid = score.with_job_score(start).step("create the program's process")?;
        drop(far);
        let listener = ipc::receive::<()>(&near).ok().flatten().and_then(|((), mut fds)| fds.pop());
        listener.iter().for_each(notify::hand_over_processor);
        Ok(Self::new(group, events, pid, processes, Namespaces(listener.zip(Some(log)))))
    }

    /// Takes charge of a program. `events` is readable when a child has ended.
    pub(super) fn new(
        group: &'a JobCgroup,
        events: OwnedFd,
        program: i32,
        processes: JobProcesses,
        walls: impl Walls + 'static,
    ) -> Self {
        let (cpu_time, memory_peak_bytes, over_bound, limit) = (Span::ZERO, 0, false, None);
        Self {
            group,
            events,
            program,
            processes,
            walls: Box::new(walls),
            cpu_time,
            memory_peak_bytes,
            over_bound,
            limit,
        }
    }

    /// Waits for the end of the job, and sends it and the outputs to the engine.
    pub(super) fn finish(mut self, socket: &OwnedFd, spec: &SandboxSpec) -> Result<(), Errno> {
        let waited = self.wait(socket, spec);
        let Ok(Some(exit)) = waited else {
            // Before the broker is dropped: its waiting calls would return, and the job would continue.
            self.processes.signal(Signal::KILL);
            // Otherwise, time(1) would not count their processor time.
            while let Ok(Some(_)) = process::reap(true) {}
            return waited.map(drop);
        };
        if let Err(what) = self.walls.check(spec, true) {
            return ipc::send(socket, &SandboxEvent::Declined(what), &[]);
        }
        if exit.limit.is_some() {
            ipc::send(socket, &SandboxEvent::Ended(exit), &[])?;
            return ipc::send(
                socket,
                &SandboxEvent::Outputs { found: Vec::new(), last: true },
                &[],
            );
        }
        let is_checked = spec.other_files != OtherFiles::Ignored && exit.status == 0;
        ipc::send(socket, &SandboxEvent::Ended(exit), &[])?;
        if is_checked && let Some(path) = undeclared::find(spec) {
            if spec.other_files == OtherFiles::Forbidden {
                return ipc::send(socket, &SandboxEvent::Undeclared(path), &[]);
            }
            ipc::send(socket, &SandboxEvent::Dropped(path), &[])?;
        }
        match outputs::measure(spec) {
            Ok(()) => outputs::send_outputs(socket, spec),
            Err(excess) => ipc::send(socket, &SandboxEvent::Excess(excess), &[]),
        }
    }

    /// Waits for the program's end, then kills and reaps all other processes. Returns `None` if the engine
    /// has cancelled the job, or if it is declined.
    fn wait(&mut self, socket: &OwnedFd, spec: &SandboxSpec) -> Result<Option<ProgramExit>, Errno> {
        let (mut measured, mut is_frozen) = (Instant::now(), false);
        let status = loop {
            if is_frozen {
                // Again and again, because a process can have a timer that continues it.
                self.processes.signal(Signal::STOP);
            }
            let pause = if is_frozen { FREEZE_INTERVAL } else { WATCH_INTERVAL };
            let pause = Timespec::try_from(pause).ok();
            let sources = [&self.events, socket].into_iter().chain(self.walls.sources(is_frozen));
            let mut polled: Vec<_> = sources.map(|it| PollFd::new(it, PollFlags::IN)).collect();
            rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, pause.as_ref()))?;
            let is_readable = |at| {
                polled.get(at).is_some_and(|it: &PollFd<'_>| it.revents().contains(PollFlags::IN))
            };
            let [child, engine, call, proxied] = std::array::from_fn(is_readable);
            if let Err(what) = self.walls.serve([call, proxied]) {
                return ipc::send(socket, &SandboxEvent::Declined(what), &[]).map(|()| None);
            }
            if engine {
                // The end of the socket means that the job is cancelled.
                let Some((order, _)) = ipc::receive(socket)? else { return Ok(None) };
                is_frozen = matches!(order, Order::Freeze | Order::Rest);
                match order {
                    Order::Proceed => self.processes.signal(Signal::KILL),
                    Order::Thaw => self.processes.signal(Signal::CONT),
                    Order::Freeze => {}
                    Order::Peek(index) => outputs::peek(socket, spec, index)?,
                    Order::Rest => ipc::send(socket, &self.rest(spec), &[])?,
                }
            }
            if child && let Some(status) = self.reap_children()? {
                break status;
            }
            if measured.elapsed() < WATCH_INTERVAL {
                continue;
            }
            measured = Instant::now();
            if self.exceeds_limits(spec) {
                self.processes.signal(Signal::KILL);
            }
        };
        self.exceeds_limits(spec);
        self.processes.signal(Signal::KILL);
        while let Some(reaped) = none_left(process::reap(true))? {
            self.count(&reaped);
        }
        self.read_signals()?;
        let peak = self.group.memory_peak_bytes().unwrap_or(self.memory_peak_bytes);
        Ok(Some(ProgramExit {
            status,
            out_of_memory: self.out_of_memory(spec),
            limit: self.limit.take(),
            cpu_time: self.cpu_time,
            memory_peak_bytes: peak,
        }))
    }

    /// Stops all processes, and returns the report of a program that has replied.
    fn rest(&mut self, spec: &SandboxSpec) -> SandboxEvent {
        self.processes.signal(Signal::STOP);
        if let Err(what) = self.walls.check(spec, false) {
            return SandboxEvent::Declined(what);
        }
        self.memory_now();
        self.exceeds_limits(spec);
        SandboxEvent::Resting(ProgramExit {
            status: 0,
            out_of_memory: self.out_of_memory(spec),
            limit: self.limit.clone(),
            cpu_time: self.cpu_time + self.processes.cpu_time(),
            memory_peak_bytes: self.group.memory_peak_bytes().unwrap_or(self.memory_peak_bytes),
        })
    }

    /// Measures the job, and returns true if it has exceeded a limit.
    fn exceeds_limits(&mut self, spec: &SandboxSpec) -> bool {
        let watched = spec.watched_bytes.filter(|_| !self.group.bounds_memory());
        self.over_bound |= watched.is_some_and(|bound| self.memory_now() > bound);
        let of_files = || match self.walls.has_files_in_memory() {
            true => limits::of_sandbox(spec),
            false => limits::of_directory(spec, &self.processes),
        };
        let of_processes = || limits::of_processes(spec, self.group, &self.processes);
        self.limit = self.limit.take().or_else(of_files).or_else(of_processes);
        self.over_bound || self.limit.is_some()
    }

    fn out_of_memory(&self, spec: &SandboxSpec) -> OomCause {
        match self.over_bound {
            true if spec.watched_bytes == spec.memory_bytes => OomCause::AtItsBound,
            true => OomCause::BelowItsBound,
            false => self.group.out_of_memory(),
        }
    }

    /// Reaps all processes that have ended. Returns the program's status if it is among them.
    fn reap_children(&mut self) -> Result<Option<i32>, Errno> {
        // Equal signals merge into one, so `wait` has to tell which processes ended.
        self.read_signals()?;
        let mut status = None;
        while let Some(reaped) = none_left(process::reap(false))? {
            self.count(&reaped);
            if reaped.pid == self.program {
                status = Some(reaped.status);
            }
        }
        self.walls.on_exit();
        Ok(status)
    }

    /// Returns an error after SIGTERM from outside. A batch system sends it to all processes, and whatever the job
    /// makes of that must not become a result.
    fn read_signals(&self) -> Result<(), Errno> {
        use libc::signalfd_siginfo as Info;
        let mut info = [0; size_of::<Info>()];
        while rustix::io::read(&self.events, &mut info).is_ok() {
            let [signal, pid, user] =
                [offset_of!(Info, ssi_signo), offset_of!(Info, ssi_pid), offset_of!(Info, ssi_uid)]
                    .map(|at| u32::from_ne_bytes(std::array::from_fn(|byte| info[at + byte])));
            if signal == libc::SIGTERM as u32
                && (pid == 0 || user != rustix::process::getuid().as_raw())
            {
                return Err(Errno::CANCELED);
            }
        }
        Ok(())
    }

    fn count(&mut self, reaped: &process::Reaped) {
        self.cpu_time += reaped.cpu_time;
        self.memory_peak_bytes = self.memory_peak_bytes.max(reaped.memory_peak_bytes);
    }

    /// Returns an estimate of the memory in use: that of the processes, and the files of the sandbox.
    fn memory_now(&mut self) -> u64 {
        let files = if self.walls.has_files_in_memory() { limits::files_in_memory().0 } else { 0 };
        let now = self.processes.memory_bytes() + files;
        self.memory_peak_bytes = self.memory_peak_bytes.max(now);
        now
    }
}

fn none_left(
    reaped: Result<Option<process::Reaped>, Errno>,
) -> Result<Option<process::Reaped>, Errno> {
    match reaped {
        Err(Errno::CHILD) => Ok(None),
        other => other,
    }
}
