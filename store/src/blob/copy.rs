//! Copies of objects in memory, for callers that change a few of their bytes.
//!
//! Reading a large object into new pages takes seven times as long as mapping those of the page cache. A private mapping
//! copies only the pages that are written to.

#![allow(unsafe_code)]

use std::fs::File;
use std::ops::{Deref, DerefMut};

use memmap2::{Advice, MmapMut, MmapOptions};
use mesh_protocol::limits;
use mesh_protocol::name::Digest;

use super::FileForm;
use crate::Store;
use crate::error::StoreError;

/// Size of the smallest object that is mapped.
const MAPPED_BYTES_MIN: u64 = 128 * 1024;

/// The checked bytes of an object. Changes do not reach the store.
#[derive(Debug)]
pub struct ObjectCopy(Bytes);

#[derive(Debug)]
enum Bytes {
    Read(Vec<u8>),
    Mapped(MmapMut),
}

impl ObjectCopy {
    /// Like [`Store::read`], which also deals with everything that goes wrong.
    pub fn of(store: &Store, digest: Digest, max: u64) -> Result<Self, StoreError> {
        let blobs = &store.inner().blobs;
        if (MAPPED_BYTES_MIN..=max).contains(&digest.length)
            && let file = blobs.open(digest)?
            && let Some(bytes) = map(&file)
            && let Ok(found) = file.metadata()
            && (digest.length > limits::STORE_HELD_BYTES
                && blobs.verified.has(&(FileForm::Blob, digest), &found)
                || blobs.checksums.are_of(&bytes, digest))
        {
            return Ok(Self(Bytes::Mapped(bytes)));
        }
        blobs.read(digest, max).map(Self::from)
    }
}

fn map(file: &File) -> Option<MmapMut> {
    // SAFETY: mmap(2) of an object, which is read-only. mesh renames and unlinks objects, but never writes to them.
    let bytes = unsafe { MmapOptions::new().map_copy(file) }.ok()?;
    // A page that the disk has lost is an error here, and would be a signal later. Linux has this call since 5.14.
    bytes.advise(Advice::PopulateRead).ok().map(|()| bytes)
}

impl From<Vec<u8>> for ObjectCopy {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Bytes::Read(bytes))
    }
}

impl Deref for ObjectCopy {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Bytes::Read(bytes) => bytes,
            Bytes::Mapped(bytes) => bytes,
        }
    }
}

impl DerefMut for ObjectCopy {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Bytes::Read(bytes) => bytes,
            Bytes::Mapped(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for ObjectCopy {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, PermissionsExt};

    use mesh_protocol::random::Random;

    use super::*;
    use crate::StoreOptions;

    #[test]
    fn a_copy_of_any_size_is_the_object_and_is_refused_after_damage() {
        let home = tempfile::tempdir().unwrap();
        let open = || Store::open(StoreOptions::new(home.path())).unwrap();
        let store = open();
        for seed in 0..28 {
            let mut random = Random::new(seed);
            // The last ones are so large that a process hashes them only once.
            let least = if seed < 24 { 1 } else { limits::STORE_HELD_BYTES + 1 };
            let length = least + random.below(3 * MAPPED_BYTES_MIN);
            let bytes = Vec::from_iter((0..length).map(|_| random.below(256) as u8));
            let (name, at) = (store.put_bytes(&bytes).unwrap(), random.below(length));
            // Only the first of these has hashed the object.
            let store = [store.clone(), open()][seed as usize % 2].clone();
            for _ in 0..2 {
                let mut copy = ObjectCopy::of(&store, name, length).unwrap();
                assert!(*copy == bytes, "seed {seed}");
                copy[at as usize] ^= 1;
            }
            let refused = ObjectCopy::of(&store, name, length - 1);
            assert!(matches!(refused, Err(StoreError::TooLarge { .. })), "seed {seed}");

            let path = store.root().join(crate::relative_blob_path(name));
            let before = path.metadata().unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
            let file = File::options().write(true).open(&path).unwrap();
            file.write_all_at(&[!bytes[at as usize]], at).unwrap();
            file.set_modified(before.modified().unwrap()).unwrap();
            let refused = ObjectCopy::of(&open(), name, length);
            assert!(matches!(refused, Err(StoreError::Corrupt(_))), "seed {seed}");
        }
    }
}
