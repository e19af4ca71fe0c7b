//! The standard input of a build that may be rolled back, and that of its tools.
//!
//! Input from a file can be read again. Input from a terminal or a pipe cannot, so that a program
//! that reads it has to wait until nothing is pending.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use mesh_frontend::Inode;
use mesh_watch::streams::metadata_of;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::SeekFrom;
use rustix::pipe::{SpliceFlags, tee};

/// Maximum size of a source on standard input: half of what a pipe holds (pipe(7)).
const PEEK_BYTES: usize = 32 * 1024;

/// Length and number of the intervals in which the writer of such a source has to finish. A compiler would wait for it
/// too, and on a busy machine even a preprocessor can take seconds.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);
const PEEK_INTERVALS: u32 = 1000;

/// Position in the build's input, if that is a file.
#[derive(Debug)]
pub(crate) struct Input {
    offset: Option<u64>,
}

impl Input {
    /// Remembers the current position.
    pub(crate) fn at_start() -> Self {
        Self { offset: rustix::fs::tell(io::stdin()).ok() }
    }

    /// Returns to the remembered position.
    pub(crate) fn rewind(&self) {
        if let Some(offset) = self.offset {
            // This input can seek, because it had a position.
            let _ = rustix::fs::seek(io::stdin(), SeekFrom::Start(offset));
        }
    }
}

/// Returns the input if it can be read only once.
pub(crate) fn read_once() -> Option<Inode> {
    let found = metadata_of(&io::stdin()).ok()?;
    let kind = found.file_type();
    let is_once = kind.is_fifo() || kind.is_socket() || io::stdin().is_terminal();
    is_once.then(|| Inode::of(&found))
}

/// Returns the further open files that the build inherits, except for a jobserver and `/dev/null`.
pub(super) fn inherited() -> BTreeMap<u32, Inode> {
    /// A jump in the filter has to reach over all of them.
    const DESCRIPTORS_MAX: usize = 32;
    let numbers =
        mesh_recorder::descriptors_of("self", &std::env::var("MAKEFLAGS").unwrap_or_default());
    let files =
        numbers.into_iter().filter_map(|it| Some((it, Inode::at(format!("/proc/self/fd/{it}"))?)));
    files.filter(|(_, file)| Some(*file) != Inode::at("/dev/null")).take(DESCRIPTORS_MAX).collect()
}

/// Returns all that a tool would read from its standard input, and leaves it there, because the
/// real tool may still need it. Returns nothing for the build's `own` input, and for a text that is
/// long, late, or not ASCII.
pub(super) fn peek(stream: &OwnedFd, own: Option<Inode>) -> Option<String> {
    let found = metadata_of(stream).ok().filter(|found| own != Some(Inode::of(found)))?;
    let mut bytes = vec![0; PEEK_BYTES];
    let length = if found.file_type().is_fifo() {
        let length = final_length(stream)?;
        let (copy, into) = std::io::pipe().ok()?;
        tee(stream, into, PEEK_BYTES, SpliceFlags::NONBLOCK).ok().filter(|it| *it == length)?;
        rustix::io::read(copy, &mut bytes).ok()?
    } else {
        rustix::fs::tell(stream).ok().filter(|position| *position == 0)?;
        let length = rustix::io::pread(stream, &mut bytes, 0).ok()?;
        (length as u64 == found.len()).then_some(length)?
    };
    bytes.truncate(length);
    String::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

/// Waits until a pipe has no writers, and returns the number of bytes in it.
fn final_length(pipe: &OwnedFd) -> Option<usize> {
    // No event tells that the pipe is full, and that its writer therefore waits.
    let interval = Timespec::try_from(PEEK_INTERVAL).ok()?;
    for _ in 0..PEEK_INTERVALS {
        let is_closed = poll(&mut [PollFd::new(pipe, PollFlags::HUP)], Some(&interval)) == Ok(1);
        let length = usize::try_from(rustix::io::ioctl_fionread(pipe).ok()?).ok()?;
        if is_closed || length >= PEEK_BYTES {
            return (length < PEEK_BYTES).then_some(length);
        }
    }
    None
}

/// Reads what [`peek`] has returned, as the tool would have done.
pub(super) fn consume(stream: &OwnedFd) {
    // The same read has just succeeded.
    let _ = rustix::io::read(stream, &mut vec![0; PEEK_BYTES]);
}
