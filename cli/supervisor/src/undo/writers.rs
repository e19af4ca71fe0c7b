//! Finds programs that have a file open for writing, and keeps them out for a moment (fcntl(2), "Leases").
#![allow(unsafe_code)] // Leases have no safe wrapper.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use mesh_frontend::Inode;
use mesh_watch::Pid;
use mesh_watch::process::ancestors::ancestors;
use mesh_watch::process::processes::all_processes;

use super::look;

/// `F_SETSIG` of fcntl(2), which the crate lacks for some targets.
const SET_SIGNAL: libc::c_int = 10;

/// Number of attempts to get a lease, and the pause between them. An editor has a file open only while it saves.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(1);

/// Exclusive use of an open file. Each open of it waits until this is dropped, also one by this process.
#[derive(Debug)]
pub(crate) struct Lease<'a>(&'a File);

impl<'a> Lease<'a> {
    /// Returns the lease that [`lock`] has taken.
    pub(crate) fn held(file: &'a File) -> Self {
        Self(file)
    }

    /// Returns `None` if the file stays open elsewhere, belongs to another user, or its file system has no leases.
    pub(crate) fn take(file: &'a File) -> Option<Self> {
        for _ in 0..ATTEMPTS {
            match set_lease(file, libc::F_WRLCK) {
                Ok(()) => return Some(Self(file)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    std::thread::sleep(PAUSE);
                }
                Err(_) => break,
            }
        }
        None
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        // Closing the file releases it too.
        let _ = set_lease(self.0, libc::F_UNLCK);
    }
}

/// Makes each open of a file wait until [`unlock`]. Returns false if it is open elsewhere, or has no leases.
pub(crate) fn lock(file: &File) -> bool {
    set_lease(file, libc::F_WRLCK).is_ok()
}

/// Lets all opens of a file continue.
pub(crate) fn unlock(file: &File) {
    drop(Lease(file));
}

/// The state of a file after [`lock`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Locked {
    Undisturbed,
    /// A program has tried to open it for reading.
    Reader,
    /// A program has tried to open it for writing, or the lease is gone.
    Other,
}

impl Locked {
    pub(crate) fn of(file: &File) -> Self {
        // SAFETY: the command takes no argument, and the descriptor is open as long as `file` is borrowed.
        match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETLEASE) } {
            libc::F_WRLCK => Self::Undisturbed,
            libc::F_RDLCK => Self::Reader,
            _ => Self::Other,
        }
    }
}

/// Returns true if any process has the regular file at this path open for writing.
pub(super) fn has_writer(path: &Path) -> bool {
    refuses_lease(path).unwrap_or_else(|| {
        Inode::at(path).is_some_and(|inode| all_processes().any(|pid| writes_to(pid, inode)))
    })
}

/// Returns true if a process outside of the build has the regular file at this path open for writing.
pub(super) fn has_foreign_writer(path: &Path) -> bool {
    let this = std::process::id();
    let is_foreign = |pid: Pid| {
        // A process that is exiting has no arguments, but may still have its files.
        let runs = || fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| !it.is_empty());
        pid != this && !ancestors(pid).any(|above| above == this) && runs()
    };
    // Without leases, a search for each file would take too long.
    refuses_lease(path) == Some(true)
        && Inode::at(path).is_some_and(|inode| {
            all_processes().any(|pid| writes_to(pid, inode) && is_foreign(pid))
        })
}

/// Returns true if the kernel knows of a writer; `None` if it grants no lease for another reason.
fn refuses_lease(path: &Path) -> Option<bool> {
    let file = look::open(path, 0)?;
    match set_lease(&file, libc::F_RDLCK) {
        Ok(()) => {
            drop(Lease(&file));
            Some(false)
        }
        Err(error) => (error.kind() == io::ErrorKind::WouldBlock).then_some(true),
    }
}

fn writes_to(pid: Pid, inode: Inode) -> bool {
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.any(|entry| {
        // The permissions of such a link are the access mode of its descriptor (proc_pid_fd(5)).
        entry.metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR != 0)
            && Inode::at(entry.path()) == Some(inode)
    })
}

fn set_lease(file: &File, lease: libc::c_int) -> io::Result<()> {
    let descriptor = file.as_raw_fd();
    // An open of a leased file signals the holder. `SIGIO` would end this process, and `SIGURG` is ignored.
    // SAFETY: both commands take an integer, and the descriptor is open as long as `file` is borrowed.
    let is_set = unsafe {
        libc::fcntl(descriptor, SET_SIGNAL, libc::SIGURG) == 0
            && libc::fcntl(descriptor, libc::F_SETLEASE, lease) == 0
    };
    if is_set { Ok(()) } else { Err(io::Error::last_os_error()) }
}
