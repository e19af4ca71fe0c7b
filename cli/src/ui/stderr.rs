//! Output to standard error, whose reader may be gone (`2>&1 | head`).
//!
//! `eprintln!` panics then. These functions ignore errors instead, so that the command continues and ends
//! with the same exit code.

use std::fmt::Display;
use std::io::{self, Write};

use super::inert::inert;
use crate::error::CliError;

/// Writes one line in a single call, so that lines of other processes do not mix with it.
pub(crate) fn write_line(line: impl Display) {
    write(super::node_log::for_stderr(inert(line) + "\n"));
}

/// Writes text without a line break.
pub(crate) fn write(text: impl Display) {
    let _ = io::stderr().write_all(text.to_string().as_bytes());
}

/// Writes output of a program. Succeeds if the reader is gone.
pub(crate) fn write_bytes(bytes: &[u8]) -> Result<(), CliError> {
    match io::stderr().write_all(bytes) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CliError::io("standard error")(error))
        }
        _ => Ok(()),
    }
}
