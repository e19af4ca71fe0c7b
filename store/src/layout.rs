//! Layout of the store's directory, and its format version.
//!
//! ```text
//! VERSION                format version
//! blobs/ab/cdef…-123     objects, mode 0444, by hash and length
//! exec/ab/cdef…-123      their executable twins, mode 0555, created on demand
//! trees/<hex>/…          materialised trees: hard links to the two above
//! log                    reductions, pins, tombstones, copies   (log.lock: the appender)
//! results  makers        objects with results of watched commands, by key and by output; may be deleted
//! puts                   objects put by people, to be announced to others; may be deleted
//! owners/…               projects from which files, objects and results were made
//! toolchains/…           pairs of toolchains whose samples were equal, or have differed
//! checksums              for verifying large objects again; may be deleted
//! stat-cache             names of the user's files by their inodes and times; may be deleted
//! durable                time up to which blobs are on the disk, not only in its cache
//! index/…                where the log has each key; may be deleted (index/lock: the owner)
//! member                 exists while the store belongs to a member
//! sessions/…             one locked file per process that has the store open
//! tmp/…                  files that are being written
//! jobs/<user>/…          roots of the jobs that the container engine runs
//! quarantine/…           damaged objects
//! ```
//!
//! Objects are copies of the user's files, including private ones, and everybody may read them,
//! because jobs may run as another user. So the root directory admits only the owner and jobs: see
//! [`sys::close_to_others`].

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;

use crate::error::{Context, StoreError};
use crate::sys;
use crate::sys::files;

/// Content of `VERSION`.
const VERSION: &str = "2\n";

/// More than the size of any version.
const VERSION_BYTES_MAX: u64 = 64;

/// The directories and files of one store.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    root: PathBuf,
}

/// Directories with fixed names.
const DIRECTORIES: [&str; 7] = ["blobs", "exec", "trees", "index", "sessions", "tmp", "quarantine"];

impl Layout {
    /// Creates missing directories, and checks the version of existing ones.
    pub(crate) fn open(root: &Path) -> Result<Self, StoreError> {
        let layout = Self { root: root.to_owned() };
        let format = layout.path("VERSION");
        match files::read(&format, VERSION_BYTES_MAX) {
            Ok(found) if found == VERSION.as_bytes() => {
                sys::close_to_others(&layout.root)?;
                layout.make_directories()?;
                Ok(layout)
            }
            Ok(found) => {
                let found = String::from_utf8_lossy_owned(found);
                Err(StoreError::Version { path: format, found, known: VERSION })
            }
            Err(error) if error.kind() == ErrorKind::NotFound => layout.create(&format),
            Err(error) => Err(StoreError::io("read", &format, error)),
        }
    }

    pub(crate) fn make_directories(&self) -> Result<(), StoreError> {
        DIRECTORIES.iter().try_for_each(|name| sys::create_directory(&self.path(name)))
    }

    fn create(self, format: &Path) -> Result<Self, StoreError> {
        files::create_private_directory(&self.root).with_path("create", &self.root)?;
        sys::close_to_others(&self.root)?;
        self.make_directories()?;
        // Written last, because it marks a complete layout.
        let temporary = sys::Temporary::file(&self.path("tmp"))?;
        temporary.write_all(VERSION.as_bytes())?;
        rustix::fs::fchmod(temporary.file_handle(), 0o644.into()).with_path("write", format)?;
        // An empty file after a power failure would count as another version.
        temporary.file_handle().sync_data().with_path("write", format)?;
        temporary.persist(format)?;
        Ok(self)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        self.root.join(relative)
    }

    pub(crate) fn tmp(&self) -> PathBuf {
        self.path("tmp")
    }

    pub(crate) fn blob(&self, digest: Digest) -> PathBuf {
        self.path(relative_blob_path(digest))
    }

    pub(crate) fn executable(&self, digest: Digest) -> PathBuf {
        self.path(relative_executable_path(digest))
    }

    pub(crate) fn tree(&self, digest: Digest) -> PathBuf {
        self.path(relative_tree_path(digest))
    }
}

fn fan_out(top: &str, digest: Digest) -> PathBuf {
    let text = digest.to_string();
    let mut path = String::with_capacity(top.len() + 2 + text.len());
    path.extend([top, "/", &text[..2], "/", &text[2..]]);
    path.into()
}

/// Returns the path of an object, relative to the root, whether or not it exists.
pub fn relative_blob_path(digest: Digest) -> PathBuf {
    fan_out("blobs", digest)
}

pub(crate) fn relative_executable_path(digest: Digest) -> PathBuf {
    fan_out("exec", digest)
}

pub(crate) fn relative_tree_path(digest: Digest) -> PathBuf {
    Path::new("trees").join(digest.to_string())
}

/// Returns the digest of an object, from the names of its directory and its file.
pub(crate) fn digest_of_entry(prefix: &str, rest: &str) -> Option<Digest> {
    format!("{prefix}{rest}").parse().ok()
}
