//! Errors of builds, commands and tests: those of the store and of the system, each with its kind.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::path::{Path, PathBuf};

use crate::{StoreError, is_disk_full};

/// Kind of a failure. The command line has an exit code for each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ErrorKind {
    /// A step failed, or an object is damaged.
    FoundWrong,
    /// The command line is invalid.
    Usage,
    /// The given data are invalid.
    Data,
    /// A file or an object is missing.
    NotFound,
    /// This machine lacks something that mesh needs.
    Unavailable,
    /// A bug in mesh.
    Internal,
    /// The disk is full.
    Full,
    /// The file system reported an error.
    Io,
    /// The build command cannot be executed.
    NotExecutable,
    /// There is no such build command.
    NoCommand,
}

/// Error of a build, or of a part of it.
#[derive(Debug)]
pub enum BuildError {
    /// The store reported an error.
    Store(StoreError),
    /// The system returned an error.
    Io {
        /// The file, or a short description of the operation.
        place: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Any other error.
    Other {
        /// Kind of the failure.
        kind: ErrorKind,
        /// The failure and its cause.
        text: String,
        /// A hint for the next step.
        hint: Option<&'static str>,
    },
}

impl BuildError {
    /// Returns an error of this kind.
    pub fn new(kind: ErrorKind, text: impl Display) -> Self {
        Self::Other { kind, text: text.to_string(), hint: None }
    }

    /// Adds a hint for the next step to an error from [`Self::new`].
    pub fn hint(mut self, next: &'static str) -> Self {
        if let Self::Other { hint, .. } = &mut self {
            *hint = Some(next);
        }
        self
    }

    /// Returns a function that adds `place` to an error of the system.
    pub fn io(place: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        let place = place.as_ref().to_owned();
        move |source| Self::Io { place, source }
    }

    /// Returns the kind of the failure.
    pub fn kind(&self) -> ErrorKind {
        let of_system = |error: &io::Error| match error.kind() {
            io::ErrorKind::NotFound => ErrorKind::NotFound,
            _ if is_disk_full(error) => ErrorKind::Full,
            _ => ErrorKind::Io,
        };
        match self {
            Self::Io { source, .. } => of_system(source),
            Self::Other { kind, .. } => *kind,
            Self::Store(error) => match error {
                StoreError::Full { .. } => ErrorKind::Full,
                StoreError::Missing(_) => ErrorKind::NotFound,
                StoreError::Corrupt(_) => ErrorKind::FoundWrong,
                StoreError::Locked { .. } => ErrorKind::Io,
                StoreError::Version { .. }
                | StoreError::TooLarge { .. }
                | StoreError::Form { .. }
                | StoreError::Unsupported { .. } => ErrorKind::Data,
                StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                    ErrorKind::NotFound
                }
                StoreError::Io { .. } => ErrorKind::Io,
            },
        }
    }

    /// Returns true if an object is missing, or was just found damaged, so that creating it again
    /// helps.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_missing())
    }
}

/// Writes the error with its causes on one line.
impl Display for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { place, source } => write!(f, "{}: {source}", place.display()),
            Self::Other { text, .. } => f.write_str(text),
            Self::Store(error) => {
                write!(f, "{error}")?;
                let mut next = error.source();
                while let Some(cause) = next {
                    write!(f, ": {cause}")?;
                    next = cause.source();
                }
                Ok(())
            }
        }
    }
}

impl Error for BuildError {}

impl From<StoreError> for BuildError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}
