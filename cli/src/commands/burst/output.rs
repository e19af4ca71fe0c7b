//! The output of a platform's command, and the error in it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::ExitStatus;

use mesh_protocol::thunk::Isolation;

use crate::text::one_line;

/// Number of bytes at each end of an output in which a receipt or an error is searched.
pub(super) const END_BYTES: u64 = 16 << 10;

/// Number of lines at the end of an output that can belong to its error.
const ERROR_LINES: usize = 4;

/// Maximum length of a reason, in bytes.
const REASON_BYTES_MAX: usize = 1000;

/// A nameless file that a command writes.
pub(super) struct Output(File);

impl Output {
    pub(super) fn new() -> io::Result<Self> {
        tempfile::tempfile().map(Self)
    }

    /// Returns a descriptor for the command.
    pub(super) fn stream(&self) -> io::Result<File> {
        self.0.try_clone()
    }

    /// Returns the text of the first bytes.
    pub(super) fn head(&self, bytes_max: u64) -> String {
        self.text(0, self.length().min(bytes_max))
    }

    /// Returns the text of the last [`END_BYTES`].
    pub(super) fn tail(&self) -> String {
        let length = self.length();
        self.text(length.saturating_sub(END_BYTES), length.min(END_BYTES))
    }

    /// Describes the end of the program that has written this output.
    pub(super) fn failure_of(&self, program: &str, status: ExitStatus) -> String {
        with_error(format!("{program} ended with {status}"), &self.tail())
    }

    fn length(&self) -> u64 {
        self.0.metadata().map_or(0, |found| found.len())
    }

    /// Reads without moving the position, which the command shares. An unreadable output counts as empty.
    fn text(&self, offset: u64, length: u64) -> String {
        let mut bytes = vec![0; length as usize];
        match self.0.read_exact_at(&mut bytes, offset) {
            Ok(()) => String::from_utf8_lossy_owned(bytes),
            Err(_) => String::new(),
        }
    }
}

/// Appends the error with which a log ends: its last line, and the lines before it that name an error too.
///
/// sbatch prints the violated limit before its last line. Docker and mesh end with advice.
pub(super) fn with_error(event: String, log: &str) -> String {
    let is_advice = |line: &str| {
        line.starts_with("hint: ") || line.starts_with("Usage: ") || line.contains("--help'")
    };
    let last = log.lines().map(str::trim).filter(|line| !line.is_empty() && !is_advice(line));
    let mut lines = Vec::new();
    for line in last.rev().take(ERROR_LINES) {
        if lines.is_empty() || line.to_lowercase().contains("error") {
            lines.push(line);
        }
        // The last message of a worker is complete.
        if line.starts_with("mesh: ") {
            break;
        }
    }
    lines.reverse();
    if lines.is_empty() { event } else { format!("{event}: {}", lines.join("; ")) }
}

/// Returns a text of a platform as one line of bounded length.
pub(super) fn printable(reason: &str) -> String {
    let mut line = one_line(reason);
    if line.len() > REASON_BYTES_MAX {
        line.replace_range(line.floor_char_boundary(REASON_BYTES_MAX).., "…");
    }
    line
}

/// Returns the way to send thunks to workers with a weak isolation.
pub(super) fn to_accept(isolation: Isolation) -> String {
    format!(
        "to accept that, start the node of this machine with `mesh join --min-isolation {isolation}`"
    )
}
