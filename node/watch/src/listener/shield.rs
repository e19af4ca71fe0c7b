//! Keeps signals from making the watched calls of a thread fail.
//!
//! Until the listener has received a call, a signal interrupts it, even if it could never wait otherwise. After a handler
//! without `SA_RESTART`, it then fails with `EINTR` (seccomp_unotify(2)). Adding that flag would also restart a `read` that
//! the program wants to interrupt. Only a debugger can tell the two apart (ptrace(2)): it sees each signal before the
//! handler does, and can have the kernel restart this one call.
//!
//! A process has at most one debugger, and programs can notice it. A thread therefore gets a shield only when such a signal
//! is expected, and loses it when it executes another program, or when a real debugger asks for it.
#![allow(unsafe_code)] // ptrace(2), waitid(2) and tkill(2): the wrappers of our crates lack real-time signals.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::Pid;
use crate::process::ancestors::{ancestors, status_of};

/// Maximum time for which a debugger waits until a shield is gone.
const LOWERING_MAX: Duration = Duration::from_secs(1);

/// Threads with a shield. The flag is set once the thread was sent the SIGSTOP that ends its shield.
static SHIELDED: Mutex<BTreeMap<Pid, bool>> = Mutex::new(BTreeMap::new());

/// Notified when a shield is gone.
static LOWERED: Condvar = Condvar::new();

/// Shields a thread that is about to get a signal, if it has a handler for it.
pub fn raise_for(thread: Pid, signal: i32) {
    let caught = status_of(&thread.to_string(), "SigCgt");
    let caught = caught.and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0);
    if caught & bit_of(signal) != 0 {
        raise(thread);
    }
}

/// Shields a thread of a descendant. Returns true if it has a shield afterwards.
pub(super) fn raise(thread: Pid) -> bool {
    let mut shielded = SHIELDED.lock();
    if shielded.contains_key(&thread) {
        return true;
    }
    let is_descendant = || ancestors(thread).any(|pid| pid == std::process::id());
    if !cfg!(target_arch = "x86_64") || !is_descendant() {
        return false;
    }
    let (sender, attached) = mpsc::channel();
    // Only the thread that has attached may make requests. Its end releases the other one in any state.
    let debug = move || {
        let is_attached = request(libc::PTRACE_SEIZE as _, thread, libc::PTRACE_O_TRACEEXEC);
        let _ = sender.send(is_attached);
        if is_attached {
            follow(thread);
        }
    };
    let started = std::thread::Builder::new().name("mesh-shield".to_owned()).spawn(debug);
    let is_raised = started.is_ok() && attached.recv() == Ok(true);
    shielded.extend(is_raised.then_some((thread, false)));
    is_raised
}

/// Removes the shield of a thread, if it has one, so that another debugger can attach. LeakSanitizer is one.
pub(super) fn lower(thread: Pid) {
    let mut shielded = SHIELDED.lock();
    let Some(is_lowering) = shielded.get_mut(&thread) else { return };
    if !std::mem::replace(is_lowering, true) {
        // SAFETY: the call takes only numbers. The thread cannot block this signal, and its shield discards it.
        unsafe { libc::syscall(libc::SYS_tkill, thread, libc::SIGSTOP) };
    }
    LOWERED.wait_while_for(&mut shielded, |all| all.contains_key(&thread), LOWERING_MAX);
}

/// Returns the bit of a signal in the masks of proc_pid_status(5), or 0 for a number that is no signal.
pub(super) fn bit_of(signal: i32) -> u64 {
    if (1..=64).contains(&signal) { 1 << (signal - 1) } else { 0 }
}

/// Passes on the signals of a thread until its shield ends.
fn follow(thread: Pid) {
    loop {
        let stop = next_stop(thread);
        let mut shielded = SHIELDED.lock();
        let is_lowering = shielded.get(&thread) == Some(&true);
        let (signal, event) = stop.map_or((0, 0), |status| (status & 0xff, status >> 8));
        let is_over = match event {
            0 => stop.is_none() || is_lowering && signal == libc::SIGSTOP,
            event => event == libc::PTRACE_EVENT_EXEC && !is_lowering,
        };
        if is_over {
            request(libc::PTRACE_DETACH as _, thread, 0);
            shielded.remove(&thread);
            LOWERED.notify_all();
            return;
        }
        drop(shielded);
        // After a failure the thread has been killed, which the next wait shows.
        match event {
            0 => {
                restart(thread);
                request(libc::PTRACE_CONT as _, thread, signal)
            }
            // Job control has stopped it.
            _ if signal != libc::SIGTRAP => request(libc::PTRACE_LISTEN as _, thread, 0),
            _ => request(libc::PTRACE_CONT as _, thread, 0),
        };
    }
}

