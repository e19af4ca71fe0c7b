//! The system call filter of a build's processes, and the kernel's interface to its listener.
#![allow(unsafe_code)] // seccomp(2) with a listener and its ioctls: no maintained pure-Rust crate has them.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::Arc;

use mesh_interposer::mark;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Resource, Rlimit, setrlimit};

use super::system_calls::{Unless, Watched, uses_of_descriptors, watched_by};
use super::{Listener, WatchedCalls};
use crate::interpose::mounts::Mounts;
use crate::process::ancestors::status_of;

#[cfg(target_arch = "x86_64")]
pub(super) const AUDIT_ARCH: u32 = 0xC000_003E;
#[cfg(target_arch = "aarch64")]
pub(super) const AUDIT_ARCH: u32 = 0xC000_00B7;

/// First call number of the x32 ABI, which has the same architecture number as x86-64.
pub(super) const X32: i64 = 0x4000_0000;

/// `SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP` (Linux 6.6).
const SYNC_WAKE_UP: usize = 1;

/// Keeps a call waiting for its answer when a signal arrives (Linux 5.19). Otherwise, each SIGCHLD
/// restarts the opens of `make`.
const WAIT_KILLABLE_RECV: libc::c_ulong = 1 << 5;

/// Returns true if a listener can watch the build. No other one may watch this process already.
pub(crate) fn is_available() -> bool {
    // The kernel refuses a second listener only when its filter is installed. A process without a
    // filter needs no test, on a kernel that counts them.
    status_of("self", "Seccomp_filters").is_some_and(|count| count == "0") || can_listen()
}

/// Returns true if the kernel allows a listener. Tries it in a child process that does nothing
/// else.
pub fn can_listen() -> bool {
    let Ok((ours, theirs)) = UnixStream::pair() else { return false };
    let filter = filter(WatchedCalls::Executions, &[]);
    let number = theirs.as_raw_fd();
    let mut command = Command::new("/proc/self/exe");
    // SAFETY: only system calls between fork and exec, which is never reached.
    unsafe {
        command.pre_exec(move || {
            install_and_send(&filter, number)?;
            libc::_exit(0)
        });
    }
    // The child exits before it executes a program. Only the listener that it sends matters.
    if let Ok(mut child) = command.spawn() {
        let _ = child.wait();
    }
    drop(theirs);
    matches!(receive_descriptor(&ours), Ok(Some(_)))
}

/// Starts a command. Its system calls are reported, and those of all its descendants.
///
/// `serve` receives the listener on its own thread, because the command's own execution is the
/// first call that waits for an answer.
pub(crate) fn spawn(
    command: &mut Command,
    watch: WatchedCalls,
    options: SpawnOptions,
    serve: impl FnOnce(Listener) + Send + 'static,
) -> io::Result<Child> {
    let (ours, theirs) = UnixStream::pair()?;
    let filter = filter(watch, &options.foreign);
    let number = theirs.as_raw_fd();
    let prepare = move || {
        options.apply()?;
        install_and_send(&filter, number)
    };
    // SAFETY: `prepare` runs between fork and exec and only makes system calls.
    unsafe { command.pre_exec(prepare) };
    let server = std::thread::Builder::new().name("mesh-watch".to_owned()).spawn(move || {
        if let Ok(Some(listener)) = receive_descriptor(&ours) {
            serve(Listener::new(listener));
        }
    })?;
    let spawned = command.spawn();
    drop(theirs);
    // The thread ends when no process of the build is left. Nothing needs to wait for it.
    drop(server);
    spawned
}

/// Starts a command whose system calls are not reported.
pub(crate) fn spawn_unwatched(command: &mut Command, options: SpawnOptions) -> io::Result<Child> {
    // SAFETY: `apply` runs between fork and exec and only makes system calls.
    unsafe { command.pre_exec(move || options.apply()) };
    command.spawn()
}

/// Keeps a command from inheriting other open files than its standard streams.
pub(crate) fn inherit_only_streams(command: &mut Command) {
    // SAFETY: close_range(2) takes three numbers, and with this flag closes nothing before the exec.
    unsafe {
        command.pre_exec(|| {
            match libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        });
    }
}

/// Everything that a command gets besides its arguments.
#[derive(Debug)]
pub(crate) struct SpawnOptions {
    /// Descriptors that stay open.
    pub(crate) inherited: Vec<RawFd>,
    /// Descriptors whose use is reported, because the caller of mesh opened them.
    pub(crate) foreign: Vec<u32>,
    /// Files that it sees in place of others.
    pub(crate) mounts: Option<Arc<Mounts>>,
    /// Limit of open files.
    pub(crate) open_files: Rlimit,
}

impl SpawnOptions {
    /// Applies everything in the command's own process, before it executes.
    fn apply(&self) -> io::Result<()> {
        self.inherited.iter().try_for_each(|descriptor| keep_open(*descriptor))?;
        setrlimit(Resource::Nofile, self.open_files)?;
        self.mounts.as_ref().map_or(Ok(()), |mounts| mounts.enter())
    }
}

