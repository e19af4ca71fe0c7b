//! The lock with which builds in one directory tree take turns.
//!
//! A build excludes others in its directory, below it and above it. Sibling directories, such as two build directories of
//! one project, stay independent. The locks are on the directories themselves, so that they need no file, hold for every
//! `MESH_HOME`, and end with their processes.
//!
//! They are byte-range locks (fcntl(2)), because build scripts use flock(1) on directories. A directory takes only shared
//! locks, so a build sets its own, looks for those of others, and withdraws if it finds one. The position of a lock is the
//! id of its process.
#![allow(unsafe_code)] // Locks of open file descriptions have no safe wrapper in our crates.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_watch::Pid;
use mesh_watch::process::ancestors::{RUN_RECIPES, ancestors};
use rustix::fs::Access;

use crate::output::presenter::Presenter;

/// Number of process ids (`PID_MAX_LIMIT`).
const PIDS: i64 = 1 << 22;

/// First positions of the locks of builds that run in a directory, and of those that run below it.
const HERE: i64 = PIDS;
const BELOW: i64 = 2 * PIDS;

/// Minimum pause between attempts, in milliseconds. Each process adds less than as much, so that two do not keep meeting.
const PAUSE_MS: u32 = 40;

/// The locks of one build: on its directory first, then on those above.
#[derive(Debug, Default)]
pub(crate) struct TreeLock(Vec<(File, i64)>);

impl TreeLock {
    /// Waits until no other build runs in the tree of this command. Leaves out directories in which this user cannot build.
    pub(crate) fn acquire(command: &[OsString], console: &dyn Presenter) -> Self {
        let Ok(directory) = directory_of(command).canonicalize() else { return Self::default() };
        let above = directory.ancestors().skip(1).filter(|path| !is_common(path));
        let all = [(directory.as_path(), HERE)].into_iter().chain(above.map(|path| (path, BELOW)));
        let all = all.filter(|(path, _)| rustix::fs::access(*path, Access::WRITE_OK).is_ok());
        let lock =
            Self(all.filter_map(|(path, range)| Some((File::open(path).ok()?, range))).collect());
        let (this, mut awaited) = (std::process::id(), None);
        while let Err(other) = lock.attempt() {
            if awaited.replace(other).is_none() {
                let directory = directory.display();
                console.warn(&format_args!(
                    "waiting for another build in the tree of {directory} (process {other})"
                ));
            }
            std::thread::sleep(Duration::from_millis((PAUSE_MS + this % PAUSE_MS).into()));
        }
        lock
    }

    /// Sets the locks again after [`Self::release`]. Returns false if another build has begun meanwhile.
    pub(crate) fn try_acquire(&self) -> bool {
        self.attempt().is_ok()
    }

    /// Sets the locks, or returns the process of another build.
    fn attempt(&self) -> Result<(), Pid> {
        set_all(&self.0, libc::F_RDLCK);
        // The outer build waits for a nested one.
        let Some(other) = rival(&self.0).filter(|_| !is_nested(&self.0)) else { return Ok(()) };
        self.release();
        Err(other)
    }

    /// Returns a descriptor with which another process keeps the build's directory locked if this one is killed.
    pub(crate) fn share(&self) -> Option<File> {
        self.0.first().and_then(|(directory, _)| directory.try_clone().ok())
    }

    /// Lets other builds start.
    pub(crate) fn release(&self) {
        set_all(&self.0, libc::F_UNLCK);
    }
}

impl Drop for TreeLock {
    fn drop(&mut self) {
        self.release();
    }
}

/// Returns true for `/` and for directories such as `/tmp`. A build there would otherwise stop unrelated ones below it.
fn is_common(directory: &Path) -> bool {
    directory.parent().is_none()
        || directory.metadata().is_ok_and(|found| found.mode() & libc::S_ISVTX != 0)
}

/// Returns the directory in which a command builds: the current one, or the one that its options name.
pub fn directory_of(command: &[OsString]) -> PathBuf {
    let mut directory = PathBuf::from(".");
    let mut words = command.iter().map(|word| word.to_str().unwrap_or_default());
    let program = words.next().and_then(|it| Path::new(it).file_name()?.to_str()).unwrap_or("");
    let options: &[&str] = match program {
        "cmake" => &["--build"],
        _ if RUN_RECIPES.contains(&program) => &["-C", "--directory=", "--directory"],
        _ => &[],
    };
    while let Some(word) = words.next() {
        match options.iter().find_map(|option| word.strip_prefix(option)) {
            Some("") => directory.extend(words.next()),
            Some(name) => directory.push(name),
            None => {}
        }
    }
    if directory.is_dir() { directory } else { ".".into() }
}

fn set_all(directories: &[(File, i64)], kind: libc::c_int) {
    for (directory, range) in directories {
        let position = range + i64::from(std::process::id());
        request(directory, libc::F_OFD_SETLK, kind, position, 1);
    }
}

/// Returns the process of another build in the tree.
fn rival(directories: &[(File, i64)]) -> Option<Pid> {
    directories.iter().find_map(|(directory, range)| {
        holder(directory, HERE, if *range == HERE { 2 * PIDS } else { PIDS })
    })
}

/// Returns true if this process is a part of another build.
fn is_nested(directories: &[(File, i64)]) -> bool {
    let holds = |pid: Pid| {
        let positions = [HERE, BELOW].map(|range| range + i64::from(pid));
        directories.iter().any(|(it, _)| positions.iter().any(|at| holder(it, *at, 1).is_some()))
    };
    std::env::var_os(SOCKET_VARIABLE).is_some() || ancestors(std::process::id()).any(holds)
}

fn holder(directory: &File, start: i64, length: i64) -> Option<Pid> {
    let found = request(directory, libc::F_OFD_GETLK, libc::F_WRLCK, start, length)?;
    let is_of_build = libc::c_int::from(found.l_type) != libc::F_UNLCK && found.l_len == 1;
    Pid::try_from(found.l_start % PIDS).ok().filter(|_| is_of_build)
}

fn request(
    directory: &File,
    command: libc::c_int,
    kind: libc::c_int,
    l_start: i64,
    l_len: i64,
) -> Option<libc::flock> {
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    let mut lock = libc::flock { l_type, l_whence, l_start, l_len, l_pid: 0 };
    // SAFETY: both commands take a pointer to this structure, which outlives the call.
    (unsafe { libc::fcntl(directory.as_raw_fd(), command, &raw mut lock) } == 0).then_some(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_directories_belong_to_no_project() {
        let own = tempfile::tempdir().unwrap();
        assert_eq!(
            [Path::new("/"), Path::new("/tmp"), own.path()].map(is_common),
            [true, true, false]
        );
    }

    #[test]
    fn options_name_the_directory_of_a_build() {
        let of = |line: &str| directory_of(&Vec::from_iter(line.split(' ').map(OsString::from)));
        for line in [
            "make -C /usr -Cbin all",
            "/bin/make --directory=/usr/bin",
            "gmake --directory /usr/bin",
            "ninja -C /usr/bin",
            "cmake --build /usr/bin",
        ] {
            assert_eq!(of(line), Path::new("/usr/bin"), "{line}");
        }
        for line in ["make", "make -C", "make -C /no/such/directory", "cmake -C /usr", "ls -C /usr"]
        {
            assert_eq!(of(line), Path::new("."), "{line}");
        }
    }
}
