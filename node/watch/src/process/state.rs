//! The state and the resource limits of a process.

use std::time::Duration;

use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use super::ancestors::status_of;
use crate::Pid;
use crate::proc::{self, MemoryInfo, SignalSet, Stat, Status, Ticks};

/// Returns the largest resident memory that this process has had (proc_pid_status(5)).
pub fn memory_peak_bytes() -> u64 {
    Status::of("self").and_then(|status| status.bytes("VmHWM")).unwrap_or(0)
}

/// Returns the CPU time of this process, without that of its children.
pub fn own_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the CPU time of a process and of its finished children (proc_pid_stat(5)); zero if it has ended.
pub fn cpu_time_of(pid: Pid) -> Duration {
    proc::duration_of(Stat::of(pid).map_or(0, |stat| stat.cpu_ticks))
}

/// Returns the time at which a process was created.
pub fn start_of(pid: Pid) -> Option<Ticks> {
    Some(Stat::of(pid)?.start_ticks)
}

/// Returns the number of the system call in which a process sleeps (proc_pid_syscall(5)): `None` if it runs, and -1 if
/// that is unknown.
pub fn system_call_of(pid: Pid) -> Option<i64> {
    proc::read(pid, "syscall").map_or(Some(-1), |text| text.split(' ').next()?.parse().ok())
}

/// Returns true if a process ignores a signal.
pub fn ignores(pid: Pid, signal: Signal) -> bool {
    Status::of(pid).is_some_and(|status| status.has_signal(SignalSet::Ignored, signal))
}

/// Returns true if a process has a handler for a signal that it has received, and will enter it as soon as it runs.
pub(super) fn is_about_to_handle(pid: Pid, signal: Signal) -> bool {
    Status::of(pid).is_some_and(|status| {
        let is = |set| status.has_signal(set, signal);
        is(SignalSet::Caught) && is(SignalSet::Pending) && !is(SignalSet::Blocked)
    })
}

/// Returns true if a process that has received `SIGTSTP` may still run a handler before it stops.
pub fn is_about_to_stop(pid: Pid) -> bool {
    Status::of(pid).is_some_and(|status| status.is_about_to_stop())
}

/// Returns true if a process was started with this variable, or if that is unknown.
pub fn has_variable(pid: Pid, name: &str) -> bool {
    let is_named = |entry: &str| entry.split('=').next() == Some(name);
    proc::read(pid, "environ").is_none_or(|all| all.split('\0').any(is_named))
}

/// Returns true if less than a tenth of this machine's memory is available (proc_meminfo(5)).
pub fn is_memory_scarce() -> bool {
    MemoryInfo::read().is_some_and(|memory| memory.available_permille() < 100)
}

/// Limits that stop a compiler: those of `ulimit -t`, `-f`, `-d` and `-v`.
const LIMITS: &[&str] = &["Max cpu time", "Max file size", "Max data size", "Max address space"];

/// Resource limits of a process (proc_pid_limits(5)).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResourceLimits(String);

impl ResourceLimits {
    /// Returns the limits of this process.
    pub fn own() -> Option<Self> {
        Self::read("self")
    }

    /// Returns the limits of another process; `None` if it has ended.
    pub fn of(pid: Pid) -> Option<Self> {
        Self::read(&pid.to_string())
    }

    fn read(pid: &str) -> Option<Self> {
        let text = proc::read(pid, "limits")?;
        let lines = text.lines().filter(|line| LIMITS.iter().any(|limit| line.starts_with(limit)));
        Some(Self(lines.collect()))
    }
}

/// Returns true if the process has ended, even if nobody has waited for it.
pub fn has_ended(pid: Pid) -> bool {
    status_of(&pid.to_string(), "State").is_none_or(|state| state.contains('Z'))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_process_that_was_not_waited_for_has_ended() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        assert!(!has_ended(child.id()));
        child.kill().unwrap();
        while !has_ended(child.id()) {
            std::thread::yield_now();
        }
        child.wait().unwrap();
        assert!(has_ended(child.id()));
    }

    #[test]
    fn limits_are_compared() {
        let mut child =
            Command::new("sh").args(["-c", "ulimit -f 1; exec sleep 60"]).spawn().unwrap();
        while ResourceLimits::of(child.id()) == ResourceLimits::own() {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
