//! Keeps the end of a child process from interrupting the watched calls of a shell.
//!
//! Until the listener has received a call, a signal interrupts it, even if it could never wait otherwise
//! (seccomp_unotify(2), "Interaction with SA_RESTART signal handlers"). dash handles SIGCHLD without `SA_RESTART`, and
//! repeats neither `stat` nor `dup2`: when a background job ends, `test -e` would miss its file. The listener therefore
//! adds that flag to the handler.
//!
//! These shells wait for jobs with sigsuspend(2), which the flag does not affect. ps(1) gets it too. Other programs and other signals keep
//! their flags, because they may rely on the interruption of a `read`.

use super::{Call, JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, argument_at, jump, memory, statement};

/// Names of the programs that contain Almquist's shell. In a thunk, `/bin/sh` may be a file instead of a link.
const SHELLS: &[&str] = &["dash", "busybox", "ash", "sh"];

/// A program that has no children, but one handler for nearly all signals, which ends it. Bazel runs it beside each test.
const PS: &str = "ps";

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

/// Returns the same only for calls that do not ask for the old action, as those of these shells. bash always asks, and sets
/// its handler several times for each command.
pub(crate) fn filter_for_shells() -> impl Iterator<Item = libc::sock_filter> {
    let unless_asked = [
        jump(JUMP_EQUAL, libc::SYS_rt_sigaction as u32, 0, 6),
        statement(LOAD, argument_at(2)),
        jump(JUMP_EQUAL, 0, 0, 3),
    ];
    unless_asked.into_iter().chain(filter().into_iter().skip(1))
}

/// Adds the flag if a shell sets its handler. `program` returns the file name of the caller's program. Returns false unless
/// [`filter`] has reported the call, which should then proceed.
pub fn adjust(call: &Call, program: impl FnOnce() -> Option<String>) -> bool {
    let [signal, action, ..] = call.arguments;
    if call.number != libc::SYS_rt_sigaction || signal as i32 != libc::SIGCHLD {
        return false;
    }
    let word = |at| memory::read(call.pid, action.wrapping_add(at)).map(u64::from_ne_bytes);
    let is_function = word(0).is_some_and(|handler| handler > libc::SIG_IGN as u64);
    let restart = libc::SA_RESTART as u64;
    let flags = word(FLAGS_AT).filter(|flags| is_function && flags & restart == 0);
    // This changes a copy that libc has made on the stack.
    if let Some(flags) =
        flags.filter(|_| program().is_some_and(|name| is_shell(&name) || name == PS))
    {
        memory::write(call.pid, action.wrapping_add(FLAGS_AT), &(flags | restart).to_ne_bytes());
    }
    true
}

/// Also accepts names such as `dash-0.5.12` and `busybox.static`.
fn is_shell(name: &str) -> bool {
    name.split(['-', '.']).next().is_some_and(|name| SHELLS.contains(&name))
}
