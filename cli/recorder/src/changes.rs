//! Changes that a command left behind, and their repetition.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path};
use std::time::SystemTime;

use mesh_protocol::name::Digest;
use mesh_store::times::{StatTime, rest_of, time_of};
use mesh_store::{ExportOptions, Store};
use mesh_watch::SystemCall;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::host::{Host, Permit};
use super::observation::{Contents, Observation, Status};
use super::overlap::{Attempt, Claims};
use super::own::Own;
use super::trace::Trace;
use crate::{BuildError, ErrorKind};

/// Maximum number of files and directories that one result may have.
const CHANGES_MAX: usize = 100_000;

/// Size of a file whose holes matter. mesh would store and write them as zeros.
const SPARSE_BYTES_MIN: u64 = 1 << 20;

/// Unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Free space below which a write of the command may have failed, unseen by mesh.
const SPACE_BYTES_MIN: u64 = 4 << 20;

/// State in which a command left a path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    /// Nothing is there any more.
    Removed,
    /// A symbolic link with this text.
    Link(OsString, Attributes),
    /// A directory.
    Directory(Attributes),
    /// A regular file.
    File {
        /// Its content.
        content: Digest,
        /// True if it takes the place of an existing file, instead of being written to it.
        is_entry: bool,
        attributes: Attributes,
    },
}

/// Attributes that a new entry gets, and an existing one as far as the command set them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Attributes {
    mode: u32,
    has_mode: bool,
    /// Owner and group; none if they are those of any file that this user creates.
    owner: Option<(u32, u32)>,
    has_owner: bool,
    /// Modification time, which also orders the files.
    modified: StatTime,
    has_time: bool,
}

/// Permissions that a file from another member may have: no other user's identity.
const ORDINARY_MODE: u32 = 0o777;

impl Change {
    /// Returns the content of a regular file.
    pub(super) fn content(&self) -> Option<Digest> {
        if let Self::File { content, .. } = self { Some(*content) } else { None }
    }

    /// Returns the permissions that the command has set itself.
    pub(super) fn own_mode(&self) -> Option<u32> {
        match self {
            Self::Removed | Self::Link(..) => None,
            Self::Directory(it) | Self::File { attributes: it, .. } => {
                it.has_mode.then_some(it.mode)
            }
        }
    }

    /// Returns true if the command has given the entry another time than the current one.
    pub(super) fn has_own_time(&self) -> bool {
        match self {
            Self::Removed => false,
            Self::Link(_, it) | Self::Directory(it) | Self::File { attributes: it, .. } => {
                it.has_time
            }
        }
    }

    /// Makes a change from a sandbox one of this machine. Returns false if it cannot be made here.
    pub(super) fn adopt(&mut self) -> bool {
        match self {
            Self::Removed => true,
            Self::Link(text, attributes) => {
                attributes.owner = None;
                // Another one could lead anywhere.
                Path::new(text).components().all(|step| matches!(step, Component::Normal(_)))
            }
            Self::Directory(attributes) | Self::File { attributes, .. } => {
                attributes.owner = None;
                attributes.mode & !ORDINARY_MODE == 0
            }
        }
    }
}

#[cfg(test)]
impl Change {
    /// Returns a new file with this content and these permissions.
    pub(super) fn of_new_file(content: Digest, mode: u32) -> Self {
        let attributes = Attributes {
            mode,
            has_mode: true,
            owner: Some((0, 0)),
            has_owner: false,
            modified: (0, 0),
            has_time: false,
        };
        Self::File { content, is_entry: true, attributes }
    }
}

/// The changes of one command, by path.
pub(super) type Changes = BTreeMap<OsString, Change>;

/// Reason why changes cannot be repeated.
type Doubt = String;

/// Collects what a command has changed, and stores the content of its files.
pub(super) fn collect(
    trace: &Trace,
    contents: &dyn Contents,
    started: SystemTime,
) -> Result<Changes, Doubt> {
    let mut collector = Collector { trace, contents, started, changes: Changes::new() };
    for (path, own) in &trace.own {
        collector.add(path, own, trace.seen.get(path))?;
    }
    Ok(collector.changes)
}

struct Collector<'s> {
    trace: &'s Trace,
    contents: &'s dyn Contents,
    started: SystemTime,
    changes: Changes,
}

