//! The standard streams and the other open files that a command gets.

use std::fs::Metadata;
use std::io::{self, IsTerminal, PipeReader, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;
use std::sync::OnceLock;

use mesh_protocol::name::Digest;
use mesh_store::Store;
use mesh_watch::streams::{is_null, metadata_of, open_terminal};
use rustix::fs::OFlags;
use serde::Serialize;

use crate::model::uncacheable::Uncacheable;

/// Standard input of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum Input {
    /// Always the same, such as `/dev/null`.
    Constant,
    /// A file with this content, from this position on. The digest of its path follows, because the trace records
    /// there whether its time matters.
    File(Digest, u64, Digest),
    /// Anything else, which cannot be read again.
    Stream,
}

impl Input {
    pub(crate) fn of(stdin: BorrowedFd<'_>, store: &Store) -> Self {
        let Ok(found) = metadata_of(&stdin) else { return Self::Constant };
        if found.is_file() {
            let link = PathBuf::from(format!("/proc/self/fd/{}", stdin.as_raw_fd()));
            return match (store.hash_file(&link), rustix::fs::tell(stdin), link.read_link()) {
                (Ok(named), Ok(position), Ok(path)) => Self::File(
                    named.name.digest(),
                    position,
                    Digest::of(path.as_os_str().as_encoded_bytes()),
                ),
                _ => Self::Stream,
            };
        }
        if is_null(&found) { Self::Constant } else { Self::Stream }
    }
}

/// An output stream of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum Sink {
    /// The command writes to a pipe, whose content mesh prints.
    Pipe,
    /// The same with a pseudoterminal, so that compilers colour their messages.
    Terminal,
    /// The command writes to this file itself, so that it can tell whether it reads the same one.
    File,
    /// The same for a device, such as `/dev/full`, whose answers only the command understands.
    Device(u64),
}

impl Sink {
    pub(crate) fn of(stream: &impl AsFd) -> Self {
        match metadata_of(stream) {
            Ok(found) if found.is_file() => Self::File,
            Ok(found) if found.file_type().is_char_device() && !stream.as_fd().is_terminal() => {
                Self::Device(found.rdev())
            }
            _ => Self::Pipe,
        }
    }

    /// Returns the end that mesh reads and that of the command, if mesh copies this stream.
    pub(crate) fn open(self) -> io::Result<Option<(OwnedFd, OwnedFd)>> {
        match self {
            Self::Pipe => io::pipe().map(|(ours, theirs)| Some((ours.into(), theirs.into()))),
            Self::Terminal => open_terminal().map(Some),
            Self::File | Self::Device(_) => Ok(None),
        }
    }
}

/// Returns the reason why nothing about a command can be remembered, whatever it does.
pub(crate) fn uncacheable_by_streams() -> Option<Uncacheable> {
    let flags = |fd: BorrowedFd<'_>| rustix::fs::fcntl_getfl(fd).unwrap_or(OFlags::empty());
    let is_appended = |fd: BorrowedFd<'_>| {
        metadata_of(&fd).is_ok_and(|found| found.is_file()) && flags(fd).contains(OFlags::APPEND)
    };
    if is_appended(io::stdout().as_fd()) || is_appended(io::stderr().as_fd()) {
        return Some(Uncacheable::AppendedOutput);
    }
    let is_written = |found: Metadata| found.is_file() || found.file_type().is_fifo();
    if metadata_of(&io::stdin()).is_ok_and(is_written)
        && flags(io::stdin().as_fd()).intersects(OFlags::RDWR | OFlags::WRONLY)
    {
        return Some(Uncacheable::WritableInput);
    }
    None
}

/// Returns the open files that a command gets from the caller of mesh, besides the standard streams and the
/// jobserver of `make`.
pub(crate) fn foreign_descriptors() -> Vec<u32> {
    static OPEN: OnceLock<Vec<u32>> = OnceLock::new();
    OPEN.get_or_init(|| descriptors_of("self", &std::env::var("MAKEFLAGS").unwrap_or_default()))
        .clone()
}

/// Returns the same for a child of any process.
pub fn descriptors_of(process: &str, makeflags: &str) -> Vec<u32> {
    let jobserver = makeflags.split_once("--jobserver-auth=").map_or("", |(_, pipe)| pipe);
    let jobserver: Vec<&str> = jobserver.split([' ', ',']).take(2).collect();
    let open = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    let names = open.filter_map(|entry| entry.file_name().into_string().ok());
    let is_passed_on = |number: &u32| {
        if process == "self" {
            return mesh_watch::is_inherited(*number);
        }
        let info = std::fs::read_to_string(format!("/proc/{process}/fdinfo/{number}"));
        let info = info.unwrap_or_default();
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = flags.and_then(|flags| i32::from_str_radix(flags.trim(), 8).ok());
        flags.is_some_and(|flags| flags & libc::O_CLOEXEC == 0)
    };
    let numbers = names.filter(|name| !jobserver.contains(&name.as_str()));
    numbers.filter_map(|name| name.parse().ok()).filter(|at| *at > 2).filter(is_passed_on).collect()
}

/// Returns a pipe that a thread fills with some content, for as long as the pipe has a reader.
pub(crate) fn pipe_from(mut content: impl Read + Send + 'static) -> io::Result<PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    std::thread::Builder::new().spawn(move || {
        if io::copy(&mut content, &mut writer)
            .is_err_and(|it| it.kind() != io::ErrorKind::BrokenPipe)
        {
            // The command would take the end of the pipe for that of its input, and its result would be remembered.
            std::process::abort();
        }
    })?;
    Ok(reader)
}
