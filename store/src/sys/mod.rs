//! System calls that the standard library lacks, in the terms of the store.

pub mod files;
pub(crate) mod lock;
pub(crate) mod open_files;
pub mod times;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{
    AtFlags, CWD, RenameFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, renameat_with,
};
use rustix::io::Errno;

use self::times::time_of;
use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};

/// Modification time of every object, in seconds since 1970 (2001-09-09 01:46:40 UTC). A job sees
/// the same time of its inputs on every machine, and an object with another time was modified.
pub const OBJECT_MTIME_S: i64 = 1_000_000_000;

/// Number of bytes copied, hashed or written at a time. A larger write takes huge pages for the page cache. A virtual
/// machine has given its free ones back to its host, and needs ten times as long to fill them.
pub(crate) const BUFFER_BYTES: usize = 256 * 1024;

/// A file or directory under construction. Removed when dropped, unless it was persisted.
#[derive(Debug)]
pub(crate) struct Temporary {
    path: PathBuf,
    file: Option<File>,
    is_closed_file: bool,
    done: bool,
}

/// Returns a name that is unique in this process. `O_EXCL` avoids collisions with other processes.
pub(crate) fn unique_name(prefix: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{prefix}{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Returns the process that made a name of [`unique_name`].
pub(crate) fn process_of(name: &str) -> Option<&str> {
    let (before, number) = name.rsplit_once('-')?;
    let process = before.rsplit_once('-').map_or(before, |(_, process)| process);
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    (is_number(number) && is_number(process)).then_some(process)
}

/// Calls `make` with new names until one is free.
fn with_fresh_name<T>(
    directory: &Path,
    prefix: &str,
    mut make: impl FnMut(&Path) -> io::Result<T>,
) -> Result<(PathBuf, T), StoreError> {
    loop {
        let path = directory.join(unique_name(prefix));
        match make(&path) {
            Ok(made) => return Ok((path, made)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(StoreError::io("create", &path, error)),
        }
    }
}

impl Temporary {
    /// Creates a file in `directory`.
    pub(crate) fn file(directory: &Path) -> Result<Self, StoreError> {
        Self::file_with_prefix(directory, "")
    }

    pub(crate) fn file_with_prefix(directory: &Path, prefix: &str) -> Result<Self, StoreError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let make = |path: &Path| fault::at(FaultPoint::Create).and_then(|()| options.open(path));
        let (path, file) = with_fresh_name(directory, prefix, make)?;
        Ok(Self { path, file: Some(file), is_closed_file: false, done: false })
    }

    /// Creates a directory in `directory`.
    pub(crate) fn directory(directory: &Path) -> Result<Self, StoreError> {
        let (path, ()) = with_fresh_name(directory, "", |path| fs::create_dir(path))?;
        Ok(Self { path, file: None, is_closed_file: false, done: false })
    }

    /// Returns the temporary path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the open file. Must only be called for files.
    pub(crate) fn file_handle(&self) -> &File {
        match &self.file {
            Some(file) => file,
            None => unreachable!("a temporary directory, or a closed file, has no handle"),
        }
    }

    pub(crate) fn write_all(&self, bytes: &[u8]) -> Result<(), StoreError> {
        let write = |piece| fault::write(FaultPoint::Write, self.file_handle(), piece);
        bytes.chunks(BUFFER_BYTES).try_for_each(write).with_path("write", &self.path)
    }

    /// Closes the file. It can still be persisted.
    pub(crate) fn close(&mut self) {
        if let Some(file) = self.file.take() {
            drop(file);
            self.is_closed_file = true;
        }
    }

    /// Renames to the final path, and replaces an existing file.
    pub(crate) fn persist(mut self, path: &Path) -> Result<(), StoreError> {
        fault::at(FaultPoint::Rename).with_path("rename to", path)?;
        fs::rename(&self.path, path).with_path("rename to", path)?;
        self.done = true;
        fault::at(FaultPoint::Renamed).with_path("rename to", path)
    }

    /// Renames to the final path, unless it exists already. The name determines the content, so
    /// another process has created the same file then. Creates the parent directory if necessary.
    ///
    /// An existing file is not replaced, because creating a hard link to it at the same moment
    /// would fail. Returns true if this file has the name now.
    pub(crate) fn persist_unless_there(mut self, path: &Path) -> Result<bool, StoreError> {
        fault::at(FaultPoint::Rename).with_path("rename to", path)?;
        let renamed = match (rename_to_free(&self.path, path), path.parent()) {
            (Err(Errno::NOENT), Some(parent)) => {
                create_directory(parent)?;
                rename_to_free(&self.path, path)
            }
            (renamed, _) => renamed,
        };
        match renamed {
            Ok(()) => self.done = true,
            Err(Errno::EXIST) => {}
            Err(error) => return Err(StoreError::io("rename to", path, error)),
        }
        fault::at(FaultPoint::Renamed).with_path("rename to", path)?;
        Ok(self.done)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.done {
            // Nobody can handle an error here. A later garbage collection removes the file.
            let _ = if self.file.is_some() || self.is_closed_file {
                fs::remove_file(&self.path)
            } else {
                fs::remove_dir_all(&self.path)
            };
        }
    }
}

/// Creates one directory with mode 0755, whatever the umask. An existing one is not an error.
pub(crate) fn create_directory(path: &Path) -> Result<(), StoreError> {
    match fs::DirBuilder::new().mode(0o755).create(path) {
        Ok(()) => make_listable(path),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(StoreError::io("create", path, error)),
    }
}

/// Group of the user that runs root's jobs: the primary group of `nobody` on every distribution.
const JOBS_OF_ROOT: u32 = 65534;

/// Restricts the root directory of the store to its owner. Root's jobs run as `nobody`, which must
/// reach the objects below it, so its group may pass through the directory, but not list it.
pub(crate) fn close_to_others(root: &Path) -> Result<(), StoreError> {
    let is_root = rustix::process::geteuid().is_root();
    let (mode, group) = if is_root { (0o710, Some(JOBS_OF_ROOT)) } else { (0o700, None) };
    let found = fs::metadata(root).with_path("look at", root)?;
    let is_right = |group| group == found.gid();
    let is_closed = found.mode() & 0o7777 == mode && group.is_none_or(is_right);
    // If the store belongs to another user, or is read-only, the owner's settings stay.
    if is_closed || found.uid() != rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    if group.is_some_and(|group| std::os::unix::fs::chown(root, None, Some(group)).is_err()) {
        // Where root may not change the group (some containers), its jobs cannot run as another
        // user either.
        return make_listable(root);
    }
    fs::set_permissions(root, fs::Permissions::from_mode(mode)).with_path("set the mode of", root)
}

/// Sets mode 0755, whatever the umask.
pub(crate) fn make_listable(directory: &Path) -> Result<(), StoreError> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).with_path("create", directory)
}

