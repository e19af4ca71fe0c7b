//! Garbage collection: reduces the store to its quota, or further if the file system is nearly full. Removes
//! first the objects that have been unused longest, in proportion to their [`worth`].
//!
//! Never collected:
//! - pinned objects, and everything reachable from them (see [`reachability`]);
//! - objects used since the oldest live session began, because a running build may need them. Long
//!   sessions are renewed (see [`session`]).
//!
//! The access time of an object is that of its file. Unlike an index that belongs to one process,
//! it is shared by all processes, and survives whatever the object survives.
//!
//! 1. Mark: list all objects, and those reachable from pins.
//! 2. Choose the next batch by last use and worth, which bounds the memory. An object that is linked into a materialised tree is as recent as the tree.
//! 3. Sweep: move an object away, and check it again. If it was used meanwhile, it is moved back,
//!    so that a process that found it there finds it again.
//! 4. Remove the results and copies that have lost their values.

mod eviction;
mod free_space;
mod overhead;
pub(crate) mod quota;
pub(crate) mod reachability;
pub(crate) mod session;
pub(crate) mod tree_size;
mod worth;

pub use crate::options::QUOTA_BYTES_DEFAULT;
pub use eviction::{GcOptions, GcReport};
pub use quota::RELEASE_TIMEOUT;

/// The size of a store: its quota, and the collection of garbage.
#[derive(Clone, Copy, Debug)]
pub struct Space<'a>(pub(crate) &'a crate::Store);
