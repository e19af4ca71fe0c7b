//! Answers the system calls of other processes: seccomp_unotify(2).
//!
//! The container engine and the supervisor of builds both do so. The kernel allows one listener for each process, so
//! that a job that watches its own children gets their calls through a [`proxy`].
#![allow(unsafe_code)] // seccomp(2) with a listener and its ioctls: no maintained pure-Rust crate has them.

pub mod lookups;
pub mod memory;
pub mod metadata;
pub mod naming;
pub mod proxy;
pub mod restart;

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::LazyLock;

use rustix::event::{PollFd, PollFlags, Timespec};
use serde::{Deserialize, Serialize};

/// Instruction that loads a word of the `seccomp_data`.
pub const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
/// Instruction that ends a filter with an action.
pub const RETURN: u32 = libc::BPF_RET | libc::BPF_K;
/// Instruction that compares the loaded word.
pub const JUMP_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
/// Instruction that tests whether it has any of some bits.
pub(crate) const JUMP_BITS: u32 = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
/// Offset of a call's number in a `seccomp_data`.
pub const NUMBER_AT: u32 = 0;

/// [`Call::architecture`] of this program.
#[cfg(target_arch = "x86_64")]
pub(crate) const AUDIT_ARCH: u32 = 0xC000_003E;
#[cfg(target_arch = "aarch64")]
pub(crate) const AUDIT_ARCH: u32 = 0xC000_00B7;

/// First call number of the x32 ABI, which has the same architecture number as x86-64.
pub(crate) const X32: i64 = 0x4000_0000;

/// `SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP` (Linux 6.6).
const SYNC_WAKE_UP: usize = 1;

/// Keeps a call waiting for its answer when a signal arrives (Linux 5.19). Otherwise, each SIGCHLD restarts the opens
/// of `make`.
const WAIT_KILLABLE_RECV: libc::c_ulong = 1 << 5;

/// A system call that waits for an answer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Call {
    /// Identifies the call in its answer.
    pub id: u64,
    /// Id of the calling thread, which is also that of the process if it has only one.
    pub pid: u32,
    /// `AUDIT_ARCH_*` of the caller.
    pub architecture: u32,
    /// Number of the call.
    pub number: i64,
    /// Its arguments.
    pub arguments: [u64; 6],
}

/// Answer to a call.
#[derive(Debug)]
pub enum Answer {
    /// The kernel performs the call.
    Proceed,
    /// The call returns this value, or this negative error number.
    Value(i64),
    /// The call returns a new descriptor of this file; close-on-exec if the flag is set.
    File(OwnedFd, bool),
}

impl Call {
    /// Returns the answer to a question for the caller's user or group, or to an attempt to set it: nothing changes if
    /// it stays the same. Returns nothing if the kernel should answer.
    pub fn identity(&self, (user, group): (u32, u32)) -> Option<i64> {
        let stays = |own: u32, count: usize| {
            let mut all = self.arguments[..count].iter().map(|id| *id as u32);
            all.all(|id| id == own || id == u32::MAX).then_some(0)
        };
        let write = |own: u32| {
            let mut all = self.arguments[..3].iter();
            all.all(|at| memory::write(self.pid, *at, &own.to_ne_bytes())).then_some(0)
        };
        match self.number {
            libc::SYS_getuid | libc::SYS_geteuid => Some(user.into()),
            libc::SYS_getgid | libc::SYS_getegid => Some(group.into()),
            libc::SYS_getresuid => write(user),
            libc::SYS_getresgid => write(group),
            libc::SYS_setuid => stays(user, 1),
            libc::SYS_setgid => stays(group, 1),
            libc::SYS_setreuid => stays(user, 2),
            libc::SYS_setregid => stays(group, 2),
            libc::SYS_setresuid => stays(user, 3),
            libc::SYS_setresgid => stays(group, 3),
            _ => None,
        }
    }
}

/// Returns the offset of an argument's lower half in a `seccomp_data`. Both architectures are little-endian.
pub(crate) fn argument_at(number: usize) -> u32 {
    16 + 8 * u32::try_from(number).unwrap_or(0)
}

