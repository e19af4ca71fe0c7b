//! Observations of a command at a path, and the check that it would see the same now.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use mesh_protocol::name::Digest;
use mesh_store::Store;
use mesh_store::times::{self, StatTime};
use serde::{Deserialize, Serialize};

use super::footprint::Use;
use super::listing::{DIRECTORY, FILE, Names, entries_of, kind_of};
use super::system;

/// Bits of a mode that are permissions.
const PERMISSIONS: u32 = 0o7777;

/// Knowledge about the bytes of files.
pub(crate) trait Contents {
    /// Returns the digest of a file that a command reads.
    fn digest(&self, file: &Path) -> Option<Digest>;

    /// Keeps a file that a command has written, and returns its digest.
    fn keep(&self, file: &Path) -> Result<Digest, String>;
}

impl Contents for Store {
    fn digest(&self, file: &Path) -> Option<Digest> {
        self.hash_file(file).ok().map(|named| named.name.digest())
    }

    fn keep(&self, file: &Path) -> Result<Digest, String> {
        let named = self.name_file(file).map_err(|error| error.to_string())?;
        Ok(named.name.digest())
    }
}

/// Everything that stat(2) tells about a file, except for the time of its last use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    device: u64,
    inode: u64,
    pub(crate) kind: u8,
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) links: u64,
    pub(crate) length: u64,
    pub(crate) modified: StatTime,
    pub(crate) changed: StatTime,
}

impl Status {
    pub(crate) fn of(found: &fs::Metadata) -> Self {
        Self {
            device: found.dev(),
            inode: found.ino(),
            kind: kind_of(found.file_type()),
            mode: found.mode() & PERMISSIONS,
            owner: (found.uid(), found.gid()),
            links: found.nlink(),
            length: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }

    /// Returns the status of an entry of a stored tree, which belongs to this user.
    pub(crate) fn of_stored(place: &Path, kind: u8, mode: u32, length: u64) -> Self {
        /// The beginning of 2010. Archives cannot have much earlier times.
        const TIME: StatTime = (1_262_304_000, 0);
        let hash = Digest::of(place.as_os_str().as_encoded_bytes()).sha256;
        let inode = hash.first_chunk().copied().map_or(0, u64::from_le_bytes);
        let owner = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        Self {
            device: 0,
            inode,
            kind,
            mode,
            owner,
            links: 1,
            length,
            modified: TIME,
            changed: TIME,
        }
    }

    /// Returns the status of what is at a path, without following a link.
    pub(crate) fn at(path: &Path) -> Option<Self> {
        fs::symlink_metadata(path).ok().map(|found| Self::of(&found))
    }

    /// Returns what all names of a file have in common.
    pub(crate) fn identity(&self) -> (u64, u64) {
        (self.device, self.inode)
    }

    /// Returns true if a file has not changed, or if a directory is the same one, whatever is in it.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match self.kind {
            DIRECTORY => {
                (self.device, self.inode, self.kind) == (other.device, other.inode, other.kind)
            }
            _ => self == other,
        }
    }

    /// Returns true for a file with one name that belongs to this user and their group.
    pub(crate) fn is_ordinary_file(&self) -> bool {
        let own = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        (self.kind, self.links, self.owner) == (FILE, 1, own)
    }

    /// Returns true if every later change gives another status.
    fn is_stable(&self) -> bool {
        times::is_stable(self.modified, self.changed, SystemTime::now())
    }

    /// Returns true if a program with this access sees the same. Other names of a file of the system do not
    /// matter: profilers create and remove them.
    fn is_equivalent(
        &self,
        now: &Self,
        access: Access,
        uses_times: bool,
        is_of_system: bool,
    ) -> bool {
        let is_same_name = || {
            // Two names of one file are the same file for programs that compare them, or that write to one.
            is_of_system
                || self.kind == DIRECTORY
                || self.links == now.links && (self.links == 1 || self.inode == now.inode)
        };
        (self.kind, self.mode) == (now.kind, now.mode)
            // Such a directory passes on its group to new files.
            && (self.mode & libc::S_ISGID == 0 || self.owner.1 == now.owner.1)
            && is_same_name()
            && (access < Access::Metadata || self.owner == now.owner)
            && (access < Access::Metadata || self.kind == DIRECTORY || self.length == now.length)
            && (!uses_times || self.modified == now.modified)
    }
}

/// Depth to which a command accesses a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Access {
    /// Only its existence and kind.
    Kind,
    /// The metadata, too.
    Metadata,
    /// The content: the bytes of a file, or the names in a directory.
    Content,
}

/// State in which a command saw a path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Observation {
    /// Nothing.
    Absent,
    /// A file that the command replaced. It is this user's, has one name, and has the permissions of
    /// the new file. It then makes no difference whether a program writes to it, or removes it first.
    Replaced { mode: u32, may_be_absent: bool },
    /// A symbolic link with this text.
    Link(OsString),
    /// A regular file or a directory.
    Entry {
        found: Status,
        /// An equal status proves that it has not changed.
        is_stable: bool,
        access: Access,
        /// The result depends on the modification time.
        uses_times: bool,
        /// The bytes of a file, or the listing of a directory, if the command read them.
        content: Option<Digest>,
    },
    /// A device, a pipe or a socket, with its kind and its device number.
    Special(u8, u64),
}

impl Observation {
    /// A path in a directory that the user may not search. No kind of file has this number.
    pub(crate) const DENIED: Self = Self::Special(u8::MAX - 1, 0);

