//! Resolves a job's paths that lead through `/dev` and `/proc`, which cannot be mounted in its root.
//!
//! The init process keeps both directories of the container open. A job gets files from them, but never a directory,
//! whose `..` would lead out of the root. It sees only its own processes.

use std::cell::Cell;
use std::ffi::OsString;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::refusal::Refusal;
use crate::engine::init::processes::JobProcesses;
use crate::engine::ipc::{Step, StepError};
use crate::engine::mounts::DEVICE_NODES;
use mesh_watch::walk::Walk;

/// Entries of a process that describe the container.
const OF_CONTAINER: [&str; 2] = ["net", "ns"];

pub(super) struct Places {
    pub(super) processes: JobProcesses,
    devices: OwnedFd,
    /// True once the job has a directory below `/proc`, from which any relative path may be special.
    has_listed: Cell<bool>,
}

/// A file, as the init process reaches it.
pub(super) struct Place<'a> {
    pub(super) base: BorrowedFd<'a>,
    pub(super) path: PathBuf,
    /// True if the kernel would not find it for the job.
    pub(super) is_special: bool,
}

impl Places {
    pub(super) fn open(processes: JobProcesses) -> Result<Self, StepError> {
        let devices = rustix::fs::open("/dev", OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        Ok(Self { processes, devices: devices.step("open /dev")?, has_listed: Cell::new(false) })
    }

    /// Returns the link to an open file of a thread, or to its working directory.
    pub(super) fn descriptor(&self, thread: u32, number: i32) -> Place<'_> {
        let path = match number {
            libc::AT_FDCWD => format!("{thread}/cwd"),
            number => format!("{thread}/fd/{number}"),
        };
        Place { base: self.processes.as_fd(), path: path.into(), is_special: false }
    }

    /// Resolves a path of a thread. With `follows`, also a link at its end.
    pub(super) fn find(
        &self,
        thread: u32,
        directory: i32,
        path: &Path,
        follows: bool,
    ) -> Result<Place<'_>, Refusal> {
        let start = self.descriptor(thread, directory);
        // An absolute path replaces the start, and the kernel then ignores the base.
        let plain = Place { path: start.path.join(path), ..start };
        let may_be_special = path.starts_with("/proc")
            || path.is_relative() && self.has_listed.get()
            || rustix::fs::statat(plain.base, &plain.path, AtFlags::empty()).err()
                == Some(Errno::LOOP);
        if !may_be_special {
            return Ok(plain);
        }
        let start = if path.is_relative() { self.read_link(thread, &start)? } else { "/".into() };
        let place = self.walk(thread, &start.join(path), follows)?;
        Ok(if place.is_special { place } else { plain })
    }

    fn walk(&self, thread: u32, path: &Path, follows: bool) -> Result<Place<'_>, Refusal> {
        let (mut walk, mut is_special) = (Walk::new(path), false);
        while walk.advance() {
            let place = self.place(walk.here())?;
            is_special |= place.is_special;
            // The link to an open file may have no path behind it, so the kernel follows it.
            if walk.is_last() && (!follows || place.path.is_relative()) {
                break;
            }
            match self.read_link(thread, &place) {
                Ok(text) => walk.follow(&text)?,
                Err(errno) if errno == Errno::INVAL || walk.is_last() => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(Place { is_special, ..self.place(walk.here())? })
    }

    /// Returns the place of an absolute path without `..`, of which only the last component may be a link.
    fn place(&self, path: &Path) -> Result<Place<'_>, Refusal> {
        let names: Vec<&str> = path.iter().skip(1).map(|it| it.to_str().unwrap_or("?")).collect();
        let special = |base, path: String| Ok(Place { base, path: path.into(), is_special: true });
        match names[..] {
            ["dev", name] if DEVICE_NODES.contains(&name) => {
                special(self.devices.as_fd(), name.to_owned())
            }
            ["proc"] => special(self.processes.as_fd(), ".".to_owned()),
            ["proc", name @ ("self" | "thread-self")] => special(CWD, format!("/proc/{name}")),
            ["proc", pid, ..] if !self.processes.contains(pid) => Err(Errno::NOENT.into()),
            ["proc", .., name] if OF_CONTAINER.contains(&name) => {
                Err(Refusal::NeedsSandbox(format!("reads {path:?}")))
            }
            ["proc", ..] => special(self.processes.as_fd(), names[1..].join("/")),
            _ => Ok(Place { base: CWD, path: path.to_owned(), is_special: false }),
        }
    }

    /// Returns the target of a link, as a thread sees it.
    pub(super) fn read_link(&self, thread: u32, place: &Place<'_>) -> Result<PathBuf, Errno> {
        let process = || self.processes.process_of(thread).ok_or(Errno::SRCH);
        Ok(match place.path.to_str() {
            Some("/proc/self") => process()?.to_string().into(),
            Some("/proc/thread-self") => format!("{}/task/{thread}", process()?).into(),
            _ => OsString::from_vec(
                rustix::fs::readlinkat(place.base, &place.path, [])?.into_bytes(),
            )
            .into(),
        })
    }

    /// Opens a file for the job.
    pub(super) fn open_file(
        &self,
        place: &Place<'_>,
        flags: OFlags,
        mode: Mode,
    ) -> Result<OwnedFd, Refusal> {
        // A named pipe must not block this process. The kernel passes on no descriptor with `O_PATH`.
        let own = (flags - OFlags::PATH) | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::openat(place.base, &place.path, own, mode)?;
        rustix::fs::fcntl_setfl(&file, flags)?;
        if rustix::fs::fstatfs(&file)?.f_type != rustix::fs::PROC_SUPER_MAGIC {
            return Ok(file);
        }
        match FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) {
            // Programs such as ps would select them by their real user.
            FileType::Directory if place.path == Path::new(".") => {
                Err(Refusal::NeedsSandbox("lists processes".to_owned()))
            }
            FileType::Directory => Ok(self.list(&place.path, file)?),
            _ if flags.intersects(OFlags::WRONLY | OFlags::RDWR) => Err(Errno::ROFS.into()),
            _ => Ok(file),
        }
    }

    /// Returns a directory in the root that has the same names as a real one below `/proc`.
    fn list(&self, path: &Path, real: OwnedFd) -> Result<OwnedFd, Errno> {
        self.has_listed.set(true);
        let copy = Path::new("/proc").join(path);
        // Fails only if the job has tampered with the copy, and then gets a wrong listing.
        let _ = std::fs::create_dir_all(&copy);
        for old in std::fs::read_dir(&copy).into_iter().flatten().flatten() {
            if rustix::fs::statat(&real, old.file_name(), AtFlags::SYMLINK_NOFOLLOW).is_err() {
                let _ = std::fs::remove_dir_all(old.path());
            }
        }
        for entry in Dir::new(real)?.flatten() {
            let Ok(name) = entry.file_name().to_str() else {
                continue;
            };
            // It may exist from an earlier listing.
            let _ = match entry.file_type() {
                FileType::Directory => std::fs::create_dir(copy.join(name)),
                _ => std::os::unix::fs::symlink(name, copy.join(name)),
            };
        }
        rustix::fs::open(copy, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
    }
}
