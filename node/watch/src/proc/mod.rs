//! The kernel's figures about processes, cores and memory (proc(5)). Each value is the result of one read.
//!
//! The crate `procfs` parses every field of a file, and fails if one is unusual. Most callers here need one field
//! while a watched process waits, and a guest may have any bytes in its name.

mod cores;
mod fields;
mod stat;
mod supplied;

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsFd;
use std::time::Duration;

pub use cores::{CoreTicks, idle_time};
pub use fields::{MemoryInfo, SignalSet, Status};
use rustix::fs::{Mode, OFlags};
pub use stat::Stat;
pub use supplied::supplied_load;

/// Id of a process or thread.
pub type Pid = u32;

/// Time in the unit of proc_pid_stat(5), which is 10 ms on both architectures.
pub type Ticks = u64;

/// Returns the text of `/proc/PROCESS/FILE`; `None` if the process has ended.
pub(crate) fn read(process: impl Display, file: &str) -> Option<String> {
    read_path(&format!("/proc/{process}/{file}"))
}

fn read_below(proc: impl AsFd, pid: Pid, file: &str) -> Option<String> {
    let file = rustix::fs::openat(proc, format!("{pid}/{file}"), OFlags::CLOEXEC, Mode::empty());
    text_of(file.ok()?.into())
}

fn read_path(path: &str) -> Option<String> {
    text_of(File::open(path).ok()?)
}

fn text_of(mut file: File) -> Option<String> {
    // These files report no size, so that an empty buffer would take eight reads to grow.
    let mut bytes = Vec::with_capacity(4096);
    file.read_to_end(&mut bytes).ok()?;
    // The kernel cuts the name of a program after 15 bytes, also within a character.
    Some(String::from_utf8_lossy_owned(bytes))
}

/// Converts clock ticks, the unit of all times in `/proc`.
pub fn duration_of(ticks: u64) -> Duration {
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Duration::from_millis(ticks.saturating_mul(1000) / per_second)
}
