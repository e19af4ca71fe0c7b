//! The store of one machine: objects, trees, reductions and pins, shared by any number of `mesh`
//! processes.
//!
//! Read [`Store`] first. All durable data is in plain files that people can check by hand:
//!
//! - **Objects** are files named after their SHA-256 (`sha256sum` checks them), and never modified.
//! - **The log** has reductions, tombstones, pins and copies, appended with checksums.
//! - **Marks** name [the projects](privacy) from which files and results were made.
//! - Everything else (index, stat cache, executable twins, materialised trees) is derived from
//!   these, and may be deleted while no process is running.
//!
//! **Goals.** Everything confirmed by [`Store::flush`] survives a power failure, and everything
//! recorded survives the death of the process; reading an object returns the bytes that were
//! stored, or an error; processes share one store without a server.
//!
//! **Non-goals.** Protection against the user who owns the files; packing; sharing a store between
//! machines through a network file system.
//!
//! # Writers and readers
//! | data | writer | visible to other processes |
//! |---|---|---|
//! | objects, twins, trees | any process: temporary file, then rename | at once |
//! | log | the process with `log.lock`, for one append | at their next access, which costs one `stat` |
//! | durable mark | the process with its lock | when they open the store |
//! | stat cache, checksums, results of watched commands | any process, one entry at a time | at once |
//! | index on disk (sled) | the process that has `index/lock` | at once: they ask it on a socket |
//! | session files | each process its own | when they collect garbage |
//!
//! # Small objects are not packed
//! Objects are mounted and linked into sandboxes, so each needs an inode. Packing would only help
//! objects that nobody executes or reads as a file: standard output and the like, most of which are
//! empty, and so the same object.

mod blob;
mod build_error;
mod durability;
mod fault;
#[cfg(test)]
#[path = "fault/tests.rs"]
mod fault_tests;
pub mod gc;
mod hashes;
mod memo;
pub mod privacy;
pub mod record_store;
mod store;
mod sys;
mod tree;
pub mod verify;

pub use blob::stat_cache::NamedFile;
pub use blob::{Incoming, ObjectCopy, ObjectReader, ReceiveResult};
pub use build_error::{BuildError, ErrorKind};
pub use memo::copies::{Builder, Copies};
pub use memo::topics::Topic;
pub use memo::trust::Trust;
pub use memo::withdrawals::{SWEPT_REVOCATIONS, Withdrawals};
pub use mesh_protocol::limits::SYNC_NAME;
pub use store::Store;
pub use store::error::{StoreError, is_disk_full};
pub use store::notice::{Notice, RebuildReason};
pub use store::options::{ExportOptions, StoreOptions};
pub use sys::open_files::is_open_elsewhere;
pub use sys::{OBJECT_MTIME_S, boot_id, files, times};
pub use verify::StoreStats;
