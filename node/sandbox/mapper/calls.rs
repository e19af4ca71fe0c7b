//! The system calls of a job, as a sandbox would answer them.

use core::sync::atomic::{AtomicUsize, Ordering};

use super::code::{self, PROT_EXEC};
use super::identity::{self, ID};
use super::names::ASK_LINKS;
use super::numbers::*;
use super::paths::{Job, names_in, path_of_descriptor};
use super::programs::execute;
use super::questions::ask;
use super::sys::{
    AT_FDCWD, EINVAL, ERANGE, Failure, File, Text, call, number, parent_of, read_link, text_at,
};

pub(super) type Arguments = [usize; 6];
pub(super) type Answer = Result<usize, Failure>;

pub(super) const HERE: usize = AT_FDCWD as usize;
pub(super) const NOFOLLOW: usize = 0x100;
const EMPTY_PATH: usize = 0x1000;
const RENAME_EXCHANGE: usize = 2;
const REMOVEDIR: usize = 0x200;

const W_OK: usize = 2;

const O_WRITING: usize = 0o1003;
pub(super) const O_CREAT: usize = 0o100;
const O_NOFOLLOW: usize = 0o400_000;
const O_CREAT_AND_TRUNCATE: usize = 0o1101;

const EFAULT: Failure = Failure::Errno(14);
const EROFS: Failure = Failure::Errno(30);

const AF_UNIX: usize = 1;
const SOCK_TYPE: usize = 0xf;
const SOCK_STREAM: usize = 1;
const SOCK_SEQPACKET: usize = 5;
const PR_SET_NAME: u32 = 15;

/// Modification time of all inputs, in seconds.
const INPUT_TIME: usize = 1_000_000_000;

/// That of a read-only directory, with its nanoseconds. Permissions would not hold for root.
const READ_ONLY_TIME: (usize, usize) = (INPUT_TIME, 1);

const DEVICES: [&[u8]; 5] = [b"null", b"zero", b"full", b"random", b"urandom"];

/// Number of signals to all other processes in a row, above which those count as zombies that nothing reaps.
const BROADCASTS_MAX: usize = 100_000;

/// Makes a call for the job.
///
/// # Safety
///
/// The conditions of that call apply.
pub(super) unsafe fn answer(job: &Job, number: usize, arguments: Arguments) -> Answer {
    // SAFETY: the caller ensures the conditions.
    unsafe {
        match modern(number, arguments) {
            (MMAP | MPROTECT, [_, _, access, ..]) if access & PROT_EXEC == 0 => {
                call(number, &arguments)
            }
            (MMAP, _) => code::map(job, arguments),
            (MPROTECT, _) => code::protect(arguments),
            (EXECVEAT, arguments) => execute_at(job, arguments),
            (number, arguments) => identity::answer(number, arguments)
                .unwrap_or_else(|| answer_and_return(job, number, arguments)),
        }
    }
}

#[inline(never)]
unsafe fn execute_at(job: &Job, [directory, path, words, variables, ..]: Arguments) -> Answer {
    // SAFETY: the caller ensures the conditions of execveat(2).
    unsafe {
        let path = match given(path)? {
            path if directory as i32 == AT_FDCWD => Text::of(&[path])?,
            path => job.absolute(directory as i32, path)?,
        };
        execute(job, &path, words, variables).map(|_| 0)
    }
}