impl Collector<'_> {
    fn add(&mut self, path: &Path, own: &Own, seen: Option<&Observation>) -> Result<(), Doubt> {
        let Ok(found) = fs::symlink_metadata(path) else {
            if own.before.is_some() {
                self.insert(path, Change::Removed)?;
            }
            return Ok(());
        };
        let status = Status::of(&found);
        let is_touched = found.is_dir() && (own.has_mode || own.has_owner);
        let is_old = own.before.is_some_and(|before| before.is_same(&status));
        if is_old && !is_touched {
            return Ok(());
        }
        let change = self.state(path, &found, own)?;
        let is_same = match (&change, seen, own.before) {
            // A file that the command opened for writing, but did not change, or that had another name for a while.
            (
                Change::File { content, .. },
                Some(Observation::Entry { content: Some(known), .. }),
                Some(before),
            ) => {
                !own.is_entry
                    && content == known
                    && (before.mode, before.owner, before.modified)
                        == (status.mode, status.owner, status.modified)
            }
            _ => false,
        };
        if !is_same {
            self.insert(path, change)?;
        }
        if found.is_dir() && own.is_entry && !is_old {
            self.add_entries(path)?;
        }
        Ok(())
    }

    /// Returns true if the command has created an entry, by itself or with a directory that it moved.
    fn is_creator(&self, path: &Path) -> bool {
        let own = &self.trace.own;
        own.contains_key(path)
            || path.ancestors().any(|it| own.get(it).is_some_and(|it| it.is_moved))
    }

    /// Adds everything in a new directory.
    fn add_entries(&mut self, directory: &Path) -> Result<(), Doubt> {
        let failed = |error: io::Error| format!("{}: {error}", directory.display());
        let own = Own::of_new_entry();
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if !self.is_creator(&path) {
                return Err(format!("another program created {} meanwhile", path.display()));
            }
            let found = fs::symlink_metadata(&path).map_err(failed)?;
            let change = self.state(&path, &found, &own)?;
            self.insert(&path, change)?;
            if found.is_dir() {
                self.add_entries(&path)?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, path: &Path, change: Change) -> Result<(), Doubt> {
        if self.changes.len() >= CHANGES_MAX {
            return Err(format!("it changed more than {CHANGES_MAX} files"));
        }
        self.changes.insert(path.into(), change);
        Ok(())
    }

    fn state(&self, path: &Path, found: &Metadata, own: &Own) -> Result<Change, Doubt> {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let kind = found.file_type();
        if has_attributes(path) {
            return Err(format!("{} has extended attributes", path.display()));
        }
        check_directory_of(path)?;
        let Status { mode, owner, modified, changed, .. } = Status::of(found);
        let attributes = Attributes {
            mode,
            has_mode: own.has_mode,
            owner: Some(owner),
            has_owner: own.has_owner,
            modified,
            // The clock of files runs up to a tick behind.
            has_time: time_of(modified) + rest_of(modified, changed) < self.started
                || time_of(modified) > SystemTime::now(),
        };
        if kind.is_symlink() {
            let text = fs::read_link(path).map_err(|error| failed(&error))?;
            return Ok(Change::Link(text.into(), attributes));
        }
        if kind.is_dir() {
            return Ok(Change::Directory(attributes));
        }
        if !kind.is_file() {
            return Err(format!("it left {}, which is no file", path.display()));
        }
        if found.nlink() > 1 {
            return Err(format!("{} has several names", path.display()));
        }
        if found.len() > SPARSE_BYTES_MIN && found.blocks() * BLOCK_BYTES < found.len() / 2 {
            return Err(format!("{} is a sparse file", path.display()));
        }
        if is_nearly_full(path) {
            return Err(format!("the disk of {} is almost full", path.display()));
        }
        let content = self.contents.keep(path).map_err(|error| failed(&error))?;
        Ok(Change::File { content, is_entry: own.is_entry, attributes })
    }
}

/// Returns true if a write may have failed for lack of space.
fn is_nearly_full(path: &Path) -> bool {
    let parent = path.parent().unwrap_or(path);
    rustix::fs::statvfs(parent).is_ok_and(|found| found.f_bavail * found.f_frsize < SPACE_BYTES_MIN)
}

/// Checks that the permissions of a new entry do not come from its directory (acl(5), "default ACL").
fn check_directory_of(path: &Path) -> Result<(), Doubt> {
    let directory = path.parent().unwrap_or(path);
    match rustix::fs::getxattr(directory, "system.posix_acl_default", &mut [0; 0][..]) {
        Ok(_) => Err(format!("{} has a default access control list", directory.display())),
        Err(_) => Ok(()),
    }
}

/// Returns true if a file has attributes that are not repeated, such as an access control list.
pub(super) fn has_attributes(path: &Path) -> bool {
    let mut names = [0; 1024];
    match rustix::fs::llistxattr(path, &mut names) {
        Ok(0) => false,
        Ok(length) => {
            // The system sets this one by itself.
            let mut names =
                names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
            names.any(|name| name != b"security.selinux")
        }
        Err(Errno::RANGE) => true,
        Err(_) => false,
    }
}

