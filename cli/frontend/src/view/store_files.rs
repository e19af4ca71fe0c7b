//! Files of the host, with their contents in a store.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use foldhash::HashMap;
use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Source, Thunk};
use mesh_store::{Store, StoreError};
use parking_lot::RwLock;

use crate::identity::{FileStamp, Inode};
use crate::plan::{FileSource, Files, ReadError};

/// [`Files`] that adds every named file to a store.
///
/// The store has a stat cache on disk. The cache here avoids even that lookup, because the calls of
/// a build use the same thousand headers again and again.
pub struct StoreFiles {
    store: Store,
    names: RwLock<HashMap<Inode, (FileStamp, ValueName)>>,
    /// Root of a project whose outputs have [their own paths](crate::own_paths).
    mapped_root: Option<PathBuf>,
}

impl StoreFiles {
    /// Creates an instance with an empty cache.
    pub fn new(store: Store) -> Self {
        Self { store, names: RwLock::default(), mapped_root: None }
    }

    /// Lets the files below a root stand for the shared outputs of which earlier builds have made them.
    pub fn with_mapped_root(self, root: Option<&Path>) -> Self {
        Self { mapped_root: root.map(Path::to_owned), ..self }
    }

    /// Returns the content of the file at `path`, which has this metadata.
    pub fn source_of(&self, path: &Path, metadata: &Metadata) -> io::Result<FileSource> {
        match self.known(metadata) {
            Some(known) => Ok(known),
            None => Ok(file_source(self.name(path, &FileStamp::of(metadata))?, metadata)),
        }
    }

    /// Returns the content of the file with this metadata, if it is in the cache.
    pub fn known(&self, metadata: &Metadata) -> Option<FileSource> {
        let names = self.names.read();
        let (stamp, name) = names.get(&Inode::of(metadata))?;
        (*stamp == FileStamp::of(metadata)).then(|| file_source(*name, metadata))
    }

    fn name(&self, path: &Path, stamp: &FileStamp) -> io::Result<ValueName> {
        let settled = stamp.is_settled();
        let name = match self.origin_of(path) {
            Some(origin) => origin,
            None => self.store.name_file(path).map_err(into_io)?.name,
        };
        if settled {
            self.cache_name(*stamp, name);
        }
        Ok(name)
    }

    fn origin_of(&self, path: &Path) -> Option<ValueName> {
        self.mapped_root.as_ref().filter(|root| path.starts_with(root))?;
        self.store.runs().origin(self.store.hash_file(path).ok()?.name.digest()).map(ValueName)
    }

    /// Records the content of a file with this metadata, without reading it. The caller has just
    /// written the file, and calls [`StoreFiles::forget`] before anything else changes it.
    pub fn record(&self, metadata: &Metadata, name: ValueName) {
        self.cache_name(FileStamp::of(metadata), name);
    }

    fn cache_name(&self, stamp: FileStamp, name: ValueName) {
        self.names.write().insert(stamp.inode(), (stamp, name));
    }

    /// Forgets a file that is about to change. The change may happen within one tick of the file
    /// system's clock, and leave the same stamp.
    pub fn forget(&self, metadata: &Metadata) {
        let inode = Inode::of(metadata);
        let is_known = self.names.read().contains_key(&inode);
        if is_known {
            self.names.write().remove(&inode);
        }
    }
}

impl Files for StoreFiles {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        match regular_file(path)? {
            Some(metadata) => self.source_of(path, &metadata).map(Some),
            None => Ok(None),
        }
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        match std::fs::read(path) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) if is_missing(&error) => Err(ReadError::Missing),
            Err(error) => Err(ReadError::Io(error)),
        }
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        debug_assert!(bytes.len() as u64 <= limits::TREE_BYTES, "trees are bounded when made");
        self.store.put_bytes(bytes).map(ValueName).map_err(into_io)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.store.read_thunk(name).ok()
    }

    fn output(&self, thunk: ThunkName, tag: &Tag) -> Option<ValueName> {
        match self.store.find_reduction(thunk).ok()??.outputs.get(tag)? {
            OutputObject::File { name, .. } => Some(*name),
            _ => None,
        }
    }

    fn note(&self, key: ThunkName) -> Option<Vec<u8>> {
        let note = self.output(key, &mesh_protocol::relocation::NOTE.parse().ok()?)?;
        self.store.read(note.digest(), mesh_protocol::limits::SHARED_RESULT_BYTES).ok()
    }
}

fn file_source(name: ValueName, metadata: &Metadata) -> FileSource {
    let executable = metadata.permissions().mode() & 0o111 != 0;
    FileSource { source: Source::Value(name), executable }
}

/// Returns the metadata of the regular file at `path`, or `None` if there is none. Follows links.
pub fn regular_file(path: &Path) -> io::Result<Option<Metadata>> {
    match std::fs::metadata(path) {
        Ok(metadata) => Ok(metadata.is_file().then_some(metadata)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn into_io(error: StoreError) -> io::Error {
    match error {
        StoreError::Io { ref source, .. } => io::Error::new(source.kind(), error.to_string()),
        StoreError::Full { .. } => io::Error::new(io::ErrorKind::StorageFull, error),
        other => io::Error::other(other),
    }
}