/// Waits until a thread stops, and returns the signal with the event above it. Returns `None` if it has ended, and leaves
/// its exit status to its parent.
fn next_stop(thread: Pid) -> Option<i32> {
    let options = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT | libc::__WALL;
    loop {
        // SAFETY: all-zero is a valid `siginfo_t`, and the call fills in the fields that are read.
        unsafe {
            let mut info: libc::siginfo_t = std::mem::zeroed();
            if libc::waitid(libc::P_PID, thread, &raw mut info, options) == 0 {
                return (info.si_code == libc::CLD_TRAPPED).then(|| info.si_status());
            }
        }
        if std::io::Error::last_os_error().kind() != std::io::ErrorKind::Interrupted {
            return None;
        }
    }
}

/// Makes a request whose only argument is a number. Returns true if it succeeds.
fn request(request: libc::c_long, thread: Pid, data: i32) -> bool {
    let (thread, data) = (libc::c_long::from(thread), libc::c_long::from(data));
    // SAFETY: none of the requests of this module reads or writes memory.
    unsafe { libc::syscall(libc::SYS_ptrace, request, thread, 0_usize, data) == 0 }
}

/// Has the kernel restart the call that a signal has interrupted, if it would not have been interrupted without mesh.
#[cfg(target_arch = "x86_64")]
fn restart(thread: Pid) {
    use nix::sys::ptrace;

    use crate::notify::Call;

    /// Errors with which the kernel restarts a call: `ERESTARTSYS` after a handler with `SA_RESTART`, `ERESTARTNOINTR`
    /// after any, and `ERESTARTNOHAND` if there is none.
    const WITH_FLAG: i64 = -512;
    const ALWAYS: i64 = -513;
    const WITHOUT_HANDLER: i64 = -514;
    /// Calls that even an ignored signal interrupts if the thread has a debugger (ptrace(2), BUGS).
    const SENSITIVE: &[i64] = &[
        libc::SYS_epoll_wait,
        libc::SYS_epoll_pwait,
        libc::SYS_epoll_pwait2,
        libc::SYS_rt_sigtimedwait,
        libc::SYS_semop,
        libc::SYS_semtimedop,
        libc::SYS_read,
        libc::SYS_recvfrom,
        libc::SYS_recvmsg,
        libc::SYS_accept,
        libc::SYS_accept4,
    ];
    /// Code segment of 64-bit programs. Others number their calls differently.
    const NATIVE: u64 = 0x33;

    let pid = nix::unistd::Pid::from_raw(thread.cast_signed());
    let Some(mut registers) = ptrace::getregs(pid).ok().filter(|it| it.cs == NATIVE) else {
        return;
    };
    let libc::user_regs_struct { rdi, rsi, rdx, r10, r8, r9, orig_rax, rax, .. } = registers;
    let call = Call {
        id: 0,
        pid: thread,
        architecture: crate::notify::AUDIT_ARCH,
        number: orig_rax.cast_signed(),
        arguments: [rdi, rsi, rdx, r10, r8, r9],
    };
    let error = match rax.cast_signed() {
        WITH_FLAG if !super::system_calls::may_wait(&call) => ALWAYS,
        error if error == -i64::from(libc::EINTR) && SENSITIVE.contains(&call.number) => {
            WITHOUT_HANDLER
        }
        _ => return,
    };
    registers.rax = error.cast_unsigned();
    // The thread may have been killed.
    let _ = ptrace::setregs(pid, registers);
}

/// Does nothing, because no thread of this architecture gets a shield.
#[cfg(not(target_arch = "x86_64"))]
fn restart(_: Pid) {}
