//! System calls for processes and signals that no safe crate offers.
//!
//! `fork` and `clone` are unsafe because the child of a program with several threads may find locks held by
//! threads that it does not have. Every function here that creates a process therefore requires a
//! [`SingleThreaded`], which only a process with one thread can get. Child processes can then run ordinary
//! Rust.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::ptr;

use mesh_protocol::time::Span;
pub(super) use mesh_watch::errno::check;
use mesh_watch::errno::last_errno;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions};

use super::ipc::{self, Step, StepError};

/// Proof that this process has one thread, and can be cloned safely.
pub(super) struct SingleThreaded(());

impl SingleThreaded {
    /// Counts the threads of this process. Returns an error if there are several.
    pub(super) fn check() -> std::io::Result<Self> {
        match std::fs::read_dir("/proc/self/task")?.count() {
            1 => Ok(Self(())),
            count => Err(std::io::Error::other(format!(
                "the process has {count} threads instead of one"
            ))),
        }
    }
}

/// Both sides of a new process.
pub(super) enum Cloned {
    /// The old process, with the new one's id and descriptor.
    Parent { pid: i32, pidfd: OwnedFd },
    /// The new process.
    Child,
}

/// Creates a process, in the new namespaces that `flags` (`CLONE_NEW…`) select.
pub(super) fn clone(flags: libc::c_int, _: &SingleThreaded) -> Result<Cloned, Errno> {
    let mut pidfd: RawFd = -1;
    let flags = libc::c_long::from(flags | libc::CLONE_PIDFD | libc::SIGCHLD);
    let none = ptr::null_mut::<libc::c_void>();
    // SAFETY: without CLONE_VM and without a stack, this is fork: the child has a copy of all memory. There
    // is only one thread, so no lock is held by a thread that is missing in the child. `pidfd` outlives the
    // call, and the kernel writes one int to it in the parent.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, none, &raw mut pidfd, none, none) };
    match pid {
        0 => Ok(Cloned::Child),
        // Older releases of gVisor ignore the flag. The child would run as a second copy of this process.
        pid if pid > 0 && pidfd < 0 => {
            let pid = Pid::from_raw(pid as i32);
            pid.into_iter().try_for_each(|it| rustix::process::kill_process(it, Signal::KILL))?;
            rustix::process::waitpid(pid, WaitOptions::empty()).and(Err(Errno::NOSYS))
        }
        pid if pid > 0 => {
            // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
            let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
            Ok(Cloned::Parent { pid: pid as i32, pidfd })
        }
        _ => Err(last_errno()),
    }
}

/// Creates a process with no more than fork(2). Returns its id in the old one.
pub(super) fn fork(_: &SingleThreaded) -> Result<Option<Pid>, Errno> {
    // SAFETY: there is only one thread, so no lock is held by a thread that is missing in the child.
    check(unsafe { libc::fork() }).map(Pid::from_raw)
}

/// Returns the group of a process: 0 for a thread of the kernel, and -1 if it is gone.
pub(super) fn group_of(pid: Option<Pid>) -> i32 {
    // SAFETY: the call takes no pointers.
    unsafe { libc::getpgid(Pid::as_raw(pid)) }
}

/// Performs steps that cannot be undone in a child with these namespaces, and returns their result.
pub(super) fn try_in_child(
    flags: libc::c_int,
    single: &SingleThreaded,
    steps: impl FnOnce() -> Result<(), StepError>,
) -> Result<(), StepError> {
    let (near, far) = ipc::socket_pair().step("create a socket")?;
    let Cloned::Parent { pid, .. } = clone(flags, single).step("create a process")? else {
        exit(ipc::send(&far, &steps(), &[]).is_err().into());
    };
    // A child that a job has stopped has no result either.
    let ended = rustix::process::waitpid(Pid::from_raw(pid), WaitOptions::UNTRACED);
    let received =
        ended.and(rustix::io::ioctl_fionbio(&near, true)).and_then(|()| ipc::receive(&near));
    received.and_then(|it| it.ok_or(Errno::PIPE)).step("receive the result of a process")?.0
}