    /// Returns what a command sees whose look-up fails in this way.
    fn of_error(error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::PermissionDenied { Self::DENIED } else { Self::Absent }
    }

    /// Returns what anybody sees who only looks whether something is there.
    pub(crate) fn of(path: &Path) -> Self {
        let found = match fs::symlink_metadata(path) {
            Ok(found) => found,
            Err(error) => return Self::of_error(&error),
        };
        let kind = found.file_type();
        if kind.is_symlink() {
            return fs::read_link(path).map_or(Self::Absent, |text| Self::Link(text.into()));
        }
        if !kind.is_dir() && !kind.is_file() {
            return Self::Special(kind_of(kind), found.rdev());
        }
        Self::Entry {
            found: Status::of(&found),
            is_stable: false,
            access: Access::Kind,
            uses_times: false,
            content: None,
        }
    }

    /// Returns the observation of a command that also read the content.
    #[cfg(test)]
    pub(crate) fn with_content(mut self, read: Digest) -> Self {
        if let Self::Entry { access, content, .. } = &mut self {
            (*access, *content) = (Access::Content, Some(read));
        }
        self
    }

    /// Returns the use that a command made of what it saw, apart from changes.
    pub(crate) fn use_made(&self) -> Use {
        match self {
            Self::Entry { found, content: Some(_), .. } if found.kind == DIRECTORY => Use::Listed,
            Self::Entry { content: Some(_), .. } => Use::Read,
            _ => Use::Exists,
        }
    }

    /// Returns what a command would see on this machine, if that equals what it saw in a sandbox.
    pub(crate) fn here(&self, path: &Path, contents: &dyn Contents) -> Option<Self> {
        // A search for a program skips a closed directory as it skips a missing one.
        if *self == Self::Absent && Self::of(path) == Self::DENIED && is_searched_for_programs(path)
        {
            return Some(Self::DENIED);
        }
        let mut seen = self.clone();
        if let Self::Entry { found, .. } = &mut seen {
            *found = Status::at(path)?;
        }
        seen.settle();
        self.holds(path, contents).then_some(seen)
    }

    /// Returns true if two runs have seen the same at a path, as far as the later one has looked.
    pub(crate) fn is_like(&self, later: &Self, path: &Path) -> bool {
        match (self, later) {
            (
                Self::Entry { found, content, .. },
                Self::Entry { found: now, access, uses_times, content: new, .. },
            ) => {
                content == new && found.is_equivalent(now, *access, *uses_times, system::owns(path))
            }
            _ => self == later || matches!(later, Self::Replaced { .. }),
        }
    }

    /// Returns true for a directory that has got or lost entries since.
    pub(crate) fn is_of_changed_directory(&self, path: &Path) -> bool {
        let (Self::Entry { found, .. }, Some(now)) = (self, Status::at(path)) else { return false };
        found.is_same(&now) && found.modified != now.modified
    }

    /// Notes at the end of the command whether an equal status will prove that nothing has changed.
    pub(crate) fn settle(&mut self) {
        if let Self::Entry { found, is_stable, .. } = self {
            *is_stable = found.kind != DIRECTORY && found.is_stable();
        }
    }

    /// Returns true for a file that was read, and differs at most in its bytes.
    pub(crate) fn holds_but_for_content(&self, path: &Path) -> bool {
        let Self::Entry { found, access, uses_times, content: Some(_), .. } = self else {
            return false;
        };
        let now = Status::at(path).map(|now| Status { length: found.length, ..now });
        found.kind == FILE
            && now.is_some_and(|it| found.is_equivalent(&it, *access, *uses_times, false))
    }

    /// Returns true if a command would see the same at this path now.
    pub(crate) fn holds(&self, path: &Path, contents: &dyn Contents) -> bool {
        let found = fs::symlink_metadata(path);
        match (self, found) {
            (Self::Absent | Self::Special(..), Err(error)) => *self == Self::of_error(&error),
            (Self::Absent, Ok(_)) => false,
            (Self::Replaced { may_be_absent, .. }, Err(_)) => *may_be_absent,
            (Self::Replaced { mode, .. }, Ok(now)) => {
                let now = Status::of(&now);
                now.is_ordinary_file()
                    && now.mode == *mode
                    && rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
            }
            (_, Err(_)) => false,
            (Self::Link(text), Ok(found)) => {
                found.is_symlink() && fs::read_link(path).is_ok_and(|now| now == Path::new(text))
            }
            (Self::Entry { found, is_stable, access, uses_times, content }, Ok(now)) => {
                let now = Status::of(&now);
                *is_stable && *found == now
                    || found.is_equivalent(&now, *access, *uses_times, system::owns(path))
                        && content.is_none_or(|content| has_content(path, &now, content, contents))
            }
            (Self::Special(kind, device), Ok(found)) => {
                (*kind, *device) == (kind_of(found.file_type()), found.rdev())
            }
        }
    }
}

/// Returns true for a path in a directory of `PATH`, or on the way to one.
fn is_searched_for_programs(path: &Path) -> bool {
    let all = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&all).any(|it| it.starts_with(path) || path.parent() == Some(&it))
}

/// Returns true if a digest is that of a file's bytes, or of names in a directory.
fn has_content(path: &Path, now: &Status, digest: Digest, contents: &dyn Contents) -> bool {
    match now.kind {
        DIRECTORY => entries_of(path).is_ok_and(|entries| Names::agree(&entries, digest)),
        _ => contents.digest(path) == Some(digest),
    }
}

/// Observations of a command, by path.
pub(crate) type Observations = BTreeMap<OsString, Observation>;