/// Returns an instruction without a jump.
pub fn statement(code: u32, k: u32) -> libc::sock_filter {
    jump(code, k, 0, 0)
}

/// Returns an instruction that skips `yes` instructions if its condition holds, and `no` otherwise.
pub fn jump(code: u32, k: u32, yes: u8, no: u8) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt: yes, jf: no, k }
}

/// Installs a filter on the calling thread, and returns its listener. Does not allocate or lock, so that it can run
/// between fork and exec.
pub fn install(filter: &[libc::sock_filter]) -> io::Result<OwnedFd> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let install = |flags: libc::c_ulong| {
        // SAFETY: `program` and the filter behind it outlive the call, which only reads them.
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) }
    };
    // Without this only root may install a filter, and root loses little by it.
    rustix::thread::set_no_new_privs(true)?;
    // Before Linux 5.16, a filter also turns on mitigations against Spectre, which slow builds down. Jobs get them
    // from their other filters.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let mut listener = install(flags | WAIT_KILLABLE_RECV);
    if listener < 0 {
        listener = install(flags);
    }
    if listener < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
}

/// Makes the kernel switch directly to the thread that answers, and back, instead of waking another processor (Linux
/// 6.6). Without this, each call takes some microseconds longer.
pub fn hand_over_processor(listener: &OwnedFd) {
    set_flags(listener, SYNC_WAKE_UP);
}

/// Answers a call although [`hand_over_processor`] is in effect, and lets the kernel choose a processor for the caller.
pub(crate) fn answer_on_any_processor(
    listener: &OwnedFd,
    id: u64,
    reply: Answer,
) -> io::Result<()> {
    set_flags(listener, 0);
    let answered = answer(listener, id, reply);
    hand_over_processor(listener);
    answered
}

fn set_flags(listener: &OwnedFd, flags: usize) {
    let _ = ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SET_FLAGS as _, flags as *mut libc::c_void);
}

/// Returns true if the kernel ends [`receive`] when the last process with the filter exits (Linux 6.11). No harmless
/// test shows that, so the version decides. What older kernels need works on all.
pub(crate) fn reports_exits() -> bool {
    is_at_least(6, 11)
}

/// Returns true if a signal can interrupt a call even after the listener has received it (before Linux 5.19).
pub(crate) fn interrupts_received_calls() -> bool {
    !is_at_least(5, 19)
}

fn is_at_least(major: u32, minor: u32) -> bool {
    static VERSION: LazyLock<Option<(u32, u32)>> =
        LazyLock::new(|| version_in(rustix::system::uname().release().to_str().ok()?));
    *VERSION >= Some((major, minor))
}

fn version_in(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Waits for a call. Returns `None` if its caller has died, or if a signal arrived. Unless the kernel
/// [`reports_exits`], this may block forever if poll(2) has not announced a call.
pub fn receive(listener: &OwnedFd) -> io::Result<Option<Call>> {
    // SAFETY: the kernel requires this structure to be all-zero.
    let mut raw: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    match ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV as _, (&raw mut raw).cast()) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOENT)) => Ok(None),
        Err(error) => Err(error),
        Ok(_) => {
            let libc::seccomp_notif { id, pid, data, .. } = raw;
            let (architecture, number, arguments) = (data.arch, data.nr.into(), data.args);
            Ok(Some(Call { id, pid, architecture, number, arguments }))
        }
    }
}

/// Answers a call. It is no error if the caller has died.
pub fn answer(listener: &OwnedFd, id: u64, answer: Answer) -> io::Result<()> {
    deliver(listener, id, answer).map(drop)
}

