//! Decodes the system calls that [`crate::calls`] describes.

use std::ffi::OsString;
use std::net::IpAddr;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStringExt;
#[cfg(target_arch = "x86_64")]
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use super::terminal::TerminalRequest;
use super::{WatchedCalls, io_uring};
use crate::calls::{self, CallKind, Flags, Group, Watched};
use crate::notify::naming::NamedFile;
use crate::notify::{AUDIT_ARCH, Call, X32, memory};
use rustix::fs::AtFlags;

/// A system call that a process is about to make.
#[derive(Debug)]
pub enum SystemCall {
    /// Opens a file.
    Open {
        /// Its path, as this process can reach it.
        path: PathBuf,
        /// Flags of open(2).
        flags: u64,
    },
    /// Executes a program.
    Execute {
        /// Path of the program.
        path: PathBuf,
        /// Address of its `argv` in the caller's memory.
        arguments: u64,
    },
    /// Reads the size and times of a file, or the text of a link, or looks whether there is a file.
    Stat(PathBuf),
    /// Asks for its user or group, or sets it.
    Identify,
    /// Asks for its working directory.
    Locate,
    /// Asks for this number of random bytes, with these flags of getrandom(2).
    Random(u64, u32),
    /// Lists an open directory.
    List {
        /// Its path, as this process can reach it.
        path: PathBuf,
        /// The descriptor of the caller.
        descriptor: RawFd,
        /// Address and size of the buffer for the entries, if the call is getdents64(2).
        buffer: Option<(u64, usize)>,
    },
    /// Changes something that has a path.
    Change(Change),
    /// Locks an open file.
    Lock(PathBuf),
    /// Connects to a socket.
    Connect(Peer),
    /// Affects a process or thread, for example by a signal.
    Affect(i32),
    /// Reads, writes or duplicates the open files at these paths.
    Use(Vec<PathBuf>),
    /// Makes a request to the open terminal at this path. Only builds report it.
    Terminal(PathBuf, TerminalRequest),
    /// Changes the meaning of paths, as chroot(2) does.
    ChangeRoot,
    /// Does something that cannot be undone. The text names it in reports, also after "it made".
    Final(&'static str),
}

/// A change at a path, other than by an open.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates something at a path where nothing exists.
    Make(PathBuf),
    /// Removes a name of a file.
    Remove(PathBuf),
    /// Removes an empty directory.
    RemoveDirectory(PathBuf),
    /// Moves a name, and replaces the other name.
    Move(PathBuf, PathBuf),
    /// Moves a name only if the other one is free, or exchanges the two.
    MoveWithFlags(PathBuf, PathBuf),
    /// Creates another name for a file.
    Link(PathBuf, PathBuf),
    /// Truncates or extends a file.
    Truncate(PathBuf),
    /// Changes permissions or times. The flag is set if a symbolic link at the end is followed.
    Attributes(PathBuf, bool),
    /// Changes an owner, a group or extended attributes, with the same flag.
    Owner(PathBuf, bool),
}

/// The other end of a connection.
#[derive(Debug)]
pub enum Peer {
    /// A socket in the file system.
    Path(PathBuf),
    /// This port of the same machine.
    Loopback(u16),
    /// Anything else.
    Other,
}

impl Peer {
    /// Returns true for the name service cache, which libc asks for users and groups.
    pub fn is_name_service(&self) -> bool {
        matches!(self, Self::Path(path) if path.as_path() == Path::new("/var/run/nscd/socket"))
    }
}

/// Position of the rules for the look-up in a `struct open_how`.
const RESOLVE_AT: u64 = 16;

/// Flag with which fstat(3) of glibc and others reads the metadata of an open file. The kernel ignores it
/// unless the path is empty.
pub(super) const EMPTY_PATH: u32 = libc::AT_EMPTY_PATH as u32;

/// Standard input, and the descriptors in which shells save it during a redirection. They are watched along with those
/// of the caller, so that a copy to one of them is no use yet.
pub const INPUT_AND_SAVED: [u32; 4] = [0, 10, 11, 12];

