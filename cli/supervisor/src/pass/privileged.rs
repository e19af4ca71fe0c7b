//! Runs programs that change to another user, such as `sudo`.
//!
//! The filter of a build makes the kernel ignore the set-user-ID bit. This process has no such filter. It starts the
//! program once no step is pending, and the caller waits in the interposer.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_recorder::BuildError;
use mesh_recorder::child::{RunningCommand, code_of};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::statuses_of;
use mesh_watch::process::state::has_ended;
use mesh_watch::process::witness::Witness;
use rustix::process::Signal;

use super::Pass;
use super::answer::Answerer;
use super::answer::CallReply;
use super::watched::while_alive;
use crate::interpose::protocol::{Done, Request, Streams};

/// Returns true if only the filter of the build distinguishes a process from this one. mesh must not help it out of a
/// sandbox of its own.
pub(super) fn is_unconfined(pid: Pid) -> bool {
    let describe = |process: &str| {
        let [filters, identity @ ..] =
            statuses_of(process, ["Seccomp_filters", "Uid", "Gid", "Groups"]);
        let places = ["root", "ns/mnt", "ns/net", "ns/pid", "ns/user"]
            .map(|name| Path::new("/proc").join(process).join(name).read_link().ok());
        (filters.and_then(|it| it.parse::<u32>().ok()), identity, places)
    };
    let (filters, identity, places) = describe("self");
    describe(&pid.to_string()) == (filters.map(|it| it + 1), identity, places)
}

impl Answerer<'_> {
    /// Runs `program` for a caller. Blocks until it has ended.
    pub(super) fn run_privileged(
        &self,
        program: &str,
        request: &Request,
        streams: Streams,
        caller: Pid,
    ) -> CallReply {
        let [stdin, stdout, stderr] = streams;
        let mut command = Command::new(program);
        command
            .arg0(request.arguments.first().map_or(program, String::as_str))
            .args(request.arguments.iter().skip(1))
            .current_dir(&request.working_directory)
            .env_clear()
            .envs(&request.environment)
            .env_remove(SOCKET_VARIABLE)
            .stdin(stdin)
            .stdout(stdout)
            .stderr(stderr);
        mesh_watch::set_umask(&mut command, request.umask);
        let Some(Ok(child)) = is_unconfined(caller).then(move || command.spawn()) else {
            // The caller meets the error itself.
            return CallReply::Local(program.to_owned(), Vec::new());
        };
        self.pass.privileged.add(caller);
        let status =
            self.pass.runtime.block_on(async { wait(RunningCommand::new(child), caller).await });
        self.pass.privileged.remove(caller);
        CallReply::Done(Done { stdout: vec![], stderr: vec![], status: status.unwrap_or(1) })
    }
}

impl Pass {
    /// Waits for the programs whose callers a signal has ended. `make` would have waited for them.
    pub(super) async fn wait_for_privileged(&self) {
        let is_over = |callers: &Vec<Pid>| !callers.iter().copied().any(has_ended);
        // Cannot fail, because `self` has the sender.
        let _ = self.privileged.subscribe().wait_for(is_over).await;
    }
}

/// Returns the exit code of a program. Ends it if a signal has reached only its caller.
async fn wait(mut running: RunningCommand, caller: Pid) -> Result<u8, BuildError> {
    let mut witness = Witness::start();
    if while_alive(caller, running.ended()).await.is_none() && !witness.has_seen() {
        running.signal(Signal::TERM);
    }
    running.ended().await.map(code_of)
}
