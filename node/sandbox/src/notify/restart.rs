//! Keeps the end of a child process from interrupting the watched calls of a shell.
//!
//! Until the listener has received a call, a signal interrupts it, even if it could never wait otherwise
//! (seccomp_unotify(2), "Interaction with SA_RESTART signal handlers"). dash handles SIGCHLD without `SA_RESTART`, and
//! repeats neither `stat` nor `dup2`: when a background job ends, `test -e` would miss its file. The listener therefore
//! adds that flag to the handler.
//!
//! These shells wait for jobs with sigsuspend(2), which the flag does not affect. Other programs and other signals keep
//! their flags, because they may rely on the interruption of a `read`.

use super::{Call, JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, argument_at, jump, memory, statement};

/// Names of the programs that contain Almquist's shell. In a thunk, `/bin/sh` may be a file instead of a link.
const SHELLS: &[&str] = &["dash", "busybox", "sh"];

/// Position of the flags in the kernel's `struct sigaction`, which begins with the handler.
const FLAGS_AT: u64 = 8;

/// Returns instructions that report sigaction(2) for SIGCHLD. They expect the number of the call, and load it again.
pub fn filter() -> [libc::sock_filter; 5] {
    [
        jump(JUMP_EQUAL, libc::SYS_rt_sigaction as u32, 0, 4),
        statement(LOAD, argument_at(0)),
        jump(JUMP_EQUAL, libc::SIGCHLD as u32, 0, 1),
        statement(RETURN, libc::SECCOMP_RET_USER_NOTIF),
        statement(LOAD, NUMBER_AT),
    ]
}

/// Adds the flag if a shell sets its handler. `program` returns the file name of the caller's program. Returns true for
/// any call that [`filter`] reports, which should then proceed.
pub fn adjust(call: &Call, program: impl FnOnce() -> Option<String>) -> bool {
    let [signal, action, ..] = call.arguments;
    if call.number != libc::SYS_rt_sigaction || signal as i32 != libc::SIGCHLD {
        return false;
    }
    let (at, restart) = (action.wrapping_add(FLAGS_AT), libc::SA_RESTART as u64);
    if let Some(flags) = memory::read(call.pid, at).map(u64::from_ne_bytes)
        && flags & restart == 0
        && program().is_some_and(|name| SHELLS.contains(&name.as_str()))
    {
        // This changes a copy that libc has made on the stack.
        memory::write(call.pid, at, &(flags | restart).to_ne_bytes());
    }
    true
}