/// Returns the calls that a filter reports.
pub(super) fn watched_by(watch: WatchedCalls) -> Vec<&'static Watched> {
    use Group::{
        Answers, Changes, Contacts, Executions, Identity, Input, Locks, Opens, Reads, Terminals,
    };
    let groups: &[Group] = match watch {
        WatchedCalls::ChangesAndInput => &[Opens, Executions, Changes, Contacts, Input, Terminals],
        WatchedCalls::Changes => &[Opens, Executions, Changes, Contacts, Terminals],
        WatchedCalls::All => &[Opens, Executions, Changes, Reads, Locks],
        WatchedCalls::AllWithIdentity => &[Opens, Executions, Changes, Reads, Identity, Locks],
        WatchedCalls::AllInSandbox => {
            &[Opens, Executions, Changes, Reads, Identity, Answers, Locks]
        }
        WatchedCalls::Opens => &[Opens, Executions, Terminals],
        WatchedCalls::Executions => &[Executions, Terminals],
    };
    let renames = calls::watched_in(Changes)
        .filter(|it| matches!(watch, WatchedCalls::Opens) && it.is_renaming());
    groups.iter().copied().flat_map(calls::watched_in).chain(renames).collect()
}

/// Returns true for a call of another architecture, whose numbers have another meaning.
pub(super) fn is_foreign(raw: &Call) -> bool {
    raw.architecture != AUDIT_ARCH || raw.number >= X32
}

fn watched_call(raw: &Call) -> Option<&'static Watched> {
    calls::describe(raw.number)?.rules().find(|rule| rule.matches(raw.number, &raw.arguments))
}

/// Returns true if the call reads the size and times of a file.
pub(super) fn is_stat(raw: &Call) -> bool {
    !is_foreign(raw) && watched_call(raw).is_some_and(Watched::is_stat)
}

/// Returns true for the forms of fstat(3) that have an empty path, or none.
pub(super) fn is_stat_of_descriptor(raw: &Call) -> bool {
    let is_descriptor = |file: NamedFile| {
        file.flags.contains(AtFlags::EMPTY_PATH)
            && file.directory != libc::AT_FDCWD
            && (file.address == 0 || memory::read(raw.pid, file.address) == Some([0]))
    };
    !is_foreign(raw)
        && matches!(raw.number, libc::SYS_newfstatat | libc::SYS_statx)
        && raw.file().is_some_and(is_descriptor)
}

/// Returns true if a call may wait, and so be interrupted by a signal, even if nobody watches it.
#[cfg(target_arch = "x86_64")]
pub(super) fn may_wait(raw: &Call) -> bool {
    let second = raw.arguments[1] as i32;
    match watched_call(raw).map(|call| call.kind) {
        Some(CallKind::Open(_)) => {
            let caller = CallingProcess { pid: raw.pid, has_own_root: true };
            let path = raw.file().and_then(|file| caller.path(file));
            path.is_some_and(|path| path.metadata().is_ok_and(|found| found.file_type().is_fifo()))
        }
        Some(CallKind::Lock) if raw.number == libc::SYS_flock => {
            second & (libc::LOCK_NB | libc::LOCK_UN) == 0
        }
        Some(CallKind::Lock) => [libc::F_SETLKW, libc::F_OFD_SETLKW].contains(&second),
        Some(
            CallKind::Connect
            | CallKind::Send
            | CallKind::Use
            | CallKind::Ring
            | CallKind::Final(_),
        ) => true,
        Some(_) => false,
        None => ![libc::SYS_dup, libc::SYS_dup2, libc::SYS_dup3, libc::SYS_fcntl, libc::SYS_mmap]
            .contains(&raw.number),
    }
}

/// The process that makes a call.
pub(super) struct CallingProcess {
    pub(super) pid: u32,
    pub(super) has_own_root: bool,
}

