//! Objects that this process knows to match their names.
//!
//! An object that is on a disk for months may decay: its length and modification time do not
//! change, but its bytes do. So an object is hashed before its bytes leave the store, but only once
//! per process, because a build uses the same headers and programs a thousand times. The inode and
//! change time of a hashed file are remembered. Nobody, not even root, can write to a file without
//! changing them. The disk may still damage a file to which nobody writes; that is detected in the
//! next epoch (see [`crate::gc::session`]), when all stamps are dropped.

use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::name::Digest;
use parking_lot::{Mutex, MutexGuard};

use crate::blob::{FileKey, SHARD_OBJECTS_MAX};

/// Changes whenever the file changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stamp {
    device: u64,
    inode: u64,
    changed: (i64, i64),
}

impl Stamp {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Self { device: metadata.dev(), inode: metadata.ino(), changed }
    }
}

/// Files that were hashed and found good.
#[derive(Default, Debug)]
pub(crate) struct Verified {
    shards: [Mutex<HashMap<FileKey, Stamp>>; 16],
    /// Materialised trees, with the paths that are checked before each use. Checking each of their files again would
    /// take as long as a small job.
    trees: Mutex<HashMap<Digest, Arc<[PathBuf]>>>,
}

impl Verified {
    fn shard(&self, key: &FileKey) -> MutexGuard<'_, HashMap<FileKey, Stamp>> {
        self.shards[usize::from(key.1.sha256[0] & 15)].lock()
    }

    /// Returns true if the file with this metadata was found good.
    pub(crate) fn has(&self, key: &FileKey, metadata: &Metadata) -> bool {
        self.shard(key).get(key) == Some(&Stamp::of(metadata))
    }

    pub(crate) fn insert(&self, key: FileKey, stamp: Stamp) {
        let mut shard = self.shard(&key);
        if shard.len() >= SHARD_OBJECTS_MAX {
            shard.clear();
        }
        shard.insert(key, stamp);
    }

    pub(crate) fn tree(&self, tree: &Digest) -> Option<Arc<[PathBuf]>> {
        self.trees.lock().get(tree).cloned()
    }

    pub(crate) fn insert_tree(&self, tree: Digest, watched: Vec<PathBuf>) {
        self.trees.lock().insert(tree, watched.into());
    }

    pub(crate) fn clear_trees(&self) {
        self.trees.lock().clear();
    }

    pub(crate) fn clear(&self) {
        self.clear_trees();
        for shard in &self.shards {
            shard.lock().clear();
        }
    }
}