/// Makes any other call. Its frame must not add to that of [`execute`] on a small stack.
#[inline(never)]
unsafe fn answer_and_return(job: &Job, number: usize, arguments: Arguments) -> Answer {
    let [a, b, c, d, e, _] = arguments;
    // SAFETY: the caller ensures the conditions. Paths are replaced by texts that live until the call has ended.
    unsafe {
        let map = |directory: usize, path: usize| job.map(directory as i32, given(path)?);
        match number {
            OPENAT => open(job, arguments),
            FSTATAT => {
                let flags = if is_device(given(b)?) { d & !NOFOLLOW } else { d };
                call(number, &[a, map(a, b)?.address(), c, flags])?;
                disguise(c + 28, c + 88)
            }
            FSTAT => call(number, &arguments).and_then(|_| disguise(b + 28, b + 88)),
            STATX => {
                let flags = if is_device(given(b)?) { c & !NOFOLLOW } else { c };
                call(number, &[a, map(a, b)?.address(), flags, d, e])?;
                disguise(e + 20, e + 112)
            }
            READLINKAT => write(c, d, &target_of(job, a as i32, given(b)?)?),
            GETCWD => match job.absolute(AT_FDCWD, b"")? {
                path if path.len() >= b => Err(ERANGE),
                path => write(a, b, &Text::of(&[&path, b"\0"])?),
            },
            FACCESSAT | FACCESSAT2 => {
                let path = map(a, b)?;
                call(number, &[a, path.address(), c, d])?;
                let is_refused = |it: Status| {
                    it.is_protected()
                        || it.is_read_only()
                        || it.is_input() && is_protected(a, &path)
                };
                if c & W_OK != 0 && status_of(a, &path, 0).is_ok_and(is_refused) {
                    Err(EROFS)
                } else {
                    Ok(0)
                }
            }
            MKDIRAT | MKNODAT => call(number, &[a, new(a, map(a, b)?)?.address(), c, d]),
            UNLINKAT => call(number, &[a, writable(a, map(a, b)?)?.address(), c]),
            CHDIR => match map(HERE, a)? {
                path if path.starts_with(b"/proc/") => Err(Failure::Unmapped("enters /proc")),
                path => call(number, &[path.address()]),
            },
            STATFS | GETXATTR | LGETXATTR | LISTXATTR | LLISTXATTR => {
                call(number, &[map(HERE, a)?.address(), b, c, d])
            }
            INOTIFY_ADD_WATCH => call(number, &[a, map(HERE, b)?.address(), c]),
            RENAMEAT | RENAMEAT2 => {
                let from = writable(a, map(a, b)?)?;
                // The kernel reports a fault of the first path before one of the second.
                status_above(a, &from)?;
                let to = writable(c, map(c, d)?)?;
                call(number, &[a, from.address(), c, to.address(), e])?;
                if number == RENAMEAT2 && e & RENAME_EXCHANGE != 0 {
                    check_moved(job, a, &from)?;
                }
                check_moved(job, c, &to)
            }
            LINKAT => {
                let from = map(a, b)?;
                status_of(a, &from, NOFOLLOW)?;
                let to = new(c, map(c, d)?)?;
                call(number, &[a, from.address(), c, to.address(), e])?;
                check_moved(job, c, &to)
            }
            SYMLINKAT => {
                let path = new(b, map(b, c)?)?;
                call(
                    number,
                    &[link_to(job, given(a)?, b as i32, &path)?.address(), b, path.address()],
                )
            }
            FCHMOD | FSETXATTR | FREMOVEXATTR => {
                check_change(a, &Text::EMPTY, 0).and_then(|()| call(number, &arguments))
            }
            UTIMENSAT | FUTIMESAT if b == 0 => {
                check_change(a, &Text::EMPTY, 0).and_then(|()| call(number, &arguments))
            }
            FCHMODAT | FCHMODAT2 | UTIMENSAT | FUTIMESAT => {
                let path = map(a, b)?;
                check_change(
                    a,
                    &path,
                    if matches!(number, UTIMENSAT | FCHMODAT2) { d & NOFOLLOW } else { 0 },
                )?;
                call(number, &[a, path.address(), c, d])
            }
            TRUNCATE | UTIME | SETXATTR | LSETXATTR | REMOVEXATTR | LREMOVEXATTR => {
                let path = map(HERE, a)?;
                check_change(HERE, &path, 0)?;
                call(number, &[path.address(), b, c, d, e])
            }
            FCHOWNAT => status_of(a, &map(a, b)?, e).and(identity::check(&[c, d])),

            UNAME => call(number, &[a]).and_then(|_| write(a + 65, 65, b"mesh\0")).map(|_| 0),
            // Perl ends if it cannot rename its process.
            PRCTL if a as u32 == PR_SET_NAME => call(number, &arguments).or(Ok(0)),
            KILL if a as i32 == -1 => signal_others(b),
            SOCKET | SOCKETPAIR if a as u32 as usize != AF_UNIX => {
                Err(Failure::Unmapped("opens a network socket"))
            }
            // It could send to any path of the machine without a connection.
            SOCKET | SOCKETPAIR if !matches!(b & SOCK_TYPE, SOCK_STREAM | SOCK_SEQPACKET) => {
                Err(Failure::Unmapped("opens a socket for datagrams"))
            }
            BIND | CONNECT => use_socket(job, number, arguments),
            GETSOCKNAME | GETPEERNAME => name_socket(job, number, arguments),
            PRCTL | KILL | SOCKET | SOCKETPAIR => call(number, &arguments),
            SETPGID | SETSID => Err(Failure::Unmapped("creates a process group")),
            SHMGET | SEMGET | MSGGET | MQ_OPEN => Err(Failure::Unmapped("uses IPC of the machine")),
            PTRACE => Err(Failure::Unmapped("traces a process")),
            _ => Err(Failure::Unmapped("makes a rare system call")),
        }
    }
}