/// Decodes a call. Returns `None` if it does not matter, or if its path cannot be read, because
/// then the call itself fails.
pub(super) fn decode(raw: &Call, caller: &CallingProcess) -> Option<SystemCall> {
    if is_foreign(raw) {
        return Some(SystemCall::Final("a system call of another architecture"));
    }
    let Some(call) = watched_call(raw) else { return decode_use(raw, caller) };
    let arguments = &raw.arguments;
    let path = || caller.path(raw.file()?);
    let second = || caller.path(raw.file_from(raw.file()?.rest)?);
    let of_descriptor = |at: usize| PathBuf::from(caller.descriptor(arguments[at] as RawFd));
    let change = match call.kind {
        CallKind::Open(flags) => {
            let flags = match flags {
                Flags::Argument(at) => arguments[at],
                Flags::Structure(at) => {
                    let word = |offset: u64| {
                        let address = arguments[at].wrapping_add(offset);
                        memory::read(caller.pid, address).map(u64::from_ne_bytes)
                    };
                    // Absolute paths and links then begin at the directory argument.
                    if word(RESOLVE_AT)? & libc::RESOLVE_IN_ROOT != 0 {
                        return Some(SystemCall::Final("an open below another root directory"));
                    }
                    word(0)?
                }
                Flags::Create => (libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC) as u64,
            };
            return Some(SystemCall::Open { path: path()?, flags });
        }
        CallKind::Execute(words) => {
            return Some(SystemCall::Execute { path: path()?, arguments: arguments[words] });
        }
        CallKind::Stat => return Some(SystemCall::Stat(path()?)),
        CallKind::Identify => return Some(SystemCall::Identify),
        CallKind::Locate => return Some(SystemCall::Locate),
        CallKind::Random => return Some(SystemCall::Random(arguments[1], arguments[2] as u32)),
        CallKind::Signal => return None,
        CallKind::List(at) => {
            let size = usize::try_from(arguments[2]).unwrap_or(0);
            return Some(SystemCall::List {
                path: of_descriptor(at),
                descriptor: arguments[at] as RawFd,
                buffer: (call.number == libc::SYS_getdents64).then_some((arguments[1], size)),
            });
        }
        CallKind::Make => Change::Make(path()?),
        CallKind::MakeLink => Change::Make(caller.path(raw.file_from(1)?)?),
        CallKind::Remove(flags) => {
            let flags = flags.map_or(0, |at| arguments[at]);
            match flags & libc::AT_REMOVEDIR as u64 {
                0 => Change::Remove(path()?),
                _ => Change::RemoveDirectory(path()?),
            }
        }
        CallKind::RemoveDirectory => Change::RemoveDirectory(path()?),
        CallKind::Move => Change::Move(path()?, second()?),
        CallKind::MoveWithFlags(flags) => match arguments[flags] as u32 {
            0 => Change::Move(path()?, second()?),
            // A directory moves with everything in it, whichever of the two names it has.
            libc::RENAME_EXCHANGE if second()?.symlink_metadata().is_ok_and(|it| it.is_dir()) => {
                Change::MoveWithFlags(second()?, path()?)
            }
            _ => Change::MoveWithFlags(path()?, second()?),
        },
        CallKind::Link => Change::Link(path()?, second()?),
        CallKind::Truncate => Change::Truncate(path()?),
        CallKind::Attributes => Change::Attributes(path()?, raw.file()?.follows()),
        CallKind::Owner => Change::Owner(path()?, raw.file()?.follows()),
        CallKind::Lock => return Some(SystemCall::Lock(of_descriptor(0))),
        CallKind::Bind => match caller.address(arguments)? {
            Peer::Path(path) => Change::Make(path),
            Peer::Loopback(_) | Peer::Other => return None,
        },
        CallKind::Connect => return Some(SystemCall::Connect(caller.address(arguments)?)),
        // The kernel answers with what it also shows in this directory.
        CallKind::Send if caller.lists_interfaces(arguments) => {
            return Some(SystemCall::Open { path: "/sys/class/net".into(), flags: 0 });
        }
        CallKind::Send => return Some(SystemCall::Final(calls::NETWORK)),
        CallKind::Affect(at) => return Some(SystemCall::Affect(arguments[at] as i32)),
        CallKind::Use => return decode_use(raw, caller),
        CallKind::Terminal => {
            return Some(SystemCall::Terminal(of_descriptor(0), TerminalRequest::of(raw)?));
        }
        CallKind::Root => return Some(SystemCall::ChangeRoot),
        CallKind::Ring if io_uring::is_harmless(raw) => return None,
        CallKind::Ring => return Some(SystemCall::Final("a request through io_uring")),
        CallKind::Final(what) => return Some(SystemCall::Final(what)),
    };
    Some(SystemCall::Change(change))
}

/// Decodes one of [`calls::uses_of_descriptors`].
fn decode_use(raw: &Call, caller: &CallingProcess) -> Option<SystemCall> {
    let [_, second, third, ..] = raw.arguments.map(|it| it as u32);
    let is_harmless = match raw.number {
        libc::SYS_fcntl => {
            ![libc::F_DUPFD, libc::F_DUPFD_CLOEXEC].contains(&(second as i32))
                || third == INPUT_AND_SAVED[1]
        }
        #[cfg(target_arch = "x86_64")]
        libc::SYS_dup2 => INPUT_AND_SAVED.contains(&second),
        libc::SYS_dup3 => INPUT_AND_SAVED.contains(&second),
        libc::SYS_mmap => raw.arguments[3] & libc::MAP_ANONYMOUS as u64 != 0,
        _ => false,
    };
    let used = calls::describe(raw.number).into_iter().flat_map(|call| call.descriptors());
    let files = used.map(|at| caller.descriptor(raw.arguments[at] as RawFd).into());
    (!is_harmless).then(|| SystemCall::Use(files.collect()))
}