/// Clears close-on-exec. Runs between fork and exec, so it must not allocate or lock.
fn keep_open(descriptor: RawFd) -> io::Result<()> {
    // SAFETY: fcntl(2) accepts any number; a closed one gives EBADF.
    match unsafe { libc::fcntl(descriptor, libc::F_SETFD, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Receives the descriptor that [`install_and_send`] sends. Returns `None` if the child ended
/// before.
fn receive_descriptor(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    Ok(descriptors.next())
}

const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
const RETURN: u32 = libc::BPF_RET | libc::BPF_K;
const JUMP_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
const JUMP_ABOVE: u32 = libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K;
const JUMP_BITS: u32 = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;

/// Offsets of a call's number and of its architecture in a `seccomp_data`.
const NUMBER_AT: u32 = 0;
const ARCHITECTURE_AT: u32 = 4;

/// Returns the offset of an argument's lower half. Both architectures are little-endian.
fn argument_at(number: usize) -> u32 {
    16 + 8 * u32::try_from(number).unwrap_or(0)
}

/// Builds the filter, which allows all calls but the watched ones.
///
/// The kernel runs it only for calls that it does not always allow. Since Linux 5.11 it has a
/// bitmap of the others, so that the length of the list costs them nothing.
fn filter(watch: WatchedCalls, descriptors: &[u32]) -> Vec<libc::sock_filter> {
    let calls = watched_by(watch);
    let foreign = match watch {
        // Changes by programs of another architecture are not seen, so these programs run only when
        // nothing has to be saved.
        WatchedCalls::Changes
        | WatchedCalls::ChangesAndInput
        | WatchedCalls::All
        | WatchedCalls::AllAndInput
        | WatchedCalls::AllInSandbox => libc::SECCOMP_RET_USER_NOTIF,
        WatchedCalls::Opens | WatchedCalls::Executions => libc::SECCOMP_RET_ALLOW,
    };
    let mut program = vec![
        statement(LOAD, ARCHITECTURE_AT),
        jump(JUMP_EQUAL, AUDIT_ARCH, 1, 0),
        statement(RETURN, foreign),
        statement(LOAD, NUMBER_AT),
        jump(JUMP_ABOVE, X32 as u32, 0, 1),
        statement(RETURN, foreign),
    ];
    for (call, at) in uses_of_descriptors() {
        if descriptors.is_empty() {
            break;
        }
        // Another condition for the same call may follow.
        let length = 2 * descriptors.len() + 2;
        program.push(jump(JUMP_EQUAL, call as u32, 0, length as u8));
        program.push(statement(LOAD, argument_at(at)));
        for descriptor in descriptors {
            program.push(jump(JUMP_EQUAL, *descriptor, 0, 1));
            program.push(statement(RETURN, libc::SECCOMP_RET_USER_NOTIF));
        }
        program.push(statement(LOAD, NUMBER_AT));
    }
    for call in calls {
        let report = match watch {
            // Those of open files, too.
            WatchedCalls::AllInSandbox if call.is_stat() => {
                vec![statement(RETURN, libc::SECCOMP_RET_USER_NOTIF)]
            }
            _ => report(call),
        };
        program.push(jump(JUMP_EQUAL, call.number as u32, 0, report.len() as u8));
        program.extend(report);
    }
    program.push(statement(RETURN, libc::SECCOMP_RET_ALLOW));
    program
}

/// Returns the instructions for a watched call, which report it unless its condition holds.
fn report(call: &Watched) -> Vec<libc::sock_filter> {
    let notify = statement(RETURN, libc::SECCOMP_RET_USER_NOTIF);
    let allow = statement(RETURN, libc::SECCOMP_RET_ALLOW);
    match call.unless {
        Unless::Never => vec![notify],
        Unless::Has(at, bits) => {
            vec![statement(LOAD, argument_at(at)), jump(JUMP_BITS, bits, 1, 0), notify, allow]
        }
        Unless::HasOrIsMarked(at, bits) => vec![
            statement(LOAD, argument_at(at)),
            jump(JUMP_BITS, bits, 5, 0),
            statement(LOAD, argument_at(mark::ARGUMENT)),
            jump(JUMP_EQUAL, mark::MARK as u32, 0, 2),
            statement(LOAD, argument_at(mark::ARGUMENT) + 4),
            jump(JUMP_EQUAL, (mark::MARK >> 32) as u32, 1, 0),
            notify,
            allow,
        ],
        Unless::Is(at, number) => {
            vec![statement(LOAD, argument_at(at)), jump(JUMP_EQUAL, number, 1, 0), notify, allow]
        }
        Unless::IsNoneOf(at, numbers) => {
            let mut report = vec![statement(LOAD, argument_at(at))];
            for (at, number) in numbers.iter().enumerate() {
                // Jumps over the numbers that follow, and over the return that allows other calls.
                report.push(jump(JUMP_EQUAL, *number, (numbers.len() - at) as u8, 0));
            }
            report.extend([allow, notify]);
            report
        }
        Unless::IsNull(at) => vec![
            statement(LOAD, argument_at(at)),
            jump(JUMP_EQUAL, 0, 0, 2),
            statement(LOAD, argument_at(at) + 4),
            jump(JUMP_EQUAL, 0, 1, 0),
            notify,
            allow,
        ],
    }
}

fn statement(code: u32, k: u32) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt: 0, jf: 0, k }
}

fn jump(code: u32, k: u32, yes: u8, no: u8) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt: yes, jf: no, k }
}

