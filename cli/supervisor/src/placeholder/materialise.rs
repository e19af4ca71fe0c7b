//! Writes objects from the store to files of the user.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use mesh_frontend::{OverwriteMode, PlannedOutput, has_default_acl};
use mesh_protocol::name::ValueName;
use mesh_recorder::BuildError;
use mesh_store::ObjectReader;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, UTIME_NOW};

/// A file to write.
#[derive(Clone, Debug)]
pub(crate) struct OutputFile {
    pub(crate) path: PathBuf,
    pub(crate) name: ValueName,
    /// Permission bits of a new file.
    pub(crate) mode: u32,
    pub(crate) overwrite: OverwriteMode,
}

/// Writes an object to a file as its tool would have done it. Returns the metadata of the file.
pub(crate) fn write(file: &OutputFile, bytes: &mut ObjectReader) -> Result<Metadata, BuildError> {
    let copy = |file: &mut File| bytes.copy_to(file).and_then(|()| stamp(file));
    let written = match written_into(&file.path, file.overwrite) {
        Some(_) => overwrite(&file.path, copy),
        None => place(&file.path, file.mode, copy),
    };
    written.and_then(|file| file.metadata()).map_err(BuildError::io(&file.path))
}

/// Returns the existing file into which an output is written; `None` if the output is a new file.
fn written_into(path: &Path, overwrite: OverwriteMode) -> Option<Metadata> {
    let existing = fs::symlink_metadata(path).ok()?;
    (existing.is_file() && overwrite.writes_in_place(&existing)).then_some(existing)
}

/// Returns true if an output is written into the existing file.
pub(crate) fn is_written_into(path: &Path, overwrite: OverwriteMode) -> bool {
    written_into(path, overwrite).is_some()
}

/// Writes into the file at a path, which keeps its inode, and so its other names, its owner and its
/// permissions.
fn overwrite(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    let mut file = File::options()
        .write(true)
        .truncate(true)
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)?;
    write(&mut file)?;
    Ok(file)
}

/// Returns true if an output is written into a file that a placeholder cannot replace. Such a file
/// has other names, another owner or group, extended attributes, or execute bits that do not follow
/// from its content.
pub(crate) fn keeps_file(output: &PlannedOutput) -> bool {
    written_into(&output.path, output.overwrite).is_some_and(|existing| {
        existing.nlink() > 1
            || existing.uid() != rustix::process::geteuid().as_raw()
            || Some(existing.gid()) != group_of_new(&output.path)
            || has_odd_execute_bits(&existing, output.executable)
            || has_attributes(&output.path)
    })
}

/// Returns true if a placeholder with these permissions would have others as a file.
fn has_odd_execute_bits(existing: &Metadata, executable: bool) -> bool {
    let mode = existing.mode();
    let readable = (mode & 0o444) >> 2;
    mode & 0o111 != if executable { readable } else { 0 }
}

/// Returns the group of a new file at this path.
fn group_of_new(path: &Path) -> Option<u32> {
    let directory = fs::metadata(path.parent()?).ok()?;
    let inherits = directory.mode() & Mode::SGID.as_raw_mode() != 0;
    Some(if inherits { directory.gid() } else { rustix::process::getegid().as_raw() })
}

/// Returns true if the file has attributes that a new one would not get, such as an access control
/// list.
fn has_attributes(path: &Path) -> bool {
    let mut names = [0; 256];
    match rustix::fs::llistxattr(path, &mut names) {
        Ok(length) => {
            let mut names = names[..length].split(|byte| *byte == 0);
            // A new file gets its label from the directory.
            names.any(|name| !name.is_empty() && name != b"security.selinux")
        }
        Err(error) => error == rustix::io::Errno::RANGE,
    }
}

/// Creates a file at a path with these permissions. It appears there with its whole content, even
/// if the build is killed. An existing file is unlinked, as compilers do. Returns the file, open
/// for reading and writing.
pub(crate) fn place(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let mut file = match rustix::fs::openat(CWD, directory, flags, Mode::from_raw_mode(mode)) {
        Ok(file) => File::from(file),
        // The file system has no files without names.
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::ISDIR) => {
            return place_by_rename(path, mode, write);
        }
        Err(error) => return Err(error.into()),
    };
    write(&mut file)?;
    set_mode(&file, directory, mode)?;
    let source = format!("/proc/self/fd/{}", file.as_raw_fd());
    remove_if_there(path)?;
    rustix::fs::linkat(CWD, source, CWD, path, AtFlags::SYMLINK_FOLLOW)?;
    Ok(file)
}

fn place_by_rename(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let beside = path.with_file_name(format!(".{name}.mesh{}", std::process::id()));
    let directory = path.parent().unwrap_or(Path::new("/"));
    let mut file = File::options().write(true).read(true).create_new(true).open(&beside)?;
    let placed = write(&mut file)
        .and_then(|()| set_mode(&file, directory, mode))
        .and_then(|()| fs::rename(&beside, path));
    match placed {
        Ok(()) => Ok(file),
        Err(error) => {
            remove_if_there(&beside)?;
            Err(error)
        }
    }
}

