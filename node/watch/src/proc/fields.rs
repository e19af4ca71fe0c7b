//! Files whose lines are `Name: value`: proc_pid_status(5) and proc_meminfo(5).

use std::fmt::Display;
use std::os::fd::AsFd;

use rustix::process::Signal;

use crate::Pid;

/// Snapshot of `/proc/PID/status`.
#[derive(Clone, Debug)]
pub struct Status(String);

/// One of the sets of signals in a [`Status`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignalSet {
    /// Signals that the first thread blocks.
    Blocked,
    /// Signals with a handler.
    Caught,
    /// Signals that the process ignores.
    Ignored,
    /// Signals that were sent to the whole process, and are not delivered yet.
    Pending,
}

impl Status {
    /// Reads the file of a process or thread, which is an id or `self`. Returns `None` if it is gone.
    pub fn of(process: impl Display) -> Option<Self> {
        super::read(process, "status").map(Self)
    }

    /// Reads it through an open `/proc`, for a caller whose root has changed.
    pub fn below(proc: impl AsFd, pid: Pid) -> Option<Self> {
        super::read_below(proc, pid, "status").map(Self)
    }

    /// Returns the text of a field.
    pub fn field(&self, name: &str) -> Option<&str> {
        field(&self.0, name)
    }

    /// Returns a field that is a size, in bytes.
    pub fn bytes(&self, name: &str) -> Option<u64> {
        bytes(&self.0, name)
    }

    /// Returns the process to which the thread belongs.
    pub fn process(&self) -> Option<Pid> {
        self.field("Tgid")?.parse().ok()
    }

    /// Returns true if a set contains a signal.
    pub fn has_signal(&self, set: SignalSet, signal: Signal) -> bool {
        let name = match set {
            SignalSet::Blocked => "SigBlk",
            SignalSet::Caught => "SigCgt",
            SignalSet::Ignored => "SigIgn",
            SignalSet::Pending => "ShdPnd",
        };
        let mask = self.field(name).and_then(|it| u64::from_str_radix(it, 16).ok());
        mask.is_some_and(|mask| mask >> (signal.as_raw() - 1) & 1 == 1)
    }

    /// Returns true if a process that has received `SIGTSTP` may still run a handler before it stops.
    pub(crate) fn is_about_to_stop(&self) -> bool {
        let runs = self.field("State").is_some_and(|it| it.starts_with(['R', 'S', 'D']));
        // A handler removes itself before it sends the signal again.
        let is = |set| self.has_signal(set, Signal::TSTP);
        runs && (is(SignalSet::Caught) || !is(SignalSet::Pending) && !is(SignalSet::Ignored))
    }
}

/// The memory of this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryInfo {
    total_bytes: u64,
    available_bytes: u64,
    free_swap_bytes: u64,
}

impl MemoryInfo {
    /// Reads `/proc/meminfo`.
    pub fn read() -> Option<Self> {
        Self::parse(&super::read_path("/proc/meminfo")?)
    }

    fn parse(text: &str) -> Option<Self> {
        Some(Self {
            total_bytes: bytes(text, "MemTotal").filter(|total| *total > 0)?,
            available_bytes: bytes(text, "MemAvailable")?,
            free_swap_bytes: bytes(text, "SwapFree").unwrap_or(0),
        })
    }

    /// Returns the share that is available without swapping, in thousandths.
    pub fn available_permille(&self) -> u64 {
        self.available_bytes.saturating_mul(1000) / self.total_bytes
    }

    /// Returns the bytes that processes can still allocate, swap included.
    pub fn allocatable_bytes(&self) -> u64 {
        self.available_bytes.saturating_add(self.free_swap_bytes)
    }
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

fn bytes(text: &str, name: &str) -> Option<u64> {
    let kib: u64 = field(text, name)?.strip_suffix(" kB")?.parse().ok()?;
    Some(kib.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let status = Status("Name:\tTgid: 1\nTgids:\t2\nTgid:\t3\nVmHWM:\t   4 kB\n".to_owned());
        assert_eq!((status.process(), status.bytes("VmHWM")), (Some(3), Some(4096)));
        assert_eq!(status.field("Vm"), None);
    }

    #[test]
    fn only_a_process_that_may_run_its_handler_is_about_to_stop() {
        for (state, set, expected) in [
            ("S", "SigCgt", true),
            ("R", "SigBlk", true),
            ("T", "SigCgt", false),
            ("S", "ShdPnd", false),
            ("S", "SigIgn", false),
        ] {
            let status = Status(format!("State:\t{state}\n{set}:\t0000000000080000\n"));
            assert_eq!(status.is_about_to_stop(), expected, "{status:?}");
        }
    }

    #[test]
    fn swap_can_be_allocated_but_is_not_available() {
        let text = "MemTotal: 8000 kB\nMemFree: 1 kB\nMemAvailable:  400 kB\nSwapFree: 624 kB\n";
        let memory = MemoryInfo::parse(text).unwrap();
        assert_eq!((memory.available_permille(), memory.allocatable_bytes()), (50, 1 << 20));
        assert_eq!(MemoryInfo::parse("MemTotal: 0 kB\nMemAvailable: 0 kB\n"), None);
        assert_eq!(MemoryInfo::parse(""), None);
    }
}