/// Installs the filter on the calling thread and sends the listener over `socket`.
///
/// Runs between fork and exec, so it must not allocate or lock.
fn install_and_send(filter: &[libc::sock_filter], socket: RawFd) -> io::Result<()> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let install = |flags: libc::c_ulong| {
        // SAFETY: `program` and the filter behind it outlive the call, which only reads them.
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) }
    };
    // SAFETY: a plain prctl(2). Without it only root may install a filter, and root loses little by
    // it.
    if unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // Before Linux 5.16, a filter also turns on mitigations against Spectre, which slow its
    // processes down. This filter is no security boundary.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let mut listener = install(flags | WAIT_KILLABLE_RECV);
    if listener < 0 {
        listener = install(flags);
    }
    if listener < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    let listener = unsafe { OwnedFd::from_raw_fd(listener as RawFd) };
    send_descriptor(socket, listener.as_raw_fd())
}

fn send_descriptor(socket: RawFd, descriptor: RawFd) -> io::Result<()> {
    let mut byte = 0_u8;
    let mut data = libc::iovec { iov_base: (&raw mut byte).cast(), iov_len: 1 };
    let mut control = [0_u64; 4];
    // SAFETY: all-zero is a valid msghdr and cmsghdr. The pointers set here outlive the call, and
    // `control` is aligned for one header with one descriptor, and large enough.
    unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &raw mut data;
        message.msg_iovlen = 1;
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = libc::CMSG_SPACE(size_of::<RawFd>() as u32) as _;
        let header = libc::CMSG_FIRSTHDR(&raw const message);
        (*header).cmsg_level = libc::SOL_SOCKET;
        (*header).cmsg_type = libc::SCM_RIGHTS;
        (*header).cmsg_len = libc::CMSG_LEN(size_of::<RawFd>() as u32) as _;
        libc::CMSG_DATA(header).cast::<RawFd>().write_unaligned(descriptor);
        match libc::sendmsg(socket, &raw const message, 0) {
            1 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Makes the kernel switch directly to the thread that answers, and back, instead of waking another
/// processor (Linux 6.6). Without this, each call takes some microseconds longer.
pub(super) fn hand_over_processor(listener: &OwnedFd) {
    let flags = SYNC_WAKE_UP as *mut libc::c_void;
    let _ = ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SET_FLAGS as _, flags);
}

/// Waits for a system call of the build.
pub(super) fn receive(listener: &OwnedFd) -> io::Result<libc::seccomp_notif> {
    // SAFETY: the kernel requires this structure to be all-zero.
    let mut raw: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV as _, (&raw mut raw).cast())?;
    Ok(raw)
}

/// Lets a call continue.
pub(super) fn proceed(listener: &OwnedFd, id: u64) -> io::Result<()> {
    let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
    let mut answer = libc::seccomp_notif_resp { id, val: 0, error: 0, flags };
    ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND as _, (&raw mut answer).cast())
}

/// Makes a number the result of a call, instead of the kernel's own: the value, or the negative error.
pub(super) fn send_value(listener: &OwnedFd, id: u64, value: i64) -> io::Result<()> {
    let error = i32::try_from(value.min(0)).unwrap_or(0);
    let mut answer = libc::seccomp_notif_resp { id, val: value.max(0), error, flags: 0 };
    ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND as _, (&raw mut answer).cast())
}

/// Makes an open file the result of a call.
pub(super) fn send_file(
    listener: &OwnedFd,
    id: u64,
    file: RawFd,
    close_on_exec: bool,
) -> io::Result<()> {
    let mut given = libc::seccomp_notif_addfd {
        id,
        flags: libc::SECCOMP_ADDFD_FLAG_SEND as u32,
        srcfd: file as u32,
        newfd: 0,
        newfd_flags: if close_on_exec { libc::O_CLOEXEC as u32 } else { 0 },
    };
    ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_ADDFD as _, (&raw mut given).cast())
}

/// Returns true if no process is left that could make a call.
pub(super) fn is_abandoned(listener: &OwnedFd) -> io::Result<bool> {
    let mut poll = libc::pollfd { fd: listener.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: one valid pollfd.
    if unsafe { libc::poll(&raw mut poll, 1, -1) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(poll.revents & libc::POLLHUP != 0)
}

fn ioctl(
    listener: &OwnedFd,
    request: libc::c_ulong,
    argument: *mut libc::c_void,
) -> io::Result<()> {
    // SAFETY: each caller passes the structure that its request requires.
    match unsafe { libc::ioctl(listener.as_raw_fd(), request as _, argument) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
