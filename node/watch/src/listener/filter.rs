//! The system call filter of a build's processes.
#![allow(unsafe_code)] // The filter is installed between fork and exec.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_interposer::mark;
use rustix::net::{
    RecvAncillaryBuffer, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, recvmsg,
    sendmsg,
};
use rustix::process::{
    Resource, Rlimit, Signal, getrlimit, set_parent_process_death_signal, setrlimit,
};

use super::system_calls::{EMPTY_PATH, watched_by};
use super::{Listener, WatchedCalls};
use crate::calls::{Unless, Watched, uses_of_descriptors};
use crate::mounts::Mounts;
use crate::notify::{
    self, AUDIT_ARCH, JUMP_BITS, JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, X32, argument_at, jump,
    memory, restart, statement,
};
use crate::packet;
use crate::process::ancestors::status_of;
use crate::process::remaining;

/// Returns true if a listener can watch the build. No other one may watch this process already.
pub fn is_available() -> bool {
    // Only success is kept, because the test may fail for lack of processes or descriptors.
    static HAS_WORKED: AtomicBool = AtomicBool::new(false);
    // The kernel refuses a second listener only when its filter is installed. A process without a
    // filter needs no test, on a kernel that counts them.
    let has_no_filter = || status_of("self", "Seccomp_filters").is_some_and(|count| count == "0");
    let works =
        HAS_WORKED.load(Ordering::Relaxed) || has_no_filter() && may_read_memory() || can_listen();
    HAS_WORKED.fetch_or(works, Ordering::Relaxed);
    works
}

/// Returns false if the system forbids all processes to read the memory of their children, where the paths of calls are.
fn may_read_memory() -> bool {
    ptrace_scope() < SCOPE_OF_NOBODY && !memory::is_hidden(std::process::id())
}

/// Values of [`ptrace_scope`] with which a process may debug its descendants, and with which none may debug any.
pub(super) const SCOPE_OF_DESCENDANTS: u8 = 1;
const SCOPE_OF_NOBODY: u8 = 3;

/// Returns the restriction of debuggers (ptrace(2), "/proc/sys/kernel/yama/ptrace_scope").
pub(super) fn ptrace_scope() -> u8 {
    let scope = std::fs::read_to_string("/proc/sys/kernel/yama/ptrace_scope");
    scope.ok().and_then(|scope| scope.trim().parse().ok()).unwrap_or(0)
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
    matches!(receive_descriptor(&ours), Ok(Some(_))) && may_read_memory()
}

/// Starts a command. Its system calls are reported, and those of all its descendants.
///
/// `serve` receives the listener on its own thread, because the command's own execution is the
/// first call that waits for an answer.
pub fn spawn(
    command: &mut Command,
    watch: WatchedCalls,
    options: SpawnOptions,
    serve: impl FnOnce(Listener) + Send + 'static,
) -> io::Result<Child> {
    let (ours, theirs) = UnixStream::pair()?;
    let filter = filter(watch, &options.foreign);
    let (number, receiver) = (theirs.as_raw_fd(), ours.as_raw_fd());
    let prepare = move || {
        // If mesh is killed now, this copy would keep the listener alive, and the exec would wait forever.
        // SAFETY: the socket is open until the child has sent or ended, and the child does not use it.
        unsafe { libc::close(receiver) };
        options.apply()?;
        install_and_send(&filter, number)
    };
    // SAFETY: `prepare` runs between fork and exec and only makes system calls.
    unsafe { command.pre_exec(prepare) };
    let since = remaining::now();
    let server = std::thread::Builder::new().name("mesh-watch".to_owned()).spawn(move || {
        if let Ok(Some(descriptor)) = receive_descriptor(&ours)
            && let Ok(listener) = Listener::new(descriptor, since, watch)
        {
            serve(listener);
        }
    })?;
    let spawned = command.spawn().inspect(|child| remaining::add_command(child.id()));
    drop(theirs);
    // The thread ends when no process of the build is left. Nothing needs to wait for it.
    drop(server);
    spawned
}

/// Starts a command whose system calls are not reported.
pub fn spawn_unwatched(command: &mut Command, options: SpawnOptions) -> io::Result<Child> {
    // SAFETY: `apply` runs between fork and exec and only makes system calls.
    unsafe { command.pre_exec(move || options.apply()) };
    command.spawn()
}

/// Has a command killed when the thread that starts it ends. After `kill -9` of mesh, it would otherwise go on with
/// system calls that fail.
pub fn end_with_this_thread(command: &mut Command) {
    let set = || {
        // A platform that refuses this call has no filters either.
        let _ = set_parent_process_death_signal(Some(Signal::KILL));
        Ok(())
    };
    // SAFETY: one system call between fork and exec.
    unsafe { command.pre_exec(set) };
}

/// Sets the umask of a command.
pub fn set_umask(command: &mut Command, mask: u32) {
    let set = move || {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(mask));
        Ok(())
    };
    // SAFETY: one system call between fork and exec.
    unsafe { command.pre_exec(set) };
}

