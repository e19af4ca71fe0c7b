//! Limits of requests. The manual states them.

use std::time::Duration;

/// Maximum size of a request, in bytes.
pub(crate) const MESSAGE_BYTES: usize = 16 << 20;

/// Size of a batch of blobs that clients are told, in bytes. They count only the contents, and receive at most 4 MiB.
pub(crate) const BATCH_BYTES: u64 = 2 << 20;

/// Size of the pieces in which a blob is sent, in bytes.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;

/// Maximum size of a blob, in bytes.
pub(crate) const BLOB_BYTES: u64 = mesh_protocol::limits::TRANSFER_OBJECT_BYTES;

/// Maximum size of an action, a command or a directory, in bytes.
pub(crate) const DESCRIPTION_BYTES: u64 = 16 << 20;

/// Maximum number of levels of the inputs, and of the path of an output.
pub(crate) const DEPTH: usize = 100;

/// Maximum number of files, links and directories in the inputs. A repeated directory counts each time.
pub(crate) const ENTRIES: u64 = 1_000_000;

/// Maximum length of the name of an action for people, in characters.
pub(crate) const LABEL: usize = 200;

/// Time for which Bazel relies on a blob by default.
pub(crate) const RELIANCE: Duration = Duration::from_secs(3 * 60 * 60);
