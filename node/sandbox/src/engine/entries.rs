//! Creates the files, links and directories of a job's root, in the same way for all engines.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};

use mesh_store::OBJECT_MTIME_S;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps};

use super::ipc::{EntrySpec, Step, StepError};

/// Times of all inputs. They are those of objects in the store, so that copied and mounted inputs look alike.
const TIMES: Timestamps = Timestamps {
    last_access: Timespec { tv_sec: OBJECT_MTIME_S, tv_nsec: 0 },
    last_modification: Timespec { tv_sec: OBJECT_MTIME_S, tv_nsec: 0 },
};

/// Creates an entry at a path. `store` is the root of the store.
pub(super) fn create(
    at: &str,
    entry: &EntrySpec,
    small_files: BorrowedFd<'_>,
    store: &str,
) -> Result<(), StepError> {
    match entry {
        EntrySpec::Directory { mode } => make_directory(at, *mode),
        EntrySpec::Symlink(target) => {
            rustix::fs::symlink(target, at).step_at("create link", at)?;
            set_time(at)
        }
        EntrySpec::Packed { mode, offset, length } => {
            make_file(at, *mode, |file| copy_range(small_files, *offset..offset + length, file))
        }
        EntrySpec::Stored { mode, path } => {
            let from = format!("{store}/{path}");
            let mut from = File::open(&from).step_at("open", &from)?;
            make_file(at, *mode, |file| std::io::copy(&mut from, file).map(drop))
        }
    }
}

/// Opens a file as the standard input of a program.
pub(super) fn open_input(path: &str) -> Result<OwnedFd, StepError> {
    rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).step_at("open", path)
}

/// Copies a part of a file within the kernel. The position in that file stays, because other processes share it.
fn copy_range(from: BorrowedFd<'_>, mut range: Range<u64>, to: &File) -> std::io::Result<()> {
    while !range.is_empty() {
        let length = (range.end - range.start) as usize;
        if rustix::fs::sendfile(to, from, Some(&mut range.start), length)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

pub(super) fn set_time(path: &str) -> Result<(), StepError> {
    rustix::fs::utimensat(CWD, path, &TIMES, AtFlags::SYMLINK_NOFOLLOW)
        .step_at("set the times of", path)
}

pub(super) fn make_parents<'p>(
    directory: &str,
    path: &'p str,
    made: &mut BTreeSet<&'p str>,
) -> Result<(), StepError> {
    let Some((parent, _)) = path.rsplit_once('/') else { return Ok(()) };
    if made.contains(parent) {
        return Ok(());
    }
    make_parents(directory, parent, made)?;
    make_directory(&format!("{directory}/{parent}"), 0o755)?;
    made.insert(parent);
    Ok(())
}

pub(super) fn make_directory(path: &str, mode: u32) -> Result<(), StepError> {
    rustix::fs::mkdir(path, Mode::from_raw_mode(mode)).step_at("create directory", path)
}

fn make_file(
    path: &str,
    mode: u32,
    write: impl FnOnce(&mut File) -> std::io::Result<()>,
) -> Result<(), StepError> {
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let file = rustix::fs::open(path, flags, Mode::from_raw_mode(mode)).step_at("create", path)?;
    let mut file = File::from(file);
    write(&mut file).step_at("write", path)?;
    rustix::fs::futimens(&file, &TIMES).step_at("set the times of", path)
}
