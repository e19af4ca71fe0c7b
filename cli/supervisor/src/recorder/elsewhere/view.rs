//! Facts about the files of the requester's machine that its sandbox elsewhere cannot have.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mesh_protocol::codec::Format;
use rustix::fs::{Access, AtFlags, CWD, Timespec, Timestamps};
use serde::{Deserialize, Serialize};

use crate::watch::MetadataChange;

/// Maximum size of a description, in bytes.
const VIEW_BYTES_MAX: u64 = 64 << 20;

pub(super) const VIEW: Format = Format { magic: *b"\x89MVIEW\0\x01", bytes_max: VIEW_BYTES_MAX };

/// Description of files and directories, and of the user.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct View {
    /// User and group of the command.
    pub(super) user: (u32, u32),
    /// Names in directories, in the order in which the machine lists them.
    pub(super) order: BTreeMap<OsString, Vec<OsString>>,
    pub(super) files: BTreeMap<OsString, FileView>,
    /// A random number if the command runs tests. Its thunk succeeds whatever their verdicts are, so no memo may know it.
    pub(super) test_run: Option<u64>,
}

/// Metadata of a file or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct FileView {
    mode: u32,
    owner: (u32, u32),
    links: u64,
    /// Modification time, if the result depends on it.
    pub(super) modified: Option<(i64, i64)>,
    /// The command may write to it.
    pub(super) is_writable: bool,
}

impl FileView {
    pub(super) fn of(path: &Path, found: &Metadata, has_time: bool) -> Self {
        Self {
            mode: found.mode() & 0o7777,
            owner: (found.uid(), found.gid()),
            // Directories have one for each directory inside.
            links: if found.is_dir() { 1 } else { found.nlink() },
            modified: has_time.then(|| (found.mtime(), found.mtime_nsec())),
            is_writable: rustix::fs::access(path, Access::WRITE_OK).is_ok(),
        }
    }
}

impl View {
    /// Adds the files of another view.
    pub(super) fn extend(&mut self, other: Self) {
        (self.user, self.test_run) = (other.user, other.test_run);
        self.order.extend(other.order);
        self.files.extend(other.files);
    }

    /// Gives files that the command may change the times that they have on the machine.
    pub(super) fn set_times(&self) {
        // Inner paths first, because nothing changes in a directory afterwards.
        for (path, file) in self.files.iter().rev() {
            if let Some((seconds, nanoseconds)) = file.modified {
                let time = Timespec { tv_sec: seconds, tv_nsec: nanoseconds };
                let times = Timestamps { last_access: time, last_modification: time };
                // All others are read-only here.
                let _ = rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW);
            }
        }
    }

    /// Returns what stat(2) tells about a path on the machine, as far as it differs from the sandbox. The command owns
    /// all files that it creates.
    pub(super) fn change(&self, path: &Path, is_own: bool) -> MetadataChange {
        match self.files.get(path.as_os_str()) {
            Some(file) if !is_own => MetadataChange {
                mode: Some(file.mode),
                owner: file.owner,
                links: (file.links > 1).then_some(file.links),
                modified: file.modified,
            },
            _ => MetadataChange { owner: self.user, ..MetadataChange::default() },
        }
    }
}
