//! Findings that are costly to repeat, kept between builds in `$MESH_HOME/scans`.
//!
//! Nothing depends on them: an entry that is missing, damaged, or from another version of mesh is found out again. Each
//! entry is a file in one of 256 directories. It has a hash of its key and content, and then the compressed content.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use mesh_protocol::name::{Digest, Hasher};
use mesh_store::files;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zstd::bulk::Decompressor;

use crate::identity::FileStamp;

/// Directory of the entries in the home.
const DIRECTORY: &str = "scans";

/// Maximum space of the entries in one directory, in bytes. A compile of Inkscape needs about 20 KiB.
const SHARD_BYTES_MAX: u64 = 1 << 20;

/// Maximum size of an entry before compression, in bytes.
const ENTRY_BYTES_MAX: usize = 16 << 20;

/// Version of this program. Another one may find other things.
static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{:?}", (env!("CARGO_PKG_VERSION"), FileStamp::at("/proc/self/exe"))));

thread_local! {
    /// A new one asks the processor for its features. In a virtual machine, that takes longer than a small entry.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The entries in a home. Without a home, there are none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskCache<'h>(pub(crate) Option<&'h Path>);

impl DiskCache<'_> {
    pub(crate) fn get<T: DeserializeOwned>(self, key: Digest) -> Option<T> {
        let bytes = files::read(&self.path_of(key)?, SHARD_BYTES_MAX).ok()?;
        let (_, packed) =
            bytes.split_first_chunk().filter(|(hash, rest)| **hash == seal(key, rest))?;
        let length = zstd::zstd_safe::get_frame_content_size(packed).ok()??;
        let length = ENTRY_BYTES_MAX.min(length as usize);
        let bytes = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(packed, length)).ok()?;
        let format = bincode::config::standard().with_limit::<ENTRY_BYTES_MAX>();
        Some(bincode::serde::decode_from_slice(&bytes, format).ok()?.0)
    }

    /// Stores an entry. After a failure, the next build only takes longer.
    pub(crate) fn put(self, key: Digest, value: &impl Serialize) {
        if let Some(path) = self.path_of(key)
            && let Ok(bytes) = bincode::serde::encode_to_vec(value, bincode::config::standard())
        {
            let _ = write(&path, key, &bytes);
        }
    }

    fn path_of(self, key: Digest) -> Option<PathBuf> {
        let name = key.hex();
        Some(self.0?.join(DIRECTORY).join(&name[..2]).join(&name[2..32]))
    }
}

fn seal(key: Digest, packed: &[u8]) -> [u8; 32] {
    let mut hasher = Hasher::new();
    for part in [VERSION.as_bytes(), &key.sha256, packed] {
        hasher.update(part);
    }
    hasher.finish().sha256
}

fn write(path: &Path, key: Digest, bytes: &[u8]) -> io::Result<()> {
    let shard = path.parent().unwrap_or(path);
    files::create_private_directory(shard)?;
    let packed = zstd::bulk::compress(bytes, 1)?;
    let mut file = tempfile::NamedTempFile::new_in(shard)?;
    file.write_all(&[&seal(key, &packed)[..], &packed].concat())?;
    file.persist(path)?;
    evict(shard)
}

/// Removes the entries that were used longest ago, until the others fit.
fn evict(shard: &Path) -> io::Result<()> {
    let described = shard.read_dir()?.flatten().filter_map(|entry| {
        let found = entry.metadata().ok()?;
        Some((found.accessed().ok()?, found.size().next_multiple_of(4096), entry.path()))
    });
    let mut entries = Vec::from_iter(described);
    entries.sort_unstable();
    let mut kept = 0;
    for (_, bytes, path) in entries.into_iter().rev() {
        kept += bytes;
        if kept > SHARD_BYTES_MAX {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_entry_is_missing() {
        let home = tempfile::tempdir().unwrap();
        let (cache, key) = (DiskCache(Some(home.path())), Digest::of(b"key"));
        cache.put(key, &"value");
        assert_eq!(cache.get(key), Some("value".to_owned()));
        let path = cache.path_of(key).unwrap();
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            for damaged in [&changed, &whole[..at]] {
                std::fs::write(&path, damaged).unwrap();
                assert_eq!(cache.get::<String>(key), None, "byte {at}");
            }
        }
    }

    #[test]
    fn a_directory_stays_within_its_space() {
        let home = tempfile::tempdir().unwrap();
        let cache = DiskCache(Some(home.path()));
        for number in 0..300_u32 {
            let mut key = Digest::of(&number.to_le_bytes());
            key.sha256[0] = 0;
            cache.put(key, &number);
        }
        assert_eq!(home.path().join("scans/00").read_dir().unwrap().count(), 256);
    }
}
