//! Log file of a node that runs in the background (`node.log`).
//!
//! A file that exceeds its maximum size replaces `node.log.old`, and a new file begins.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_store::files;

use super::timestamp;

/// Maximum size of a file. Two of them contain some days of everything that a busy node logs.
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// True once standard error of this process is known to be the log.
static IS_STDERR: AtomicBool = AtomicBool::new(false);

/// Returns lines for standard error, with timestamps if that is the log.
pub(crate) fn for_stderr(lines: String) -> String {
    if IS_STDERR.load(Ordering::Relaxed) { timestamp::add(&lines) } else { lines }
}

/// Log of a home's node.
pub(crate) struct NodeLog {
    path: PathBuf,
    file: File,
    bytes_max: u64,
    /// Whether standard error of this process is redirected to the log.
    is_stderr: bool,
}

impl NodeLog {
    /// Opens the log, and keeps what it contains.
    pub(crate) fn open(home: &Path) -> io::Result<Self> {
        Self::open_bounded(home, BYTES_MAX, false)
    }

    fn open_bounded(home: &Path, bytes_max: u64, is_stderr: bool) -> io::Result<Self> {
        let path = Self::path(home);
        let mut log = Self { file: open(&path)?, path, bytes_max, is_stderr };
        log.turn_if_long()?;
        Ok(log)
    }

    /// Opens the log in a process whose standard error is redirected to it. Rotation redirects standard error
    /// to the new file too, because panics and the system write there.
    pub(crate) fn of_stderr(home: &Path) -> io::Result<Self> {
        IS_STDERR.store(true, Ordering::Relaxed);
        Self::open_bounded(home, BYTES_MAX, true)
    }

    /// Returns the path of the current file.
    pub(crate) fn path(home: &Path) -> PathBuf {
        home.join("node.log")
    }

    pub(crate) fn into_file(self) -> File {
        self.file
    }

    fn turn_if_long(&mut self) -> io::Result<()> {
        if self.file.metadata()?.len() <= self.bytes_max {
            return Ok(());
        }
        fs::rename(&self.path, self.path.with_extension("log.old"))?;
        self.file = open(&self.path)?;
        if self.is_stderr {
            rustix::stdio::dup2_stderr(&self.file)?;
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let file = files::open(path, OpenOptions::new().append(true).create(true).mode(0o600))?;
    files::make_private(&file)?;
    Ok(file)
}

/// Writes whole lines, so that none is split between two files.
impl Write for NodeLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all(bytes)?;
        // If rotation fails, the same file continues.
        let _ = self.turn_if_long();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_rotates_at_its_maximum_size_and_one_old_file_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(home.path().join(name)).unwrap_or_default();
        let both = || (read("node.log.old"), read("node.log"));
        let text = |one: &str, two: &str| (one.to_owned(), two.to_owned());
        let open_short = || NodeLog::open_bounded(home.path(), 8, false);
        let mut log = open_short().unwrap();
        log.write_all(b"one\n").unwrap();
        drop(log);
        let mut log = open_short().unwrap();
        log.write_all(b"two\n").unwrap();
        assert_eq!(both(), text("", "one\ntwo\n"), "earlier lines stay");
        log.write_all(b"three\n").unwrap();
        log.write_all(b"four\n").unwrap();
        assert_eq!(both(), text("one\ntwo\nthree\n", "four\n"));
        log.write_all(b"five\n").unwrap();
        assert_eq!(both(), text("four\nfive\n", ""));
        fs::write(home.path().join("node.log"), "of a node that could not rotate it\n").unwrap();
        drop(open_short().unwrap());
        assert_eq!(both(), text("of a node that could not rotate it\n", ""));
    }
}