/// Makes the same changes again: first removes entries, then creates directories, then files.
pub(super) fn repeat(
    changes: &Changes,
    store: &Store,
    host: Option<&dyn Host>,
) -> Result<(), BuildError> {
    let claims = Claims::new();
    for (path, change) in changes {
        claims.add(path.as_ref(), Attempt::Write);
        if *change != Change::Removed {
            check_directory_of(path.as_ref()).map_err(|it| BuildError::new(ErrorKind::Data, it))?;
        }
    }
    for (path, change) in changes.iter().rev() {
        if *change == Change::Removed {
            let path = Path::new(path);
            let is_directory = fs::symlink_metadata(path).is_ok_and(|found| found.is_dir());
            let removal = if is_directory {
                mesh_watch::Change::RemoveDirectory
            } else {
                mesh_watch::Change::Remove
            };
            let _permit = admit(host, SystemCall::Change(removal(path.into())))?;
            let removed = if is_directory { fs::remove_dir(path) } else { fs::remove_file(path) };
            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(BuildError::io(path)(error));
                }
                _ => {}
            }
        }
    }
    let start = SystemTime::now();
    // Entries, by the time at which the command left them.
    let mut ordered = Vec::new();
    let mut directories = Vec::new();
    for (path, change) in changes {
        let path = Path::new(path);
        let _permit = match change {
            Change::Removed => None,
            Change::File { is_entry: false, .. } if path.is_file() && !path.is_symlink() => {
                drop(admit_attributes(host, path)?);
                admit(
                    host,
                    SystemCall::Open {
                        path: path.into(),
                        flags: (libc::O_WRONLY | libc::O_TRUNC) as u64,
                    },
                )?
            }
            _ => admit(host, SystemCall::Change(mesh_watch::Change::Make(path.into())))?,
        };
        let attributes = match change {
            Change::Removed => continue,
            Change::Directory(attributes) => {
                let is_new = match fs::create_dir(path) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                        return Err(BuildError::io(path)(error));
                    }
                    made => made.is_ok(),
                };
                directories.push((path, attributes, is_new));
                attributes
            }
            Change::Link(text, attributes) => {
                remove_file(path)?;
                symlink(text, path).map_err(BuildError::io(path))?;
                attributes.apply(path, true).map_err(BuildError::io(path))?;
                attributes
            }
            Change::File { content, is_entry, attributes } => {
                write(path, *content, *is_entry, attributes, store)?;
                attributes
            }
        };
        if !attributes.has_time {
            ordered.push((attributes.modified, path));
        }
    }
    // Only now, because a directory may be read-only in the end, and its time changes with its entries.
    for (path, attributes, is_new) in directories.into_iter().rev() {
        let _permit = admit_attributes(host, path)?;
        attributes.apply(path, is_new).map_err(BuildError::io(path))?;
    }
    set_order(ordered, start, host)
}

/// Announces a system call of this process to the build, if there is one.
fn admit(host: Option<&dyn Host>, call: SystemCall) -> Result<Option<Permit<'_>>, BuildError> {
    host.map(|host| host.admit(std::process::id(), &call)).transpose()
}

fn admit_attributes<'h>(
    host: Option<&'h dyn Host>,
    path: &Path,
) -> Result<Option<Permit<'h>>, BuildError> {
    admit(host, SystemCall::Change(mesh_watch::Change::Attributes(path.into(), false)))
}

/// Gives entries the order in time that the command gave them, so that `make` sees the same files as newer. All times
/// are between `start` and now.
fn set_order(
    mut entries: Vec<(StatTime, &Path)>,
    start: SystemTime,
    host: Option<&dyn Host>,
) -> Result<(), BuildError> {
    entries.sort();
    let count = entries.chunk_by(|one, next| one.0 == next.0).count();
    let step = start.elapsed().unwrap_or_default() / u32::try_from(count + 1).unwrap_or(u32::MAX);
    let mut time = start.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    for same in entries.chunk_by(|one, next| one.0 == next.0) {
        time += step;
        let tv_sec = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        for (_, path) in same {
            let _permit = admit_attributes(host, path)?;
            match set_time(path, (tv_sec, time.subsec_nanos().into())) {
                // It belongs to another user.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                set => set.map_err(BuildError::io(path))?,
            }
        }
    }
    Ok(())
}

impl Attributes {
    /// Sets the attributes that the command has set, or all of a new entry.
    fn apply(&self, path: &Path, is_new: bool) -> io::Result<()> {
        let found = fs::symlink_metadata(path)?;
        if let Some((user, group)) = self.owner
            && (is_new || self.has_owner)
            && (found.uid(), found.gid()) != (user, group)
        {
            lchown(path, Some(user), Some(group))?;
        }
        if (is_new || self.has_mode) && !found.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        if self.has_time { set_time(path, self.modified) } else { Ok(()) }
    }
}

/// Sets the times of a file, or of a link itself.
pub(super) fn set_time(path: &Path, (tv_sec, tv_nsec): StatTime) -> io::Result<()> {
    let time = Timespec { tv_sec, tv_nsec };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn write(
    path: &Path,
    content: Digest,
    is_entry: bool,
    attributes: &Attributes,
    store: &Store,
) -> Result<(), BuildError> {
    let found = fs::symlink_metadata(path).ok().filter(Metadata::is_file);
    let is_new = found.is_none() || is_entry;
    if is_new {
        remove_file(path)?;
        store.export(content, path, &ExportOptions { mode: attributes.mode, mtime: None })?;
    } else {
        let file = OpenOptions::new().write(true).truncate(true).open(path);
        let mut file = file.map_err(BuildError::io(path))?;
        store.open_checked(content)?.copy_to(&mut file).map_err(BuildError::io(path))?;
    }
    attributes.apply(path, is_new).map_err(BuildError::io(path))
}

fn remove_file(path: &Path) -> Result<(), BuildError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(BuildError::io(path)(error)),
        _ => Ok(()),
    }
}
