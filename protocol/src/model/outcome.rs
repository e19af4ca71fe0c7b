//! The end of one execution of a thunk.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::name::{Tag, ValueName};
use super::thunk::{OutputObject, Usage};

/// Result of a job, which succeeded or not: see [`Outcome::is_success`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// Reason for the end of the program.
    pub exit: Exit,
    /// Outputs by tag. Their objects are in the store.
    pub outputs: BTreeMap<Tag, OutputObject>,
    /// Required outputs that the program did not create.
    pub missing: Vec<Tag>,
    /// Standard output. If it was too long, it is truncated and ends with a notice.
    pub stdout: ValueName,
    /// Standard error, truncated likewise.
    pub stderr: ValueName,
    /// Time and memory that the job used.
    pub usage: Usage,
}

impl Outcome {
    /// Returns whether the program exited with status 0 and created all required outputs.
    pub fn is_success(&self) -> bool {
        self.exit == Exit::Code(0) && self.missing.is_empty()
    }
}

/// Reason for the end of a program.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Exit {
    /// It exited with this status: 127 if it was not found, 126 if it could not be executed.
    Code(i32),
    /// This signal killed it.
    Signal(i32),
    /// The engine killed it at its time limit.
    TimedOut,
    /// The kernel or the engine killed it at its memory limit.
    OutOfMemory,
    /// It exited, but has left more than may be stored.
    TooLarge(Excess),
}

/// Limit that all outputs of a job together exceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Excess {
    /// Total length of the files, holes included.
    Bytes {
        /// Length at which counting stopped, in bytes: the outputs have at least this many.
        bytes: u64,
        /// Maximum length, in bytes.
        bytes_max: u64,
    },
    /// Number of files and directories.
    Files {
        /// Maximum number.
        files_max: u64,
    },
    /// There is a file that is no output, although the thunk allows none. Standard error has its path.
    Undeclared,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes { bytes, bytes_max } => {
                write!(f, "its outputs have {bytes} bytes or more; the limit is {bytes_max}")
            }
            Self::Files { files_max } => {
                write!(f, "its outputs have more than {files_max} files, which is the limit")
            }
            Self::Undeclared => f.write_str("it left a file that is not among its outputs"),
        }
    }
}