/// Returns the arguments of a program that is about to be executed.
pub fn read_arguments(pid: u32, address: u64) -> Vec<OsString> {
    memory::words(pid, address).into_iter().map(OsString::from_vec).collect()
}

impl CallingProcess {
    /// Returns the path of a file, as this process can reach it.
    fn path(&self, NamedFile { directory, address, flags, .. }: NamedFile) -> Option<PathBuf> {
        // Without a path, utimensat(2) and similar calls mean the descriptor itself.
        let path = if address == 0 { Vec::new() } else { memory::path(self.pid, address)? };
        match (path.is_empty(), directory) {
            (false, _) => Some(self.reach(directory, path)),
            (true, libc::AT_FDCWD) => {
                flags.contains(AtFlags::EMPTY_PATH).then(|| self.reach(directory, vec![b'.']))
            }
            (true, _) => Some(self.descriptor(directory).into()),
        }
    }

    fn reach(&self, directory: RawFd, path: Vec<u8>) -> PathBuf {
        let base = match directory {
            _ if path.starts_with(b"/") => match self.own_name(&path) {
                Some(own) => return own,
                // Only if necessary: a path through `/proc` costs more than everything else here.
                None if self.has_own_root => format!("/proc/{}/root", self.pid),
                None => String::new(),
            },
            libc::AT_FDCWD => format!("/proc/{}/cwd/", self.pid),
            _ => format!("{}/", self.descriptor(directory)),
        };
        PathBuf::from(OsString::from_vec([base.as_bytes(), &path].concat()))
    }

    /// Translates a path that has another meaning for each process.
    fn own_name(&self, path: &[u8]) -> Option<PathBuf> {
        let name = std::str::from_utf8(path).ok()?;
        let own = match name {
            "/dev/stdin" => self.descriptor(0),
            "/dev/stdout" => self.descriptor(1),
            "/dev/stderr" => self.descriptor(2),
            _ => match (name.strip_prefix("/dev/fd/"), name.strip_prefix("/proc/self/")) {
                (Some(number), _) => format!("/proc/{}/fd/{number}", self.pid),
                (_, Some(rest)) => format!("/proc/{}/{rest}", self.pid),
                _ => return None,
            },
        };
        Some(own.into())
    }

    fn descriptor(&self, number: RawFd) -> String {
        format!("/proc/{}/fd/{number}", self.pid)
    }

    /// Returns true if a call of sendto(2) only asks for the network interfaces or their addresses, as getifaddrs(3) does.
    fn lists_interfaces(&self, &[_, message, length, _, address, _]: &[u64; 6]) -> bool {
        let short = |at: u64| memory::read(self.pid, at).map(u16::from_ne_bytes);
        // `nlmsghdr` of netlink(7): length, type and flags. A longer buffer has further messages.
        short(address) == Some(libc::AF_NETLINK as u16)
            && memory::read(self.pid, message).map(u32::from_ne_bytes).map(u64::from)
                == Some(length)
            && matches!(short(message + 4), Some(libc::RTM_GETLINK | libc::RTM_GETADDR))
            && short(message + 6) == Some((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16)
    }

    /// Returns the address in a call of bind(2) or connect(2).
    fn address(&self, arguments: &[u64; 6]) -> Option<Peer> {
        const FAMILY: usize = size_of::<libc::sa_family_t>();
        let family = memory::read::<FAMILY>(self.pid, arguments[1])?;
        let length = usize::try_from(arguments[2]).unwrap_or(usize::MAX);
        // `sockaddr_in` and `sockaddr_in6` of ip(7) and ipv6(7).
        let at = |offset: u64| arguments[1] + offset;
        let of_internet = |address: IpAddr| {
            let port = u16::from_be_bytes(memory::read(self.pid, at(2))?);
            Some(if address.is_loopback() { Peer::Loopback(port) } else { Peer::Other })
        };
        match i32::from(libc::sa_family_t::from_ne_bytes(family)) {
            libc::AF_UNIX => {}
            libc::AF_INET => return of_internet(memory::read::<4>(self.pid, at(4))?.into()),
            libc::AF_INET6 => return of_internet(memory::read::<16>(self.pid, at(8))?.into()),
            _ => return Some(Peer::Other),
        }
        let most = length.min(size_of::<libc::sockaddr_un>()).checked_sub(FAMILY)?;
        let path = memory::bytes(self.pid, arguments[1] + FAMILY as u64, most)?;
        let end = path.iter().position(|byte| *byte == 0).unwrap_or(path.len());
        Some(match &path[..end] {
            [] => Peer::Other,
            path => Peer::Path(self.reach(libc::AT_FDCWD, path.to_vec())),
        })
    }
}
