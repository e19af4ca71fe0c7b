//! The launcher for containers, in which namespaces and mounts are refused.
//!
//! Goals: a job sees the same files, owners and names as in a sandbox, or it is declined and runs elsewhere; it reads
//! no file of the container or of another job; nothing of it remains. Non-goals: protecting the host, which the
//! container does, and limiting the total size of a job's files.
//!
//! ```text
//!   launcher ──▶ keeper (root) ──────────▶ init (the job's user) ───────▶ program
//!                claims a user;            lays out the root, enters it;  Landlock, filters
//!                in the end kills its      as the broker, answers calls
//!                processes, wipes the root for /dev, /proc and owners
//! ```
//!
//! The engine talks to this launcher and this init process as it does to those of sandboxes.

mod broker;
mod calls;
mod confine;
mod places;
mod refusal;
mod root;
mod user;

use std::os::fd::{AsFd, OwnedFd};

use mesh_protocol::thunk::Isolation;
use mesh_watch::notify;
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Signal};

use self::broker::Broker;
use self::places::Places;
use self::user::JobUser;
use super::cgroup::LauncherCgroups;
use super::entries::open_input;
use super::filter::{self, JobFilter};
use super::init::lookups::{self, LookupLog};
use super::init::oom_score::OomScore;
use super::init::processes::JobProcesses;
use super::init::program::Program;
use super::init::{Init, JobFds};
use super::ipc::{self, SandboxEvent, SandboxSpec, Step, StepError, report};
use super::merged;
use super::process::{self, Cloned, SingleThreaded};

pub(super) struct ContainerLauncher {
    single: SingleThreaded,
    isolation: Isolation,
    filter: JobFilter,
}

impl ContainerLauncher {
    /// Checks that this process can confine jobs. The working directory is the root of the store.
    pub(super) fn set_up(isolation: Isolation, single: SingleThreaded) -> Result<Self, StepError> {
        check(isolation, &single)?;
        merged::create_parent()?;
        let filter = JobFilter::compile()?;
        Ok(Self { single, isolation, filter })
    }

    /// Starts a keeper for each job. Returns when the engine has ended, and all keepers have cleaned up.
    pub(super) fn serve(self, control: OwnedFd) -> Result<(), Errno> {
        while let Some(((), fds)) = ipc::receive::<()>(&control)? {
            while let Ok(Some(_)) = process::reap(false) {}
            let Some(job) = JobFds::new(fds) else { continue };
            match process::clone(0, &self.single).step("create a process") {
                Ok(Cloned::Child) => {
                    self.keep(job, &control);
                    process::exit(0);
                }
                Ok(Cloned::Parent { .. }) => {}
                Err(error) => report(&job.socket, error),
            }
        }
        while let Ok(Some(_)) = process::reap(true) {}
        Ok(())
    }

