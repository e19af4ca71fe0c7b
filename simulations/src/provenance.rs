//! Hashes of the files on which results depend.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;

/// Version of the simulator.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// File that a scenario has read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InputFile {
    /// Path by which it was opened.
    pub path: PathBuf,
    /// SHA-256 of its content, in hexadecimal.
    pub sha256: String,
}

thread_local! {
    /// Files read since [`collect`] began. Files can name further files, so only the readers know all of them.
    static READ: RefCell<Option<Vec<InputFile>>> = const { RefCell::new(None) };
}

/// Calls `read`, and returns its result with the files that it has read.
pub(crate) fn collect<T>(read: impl FnOnce() -> T) -> (T, Vec<InputFile>) {
    let outer = READ.replace(Some(Vec::new()));
    let result = read();
    let mut files = READ.replace(outer).unwrap_or_default();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files.dedup();
    (result, files)
}

/// Records the content of a file, during a call of [`collect`].
pub(crate) fn record(path: &Path, content: &[u8]) {
    READ.with_borrow_mut(|files| {
        if let Some(files) = files {
            files.push(InputFile { path: path.to_owned(), sha256: Digest::of(content).hex() });
        }
    });
}
