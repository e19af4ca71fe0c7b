//! The launcher for places that offer neither namespaces nor chroot, filters or a second user: functions, gVisor, and
//! restricted pods.
//!
//! Goals: a job has the result that it has in a sandbox, or it is declined and runs elsewhere. Non-goal: protection. The
//! platform is the only wall, so a job that wants to can read the key of its node, and change the store.
//!
//! The init process of a job lays out its [root](JobDirectory), and starts its program in a process group. A library in
//! each of its processes maps the paths (`mapper/mapper.rs`), and [asks](questions) the init process about all [`code`] before that runs.
//! The engine talks to this launcher and this init process
//! as it does to those of sandboxes.

mod calls;
mod code;
mod directory;
mod links;
mod questions;
mod start;

use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;
use rustix::process::Resource;

use self::directory::JobDirectory;
use super::cgroup::LauncherCgroups;
use super::entries::open_input;
use super::init::processes::JobProcesses;
use super::init::program::{Program, set_limit};
use super::init::{Init, JobFds};
use super::ipc::{self, SandboxEvent, Step, StepError, report};
use super::process::{self, SingleThreaded};
use super::{mapper_names as names, merged, pipe};

pub(super) struct MappedLauncher(SingleThreaded);

impl MappedLauncher {
    /// Checks that this machine can map paths. The working directory is the root of the store.
    pub(super) fn set_up(single: SingleThreaded) -> Result<Self, StepError> {
        merged::create_parent()?;
        start::check(&directory::install_library()?)?;
        Ok(Self(single))
    }

    /// Starts an init process for each job. Returns when the engine has ended, and all of them have cleaned up.
    pub(super) fn serve(self, control: OwnedFd) -> Result<(), Errno> {
        while let Some(((), fds)) = ipc::receive::<()>(&control)? {
            while let Ok(Some(_)) = process::reap(false) {}
            let Some(job) = JobFds::new(fds) else { continue };
            match process::fork(&self.0).step("create a process") {
                Ok(None) => {
                    drop(control);
                    let path = directory::path_of_own();
                    self.run_job(job);
                    // After a failure, the next job with this number tries again, and reports it.
                    let _ = merged::wipe(&path);
                    process::exit(0);
                }
                Ok(Some(_)) => {}
                Err(error) => report(&job.socket, error),
            }
        }
        while let Ok(Some(_)) = process::reap(true) {}
        Ok(())
    }

    /// Runs as the init process.
    fn run_job(&self, mut job: JobFds) {
        // Where that is refused, orphans still end with their group.
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        // The end of a pipe stands in for a process descriptor, which gVisor lacks.
        let Ok((ended, _alive)) = pipe() else { return };
        let _ = ipc::send(&job.socket, &SandboxEvent::Started, &[ended.as_fd()]);
        let prepared = job.read_spec().and_then(|mut spec| {
            let directory = JobDirectory::lay_out(&mut spec, job.small_files.as_fd())?;
            Ok((open_input(spec.stdin.as_deref().unwrap_or("/dev/null"))?, spec, directory))
        });
        let JobFds { socket, stdout, stderr, .. } = job;
        let (stdin, spec, mut directory) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => return report(&socket, error),
        };
        let Ok(Some(_)) = ipc::receive::<()>(&socket) else { return };
        if let Err(what) = directory.examine() {
            // A send fails only if the engine has cancelled the job.
            let _ = ipc::send(&socket, &SandboxEvent::Declined(what), &[]);
            return;
        }

        let (streams, group) = ([stdin, stdout, stderr], LauncherCgroups::none().job(0));
        let start = || {
            let (program, processes) = (Program::new(&spec, &group)?, JobProcesses::open()?);
            let events = process::child_events().step("create a signal descriptor")?;
            let Some(pid) = process::fork(&self.0).step("create the program's process")? else {
                let confine = || {
                    rustix::process::setpgid(None, None).step("create a process group")?;
                    set_limit(Resource::Nofile, 1024, 65_536)
                };
                program.start_or_exit(&streams, confine, |path, words, variables| {
                    start::exec(&spec.root, path, words, variables)
                });
            };
            // Fails if the child has already done that, and has executed its program.
            let _ = rustix::process::setpgid(Some(pid), Some(pid));
            Ok(Init::new(
                &group,
                events,
                pid.as_raw_nonzero().get(),
                processes.led_by(pid),
                directory,
            ))
        };
        match start() {
            // After an error, the engine sees the end of the socket.
            Ok(init) => drop(init.finish(&socket, &spec)),
            Err(error) => report(&socket, error),
        }
    }
}
