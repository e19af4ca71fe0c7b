//! The CPU time of a child process.
#![allow(unsafe_code)] // Only the raw waitid(2) reports the usage of a child without reaping it.

use std::io;
use std::process::{Child, ExitStatus};

use mesh_protocol::time::Span;

/// Waits for a child. Returns its status, and its CPU time with that of the children for which it has waited. The
/// time is zero if the kernel does not report it.
pub(crate) fn wait_with_cpu_time(mut child: Child) -> io::Result<(ExitStatus, Span)> {
    // As in `Child::wait`: the child may wait for the end of its input.
    drop(child.stdin.take());
    // SAFETY: both are plain data, for which zeros are valid.
    let (mut info, mut usage): (libc::siginfo_t, libc::rusage) = unsafe { std::mem::zeroed() };
    let options = libc::WEXITED | libc::WNOWAIT;
    loop {
        // SAFETY: the kernel writes only to the two structures, which outlive the call.
        let result = unsafe {
            libc::syscall(
                libc::SYS_waitid,
                libc::P_PID,
                child.id(),
                &raw mut info,
                options,
                &raw mut usage,
            )
        };
        if result == 0 || io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            break;
        }
    }
    let span = |time: libc::timeval| {
        Span::from_s(time.tv_sec.unsigned_abs()) + Span::from_us(time.tv_usec.unsigned_abs())
    };
    Ok((child.wait()?, span(usage.ru_utime) + span(usage.ru_stime)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_includes_that_of_grandchildren() {
        // The subshell runs until the kernel has charged it two ticks of 10 ms (proc_pid_stat(5)).
        let script = "(while read -r line < /proc/self/stat; set -- $line; [ $((${14} + ${15})) -lt 2 ]; do :; done); exit 3";
        let child = std::process::Command::new("sh").args(["-c", script]).spawn().unwrap();
        let (status, time) = wait_with_cpu_time(child).unwrap();
        assert_eq!(status.code(), Some(3));
        assert!(time >= Span::from_ms(19), "{time}");
    }
}