/// Returns the form of a call that takes a directory.
pub(super) fn modern(number: usize, arguments: Arguments) -> (usize, Arguments) {
    let [a, b, c, ..] = arguments;
    let (number, [a, b, c, d, e]) = match number {
        OPEN => (OPENAT, [HERE, a, b, c, 0]),
        CREAT => (OPENAT, [HERE, a, O_CREAT_AND_TRUNCATE, b, 0]),
        STAT => (FSTATAT, [HERE, a, b, 0, 0]),
        LSTAT => (FSTATAT, [HERE, a, b, NOFOLLOW, 0]),
        ACCESS => (FACCESSAT, [HERE, a, b, 0, 0]),
        READLINK => (READLINKAT, [HERE, a, b, c, 0]),
        MKDIR => (MKDIRAT, [HERE, a, b, 0, 0]),
        MKNOD => (MKNODAT, [HERE, a, b, c, 0]),
        UNLINK => (UNLINKAT, [HERE, a, 0, 0, 0]),
        RMDIR => (UNLINKAT, [HERE, a, REMOVEDIR, 0, 0]),
        RENAME => (RENAMEAT, [HERE, a, HERE, b, 0]),
        LINK => (LINKAT, [HERE, a, HERE, b, 0]),
        SYMLINK => (SYMLINKAT, [a, HERE, b, 0, 0]),
        CHMOD => (FCHMODAT, [HERE, a, b, 0, 0]),
        UTIMES => (FUTIMESAT, [HERE, a, b, 0, 0]),
        CHOWN => (FCHOWNAT, [HERE, a, b, c, 0]),
        LCHOWN => (FCHOWNAT, [HERE, a, b, c, NOFOLLOW]),
        FCHOWN => (FCHOWNAT, [a, c"".as_ptr().expose_provenance(), b, c, EMPTY_PATH]),
        EXECVE => (EXECVEAT, [HERE, a, b, c, 0]),
        _ => return (number, arguments),
    };
    (number, [a, b, c, d, e, 0])
}

/// Returns the path that a call has got. Rust passes a null pointer to find out whether a call exists.
pub(super) unsafe fn given<'a>(path: usize) -> Result<&'a [u8], Failure> {
    // SAFETY: the caller of the system call ensures that anything else is a text.
    (path != 0).then(|| unsafe { text_at(path) }).ok_or(EFAULT)
}

/// Copies as much of a text as fits into a buffer of the job, and returns that length.
pub(super) unsafe fn write(to: usize, size: usize, text: &[u8]) -> Answer {
    let (to, length) = (core::ptr::with_exposed_provenance_mut(to), text.len().min(size));
    // SAFETY: the caller of the system call ensures that the buffer has this size.
    unsafe { core::ptr::copy(text.as_ptr(), to, length) };
    Ok(length)
}

/// Replaces the user and the group in a status, and removes the mark from its time of modification.
unsafe fn disguise(owner: usize, time: usize) -> Answer {
    // SAFETY: the kernel has just written both at these addresses.
    unsafe {
        let found = core::ptr::with_exposed_provenance::<[u8; 12]>(time).read_unaligned();
        if (number(&found[..8]), number(&found[8..])) == READ_ONLY_TIME {
            write(time + 8, 1, &[0])?;
        }
        write(owner, 8, [ID.to_le_bytes(); 2].as_flattened()).map(|_| 0)
    }
}

/// Returns true for a device, which is a link in the root.
fn is_device(path: &[u8]) -> bool {
    path.strip_prefix(b"/dev/").is_some_and(|name| DEVICES.contains(&name))
}