/// Makes a file newer than all earlier ones, as it would be if its tool had run. Results from the
/// memo can follow each other within one tick of the clock for file times. Since Linux 6.13, a file
/// whose times were read gets a precise time at its next change, and no file gets an earlier time
/// after that (`Documentation/filesystems/multigrain-ts.rst`).
pub(super) fn stamp(file: &File) -> io::Result<()> {
    rustix::fs::fstat(file)?;
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    Ok(rustix::fs::futimens(file, &times)?)
}

/// Sets the permissions, whatever our own umask removed. The umask does not apply to files that get
/// the default access control list of their directory, so these have the right ones already.
fn set_mode(file: &File, directory: &Path, mode: u32) -> io::Result<()> {
    if has_default_acl(directory) {
        return Ok(());
    }
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))
}

/// Removes a file, if it exists.
fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the permissions of a tool's output: those of the file that the tool writes into, or what
/// `umask` leaves of all.
pub(crate) fn mode_for(output: &PlannedOutput, executable: bool, umask: u32) -> u32 {
    if let Some(existing) = written_into(&output.path, output.overwrite) {
        return existing.mode() & 0o7777;
    }
    let all = match output.overwrite {
        OverwriteMode::ReplaceWith { mode, is_masked: false } => return mode,
        OverwriteMode::ReplaceWith { mode, is_masked: true } => mode,
        _ if executable => 0o777,
        _ => 0o666,
    };
    let is_masked = !output.path.parent().is_some_and(has_default_acl);
    if is_masked { all & !umask } else { all }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use mesh_store::{Store, StoreOptions};

    use super::*;

    fn output(path: &Path, overwrite: OverwriteMode) -> PlannedOutput {
        PlannedOutput {
            tag: "out".parse().unwrap(),
            path: path.to_owned(),
            required: true,
            executable: false,
            overwrite,
        }
    }

    fn set(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    /// Writes "new" to a file that has another name. Returns true if the other name has that
    /// content too, and the permissions.
    fn write_over(old: &str, mode: u32, overwrite: OverwriteMode) -> (bool, u32) {
        let place = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(place.path().join("store"))).unwrap();
        let name = ValueName(store.put_bytes(b"new").unwrap());
        let (path, other) = (place.path().join("output"), place.path().join("other"));
        fs::write(&path, old).unwrap();
        set(&path, mode);
        fs::hard_link(&path, &other).unwrap();
        let mode = mode_for(&output(&path, overwrite), false, 0o027);
        let file = OutputFile { path: path.clone(), name, mode, overwrite };
        let mut bytes = store.open_checked(name.digest()).unwrap();
        let written = write(&file, &mut bytes).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        (fs::read(&other).unwrap() == b"new", written.mode() & 0o7777)
    }

    #[test]
    fn each_way_of_writing_matches_its_tools() {
        assert_eq!(write_over("old content", 0o751, OverwriteMode::InPlace), (true, 0o751));
        assert_eq!(write_over("old content", 0o751, OverwriteMode::Replace), (false, 0o640));
        assert_eq!(
            write_over("old content", 0o600, OverwriteMode::ReplaceUnlessEmpty),
            (false, 0o640)
        );
        assert_eq!(write_over("", 0o600, OverwriteMode::ReplaceUnlessEmpty), (true, 0o600));
        assert_eq!(write_over("", 0o600, OverwriteMode::Replace), (false, 0o640));
    }

    #[test]
    fn a_default_access_control_list_replaces_the_umask() {
        let place = tempfile::tempdir().unwrap();
        // Version 2. Entries for owner, group and others, each with its permissions and without an
        // id.
        let mut list = 2_u32.to_le_bytes().to_vec();
        for (tag, permissions) in [(1_u16, 7_u16), (4, 6), (32, 0)] {
            list.extend([tag, permissions].into_iter().flat_map(u16::to_le_bytes));
            list.extend(u32::MAX.to_le_bytes());
        }
        let name = "system.posix_acl_default";
        let flags = rustix::fs::XattrFlags::empty();
        if rustix::fs::setxattr(place.path(), name, &list, flags).is_err() {
            // The file system has no access control lists.
            return;
        }
        let path = place.path().join("output");
        let mode = mode_for(&output(&path, OverwriteMode::Replace), false, 0o077);
        let file = super::place(&path, mode, |_| Ok(())).unwrap();
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o660);
    }

    #[test]
    fn a_file_is_kept_if_a_new_one_would_differ() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("output");
        let keeps = |overwrite| keeps_file(&output(&path, overwrite));
        assert!(!keeps(OverwriteMode::InPlace), "nothing is there");
        fs::write(&path, "old").unwrap();
        set(&path, 0o600);
        assert!(!keeps(OverwriteMode::InPlace));
        set(&path, 0o755);
        assert!(keeps(OverwriteMode::InPlace), "it would lose its execute bits");
        set(&path, 0o644);
        fs::hard_link(&path, place.path().join("other")).unwrap();
        assert!(keeps(OverwriteMode::InPlace));
        assert!(!keeps(OverwriteMode::Replace));
        assert!(!keeps(OverwriteMode::ReplaceUnlessEmpty));
    }
}