/// Returns true if this descriptor is open, and stays so in programs that this process starts.
pub fn is_inherited(descriptor: u32) -> bool {
    // SAFETY: this call only reads a flag, and fails for a number that is not open.
    let flags = unsafe { libc::fcntl(descriptor.cast_signed(), libc::F_GETFD) };
    flags >= 0 && flags & libc::FD_CLOEXEC == 0
}

/// Maximum number of descriptors that are closed one by one: the default of `fs.nr_open`.
const DESCRIPTORS_MAX: RawFd = 1 << 20;

/// Keeps a command from inheriting other open files than its standard streams. A process that outlives its caller
/// would otherwise keep the caller's pipes and locks.
pub fn inherit_only_streams(command: &mut Command) -> &mut Command {
    let limit = getrlimit(Resource::Nofile).current.and_then(|it| RawFd::try_from(it).ok());
    // SAFETY: both calls take only numbers, and close nothing before the exec.
    unsafe {
        command.pre_exec(move || {
            if libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) != 0 {
                // Older kernels and container runtimes refuse that call.
                for descriptor in 3..limit.unwrap_or(RawFd::MAX).min(DESCRIPTORS_MAX) {
                    libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
                }
            }
            Ok(())
        })
    }
}

/// Everything that a command gets besides its arguments.
#[derive(Debug)]
pub struct SpawnOptions {
    /// Descriptors that stay open.
    pub inherited: Vec<RawFd>,
    /// Descriptors whose use is reported, because the caller of mesh opened them.
    pub foreign: Vec<u32>,
    /// Files that it sees in place of others.
    pub mounts: Option<Arc<Mounts>>,
    /// Limit of open files.
    pub open_files: Rlimit,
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
    Ok(packet::descriptors_in(&mut ancillary).into_iter().next())
}

const JUMP_ABOVE: u32 = libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K;

/// Offset of a call's architecture in a `seccomp_data`.
const ARCHITECTURE_AT: u32 = 4;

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
        | WatchedCalls::AllWithIdentity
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
    // The calls of a recorder include all handlers.
    let is_recorder = watch.is_of_recorder();
    if !is_recorder {
        program.extend(restart::filter_for_shells());
    }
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
    // A filter cannot read a path, so that it cannot tell whether the call is about an open file.
    let (always, sometimes): (Vec<_>, Vec<_>) = calls
        .into_iter()
        .partition(|call| matches!(call.unless, Unless::Never) || is_recorder && call.is_stat());
    for call in sometimes {
        let report = report(call);
        program.push(jump(JUMP_EQUAL, call.number as u32, 0, report.len() as u8));
        program.extend(report);
    }
    // The others share one return, because the kernel compiles the filter for each command.
    for (call, to_return) in always.iter().zip((1..=always.len()).rev()) {
        let to_return = u8::try_from(to_return).expect("a jump reaches over all watched calls");
        program.push(jump(JUMP_EQUAL, call.number as u32, to_return, 0));
    }
    program.push(statement(RETURN, libc::SECCOMP_RET_ALLOW));
    program.push(statement(RETURN, libc::SECCOMP_RET_USER_NOTIF));
    program
}

/// Returns the instructions for a watched call, which report it unless its condition holds.
fn report(call: &Watched) -> Vec<libc::sock_filter> {
    let notify = statement(RETURN, libc::SECCOMP_RET_USER_NOTIF);
    let allow = statement(RETURN, libc::SECCOMP_RET_ALLOW);
    match call.unless {
        Unless::Never => vec![notify],
        Unless::IsOfDescriptor(at) => vec![
            statement(LOAD, argument_at(0)),
            jump(JUMP_EQUAL, libc::AT_FDCWD.cast_unsigned(), 2, 0),
            statement(LOAD, argument_at(at)),
            jump(JUMP_BITS, EMPTY_PATH, 1, 0),
            notify,
            allow,
        ],
        Unless::IsOfDescriptorOrMarked(at) => vec![
            statement(LOAD, argument_at(0)),
            jump(JUMP_EQUAL, libc::AT_FDCWD.cast_unsigned(), 2, 0),
            statement(LOAD, argument_at(at)),
            jump(JUMP_BITS, EMPTY_PATH, 5, 0),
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
                // Jumps over the numbers that follow, and over the two instructions for other calls.
                report.push(jump(JUMP_EQUAL, *number, (numbers.len() - at + 1) as u8, 0));
            }
            // Another condition for the same call may follow.
            let skip = statement(libc::BPF_JMP | libc::BPF_JA, 1);
            report.extend([statement(LOAD, NUMBER_AT), skip, notify]);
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

/// Installs the filter on the calling thread and sends the listener over `socket`.
///
/// Runs between fork and exec, so it must not allocate or lock.
fn install_and_send(filter: &[libc::sock_filter], socket: RawFd) -> io::Result<()> {
    let listener = notify::install(filter)?;
    let descriptors = [listener.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));
    // SAFETY: the socket is open until the child has sent or ended.
    let socket = unsafe { BorrowedFd::borrow_raw(socket) };
    sendmsg(socket, &[IoSlice::new(&[0])], &mut ancillary, SendFlags::empty())?;
    Ok(())
}
