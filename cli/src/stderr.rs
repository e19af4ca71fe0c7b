//! Output to standard error, whose reader may be gone (`2>&1 | head`).
//!
//! `eprintln!` panics then. These functions ignore errors instead, so that the command continues and ends
//! with the same exit code.

use std::fmt::Display;
use std::io::{self, Write};

use crate::logging::node_log::for_stderr;
use crate::text::inert;

/// Writes one line in a single call, so that lines of other processes do not mix with it.
pub(crate) fn write_line(line: impl Display) {
    write(for_stderr(inert(line) + "\n"));
}

/// Writes text without a line break.
pub(crate) fn write(text: impl Display) {
    let _ = io::stderr().write_all(text.to_string().as_bytes());
}

/// Writes a message of mesh itself, with the arguments of [`format!`].
macro_rules! note {
    ($($text:tt)*) => { $crate::stderr::write_line(format_args!("mesh: {}", format_args!($($text)*))) };
}

/// Writes what the user can do next, with the arguments of [`format!`].
macro_rules! hint {
    ($($text:tt)*) => { $crate::stderr::write_line(format_args!("hint: {}", format_args!($($text)*))) };
}

pub(crate) use hint;
pub(crate) use note;
