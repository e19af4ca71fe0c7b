//! The file of the interposer, which takes the place of a tool.
//!
//! The program is [`mesh_interposer::PROGRAM`]. A build starts it for each call, through a link
//! early in `PATH` or bound over the tool's own file ([`super::binding`]), and answers it
//! ([`super::protocol`]). Each version is written once to this user's state. It stays there,
//! because links to it may outlive their build.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_interposer::PROGRAM;
use mesh_interposer::frame::{LAUNCHER_MARK, PRELOAD_MARK, ROOM, ROOM_MAGIC, TOOL_MARK};
use mesh_protocol::name::Digest;
use mesh_store::files;
use mesh_watch::Pid;
use mesh_watch::process::ancestors::program_of;
use rustix::fs::{MemfdFlags, StatVfsMountFlags, memfd_create};

/// Directory of its files in this user's state.
const DIRECTORY: &str = "interposers";

/// Length of a file's name, in letters.
const SHORT_NAME: usize = 16;

/// The program in a file that can be executed.
#[derive(Debug)]
pub(crate) struct Interposer {
    path: PathBuf,
    inode: Inode,
}

impl Interposer {
    /// Writes the program to `home`, if it is not there. `real` is the directory that stands for
    /// `/` and contains the tools themselves, if the program is to be bound over them.
    pub(crate) fn install(home: &Path, real: Option<&Path>) -> io::Result<Self> {
        let real = real.map_or(&b""[..], |path| path.as_os_str().as_bytes());
        let path = keep(home, &program(real)?)?;
        let inode = Inode::of(&std::fs::metadata(&path)?);
        Ok(Self { path, inode })
    }

    /// Returns its path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the metadata are those of this file.
    pub(crate) fn is(&self, found: &Metadata) -> bool {
        Inode::of(found) == self.inode
    }
}

/// Writes the interposer to `home`, if it is not there, and returns its path. The program sends a
/// single call to the socket in [`SOCKET_VARIABLE`](crate::SOCKET_VARIABLE).
pub fn program_for_calls(home: &Path) -> io::Result<PathBuf> {
    Interposer::install(home, None).map(|interposer| interposer.path)
}

/// Returns an interposer that stands for the tool at this real path, in a file without a name.
pub(crate) fn for_tool(tool: &Path) -> io::Result<File> {
    in_memory(&[&[TOOL_MARK], tool.as_os_str().as_bytes()].concat())
}

/// Returns an interposer that takes its tool from its first argument.
pub(super) fn as_launcher() -> io::Result<File> {
    in_memory(&[LAUNCHER_MARK])
}

/// Returns an interposer that starts a program with a library, whose path has no blank.
pub(super) fn with_library(library: &Path, program: &Path) -> io::Result<File> {
    let [library, program] = [library, program].map(|it| it.as_os_str().as_bytes());
    in_memory(&[&[PRELOAD_MARK][..], b"LD_PRELOAD=", library, b" ", program].concat())
}

/// Returns true if a process runs an interposer from a file without a name.
pub(crate) fn is_redirected(pid: Pid) -> bool {
    program_of(pid).is_some_and(|name| name.starts_with(&format!("memfd:{DIRECTORY}")))
}

fn in_memory(text: &[u8]) -> io::Result<File> {
    let create = |flags| memfd_create(DIRECTORY, MemfdFlags::CLOEXEC | flags);
    // Before Linux 6.3, there is no such flag, and all these files can be executed.
    let mut file = File::from(match create(MemfdFlags::EXEC) {
        Err(rustix::io::Errno::INVAL) => create(MemfdFlags::empty())?,
        created => created?,
    });
    file.write_all(&program(text)?)?;
    Ok(file)
}

/// Returns true if the file at `path` is the interposer of any build, whatever its home is.
pub fn is_any(path: &Path, found: &Metadata) -> bool {
    let Ok(length) = usize::try_from(found.len()) else { return false };
    if length != PROGRAM.len() || !found.is_file() {
        return false;
    }
    let (Ok(bytes), Some(room)) = (std::fs::read(path), room()) else { return false };
    bytes.get(..room) == PROGRAM.get(..room)
        && bytes.get(room + ROOM..) == PROGRAM.get(room + ROOM..)
}

/// Returns the position of the directory's path in [`PROGRAM`].
fn room() -> Option<usize> {
    let found = memchr::memmem::find(PROGRAM, &ROOM_MAGIC[..])?;
    Some(found + ROOM_MAGIC.len())
}

/// Returns the program with this text in its room.
fn program(text: &[u8]) -> io::Result<Vec<u8>> {
    let mut bytes = PROGRAM.to_vec();
    // The text ends with a zero byte.
    let place = room().and_then(|room| bytes.get_mut(room..room + ROOM));
    let place = place.and_then(|room| room.get_mut(..text.len() + 1));
    let place = place.ok_or(io::ErrorKind::InvalidFilename)?;
    place[..text.len()].copy_from_slice(text);
    Ok(bytes)
}

/// Writes a program or library to `home`, if it is not there, and returns its path.
pub(super) fn keep(home: &Path, bytes: &[u8]) -> io::Result<PathBuf> {
    let mut name = Digest::of(bytes).hex();
    name.truncate(SHORT_NAME);
    let directory = home.join(DIRECTORY);
    std::fs::create_dir_all(&directory)?;
    if rustix::fs::statvfs(&directory)?.f_flag.contains(StatVfsMountFlags::NOEXEC) {
        let text = "this file system does not allow programs (noexec)";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let path = directory.canonicalize()?.join(name);
    // The power may have failed while it was written.
    if files::read(&path, bytes.len() as u64).ok().as_deref() != Some(bytes) {
        write(&path, bytes)?;
    }
    Ok(path)
}

/// Returns a copy of the interposer that has the modification time of a tool.
pub(super) fn copy_with_time_of(interposer: &Path, tool: &Path) -> io::Result<PathBuf> {
    let (found, bytes) = (std::fs::metadata(tool)?, std::fs::read(interposer)?);
    let path = interposer.with_extension(format!("{}-{}", found.mtime(), found.mtime_nsec()));
    if std::fs::read(&path).ok().as_ref() != Some(&bytes) {
        write(&path, &bytes)?;
    }
    File::open(&path)?.set_modified(found.modified()?)?;
    Ok(path)
}

/// Writes a file that can be executed. It appears with its whole content, because another build may
/// be writing the same one.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension(std::process::id().to_string());
    std::fs::write(&fresh, bytes)?;
    std::fs::set_permissions(&fresh, Permissions::from_mode(0o755))?;
    mesh_store::wait_for_writers(&fresh).map_err(io::Error::other)?;
    std::fs::rename(&fresh, path)
}

#[cfg(test)]
#[path = "interposer_tests.rs"]
mod tests;
