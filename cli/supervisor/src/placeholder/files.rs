//! The host's files as the frontends see them during a build, with placeholders for outputs.

use std::io;
use std::path::Path;
use std::sync::Arc;

use mesh_frontend::{FileSource, Files, Inode, ReadError, StoreFiles, is_executable, regular_file};
use mesh_protocol::name::{OutputRef, Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{Source, Thunk};
use mesh_store::Store;

use super::{BYTES_MAX, BYTES_MIN, Placeholders, read};

/// [`Files`] of one build.
pub(crate) struct BuildFiles {
    pub(crate) stored: StoreFiles,
    pub(crate) placeholders: Placeholders,
}

impl BuildFiles {
    /// Creates a view that copies the content of files to this store.
    pub(crate) fn new(store: Store, mapped_root: Option<&str>, placeholders: Placeholders) -> Self {
        let stored = StoreFiles::new(store).with_mapped_root(mapped_root.map(Path::new));
        Self { stored, placeholders }
    }

    /// Returns the output that the placeholder at `path` stands for, whichever build created it.
    pub(crate) fn output_at(
        &self,
        path: &Path,
        metadata: &std::fs::Metadata,
    ) -> io::Result<Option<OutputRef>> {
        if let Some(output) = self.placeholders.output(Inode::of(metadata)) {
            return Ok(Some(output));
        }
        // Dozens of system headers have the size of a placeholder.
        let has_size = (BYTES_MIN..=BYTES_MAX).contains(&metadata.len());
        if !has_size || self.stored.known(metadata).is_some() {
            return Ok(None);
        }
        read(path)
    }
}

impl Files for BuildFiles {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        let Some(metadata) = regular_file(path)? else { return Ok(None) };
        if let Some(output) = self.output_at(path, &metadata)? {
            let executable = is_executable(&metadata);
            return Ok(Some(FileSource { source: Source::Output(output), executable }));
        }
        self.stored.source_of(path, &metadata).map(Some)
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        if let Some(metadata) = regular_file(path)?
            && self.output_at(path, &metadata)?.is_some()
        {
            return Err(ReadError::Placeholder);
        }
        self.stored.read(path)
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        self.stored.put(bytes)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.stored.thunk(name)
    }

    fn output(&self, thunk: ThunkName, tag: &Tag) -> Option<ValueName> {
        self.stored.output(thunk, tag)
    }
}