unsafe fn open(job: &Job, [directory, path, flags, mode, ..]: Arguments) -> Answer {
    // SAFETY: the caller ensures the conditions of openat(2).
    unsafe {
        let given = given(path)?;
        let path = job.map(directory as i32, given)?;
        // Relative paths from the directory of a process would lead to its root on the machine.
        let is_process = path.starts_with(b"/proc/") && names_in(&path).count() == 2;
        if is_process || matches!(given, b"/proc" | b"/proc/") {
            return Err(Failure::Unmapped("lists processes"));
        }
        match (flags & (O_WRITING | O_CREAT) != 0).then(|| status_of(directory, &path, 0)) {
            Some(Ok(found)) if flags & O_WRITING != 0 && found.is_input() => {
                if is_protected(directory, &path) {
                    return Err(EROFS);
                } else if found.is_read_only() {
                    return Err(Failure::Unmapped("writes to an input"));
                }
            }
            Some(Err(_)) if flags & O_CREAT != 0 && is_protected(directory, &path) => {
                return Err(EROFS);
            }
            _ => {}
        }
        let flags = if is_device(given) { flags & !O_NOFOLLOW } else { flags };
        call(OPENAT, &[directory, path.address(), flags, mode])
    }
}

/// Parts of `struct stat`.
#[derive(Clone, Copy)]
pub(super) struct Status {
    links: usize,
    mode: usize,
    modified: (usize, usize),
}

impl Status {
    fn kind(self) -> usize {
        self.mode >> 12 & 0o17
    }

    pub(super) fn is_directory(self) -> bool {
        self.kind() == 0o04
    }

    /// Returns true for a link or a directory.
    fn may_have_links(self) -> bool {
        matches!(self.kind(), 0o12 | 0o04)
    }

    fn is_input(self) -> bool {
        self.kind() == 0o10 && self.modified.0 == INPUT_TIME
    }

    /// Returns true for a read-only directory.
    fn is_protected(self) -> bool {
        self.is_directory() && self.modified == READ_ONLY_TIME
    }

    /// Returns true for an input that is a file of the store.
    fn is_shared(self) -> bool {
        self.is_input() && self.links > 1
    }

    fn is_read_only(self) -> bool {
        self.is_shared() || self.is_input() && self.mode & 0o200 == 0
    }
}

/// Returns the status of a path on the machine, or with an empty one, of the open file.
pub(super) fn status_of(directory: usize, path: &Text, flags: usize) -> Result<Status, Failure> {
    let mut found = [0_u8; 144];
    let to = found.as_mut_ptr().expose_provenance();
    // SAFETY: the path is a text, and the buffer has the size of `struct stat`.
    unsafe { call(FSTATAT, &[directory, path.address(), to, flags | EMPTY_PATH]) }?;
    let [links, mode, seconds, rest] =
        [16..24, 24..28, 88..96, 96..104].map(|at| number(&found[at]));
    Ok(Status { links, mode, modified: (seconds, rest) })
}

/// Returns true if a mapped path is in a read-only directory.
fn is_protected(directory: usize, path: &[u8]) -> bool {
    status_above(directory, path).is_ok_and(Status::is_protected)
}

/// Returns the status of the directory that has the last name of a mapped path.
fn status_above(directory: usize, path: &[u8]) -> Result<Status, Failure> {
    let end = path.iter().rposition(|it| *it != b'/').unwrap_or(0);
    let name = path[..end].iter().rposition(|it| *it == b'/').map_or(0, |at| at + 1);
    status_of(directory, &Text::of(&[&path[..name], b"."])?, 0)
}

/// Returns a mapped path whose directory the job may change.
fn writable(directory: usize, path: Text) -> Result<Text, Failure> {
    if is_protected(directory, &path) { Err(EROFS) } else { Ok(path) }
}

/// Returns the same for a new file. That one exists already counts more.
fn new(directory: usize, path: Text) -> Result<Text, Failure> {
    if status_of(directory, &path, NOFOLLOW).is_ok() { Ok(path) } else { writable(directory, path) }
}

/// Fails if a change of a file's attributes would reach the store or the machine.
fn check_change(directory: usize, path: &Text, flags: usize) -> Result<(), Failure> {
    match status_of(directory, path, flags)? {
        found if found.is_protected() || found.kind() == 0o02 => Err(EROFS),
        found if found.is_input() && !path.is_empty() && is_protected(directory, path) => {
            Err(EROFS)
        }
        found if found.is_shared() => Err(Failure::Unmapped("changes an input")),
        _ => Ok(()),
    }
}

fn target_of(job: &Job, directory: i32, path: &[u8]) -> Result<Text, Failure> {
    let mapped = job.map(directory, path)?;
    let target = match path {
        _ if is_device(path) => return Err(EINVAL),
        _ if path.starts_with(b"/proc/") && *mapped == *job.program => mapped,
        _ => read_link(directory, &mapped)?,
    };
    Text::of(&[job.inside(&target).unwrap_or(&target)])
}

