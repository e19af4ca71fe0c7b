//! Errors of the store, with the affected path.

use std::io;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use thiserror::Error;

/// Error of an operation of the store.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The disk, or the user's quota, is full. No partial object was left behind.
    #[error("no space left on the disk of {}; free some space, or run `mesh gc`", path.display())]
    Full {
        /// Path that was being written.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// The system refused an operation.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// Affected path.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// Another process did not release a lock in time: it is stopped, or stuck.
    #[error(
        "{} has been locked for {seconds} s by {}",
        path.display(),
        holder.as_deref().unwrap_or("another process")
    )]
    Locked {
        /// Path of the locked file.
        path: PathBuf,
        /// Time waited, in seconds.
        seconds: u64,
        /// Process that has the lock, if the kernel tells.
        holder: Option<String>,
    },
    /// The object is not in the store.
    #[error("{0} is not in the store")]
    Missing(Digest),
    /// The bytes on disk do not match the name. They are in `quarantine/` now.
    #[error("the stored bytes of {0} were damaged; moved them to quarantine")]
    Corrupt(Digest),
    /// The object has more bytes than the caller accepts.
    #[error("{digest} exceeds the limit of {max} bytes")]
    TooLarge {
        /// The object.
        digest: Digest,
        /// The maximum.
        max: u64,
    },
    /// The bytes do not have the expected format, or a value cannot be encoded.
    #[error("{what} does not have the expected format")]
    Form {
        /// Name of the object.
        what: String,
        /// The underlying error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A path is not a regular file nor, where that is allowed, a directory or symbolic link; or a
    /// name is not UTF-8; or directories are nested too deeply.
    #[error("{} is {problem}", path.display())]
    Unsupported {
        /// The path.
        path: PathBuf,
        /// The problem.
        problem: &'static str,
    },
    /// A program with another disk format wrote the directory.
    #[error("{} has disk format {found:?}, but this program needs {known:?}", path.display())]
    Version {
        /// File with the version.
        path: PathBuf,
        /// Version found.
        found: String,
        /// Version of this program.
        known: &'static str,
    },
}

/// Returns true if the disk, or the user's quota, is full.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl StoreError {
    /// Wraps a system error. A full disk has its own variant.
    pub(crate) fn io(action: &'static str, path: &Path, source: impl Into<io::Error>) -> Self {
        let (path, source) = (path.to_owned(), source.into());
        match is_disk_full(&source) {
            true => Self::Full { path, source },
            false => Self::Io { action, path, source },
        }
    }

    /// Returns true if the object itself is not what was expected, so that every machine would
    /// report the same error.
    pub fn is_about_content(&self) -> bool {
        matches!(self, Self::Form { .. } | Self::TooLarge { .. })
    }

    /// Returns true if the object is missing, or was found damaged just now, so that creating it
    /// again helps.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Corrupt(_))
    }
}

impl StoreError {
    pub(crate) fn form(
        what: impl ToString,
        source: impl std::error::Error + Send + Sync + 'static,
    ) -> Self {
        Self::Form { what: what.to_string(), source: Box::new(source) }
    }
}

/// Adds the operation and the path to a system error.
pub(crate) trait Context<T> {
    fn with_path(self, action: &'static str, path: &Path) -> Result<T, StoreError>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn with_path(self, action: &'static str, path: &Path) -> Result<T, StoreError> {
        self.map_err(|error| StoreError::io(action, path, error))
    }
}
