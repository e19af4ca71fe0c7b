//! Finds out whether a signal went to this process alone, or to its whole process group.
//!
//! A command in the same group must receive the first kind from mesh, and must not receive the second kind twice. The
//! kernel does not report the difference. An idle process in the group shows it, because it dies. That process is
//! cat(1): another mesh would also receive the signals that a user sends by name.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

/// Time to wait between a signal and [`Witness::has_seen`]. timeout(1) and systemd signal their child first, and the
/// other processes afterwards.
pub const SPREADS_WITHIN: Duration = Duration::from_millis(20);

/// The idle process, if it could be started.
#[derive(Debug)]
pub struct Witness(Option<Child>);

impl Witness {
    /// Starts the process. Call it after the start of the command, which has missed all earlier signals too.
    pub fn start() -> Self {
        let mut command = Command::new("cat");
        command
            .env_remove("LD_PRELOAD")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self(command.spawn().ok().inspect(|child| {
            let no_core = Rlimit { current: Some(0), maximum: Some(0) };
            let _ = prlimit(Some(Pid::from_child(child)), Resource::Core, no_core);
        }))
    }

    /// Returns true if the process group has received a fatal signal since the last question.
    pub fn has_seen(&mut self) -> bool {
        let Some(mut child) = std::mem::replace(self, Self::start()).0.take() else { return false };
        let _ = kill_process(Pid::from_child(&child), Signal::CONT);
        // This closes its input. A pending signal takes effect before the process can notice that.
        child.wait().is_ok_and(|status| status.signal().is_some())
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