/// Returns the text with which a new link at a mapped path leads to a target.
fn link_to(job: &Job, target: &[u8], directory: i32, path: &[u8]) -> Result<Text, Failure> {
    let names = || names_in(target);
    let climb = names().take_while(|it| *it == b"..").count();
    let is_absolute = target.starts_with(b"/");
    let depth = || {
        let link = job.absolute(directory, job.inside(path).unwrap_or(path))?;
        let above = job.resolve(parent_of(&link))?;
        Ok(above[job.root.len()..].iter().filter(|it| **it == b'/').count())
    };
    if names().skip(climb).any(|it| it == b"..") || climb > 0 && (is_absolute || climb > depth()?) {
        return Err(Failure::Unmapped("makes a link that may lead out of its root"));
    }
    // The kernel would look for the target in the root, which has no processes.
    if names().nth(climb) == Some(b"proc") && (is_absolute || climb == depth()?) {
        return Err(Failure::Unmapped("makes a link into /proc"));
    }
    Text::of(&[if is_absolute { &job.root } else { b"" }, target])
}

/// Fails if a relative link leads out of the root from its new place, which is at or below a mapped path.
#[inline(never)]
fn check_moved(job: &Job, directory: usize, path: &Text) -> Answer {
    let check = || {
        let file = File::locate(directory, path)?;
        let place = read_link(AT_FDCWD, &path_of_descriptor(file.0 as i32)?)?;
        ask(job, [ASK_LINKS, 0, 0], &place).map(|_| 0)
    };
    match status_of(directory, path, NOFOLLOW) {
        Ok(found) if !found.may_have_links() => Ok(0),
        _ => {
            check().map_err(|_| Failure::Unmapped("moves a file that the mapper cannot find again"))
        }
    }
}

/// Returns the address of a socket with the job's name for its path.
#[inline(never)]
unsafe fn name_socket(job: &Job, kind: usize, [socket, to, size, ..]: Arguments) -> Answer {
    // SAFETY: the buffer has this length. The caller ensures the conditions of getsockname(2).
    unsafe {
        let found = Text::filled(|buffer, mut length| {
            call(kind, &[socket, buffer, (&raw mut length).expose_provenance()]).map(|_| length)
        })?;
        let (family, path) = found.split_at(2);
        let address = Text::of(&[family, job.inside(path).unwrap_or(path)])?;
        let room =
            core::ptr::with_exposed_provenance_mut::<u32>(size).replace(address.len() as u32);
        write(to, room as usize, &address).map(|_| 0)
    }
}

/// Binds or connects a socket to a path.
unsafe fn use_socket(job: &Job, kind: usize, [socket, address, length, ..]: Arguments) -> Answer {
    let start = core::ptr::with_exposed_provenance::<u8>(address);
    // SAFETY: the caller ensures that the address has this length.
    let address = unsafe { core::slice::from_raw_parts(start, length as u32 as usize) };
    let name = address.get(2..).and_then(|it| it.split(|byte| *byte == 0).next());
    let name = name.filter(|it| !it.is_empty());
    let path = job.map(AT_FDCWD, name.ok_or(Failure::Unmapped("uses an abstract socket"))?)?;
    if kind == CONNECT {
        status_of(HERE, &path, 0)?;
    }
    if path.len() >= 108 {
        return Err(Failure::Unmapped("uses a socket with a long path"));
    }
    let address = Text::of(&[&address[..2], &path])?;
    // SAFETY: the address has this length.
    unsafe { call(kind, &[socket, address.address(), address.len() + 1]) }
}

/// Signals all other processes of the job, which are those of its group. Its leader steps out of it meanwhile.
fn signal_others(signal: usize) -> Answer {
    static IN_A_ROW: AtomicUsize = AtomicUsize::new(0);
    // SAFETY: the calls take no pointers.
    unsafe {
        let own = call(GETPID, &[])?;
        if call(GETPGRP, &[])? != own || IN_A_ROW.fetch_add(1, Ordering::Relaxed) > BROADCASTS_MAX {
            return Err(Failure::Unmapped("signals all processes"));
        }
        call(SETPGID, &[0, call(GETSID, &[0])?])?;
        let sent = call(KILL, &[own.wrapping_neg(), signal]);
        call(SETPGID, &[0, own])?;
        sent.inspect_err(|_| IN_A_ROW.store(0, Ordering::Relaxed))
    }
}