/// Creates a process that soon executes a program or exits, without copying this process. This process is
/// suspended until then. Returns the id of the new process.
pub(super) fn clone_to_exec<F: FnMut()>(mut child: F, _: &SingleThreaded) -> Result<i32, Errno> {
    /// Enough for the steps before `exec`. Untouched pages cost nothing.
    const STACK_BYTES: usize = 256 << 10;
    extern "C" fn call<F: FnMut()>(child: *mut libc::c_void) -> libc::c_int {
        // SAFETY: the pointer is the one passed to clone below. The closure outlives the child's use of it.
        unsafe { (*child.cast::<F>())() };
        1
    }
    // Elements of 16 bytes, the alignment that the calling convention requires.
    let mut stack = vec![0_u128; STACK_BYTES / size_of::<u128>()];
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: the child shares memory with this process, which has no other thread and is suspended until the
    // child executes a program or exits. So no two threads run at once. The child's stack grows down from the
    // end of `stack`, which lives until then. If `child` returns, the new process exits.
    check(unsafe {
        libc::clone(call::<F>, stack.as_mut_ptr_range().end.cast(), flags, (&raw mut child).cast())
    })
}

/// Moves this process into new namespaces.
pub(super) fn unshare(flags: libc::c_int, _: &SingleThreaded) -> Result<(), Errno> {
    // SAFETY: the call takes no pointers. Callers pass only flags of namespaces, none that would unshare
    // descriptors or memory on which other code relies.
    check(unsafe { libc::unshare(flags) }).map(drop)
}

/// Closes every descriptor above standard error.
pub(super) fn close_inherited(_: &SingleThreaded) -> Result<(), Errno> {
    // SAFETY: called before this process has opened any descriptor, so no value owns one of them. (The
    // program's parent may have left some open that are not marked close-on-exec.)
    if unsafe { libc::close_range(3, libc::c_uint::MAX, 0) } == 0 {
        return Ok(());
    }
    // gVisor and Linux before 5.9 lack that call.
    let entries = std::fs::read_dir("/proc/self/fd").map_err(|_| Errno::NOENT)?.flatten();
    let open = Vec::from_iter(entries.filter_map(|it| it.file_name().to_str()?.parse().ok()));
    for number in open.into_iter().filter(|it: &RawFd| *it > 2) {
        // SAFETY: as above. The descriptor of the listing is closed already, which is only an error.
        unsafe { libc::close(number) };
    }
    Ok(())
}

/// Exits without running exit handlers, which a child has inherited from its parent.
pub(super) fn exit(status: i32) -> ! {
    // SAFETY: the call does not return and touches no memory.
    unsafe { libc::_exit(status) }
}

/// Executes a program in this process. Returns only after a failure.
pub(super) fn exec(path: &CStr, arguments: &[CString], environment: &[CString]) -> Errno {
    let (arguments, environment) = (pointers(arguments), pointers(environment));
    // SAFETY: both arrays end with a null pointer. The arrays and their strings live until the call returns,
    // if it does.
    unsafe { libc::execve(path.as_ptr(), arguments.as_ptr(), environment.as_ptr()) };
    last_errno()
}

/// Returns a list of texts in the form that execve(2) takes.
pub(super) fn pointers(strings: &[CString]) -> Vec<*const libc::c_char> {
    strings.iter().map(|s| s.as_ptr()).chain([ptr::null()]).collect()
}

/// A child that has ended.
pub(super) struct Reaped {
    pub(super) pid: i32,
    pub(super) status: i32,
    /// User and system time of the child and of the processes that it reaped.
    pub(super) cpu_time: Span,
    /// Largest peak memory of any of them.
    pub(super) memory_peak_bytes: u64,
}

/// Reaps one ended child, if there is one; with `block`, waits for one. Returns `Errno::CHILD` if there are
/// no children.
pub(super) fn reap(block: bool) -> Result<Option<Reaped>, Errno> {
    let mut status = 0;
    // SAFETY: a rusage of all zeros is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    let flags = if block { 0 } else { libc::WNOHANG };
    let pid = loop {
        // SAFETY: both pointers are to local variables of the right type.
        match check(unsafe { libc::wait4(-1, &raw mut status, flags, &raw mut usage) }) {
            Err(Errno::INTR) => {}
            other => break other?,
        }
    };
    let span =
        |time: libc::timeval| Span::from_s(time.tv_sec as u64) + Span::from_us(time.tv_usec as u64);
    Ok((pid > 0).then(|| Reaped {
        pid,
        status,
        cpu_time: span(usage.ru_utime) + span(usage.ru_stime),
        memory_peak_bytes: usage.ru_maxrss as u64 * 1024,
    }))
}

