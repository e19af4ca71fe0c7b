//! Starts the program of a job: the steps of its process until `exec`.

use std::ffi::{CStr, CString};
use std::os::fd::OwnedFd;

use rustix::event::Timespec;
use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit};

use crate::engine::cgroup::JobCgroup;
use crate::engine::filter::JobFilter;
use crate::engine::identity::drop_capabilities;
use crate::engine::ipc::{SandboxSpec, Step, StepError};
use crate::engine::process;

/// Exit status of a program that does not exist, as in a shell.
const NOT_FOUND: i32 = 127;
/// Exit status of a program that cannot be executed, as in a shell.
const NOT_EXECUTABLE: i32 = 126;

/// Factor by which the kernel's limit on processes exceeds the one that the init process enforces, without a control group.
pub(super) const PROCESSES_HEADROOM: u64 = 2;

/// Pause between two attempts to execute a program that is open for writing.
const BUSY_NS: i64 = 1_000_000;
/// Maximum number of these attempts.
const BUSY_TIMES: u32 = 5_000;

/// The arguments of `exec` in their final form. They are prepared while a failure is still easy to report.
pub(in crate::engine) struct Program {
    path: CString,
    arguments: Vec<CString>,
    environment: Vec<CString>,
    directory: CString,
    processes: u64,
    is_idle: bool,
}

impl Program {
    pub(in crate::engine) fn new(spec: &SandboxSpec, group: &JobCgroup) -> Result<Self, StepError> {
        let text =
            |text: &String| CString::new(text.as_str()).step("encode the arguments of the program");
        let all = |texts: &[String]| texts.iter().map(text).collect::<Result<Vec<_>, _>>();
        Ok(Self {
            path: text(&spec.executable)?,
            arguments: all(&spec.arguments)?,
            environment: all(&spec.environment)?,
            directory: text(&spec.place_of(&spec.working_directory))?,
            processes: if group.bounds_processes() {
                NO_LIMIT
            } else {
                spec.processes.saturating_mul(PROCESSES_HEADROOM)
            },
            is_idle: spec.is_idle,
        })
    }

    /// Executes the program in this process. Reports a failure on standard error and in the exit status.
    pub(in crate::engine) fn exec_or_exit(&self, filter: &JobFilter, streams: &[OwnedFd; 3]) -> ! {
        let confine = || {
            if self.is_idle {
                // A new session would have the weight of a normal one.
                rustix::process::setpgid(None, None).step("create a process group")?;
                process::schedule_when_idle();
            } else {
                rustix::process::setsid().step("create a session")?;
            }
            self.set_limits()?;
            drop_capabilities().step("drop capabilities")?;
            filter.install().map_err(|_| Errno::INVAL).step("filter system calls")
        };
        self.start_or_exit(streams, confine, process::exec)
    }

    /// Does the same with other last steps, and another way to execute it.
    pub(in crate::engine) fn start_or_exit(
        &self,
        streams: &[OwnedFd; 3],
        confine: impl FnOnce() -> Result<(), StepError>,
        exec: impl Fn(&CStr, &[CString], &[CString]) -> Errno,
    ) -> ! {
        let failed = match self.prepare(streams).and_then(|()| confine()) {
            Ok(()) => {
                let errno =
                    retry_while_busy(|| exec(&self.path, &self.arguments, &self.environment));
                Err(errno).step_at("execute", &self.path.to_string_lossy())
            }
            Err(error) => Err::<(), _>(error),
        };
        let Err(error) = failed else { process::exit(NOT_EXECUTABLE) };
        let text = format!("mesh: cannot {error}\n");
        // If this fails, too, the exit status has to suffice.
        let _ = rustix::io::write(rustix::stdio::stderr(), text.as_bytes());
        let missing = error.errno == Errno::NOENT.raw_os_error();
        process::exit(if missing { NOT_FOUND } else { NOT_EXECUTABLE })
    }

    fn prepare(&self, streams: &[OwnedFd; 3]) -> Result<(), StepError> {
        let [stdin, stdout, stderr] = streams;
        rustix::stdio::dup2_stderr(stderr).step("set up standard error")?;
        rustix::stdio::dup2_stdin(stdin).step("set up standard input")?;
        rustix::stdio::dup2_stdout(stdout).step("set up standard output")?;
        rustix::process::umask(Mode::from_raw_mode(0o022));
        rustix::process::chdir(&self.directory).step("enter the working directory")?;
        process::reset_signals();
        Ok(())
    }

    /// Sets the limits that apply to each job. [`set_limits_of_all`] has set the others.
    fn set_limits(&self) -> Result<(), StepError> {
        set_limit(Resource::Nofile, 1024, 65_536)?;
        match self.processes {
            NO_LIMIT => Ok(()),
            count => set_limit(Resource::Nproc, count, count),
        }
    }
}

/// Executes a program, and retries for up to five seconds while it is open for writing. No process
/// writes to a file in the store. But if a thread of the engine's program forks while the store creates
/// the file, the child inherits the descriptor, and closes it only when it executes a program itself.
fn retry_while_busy(exec: impl Fn() -> Errno) -> Errno {
    let pause = Timespec { tv_sec: 0, tv_nsec: BUSY_NS };
    for _ in 0..BUSY_TIMES {
        let errno = exec();
        if errno != Errno::TXTBSY {
            return errno;
        }
        // An interrupted pause only means an early attempt.
        let _ = rustix::thread::nanosleep(&pause);
    }
    Errno::TXTBSY
}

const NO_LIMIT: u64 = u64::MAX;

/// Sets the resource limits of the launcher and its children, so that none is inherited from the process that
/// started `mesh`. Resources that the kernel counts per user, such as pending signals, are also limited for a
/// user namespace, by the limits of its creator (setrlimit(2)). These limits therefore apply to all jobs
/// together. Each job has limits of its own on descriptors and processes.
pub(crate) fn set_limits_of_all() -> Result<(), StepError> {
    let limits = [
        (Resource::Cpu, NO_LIMIT, NO_LIMIT),
        (Resource::Fsize, NO_LIMIT, NO_LIMIT),
        (Resource::Data, NO_LIMIT, NO_LIMIT),
        (Resource::Stack, 8 << 20, NO_LIMIT),
        (Resource::Core, 0, 0),
        (Resource::Rss, NO_LIMIT, NO_LIMIT),
        (Resource::Memlock, 8 << 20, 8 << 20),
        (Resource::As, NO_LIMIT, NO_LIMIT),
        (Resource::Locks, NO_LIMIT, NO_LIMIT),
        (Resource::Sigpending, 16_384, 16_384),
        (Resource::Msgqueue, 819_200, 819_200),
        (Resource::Nice, 0, 0),
        (Resource::Rtprio, 0, 0),
        (Resource::Rttime, NO_LIMIT, NO_LIMIT),
    ];
    // Also after a failure, because gVisor refuses some.
    limits.map(|(resource, soft, hard)| set_limit(resource, soft, hard)).into_iter().collect()
}

/// Sets a limit, or the hard limit of this process if that is lower.
pub(crate) fn set_limit(resource: Resource, soft: u64, hard: u64) -> Result<(), StepError> {
    let most = rustix::process::getrlimit(resource).maximum.unwrap_or(NO_LIMIT);
    let (soft, hard) = (soft.min(most), hard.min(most));
    let some = |value| (value != NO_LIMIT).then_some(value);
    let new = Rlimit { current: some(soft), maximum: some(hard) };
    rustix::process::setrlimit(resource, new).step("set resource limits")
}
