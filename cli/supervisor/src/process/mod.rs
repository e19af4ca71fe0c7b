//! The build's processes: their ancestors, their ends, and signals.

pub(crate) mod ancestors;
pub(crate) mod child;
pub(crate) mod exits;
pub(crate) mod interpreter;
pub mod own_program;
pub(crate) mod processes;
pub(crate) mod programs;
pub(crate) mod remaining;
pub(crate) mod signal;
pub(crate) mod sockets;
pub(crate) mod state;

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;

/// Returns the text of `/proc/PROCESS/FILE`; `None` if the process has ended.
fn read_proc(process: impl Display, file: &str) -> Option<String> {
    // These files report no size, so that an empty buffer would take eight reads to grow.
    let mut bytes = Vec::with_capacity(4096);
    File::open(format!("/proc/{process}/{file}")).ok()?.read_to_end(&mut bytes).ok()?;
    // The kernel cuts the name of a program after 15 bytes, also within a character.
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
