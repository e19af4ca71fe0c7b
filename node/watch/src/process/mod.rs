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

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;

use rustix::process::{Pid as ProcessId, test_kill_process};

/// Id of a process or thread.
pub type Pid = u32;

/// Returns true if the process runs, or if `make` has not noticed its end yet.
pub fn is_alive(pid: Pid) -> bool {
    let pid = i32::try_from(pid).ok().and_then(ProcessId::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Returns the text of `/proc/PROCESS/FILE`; `None` if the process has ended.
fn read_proc(process: impl Display, file: &str) -> Option<String> {
    // These files report no size, so that an empty buffer would take eight reads to grow.
    let mut bytes = Vec::with_capacity(4096);
    File::open(format!("/proc/{process}/{file}")).ok()?.read_to_end(&mut bytes).ok()?;
    // The kernel cuts the name of a program after 15 bytes, also within a character.
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
