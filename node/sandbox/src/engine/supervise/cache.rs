//! Caches small files and trees of the store, which many jobs read.

use std::collections::HashMap;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use hashlink::LruCache;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::tree::Tree;
use mesh_store::Store;
use parking_lot::Mutex;
use rustix::fs::MemfdFlags;

use crate::plan::{COPY_FILE_BYTES, Trees};
use crate::{BoxError, EngineError, huge_pages};

/// Number of whole copies of a tree before it is mounted. A directory of links on the disk costs about as much as
/// that many copies, so that neither choice is ever much worse than the other (Karlin et al., Algorithmica 1988).
const COPIES_BEFORE_MOUNT: usize = 3;

/// A memory file with the verified contents of small files, from which init processes copy the inputs of their jobs.
/// It only grows, so that all of them can read it at the same time.
pub(crate) struct SmallFiles {
    file: File,
    index: Mutex<SmallFilesIndex>,
}

#[derive(Default)]
struct SmallFilesIndex {
    offsets: HashMap<Digest, u64>,
    bytes: u64,
}

impl SmallFilesIndex {
    fn is_full(&self) -> bool {
        let bytes = self.bytes as usize + self.offsets.len() * size_of::<(Digest, u64)>();
        bytes > limits::SMALL_FILES_BYTES
    }
}

impl AsFd for SmallFiles {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// The store with caches in front of it.
pub(crate) struct CachedStore {
    store: Store,
    /// The file for new jobs. A full one ends with the last job that has it.
    small_files: Mutex<Option<Arc<SmallFiles>>>,
    trees: Mutex<LruCache<Digest, Arc<Tree>>>,
    /// Sum of the copies of each tree, in percent of a whole one.
    copied_percent: Mutex<LruCache<Digest, usize>>,
    /// See [`Trees::room_for_owned_copies`].
    pub(crate) room_for_owned_copies: u64,
}

impl CachedStore {
    pub(crate) fn new(store: Store) -> Self {
        let trees = Mutex::new(LruCache::new(limits::TREES_KEPT));
        let copied_percent = Mutex::new(LruCache::new(limits::TREES_KEPT));
        Self {
            store,
            small_files: Mutex::default(),
            trees,
            copied_percent,
            room_for_owned_copies: 0,
        }
    }

    /// Returns the store without the caches.
    pub(crate) fn inner(&self) -> &Store {
        &self.store
    }

    /// Returns the memory file for the small inputs of a new job.
    pub(crate) fn small_files(&self) -> std::io::Result<Arc<SmallFiles>> {
        let mut current = self.small_files.lock();
        if let Some(files) = &*current {
            return Ok(Arc::clone(files));
        }
        let file = rustix::fs::memfd_create("mesh-small-files", MemfdFlags::CLOEXEC)?.into();
        Ok(Arc::clone(current.insert(Arc::new(SmallFiles { file, index: Mutex::default() }))))
    }

    /// Returns the offset of a small file in `files`, and adds it if necessary.
    pub(crate) fn offset_in(
        &self,
        files: &Arc<SmallFiles>,
        digest: Digest,
    ) -> Result<u64, EngineError> {
        if let Some(offset) = files.index.lock().offsets.get(&digest) {
            return Ok(*offset);
        }
        let own = huge_pages::content(digest).map(<[u8]>::to_vec);
        let read = own.map_or_else(|| self.store.read(digest, COPY_FILE_BYTES), Ok);
        let content = read.map_err(|error| EngineError::Store(error.into()))?;
        let mut index = files.index.lock();
        let offset = index.bytes;
        index.bytes += digest.length;
        let written = files.file.write_all_at(&content, offset);
        if written.is_err() || index.is_full() {
            self.small_files.lock().take_if(|current| Arc::ptr_eq(current, files));
        }
        written?;
        index.offsets.insert(digest, offset);
        Ok(offset)
    }
}

impl Trees for CachedStore {
    fn tree(&self, name: ValueName) -> Result<Arc<Tree>, BoxError> {
        if let Some(tree) = self.trees.lock().get(&name.digest()) {
            return Ok(Arc::clone(tree));
        }
        let tree = Arc::new(self.store.trees().read_tree(name)?);
        self.trees.lock().insert(name.digest(), Arc::clone(&tree));
        Ok(tree)
    }

    fn is_reused(&self, name: ValueName) -> bool {
        let mut copied = self.copied_percent.lock();
        copied.get(&name.digest()).is_some_and(|sum| *sum >= 100 * COPIES_BEFORE_MOUNT)
    }

    fn room_for_owned_copies(&self) -> u64 {
        self.room_for_owned_copies
    }

    fn record_copy(&self, name: ValueName, percent: usize) {
        let mut copied = self.copied_percent.lock();
        let earlier = copied.get(&name.digest()).copied().unwrap_or(0);
        copied.insert(name.digest(), earlier.saturating_add(percent));
    }
}

#[cfg(test)]
mod tests {
    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn a_full_memory_file_stays_valid_for_its_jobs_and_later_ones_get_another() {
        let place = tempfile::tempdir().unwrap();
        let store = CachedStore::new(Store::open(StoreOptions::new(place.path())).unwrap());
        let content =
            |n: usize| n.to_le_bytes().repeat(COPY_FILE_BYTES as usize / size_of::<usize>());
        let first = store.small_files().unwrap();
        for n in 0..limits::SMALL_FILES_BYTES / COPY_FILE_BYTES as usize + 2 {
            let digest = store.inner().put_bytes(&content(n)).unwrap();
            let offset = store.offset_in(&first, digest).unwrap();
            assert_eq!(store.offset_in(&first, digest).unwrap(), offset);
            let mut read = vec![0; COPY_FILE_BYTES as usize];
            first.file.read_exact_at(&mut read, offset).unwrap();
            assert!(read == content(n));
        }
        let second = store.small_files().unwrap();
        assert_eq!(second.file.metadata().unwrap().len(), 0);
        assert!(Arc::ptr_eq(&second, &store.small_files().unwrap()));
    }
}