    /// Runs the init process of a job, and removes all that is left when it ends or the engine gives the job up.
    fn keep(&self, job: JobFds, control: &OwnedFd) {
        let started = adopt_orphans().and_then(|()| JobUser::claim()).and_then(|user| {
            // A keeper that was killed has left its root.
            merged::wipe(root::path_of(&user).as_ref())
                .step("remove the root of an earlier job")?;
            Ok((user, process::clone(0, &self.single).step("create a process")?))
        });
        let (user, init) = match started {
            Ok((user, Cloned::Parent { pidfd, .. })) => (user, pidfd),
            Ok((user, Cloned::Child)) => return self.run_job(job, &user),
            Err(error) => return report(&job.socket, error),
        };
        // A send fails only if the engine has cancelled the job, which ends the wait at once.
        let _ = ipc::send(&job.socket, &SandboxEvent::Started, &[init.as_fd()]);
        let closed = |socket| PollFd::new(socket, PollFlags::RDHUP);
        let mut polled = [PollFd::new(&init, PollFlags::IN), closed(&job.socket), closed(control)];
        let _ = rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, None));
        let _ = rustix::process::pidfd_send_signal(&init, Signal::KILL);
        user.kill_all(&self.single);
        drop(job);
        // After a failure, the next job of this user tries again, and reports it.
        let _ = merged::wipe(root::path_of(&user).as_ref());
    }

    /// Runs as the init process.
    fn run_job(&self, mut job: JobFds, user: &JobUser) {
        let (score, group) = (OomScore::open(), LauncherCgroups::none().job(0));
        let (mut spec, stdin, places, unprotected) = match self.enter(&mut job, user) {
            Ok(entered) => entered,
            Err(error) => return report(&job.socket, error),
        };
        let JobFds { socket, small_files, stdout, stderr, .. } = job;
        drop(small_files);
        let Ok(Some(_)) = ipc::receive::<()>(&socket) else { return };
        let streams = [stdin, stdout, stderr];
        let start = || {
            let proxy = broker::Proxy::requested_by(&mut spec.environment)?;
            let log =
                lookups::is_wanted(&spec).then(|| LookupLog::create(places.processes.clone()));
            let log = log.transpose()?;
            log.iter().try_for_each(|log| lookups::pass_on(&log.file, &mut spec))?;
            let program = Program::new(&spec, &group)?;
            let (near, far) = ipc::socket_pair().step("create a socket")?;
            let events = process::child_events().step("create a signal descriptor")?;
            let pid = score.with_job_score(|| match process::clone(0, &self.single)? {
                Cloned::Parent { pid, .. } => Ok::<_, Errno>(pid),
                Cloned::Child => match self.confine(&spec, proxy.as_ref(), &far) {
                    Ok(()) => program.exec_or_exit(&self.filter, &streams),
                    Err(error) => {
                        report(&socket, error);
                        process::exit(1)
                    }
                },
            });
            let pid = pid.step("create the program's process")?;
            drop(far);
            let listener =
                ipc::receive::<()>(&near).ok().flatten().and_then(|((), mut fds)| fds.pop());
            let listener = listener.ok_or(Errno::PIPE).step("receive the calls of the program")?;
            let processes = places.processes.clone();
            let broker = Broker::new(listener, places, unprotected, pid, proxy, log);
            Ok(Init::new(&group, events, pid, processes, broker))
        };
        match start() {
            // After an error, the engine sees the end of the socket.
            Ok(init) => drop(init.finish(&socket, &spec)),
            Err(error) => report(&socket, error),
        }
    }

    /// Lays out the root, enters it and becomes the job's user. Returns the spec, the standard input of the program,
    /// the only ways out of the root, and the inputs that the broker has to check.
    fn enter(
        &self,
        job: &mut JobFds,
        user: &JobUser,
    ) -> Result<(SandboxSpec, OwnedFd, Places, merged::Unprotected), StepError> {
        adopt_orphans()?;
        let spec = job.read_spec()?;
        let (root, unprotected) = root::lay_out(&spec, job.small_files.as_fd(), user)?;
        let input = spec.stdin.as_deref().unwrap_or("/dev/null");
        let stdin = open_input(input)?;
        // A job may open them again, as /dev/stdout.
        for stream in [&job.stdout, &job.stderr] {
            std::os::unix::fs::fchown(stream, Some(user.id), Some(user.id))
                .step("pass on the streams")?;
        }
        let places = Places::open(JobProcesses::open()?)?;
        confine::init(self.isolation, &root, input, user)?;
        Ok((spec, stdin, places, unprotected))
    }

    /// Confines the process of the program, and sends its listener to the init process.
    fn confine(
        &self,
        spec: &SandboxSpec,
        proxy: Option<&broker::Proxy>,
        init: &OwnedFd,
    ) -> Result<(), StepError> {
        confine::program(self.isolation)?;
        filter::install_for_launcher().map_err(|_| Errno::INVAL).step("filter system calls")?;
        let proxied = proxy.into_iter().flat_map(broker::Proxy::calls);
        let logged = notify::lookups::numbers().filter(|_| lookups::is_wanted(spec));
        let listener = notify::install(&calls::filter(proxied.chain(logged)))
            .step("listen to system calls")?;
        ipc::send(init, &(), &[listener.as_fd()]).step("send the listener")
    }
}

/// Tries the steps that confine a job, in a child process.
pub(super) fn check(isolation: Isolation, single: &SingleThreaded) -> Result<(), StepError> {
    confine::check_capabilities()?;
    process::try_in_child(0, single, || {
        confine::init(isolation, "/", "/dev/null", &JobUser::claim()?)?;
        let allow = [notify::statement(notify::RETURN, libc::SECCOMP_RET_ALLOW)];
        notify::install(&allow).step("listen to system calls")?;
        // Like the process of a job, whose files in /proc would otherwise belong to root.
        rustix::process::set_dumpable_behavior(DumpableBehavior::Dumpable)
            .step("open the memory")?;
        let is_readable = notify::memory::read::<1>(std::process::id(), allow.as_ptr() as u64);
        let step = "read the memory of jobs (a container may need --cap-add SYS_PTRACE)";
        is_readable.map(drop).ok_or(Errno::PERM).step(step)
    })
}

fn adopt_orphans() -> Result<(), StepError> {
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).step("adopt orphans")
}