/// Answers a call. Returns false if the caller no longer waits, because it has died or has received a signal.
pub(crate) fn deliver(listener: &OwnedFd, id: u64, answer: Answer) -> io::Result<bool> {
    let send = |value: i64, flags| {
        let error = i32::try_from(value.min(0)).unwrap_or(0);
        let mut response = libc::seccomp_notif_resp { id, val: value.max(0), error, flags };
        ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND as _, (&raw mut response).cast())
    };
    let sent = match answer {
        Answer::Proceed => send(0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
        Answer::Value(value) => send(value, 0),
        Answer::File(file, close_on_exec) => {
            let flags = libc::SECCOMP_ADDFD_FLAG_SEND as u32;
            let give = |flags| give(listener, id, file.as_raw_fd(), (flags, 0), close_on_exec);
            match give(flags) {
                // Before Linux 5.14, the descriptor and the answer are two steps.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                    give(0).and_then(|number| send(number.into(), 0))
                }
                given => given,
            }
        }
    };
    match sent {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => Ok(false),
        sent => sent.map(|_| true),
    }
}

/// Gives the caller a descriptor of this file until its next execve(2), and returns the number (Linux 5.9). The call still
/// waits for its answer.
pub(crate) fn add_file(listener: &OwnedFd, id: u64, file: &impl AsRawFd) -> io::Result<u32> {
    give(listener, id, file.as_raw_fd(), (0, 0), true)
}

/// Makes a descriptor of the caller lead to this file, as dup3(2) does. The call still waits for its answer.
pub(crate) fn replace_file(
    listener: &OwnedFd,
    id: u64,
    file: &impl AsRawFd,
    number: u32,
    close_on_exec: bool,
) -> io::Result<()> {
    let flags = libc::SECCOMP_ADDFD_FLAG_SETFD as u32;
    give(listener, id, file.as_raw_fd(), (flags, number), close_on_exec).map(drop)
}

fn give(
    listener: &OwnedFd,
    id: u64,
    file: RawFd,
    (flags, newfd): (u32, u32),
    close_on_exec: bool,
) -> io::Result<u32> {
    let newfd_flags = if close_on_exec { libc::O_CLOEXEC as u32 } else { 0 };
    let mut given = libc::seccomp_notif_addfd { id, flags, srcfd: file as u32, newfd, newfd_flags };
    ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_ADDFD as _, (&raw mut given).cast())
}

/// Waits for a call without receiving it. Returns true if no process is left that could make one.
pub(crate) fn is_abandoned(listener: &OwnedFd) -> io::Result<bool> {
    has_hung_up(listener, None)
}

/// Returns true if no process is left that could make a call. Does not wait.
pub(crate) fn is_unused(listener: &OwnedFd) -> bool {
    has_hung_up(listener, Some(&Timespec::default())).unwrap_or(false)
}

fn has_hung_up(listener: &OwnedFd, timeout: Option<&Timespec>) -> io::Result<bool> {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, timeout))?;
    Ok(polled[0].revents().contains(PollFlags::HUP))
}

fn ioctl(
    listener: &OwnedFd,
    request: libc::c_ulong,
    argument: *mut libc::c_void,
) -> io::Result<u32> {
    // SAFETY: each caller passes the structure that its request requires.
    match unsafe { libc::ioctl(listener.as_raw_fd(), request as _, argument) } {
        -1 => Err(io::Error::last_os_error()),
        value => Ok(value.cast_unsigned()),
    }
}

/// Takes the descriptor with this number, if this process has inherited it and nobody has taken it yet.
pub fn inherited(number: &str) -> Option<OwnedFd> {
    static TAKING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let number: RawFd = number.parse().ok().filter(|number| *number > 2)?;
    let _alone = TAKING.lock();
    // SAFETY: fcntl(2) accepts any number. All descriptors that a value owns are closed on exec.
    unsafe {
        let is_free = libc::fcntl(number, libc::F_GETFD) == 0
            && libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) == 0;
        is_free.then(|| OwnedFd::from_raw_fd(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_the_kernel_compare_as_numbers() {
        assert_eq!(version_in("6.1.0-37-cloud-amd64"), Some((6, 1)));
        assert_eq!(version_in("6.11-rc1"), Some((6, 11)));
        assert!(version_in("6.8.0-45-generic") < version_in("6.11.0"));
        assert!(version_in("unknown") < Some((5, 11)));
    }
}
