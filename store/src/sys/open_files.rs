//! Detects open files with leases (fcntl(2), "Leases"): a read lease is refused while anybody has
//! the file open for writing, and a write lease while anybody has it open at all.
//!
//! A program that is open for writing anywhere cannot be executed (`ETXTBSY`). The writer has
//! closed it, but a child that another thread forked meanwhile has a copy of the descriptor until
//! it executes another program.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use crate::error::{Context, StoreError};

/// Maximum number of checks before the file counts as busy.
const LOOKS_MAX: u32 = 2_000;
/// Pause between two checks. A forked child executes its program within a millisecond or two.
const PAUSE: Duration = Duration::from_micros(500);

/// Waits until nobody has the file open for writing, or a second has passed.
pub fn wait_for_writers(path: &Path) -> Result<(), StoreError> {
    wait(path, || std::thread::sleep(PAUSE)).with_path("look at", path)
}

fn wait(path: &Path, mut pause: impl FnMut()) -> io::Result<()> {
    // Read-only, because a writable descriptor would count as a writer.
    let file = File::open(path)?;
    for _ in 0..LOOKS_MAX {
        if !has_writers(&file)? {
            break;
        }
        pause();
    }
    Ok(())
}

/// Returns true if another descriptor of the file is open. Returns false if that is unknown,
/// because the file system has no leases or the file belongs to another user.
pub fn is_open_elsewhere(path: &Path) -> bool {
    let is_open = File::open(path).and_then(|file| refuses(&file, libc::F_WRLCK));
    is_open.unwrap_or(false)
}

/// Returns true if the file is open for writing; false if the file system has no leases.
fn has_writers(file: &File) -> io::Result<bool> {
    refuses(file, libc::F_RDLCK)
}

/// Returns true if a lease is refused because of other open descriptors.
fn refuses(file: &File, lease: libc::c_int) -> io::Result<bool> {
    match set(file, lease) {
        Ok(()) => {
            // Released at once, because opening a leased file would send a signal to this process.
            set(file, libc::F_UNLCK)?;
            Ok(false)
        }
        Err(error) => Ok(error.raw_os_error() == Some(libc::EAGAIN)),
    }
}

fn set(file: &File, lease: libc::c_int) -> io::Result<()> {
    // SAFETY: F_SETLEASE takes an integer; the descriptor is open as long as `file` is borrowed.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, lease) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_returns_after_the_last_writer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        let writer = File::create(&path).unwrap();
        // A forked child has such a descriptor: another one of the same open file.
        let mut copies = vec![writer.try_clone().unwrap(), writer];
        let mut pauses = 0;
        wait(&path, || {
            copies.pop();
            pauses += 1;
        })
        .unwrap();
        assert_eq!((pauses, copies.len()), (2, 0), "once for each descriptor");
        let reader = File::open(&path).unwrap();
        wait(&path, || panic!("readers do not count")).unwrap();
        drop(reader);
    }

    #[test]
    fn open_readers_and_writers_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(!is_open_elsewhere(&path), "it is not there");
        let writer = File::create(&path).unwrap();
        assert!(is_open_elsewhere(&path));
        drop(writer);
        assert!(!is_open_elsewhere(&path));
        let _reader = File::open(&path).unwrap();
        assert!(is_open_elsewhere(&path));
    }

    #[test]
    fn wait_gives_up_after_the_last_check() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        let _writer = File::create(&path).unwrap();
        let mut pauses = 0;
        wait(&path, || pauses += 1).unwrap();
        assert_eq!(pauses, LOOKS_MAX);
    }
}
