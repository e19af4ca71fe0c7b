//! The space that materialised trees take beside the objects to which they link.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags};
use rustix::io::Errno;

use crate::error::{Context, StoreError};
use crate::growth::BLOCK_BYTES;
use crate::sys;

/// Returns the space of one entry of a tree, in bytes.
pub(crate) fn own_bytes(metadata: &fs::Metadata) -> u64 {
    match (metadata.is_dir(), metadata.nlink()) {
        (true, _) => sys::disk_bytes(metadata).max(BLOCK_BYTES),
        (false, 1) => sys::disk_bytes(metadata),
        (false, _) => 0,
    }
}

/// Returns the space of a tree, in bytes, and calls `linked` with the inode of each object in it.
pub(crate) fn measure(path: &Path, linked: &mut dyn FnMut(u64)) -> Result<u64, StoreError> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(0) };
    let mut bytes = own_bytes(&metadata);
    if !metadata.is_dir() {
        if metadata.nlink() > 1 {
            linked(metadata.ino());
        }
        return Ok(bytes);
    }
    // The access time of a tree is that of its last use, so a listing must not change it. Only the owner may ask for that.
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let open = |flags| rustix::fs::open(path, flags, Mode::empty());
    let entries = match open(flags | OFlags::NOATIME).or_else(|_| open(flags)).and_then(Dir::new) {
        Err(Errno::NOENT) => return Ok(0),
        result => result.with_path("list", path)?,
    };
    for entry in entries {
        let entry = entry.with_path("list", path)?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            bytes += measure(&path.join(name), linked)?;
        }
    }
    Ok(bytes)
}
