//! Changes of the file system that an undo makes, none of which overwrites a concurrent write.
//!
//! A check before a change leaves a gap, in which an editor can save. An entry is therefore first moved aside in one
//! step, and checked there. A file that is restored in place is leased, so that no other program can open it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_store::files;
use rustix::fs::{AtFlags, CWD, RenameFlags, Timespec, Timestamps, renameat_with};
use rustix::io::Errno;

use super::ledger::Look;
use super::look;
use super::record::Attributes;
use super::writers::{Lease, has_foreign_writer};

/// Replaces `seen` at a path by a link to `backup`, or by nothing. Returns false if the path no longer is as it was seen.
/// Calls `rescue` with a file of another program that cannot return to the path, because a newer one is there.
pub(super) fn entry(
    path: &Path,
    seen: &Look,
    backup: Option<&Path>,
    rescue: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<bool> {
    match seen {
        Look::Nothing => {}
        Look::Directory(_) => fs::remove_dir(path)?,
        Look::File(..) => {
            let aside = aside_of(path);
            let is_exchanged = match backup {
                Some(backup) => exchange_with(backup, path, &aside)?,
                None => false,
            };
            if !is_exchanged {
                fs::rename(path, &aside)?;
            }
            let has_writer = seen.is_regular() && has_foreign_writer(&aside);
            if has_writer || !look::at(&aside, |_| false).matches(seen) {
                let is_back = match is_exchanged {
                    true => {
                        exchange(&aside, path).is_ok()
                            && inode_at(&aside) == backup.and_then(inode_at)
                    }
                    false => fs::hard_link(&aside, path).is_ok(),
                };
                if !is_back {
                    rescue(&aside)?;
                }
                return fs::remove_file(&aside).map(|()| false);
            }
            fs::remove_file(&aside)?;
            if is_exchanged {
                return Ok(true);
            }
        }
    }
    match backup.map_or(Ok(()), |backup| fs::hard_link(backup, path)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        linked => linked.map(|()| true),
    }
}

fn aside_of(path: &Path) -> PathBuf {
    path.with_file_name(format!(".mesh-aside-{}", std::process::id()))
}

/// Puts a link to `backup` at `path`, and the entry that was there at `aside`. Returns false if that is not possible in
/// one step, as on NFS.
fn exchange_with(backup: &Path, path: &Path, aside: &Path) -> io::Result<bool> {
    fs::hard_link(backup, aside)?;
    match exchange(aside, path) {
        Ok(()) => Ok(true),
        Err(_) => fs::remove_file(aside).map(|()| false),
    }
}

fn exchange(one: &Path, other: &Path) -> Result<(), Errno> {
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)
}

/// Moves a file to a free name.
pub(super) fn name(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // The file system lacks the flag.
        Err(Errno::INVAL) => fs::hard_link(from, to).and_then(|()| fs::remove_file(from)),
        moved => Ok(moved?),
    }
}

/// Writes a copy back into the file `seen`. Returns its metadata, or `None` if it no longer is as it was seen.
pub(super) fn content(
    path: &Path,
    seen: &Look,
    copy: &Path,
    attributes: Attributes,
) -> io::Result<Option<fs::Metadata>> {
    let Look::File(_, state) = seen else { return Ok(None) };
    if has_foreign_writer(path) {
        return Ok(None);
    }
    let mut content = files::open(copy, File::options().read(true))?;
    let open = || File::options().read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(path);
    let file = match open() {
        // The build has removed the permission.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            let file = open()?;
            file.set_permissions(Permissions::from_mode(state.mode))?;
            file
        }
        file => file?,
    };
    let _lease = Lease::take(&file);
    if !look::at_open(&file).matches(seen) {
        return Ok(None);
    }
    file.set_len(0)?;
    io::copy(&mut content, &mut &file)?;
    if file.metadata()?.mode() & 0o7777 != attributes.mode {
        file.set_permissions(Permissions::from_mode(attributes.mode))?;
    }
    rustix::fs::futimens(&file, &timestamps(attributes))?;
    file.metadata().map(Some)
}

/// Sets permissions and times.
pub(super) fn attributes(path: &Path, attributes: Attributes) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if !found.is_symlink() && found.mode() & 0o7777 != attributes.mode {
        fs::set_permissions(path, Permissions::from_mode(attributes.mode))?;
    }
    times(path, attributes)
}

/// Sets only the times.
pub(super) fn times(path: &Path, attributes: Attributes) -> io::Result<()> {
    Ok(rustix::fs::utimensat(CWD, path, &timestamps(attributes), AtFlags::SYMLINK_NOFOLLOW)?)
}

fn timestamps(attributes: Attributes) -> Timestamps {
    let time = |(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec };
    Timestamps {
        last_access: time(attributes.accessed),
        last_modification: time(attributes.modified),
    }
}

pub(super) fn inode_at(path: &Path) -> Option<Inode> {
    fs::symlink_metadata(path).ok().map(|found| Inode::of(&found))
}
