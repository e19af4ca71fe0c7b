//! Finds the paths that a call misses, and the directories that it opens.
//!
//! A program that runs without the files of its caller learns from these whether they could have made a difference.

use std::ffi::OsStr;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::naming::NamedFile;
use super::{
    Call, JUMP_BITS, JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, argument_at, jump, memory, statement,
};
use crate::calls::{self, CallKind, Description, Flags, Naming, Unless};

/// Result of a lookup, with the absolute path.
#[derive(Debug)]
#[non_exhaustive]
pub enum Lookup {
    /// Nothing has this path.
    Missing(PathBuf),
    /// The same, and the call creates it if it can.
    New(PathBuf),
    /// The call opens this directory.
    Directory(PathBuf),
    /// The path cannot be read.
    Unknown,
}

/// Returns the numbers of the calls that name a path.
pub fn numbers() -> impl Iterator<Item = i64> {
    calls::with_paths().map(Description::number)
}

/// Returns a filter that reports these calls, except for the forms of fstat(3). Another filter kills other architectures.
pub fn filter() -> Vec<libc::sock_filter> {
    let [report, allow] =
        [libc::SECCOMP_RET_USER_NOTIF, libc::SECCOMP_RET_ALLOW].map(|it| statement(RETURN, it));
    let mut program = vec![statement(LOAD, NUMBER_AT)];
    for call in calls::with_paths() {
        let number = call.number() as u32;
        match call.rules().next().map(|rule| rule.unless) {
            Some(Unless::IsOfDescriptor(at) | Unless::IsOfDescriptorOrMarked(at)) => {
                let has_no_path = jump(JUMP_BITS, libc::AT_EMPTY_PATH as u32, 1, 0);
                program.extend([jump(JUMP_EQUAL, number, 0, 4), statement(LOAD, argument_at(at))]);
                program.extend([has_no_path, report, allow]);
            }
            _ => program.extend([jump(JUMP_EQUAL, number, 0, 1), report]),
        }
    }
    program.push(allow);
    program
}

/// Returns the lookups of a call that waits. This process has the same root as the caller, and `proc` is its `/proc`.
pub fn of(call: &Call, proc: BorrowedFd<'_>) -> Vec<Lookup> {
    let Some(description) = calls::describe(call.number) else { return Vec::new() };
    if matches!(description.naming(), None | Some(Naming::Descriptor)) {
        return Vec::new();
    }
    let kind = description.rules().next().map(|rule| rule.kind);
    let creates = |flags: u64| flags & libc::O_CREAT as u64 != 0;
    let first = call.file();
    let (used, made) = match kind {
        Some(CallKind::Open(Flags::Argument(at))) if creates(call.arguments[at]) => (None, first),
        Some(CallKind::Open(Flags::Structure(at)))
            if memory::read(call.pid, call.arguments[at])
                .map(u64::from_ne_bytes)
                .is_some_and(creates) =>
        {
            (None, first)
        }
        Some(CallKind::Open(Flags::Create) | CallKind::Make) => (None, first),
        Some(CallKind::MakeLink) => (None, call.file_from(1)),
        Some(CallKind::Move | CallKind::MoveWithFlags(_) | CallKind::Link) => {
            (first, first.and_then(|it| call.file_from(it.rest)))
        }
        _ => (first, None),
    };
    let opens = matches!(kind, Some(CallKind::Open(_)));
    let look = |(file, is_made): (NamedFile, bool)| {
        let Some(path) = path_of(call, file, proc) else {
            return memory::is_hidden(call.pid).then_some(Lookup::Unknown);
        };
        match kind_at(&path, file.follows()) {
            Err(Errno::NOENT) if is_made => Some(Lookup::New(path)),
            Err(Errno::NOENT) => Some(Lookup::Missing(path)),
            Err(Errno::NOSYS | Errno::NAMETOOLONG) => Some(Lookup::Unknown),
            Ok(FileType::Directory) if opens => Some(Lookup::Directory(path)),
            _ => None,
        }
    };
    let files = [used.zip(Some(false)), made.zip(Some(true))];
    let mut found = Vec::from_iter(files.into_iter().flatten().filter_map(look));
    // Later calls name only the link.
    if let (Some(CallKind::MakeLink), [Lookup::New(link)]) = (kind, &found[..])
        && let Some(text) = memory::path(call.pid, call.arguments[0])
        && let target = link.with_file_name(OsStr::from_bytes(&text))
        && kind_at(&target, true) == Err(Errno::NOENT)
    {
        found.push(Lookup::Missing(target));
    }
    found
}

/// Returns `None` for an open file, and for a call that fails whichever files exist.
fn path_of(call: &Call, file: NamedFile, proc: BorrowedFd<'_>) -> Option<PathBuf> {
    let given = memory::path(call.pid, file.address).filter(|it| !it.is_empty())?;
    let given = Path::new(OsStr::from_bytes(&given));
    let link = match file.directory {
        _ if given.is_absolute() => return Some(given.to_owned()),
        libc::AT_FDCWD => format!("{}/cwd", call.pid),
        number => format!("{}/fd/{number}", call.pid),
    };
    let start = rustix::fs::readlinkat(proc, link, Vec::new()).ok()?;
    Some(Path::new(OsStr::from_bytes(start.as_bytes())).join(given)).filter(|it| it.is_absolute())
}

fn kind_at(path: &Path, follows: bool) -> Result<FileType, Errno> {
    let mut flags = OFlags::PATH | OFlags::CLOEXEC;
    flags.set(OFlags::NOFOLLOW, !follows);
    // `/proc/self/fd` would lead to the directories that this process has open, and tell the caller what is in them.
    let file = rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS)?;
    Ok(FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode))
}