/// Kills every process that this one may signal. Meant for the init process of a pid namespace, where these
/// are all other processes of the namespace, and for a process with the user of one job.
pub(super) fn kill_all_others() {
    signal_all_others(Signal::KILL);
}

/// Sends a signal to the processes that [`kill_all_others`] kills.
pub(super) fn signal_all_others(signal: Signal) {
    // SAFETY: the call takes no pointers. It fails if there are no other processes, which is fine.
    unsafe { libc::kill(-1, signal.as_raw()) };
}

/// Niceness of guests: the highest. `/proc/stat` counts their time apart from that of normal processes.
pub(super) const IDLE_NICENESS: i32 = 19;

/// Gives this process and its children the highest niceness, and the idle class of ioprio_set(2). Jobs also run
/// where a container refuses that.
pub(super) fn lower_priority() {
    // linux/ioprio.h
    const WHO_PROCESS: libc::c_long = 1;
    const CLASS_IDLE: libc::c_long = 3 << 13;
    let _ = rustix::process::setpriority_process(None, IDLE_NICENESS);
    // SAFETY: the call takes no pointers.
    unsafe { libc::syscall(libc::SYS_ioprio_set, WHO_PROCESS, 0, CLASS_IDLE) };
}

/// Gives this process and its children the policy `SCHED_IDLE`, where that is allowed. They cannot leave it, because
/// their limit on priority is 0 (sched(7)).
pub(super) fn schedule_when_idle() {
    let priority: libc::c_int = 0;
    // SAFETY: the kernel reads one int through the pointer. The function of musl always fails.
    unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_IDLE, &raw const priority)
    };
}

/// Returns a descriptor that is readable when a child has ended, or after SIGTERM: signalfd(2).
pub(super) fn child_events() -> Result<OwnedFd, Errno> {
    // SAFETY: a sigset_t of all zeros is valid, and the pointers are to this local one.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        check(libc::sigprocmask(libc::SIG_BLOCK, &raw const set, ptr::null_mut()))?;
        let flags = libc::SFD_CLOEXEC | libc::SFD_NONBLOCK;
        let fd = check(libc::signalfd(-1, &raw const set, flags))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// Restores the state of signals that a new program expects: none blocked, none ignored.
pub(super) fn reset_signals() {
    // SAFETY: SIG_DFL installs no handler, and the pointer is to a valid local set.
    unsafe {
        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
        }
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, ptr::null_mut());
    }
}

/// Ignores SIGTERM, which batch systems send to all processes of a node. The engine decides when its launcher ends.
pub(super) fn ignore_termination() {
    // SAFETY: SIG_IGN installs no handler.
    unsafe { libc::signal(libc::SIGTERM, libc::SIG_IGN) };
}

/// Checks whether a filter can pass system calls to another process, which answers them.
pub(super) fn has_user_notification() -> Result<(), Errno> {
    let mut sizes = [0_u16; 3];
    // SAFETY: this operation writes three 16-bit sizes, for which `sizes` has room.
    let result = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_GET_NOTIF_SIZES, 0, sizes.as_mut_ptr())
    };
    if result < 0 { Err(last_errno()) } else { Ok(()) }
}

/// Brings the loopback device of this network namespace up.
pub(super) fn loopback_up() -> Result<(), Errno> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType};
    let flags = SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::DGRAM, flags, None)?;
    // SAFETY: an ifreq of all zeros is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[0] = b'l' as libc::c_char;
    request.ifr_name[1] = b'o' as libc::c_char;
    request.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as libc::c_short;
    // SAFETY: SIOCSIFFLAGS reads one ifreq, and the pointer is to a valid one.
    let result =
        unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) };
    check(result).map(drop)
}
