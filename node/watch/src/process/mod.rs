//! Processes of watched commands: their ancestors, their ends, and signals.

pub mod ancestors;
pub mod exits;
pub mod interpreter;
pub mod processes;
pub mod programs;
pub mod remaining;
pub mod signal;
pub mod sockets;
pub mod state;
pub mod witness;

use rustix::process::{Pid as ProcessId, test_kill_process};

use crate::Pid;

/// Returns the id in the form that system calls take, unless no process can have it.
fn id_of(pid: Pid) -> Option<ProcessId> {
    i32::try_from(pid).ok().and_then(ProcessId::from_raw)
}

/// Returns true if the process runs, or if `make` has not noticed its end yet.
pub fn is_alive(pid: Pid) -> bool {
    id_of(pid).is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Makes this process the leader of a new session. Older releases of gVisor return 0 for its id, which rustix rejects.
pub fn create_session() -> std::io::Result<()> {
    Ok(nix::unistd::setsid().map(drop)?)
}