/// Renames a file or directory, or fails with `EEXIST` if the target exists.
///
/// NFS and many FUSE file systems lack `RENAME_NOREPLACE`. There, a target that appears between the
/// check and the rename is replaced. That loses nothing, because each name in the store is either
/// that of its content or has the number of its process. A hard link would be atomic, but FUSE may
/// give the new name another inode, without the locks of the open file.
pub(crate) fn rename_to_free(from: &Path, to: &Path) -> rustix::io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
        renamed => return renamed,
    }
    match rustix::fs::lstat(to) {
        Ok(_) => Err(Errno::EXIST),
        Err(Errno::NOENT) => match rustix::fs::rename(from, to) {
            Err(Errno::NOTEMPTY) => Err(Errno::EXIST),
            renamed => renamed,
        },
        Err(error) => Err(error),
    }
}

/// Returns the space that a file takes on the disk: whole blocks, and at least its length, because
/// some file systems count blocks only after they have written them.
pub(crate) fn disk_bytes(metadata: &fs::Metadata) -> u64 {
    metadata.blocks().saturating_mul(512).max(metadata.len())
}

/// Moves `path` into `directory`, under a new name that begins with `prefix`. Returns `None` if
/// `path` does not exist.
pub(crate) fn move_aside(
    path: &Path,
    directory: &Path,
    prefix: &str,
) -> Result<Option<PathBuf>, StoreError> {
    fault::at(FaultPoint::Aside).with_path("move away", path)?;
    loop {
        let target = directory.join(unique_name(prefix));
        match rename_to_free(path, &target) {
            Ok(()) => return Ok(Some(target)),
            Err(Errno::EXIST) => {}
            Err(Errno::NOENT) => return Ok(None),
            Err(error) => return Err(StoreError::io("move away", path, error)),
        }
    }
}

/// Removes a file or a whole directory. A missing one is not an error. Nor is a removed file that is
/// still open: NFS and FUSE keep it under a hidden name, and remove that when it is closed.
pub(crate) fn remove(path: &Path) -> Result<(), StoreError> {
    let result = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    let gone = [ErrorKind::NotFound, ErrorKind::ResourceBusy, ErrorKind::DirectoryNotEmpty];
    match result {
        Err(error) if !gone.contains(&error.kind()) => Err(StoreError::io("remove", path, error)),
        _ => Ok(()),
    }
}

