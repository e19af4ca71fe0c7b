//! The arguments in which system calls name their files, for builds, the recorder and the container engine.

use std::os::fd::RawFd;

use rustix::fs::AtFlags;

use super::Call;
use crate::calls::{self, Naming};

/// A file as a call names it, in the form that fstatat(2) takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NamedFile {
    /// The directory at which a relative path begins.
    pub directory: RawFd,
    /// Address of the path. Zero stands for the directory argument itself.
    pub address: u64,
    /// Flags, among them those that the call implies.
    pub flags: AtFlags,
    /// Position of the next argument.
    pub rest: usize,
}

impl Call {
    /// Returns the first file that the call names.
    pub fn file(&self) -> Option<NamedFile> {
        self.file_from(0)
    }

    /// Returns the file that the call names from this argument on, such as the new name of a move.
    pub(crate) fn file_from(&self, at: usize) -> Option<NamedFile> {
        let (first, second) = (self.arguments[at], self.arguments[at + 1]);
        let (directory, address, flags, length) = match calls::describe(self.number)?.naming()? {
            Naming::Path => (libc::AT_FDCWD, first, AtFlags::empty(), 1),
            Naming::Unfollowed => (libc::AT_FDCWD, first, AtFlags::SYMLINK_NOFOLLOW, 1),
            Naming::Descriptor => (first as RawFd, 0, AtFlags::EMPTY_PATH, 1),
            Naming::At => (first as RawFd, second, AtFlags::empty(), 2),
            Naming::AtWithFlags(flags) => {
                (first as RawFd, second, AtFlags::from_bits_retain(self.arguments[flags] as u32), 2)
            }
        };
        Some(NamedFile { directory, address, flags, rest: at + length })
    }
}

impl NamedFile {
    /// Returns true unless the call says that it means a symbolic link itself.
    pub fn follows(self) -> bool {
        !self.flags.contains(AtFlags::SYMLINK_NOFOLLOW)
    }
}
