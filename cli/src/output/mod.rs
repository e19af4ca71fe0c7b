//! The data of commands, on standard output or in the files that the user names.

pub(crate) mod file;

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use crate::error::{CliError, tolerating};
use crate::text::inert;

/// Returns true for `-`, which stands for standard input or output.
pub(crate) fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Writes one line to standard output.
pub(crate) fn print_line(line: impl Display) -> Result<(), CliError> {
    print_bytes((inert(line) + "\n").as_bytes())
}

/// Writes a line with names that another program may read. Only a terminal gets their control characters as escapes.
pub(crate) fn print_data(line: impl Display) -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        print_line(line)
    } else {
        print_bytes(format!("{line}\n").as_bytes())
    }
}

/// Writes data to standard output.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), CliError> {
    print_with(|stdout| stdout.write_all(bytes))
}

fn print_with(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), CliError> {
    let mut stdout = io::stdout().lock();
    // Errors would be lost if the buffer were flushed only when the process exits.
    match write(&mut stdout).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(CliError::reader_gone()),
        other => other.map_err(CliError::io("standard output")),
    }
}

/// Writes output of a program to standard error. Succeeds if the reader is gone.
pub(crate) fn print_to_stderr(bytes: &[u8]) -> Result<(), CliError> {
    let written = io::stderr().write_all(bytes);
    tolerating(io::ErrorKind::BrokenPipe, written).map_err(CliError::io("standard error"))
}

/// Returns the directory that contains a file, which is `.` for a plain name.
pub(crate) fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.is_empty()).unwrap_or(Path::new("."))
}
