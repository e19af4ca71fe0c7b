//! Fault injection: points where tests make the disk fail (see `fault_tests`). Released programs do
//! not contain it.
//!
//! `mesh-node-net` includes the same file, for what it writes itself.

use std::fs::File;
use std::io::{self, Write};

/// An injection point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(dead_code, reason = "each crate has some of these points; only tests name them all")]
pub(crate) enum FaultPoint {
    /// Creating a temporary file.
    Create,
    /// Writing bytes to a temporary file.
    Write,
    /// Setting the mode and times of an object.
    Seal,
    /// Renaming a file to its final name.
    Rename,
    /// After a file has its final name.
    Renamed,
    /// Moving something damaged away.
    Aside,
    /// Marking an object as used.
    Touch,
    /// Reading an object.
    Read,
    /// Appending a record to the log.
    Append,
    /// Reading the log.
    ReadLog,
    /// Synchronising a new log.
    Sync,
    /// Synchronising the file system.
    Commit,
    /// Writing the durable mark.
    Mark,
    /// Using the index.
    Index,
    /// Waiting for a lock.
    Lock,
}

#[cfg(test)]
impl FaultPoint {
    pub(crate) const ALL: [Self; 15] = [
        Self::Create,
        Self::Write,
        Self::Seal,
        Self::Rename,
        Self::Renamed,
        Self::Aside,
        Self::Touch,
        Self::Read,
        Self::Append,
        Self::ReadLog,
        Self::Sync,
        Self::Commit,
        Self::Mark,
        Self::Index,
        Self::Lock,
    ];
}

/// Fails if a test has planned a fault here.
#[cfg(not(test))]
#[inline(always)]
pub(crate) fn at(_point: FaultPoint) -> io::Result<()> {
    Ok(())
}

/// Appends bytes to a file. Writes only half of them if a test has planned a fault here.
#[inline(always)]
pub(crate) fn write(point: FaultPoint, mut file: &File, bytes: &[u8]) -> io::Result<()> {
    write_by(point, bytes, |bytes| file.write_all(bytes))
}

/// Like [`write()`], but calls `write` instead of writing to a file.
#[cfg(not(test))]
#[inline(always)]
pub(crate) fn write_by(
    _point: FaultPoint,
    bytes: &[u8],
    write: impl FnOnce(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    write(bytes)
}

#[cfg(test)]
#[allow(unused_imports, reason = "each crate uses some of these")]
pub(crate) use planned::{FaultKind, Met, at, begin, home, meet, write_by};

#[cfg(test)]
mod planned {
    use std::os::unix::process::ExitStatusExt;
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use parking_lot::Mutex;

    use super::*;

    /// A fault, and the number of times that its point is passed before.
    #[derive(Clone, Copy, Debug)]
    struct Plan {
        point: FaultPoint,
        passes: u32,
        kind: FaultKind,
    }

    /// Kinds of faults.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum FaultKind {
        /// Fails once with this error. Half of the bytes of a write have been written.
        Once(i32),
        /// Fails with this error from then on.
        Always(i32),
        /// The process dies. Half of the bytes of a write have been written.
        Crash,
    }

    impl FaultKind {
        pub(crate) const ALL: [Self; 4] =
            [Self::Once(libc::EIO), Self::Once(libc::ENOSPC), Self::Always(libc::EIO), Self::Crash];
    }

    static PLAN: Mutex<Option<Plan>> = Mutex::new(None);
    static INJECTED: Mutex<bool> = Mutex::new(false);

    /// Environment variable with the numbers of a point and of a kind, and the number of passes
    /// before the fault.
    const VARIABLE: &str = "MESH_TEST_FAULT";

    /// Result of a child that met a fault, or did not pass the point often enough.
    #[derive(Debug)]
    pub(crate) struct Met {
        pub(crate) has_struck: bool,
        /// Lines of its output that begin with `confirmed `, without that word.
        pub(crate) confirmed: Vec<String>,
        /// Description of the fault, for people.
        pub(crate) context: String,
    }

    /// Creates a directory, in memory if there is space: synchronising a disk hundreds of times
    /// takes minutes.
    pub(crate) fn home() -> tempfile::TempDir {
        tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
    }

    /// Runs `child`, a test of this program, in `home` with one planned fault.
    pub(crate) fn meet(
        child: &str,
        home: &Path,
        point: FaultPoint,
        kind: FaultKind,
        passes: u32,
    ) -> Met {
        let number = FaultKind::ALL.iter().position(|known| *known == kind).unwrap();
        let output = Command::new(std::env::current_exe().unwrap())
            .args([child, "--exact", "--nocapture", "--test-threads=1"])
            .env(VARIABLE, format!("{} {number} {passes}", point as u32))
            .env("MESH_TEST_HOME", home)
            .output()
            .unwrap();
        let output_text = String::from_utf8_lossy(&output.stdout);
        let context = format!("{kind:?} at {point:?} after {passes}");
        let has_crashed = output.status.signal() == Some(libc::SIGABRT);
        let is_expected = output.status.success() || kind == FaultKind::Crash && has_crashed;
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(is_expected, "{context}: {output_text}{errors}");
        let confirmed = output_text.lines().filter_map(|line| line.strip_prefix("confirmed "));
        Met {
            has_struck: has_crashed || output_text.contains("injected true"),
            confirmed: confirmed.map(str::to_owned).collect(),
            context,
        }
    }

    /// Runs `work` in the home of the child, with the planned fault. Does nothing in an ordinary
    /// test run.
    pub(crate) fn begin(work: impl FnOnce(&Path)) {
        let Ok(text) = std::env::var(VARIABLE) else { return };
        let numbers: Vec<u32> = text.split(' ').map(|word| word.parse().unwrap()).collect();
        let point = *FaultPoint::ALL.iter().find(|point| **point as u32 == numbers[0]).unwrap();
        let kind = FaultKind::ALL[numbers[1] as usize];
        *PLAN.lock() = Some(Plan { point, passes: numbers[2], kind });
        work(&PathBuf::from(std::env::var_os("MESH_TEST_HOME").unwrap()));
        println!("\ninjected {}", INJECTED.lock());
    }

    /// Returns the planned fault if it is due at this point.
    fn next_fault(point: FaultPoint) -> Option<FaultKind> {
        let mut plan = PLAN.lock();
        let known = plan.as_mut().filter(|plan| plan.point == point)?;
        if known.passes > 0 {
            known.passes -= 1;
            return None;
        }
        let kind = known.kind;
        if !matches!(kind, FaultKind::Always(_)) {
            *plan = None;
        }
        *INJECTED.lock() = true;
        Some(kind)
    }

    fn fail(kind: FaultKind) -> io::Result<()> {
        match kind {
            FaultKind::Once(errno) | FaultKind::Always(errno) => {
                Err(io::Error::from_raw_os_error(errno))
            }
            // No destructor runs, and no other process is notified.
            FaultKind::Crash => std::process::abort(),
        }
    }

    pub(crate) fn at(point: FaultPoint) -> io::Result<()> {
        next_fault(point).map_or(Ok(()), fail)
    }

    pub(crate) fn write_by(
        point: FaultPoint,
        bytes: &[u8],
        write: impl FnOnce(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        match next_fault(point) {
            None => write(bytes),
            Some(kind) => {
                write(&bytes[..bytes.len() / 2])?;
                fail(kind)
            }
        }
    }
}
