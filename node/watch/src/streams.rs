//! Standard streams of watched commands.

use std::fs::Metadata;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use rustix::fs::OFlags;
use rustix::pty::OpenptFlags;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

/// One of our output streams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stream {
    /// Standard output.
    Out,
    /// Standard error.
    Err,
}

/// Returns the metadata of an open file.
pub fn metadata_of(stream: &impl AsFd) -> io::Result<Metadata> {
    std::fs::File::from(stream.as_fd().try_clone_to_owned()?).metadata()
}

/// Returns true if both lead to the same file.
pub fn is_same(one: &impl AsFd, other: &impl AsFd) -> bool {
    let inode = |stream: io::Result<Metadata>| stream.ok().map(|found| (found.dev(), found.ino()));
    inode(metadata_of(one)).zip(inode(metadata_of(other))).is_some_and(|(one, other)| one == other)
}

/// Returns true for `/dev/null`.
pub fn is_null(found: &std::fs::Metadata) -> bool {
    found.file_type().is_char_device()
        && std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == found.rdev())
}

/// Opens a pseudoterminal. Returns the end that this process reads, and that for a command.
pub fn open_terminal() -> io::Result<(OwnedFd, OwnedFd)> {
    let ours = rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    rustix::pty::grantpt(&ours)?;
    rustix::pty::unlockpt(&ours)?;
    let path = rustix::pty::ptsname(&ours, Vec::new())?;
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let theirs = rustix::fs::open(path, flags, rustix::fs::Mode::empty())?;
    // The real terminal converts line ends.
    let mut attributes = tcgetattr(&theirs)?;
    attributes.output_modes.remove(rustix::termios::OutputModes::OPOST);
    tcsetattr(&theirs, OptionalActions::Now, &attributes)?;
    Ok((ours, theirs))
}
