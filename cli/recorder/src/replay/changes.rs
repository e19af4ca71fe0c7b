//! Repeats the changes of a command.

use std::fs::{self, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::time::SystemTime;

use mesh_protocol::name::Digest;
use mesh_store::times::StatTime;
use mesh_store::{BuildError, ErrorKind, ExportOptions, Store};
use mesh_watch::SystemCall;

use crate::model::change::{Attributes, Change, Changes};
use crate::observe::host::{Host, Permit};
use crate::observe::overlap::{Attempt, Claims};
use crate::os::attributes::{check_directory_of, set_time};

/// Makes the same changes again: first removes entries, then creates directories, then files.
pub(crate) fn repeat_changes(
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