/// Turns a file into an object: sets its mode and modification time, and marks it as used now.
pub(crate) fn seal(file: &File, path: &Path, mode: u32) -> Result<(), StoreError> {
    fault::at(FaultPoint::Seal).with_path("set the mode of", path)?;
    rustix::fs::fchmod(file, mode.into()).with_path("set the mode of", path)?;
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
        last_modification: Timespec { tv_sec: OBJECT_MTIME_S, tv_nsec: 0 },
    };
    rustix::fs::futimens(file, &times).with_path("set the times of", path)
}

/// Sets the access time. Only the inode's change time changes, too.
pub(crate) fn set_access_time(path: &Path, time: SystemTime) -> io::Result<()> {
    fault::at(FaultPoint::Touch)?;
    let times = Timestamps {
        last_access: timespec(time),
        last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Sets the modification time of an open file.
pub(crate) fn set_modification_time(file: &File, time: SystemTime) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: timespec(time),
    };
    Ok(rustix::fs::futimens(file, &times)?)
}

/// Returns true if the path has the modification time of objects.
pub(crate) fn has_object_mtime(path: &Path) -> bool {
    fs::symlink_metadata(path)
        .is_ok_and(|found| (found.mtime(), found.mtime_nsec()) == (OBJECT_MTIME_S, 0))
}

/// Sets the modification time of a link or directory to that of objects. Creating files in a
/// directory changes it again.
pub(crate) fn set_object_mtime(path: &Path) -> Result<(), StoreError> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: timespec(object_mtime()),
    };
    rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)
        .with_path("set the times of", path)
}

/// Returns [`OBJECT_MTIME_S`] as a time.
pub(crate) fn object_mtime() -> SystemTime {
    time_of((OBJECT_MTIME_S, 0))
}

fn timespec(time: SystemTime) -> Timespec {
    // A time before 1970, or after the year 292 billion, is a broken clock, and becomes 1970.
    let since = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Timespec { tv_sec: since.as_secs() as i64, tv_nsec: since.subsec_nanos().into() }
}

/// Returns the time of the inode's last change. Unlike the modification time, nobody can set it.
pub(crate) fn change_time(metadata: &fs::Metadata) -> SystemTime {
    time_of((metadata.ctime(), metadata.ctime_nsec()))
}

/// Returns the time of the last use, set by [`set_access_time`] or by the system.
pub(crate) fn access_time(metadata: &fs::Metadata) -> SystemTime {
    time_of((metadata.atime(), metadata.atime_nsec()))
}

/// Shares the blocks of `source` with the empty file `target`, on file systems that support it.
pub(crate) fn reflink(target: &File, source: &File) -> bool {
    rustix::fs::ioctl_ficlone(target, source).is_ok()
}

/// Reads at an offset. Retries once after an error of the disk, which may be temporary.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let read = |buffer: &mut [u8]| {
        fault::at(FaultPoint::Read)?;
        loop {
            match file.read_at(buffer, offset) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    };
    read(buffer).or_else(|_| read(buffer))
}

/// Reads at most this many bytes from the beginning of a file.
pub(crate) fn read_up_to(file: &File, bytes: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; bytes];
    let mut filled = 0;
    while filled < bytes {
        match read_at(file, &mut buffer[filled..], filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    buffer.truncate(filled);
    Ok(buffer)
}

/// Passes every byte of `file` to `take`, from the beginning. Does not change the file's position.
pub(crate) fn read_through(
    file: &File,
    take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    read_in_pieces(file, BUFFER_BYTES, take)
}

/// Like [`read_through`], with pieces that double up to `bytes_max`. Each begins at a multiple of its length. A copy that is
/// written in such pieces can have folios of that size in the page cache, which are faster to map than single pages.
pub(crate) fn read_in_pieces(
    file: &File,
    bytes_max: usize,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    // Most files are small, and clearing a large buffer takes longer than reading them.
    let mut buffer = vec![0; BUFFER_BYTES / 16];
    let mut offset = 0;
    loop {
        let read = read_at(file, &mut buffer, offset)?;
        if read == 0 {
            return Ok(());
        }
        take(&buffer[..read])?;
        offset += read as u64;
        if read == buffer.len() {
            buffer.resize(bytes_max.min(offset as usize), 0);
        }
    }
}

/// Like [`read_through`], for files without random access, such as pipes and terminals.
pub(crate) fn read_stream(
    mut file: &File,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => take(&buffer[..read])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Opens a lock file, and creates it if necessary.
pub(crate) fn open_lock_file(path: &Path) -> Result<File, StoreError> {
    files::open_lock(path).with_path("open", path)
}

/// Returns an id that changes whenever the machine is started. Empty if the system has none; then
/// no data counts as written since the start.
pub fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}
