//! Overhead: the space that a store takes beside its objects, such as the log, the index and directories.

use std::fs;
use std::path::Path;

use crate::layout::Layout;
use crate::sys::{self, files};

/// File with the overhead that the last collection has measured, without the parts that grow between two.
const MEASURED: &str = "overhead";

const GROWING: [&str; 2] = ["log", "index"];

/// Directories of objects, in which only the subdirectories count.
const FAN_OUTS: [&str; 2] = ["blobs", "exec"];

/// Directories that count as objects, or belong to running processes.
const LEFT_OUT: [&str; 3] = ["trees", "tmp", "jobs"];

/// Space that objects get whatever the overhead, in bytes. The directories of an empty store can take 2 MiB.
const OBJECTS_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Returns the part of a size of the whole store that is left for objects. Costs a few `stat`.
pub(super) fn room_in(layout: &Layout, bytes: u64) -> u64 {
    let measured = files::read(&layout.path(MEASURED), 32).unwrap_or_default();
    let measured: u64 = String::from_utf8_lossy(&measured).trim_end().parse().unwrap_or(0);
    let growing = GROWING.iter().map(|name| space_of(&layout.path(name), usize::MAX));
    bytes
        .saturating_sub(growing.fold(measured, u64::saturating_add))
        .max(bytes.min(OBJECTS_BYTES_MIN))
}

/// Measures the parts that [`room_in`] does not.
pub(super) fn measure(layout: &Layout) {
    let parts = fs::read_dir(layout.root()).into_iter().flatten().flatten().map(|entry| {
        let is_among = |names: &[&str]| names.iter().any(|it| entry.file_name() == *it);
        match is_among(&GROWING) || is_among(&LEFT_OUT) {
            true => 0,
            false => space_of(&entry.path(), if is_among(&FAN_OUTS) { 1 } else { usize::MAX }),
        }
    });
    let text = format!("{}\n", parts.sum::<u64>());
    // The figure of the last collection is nearly as good.
    let _ = sys::Temporary::file(&layout.tmp()).and_then(|file| {
        file.write_all(text.as_bytes()).and_then(|()| file.persist(&layout.path(MEASURED)))
    });
}

/// Returns the blocks of a path and of what is at most this deep below it, in bytes. Some files are sparse.
fn space_of(path: &Path, depth: usize) -> u64 {
    let Ok(metadata) = path.symlink_metadata() else { return 0 };
    let below = (metadata.is_dir() && depth > 0).then(|| fs::read_dir(path).ok()).flatten();
    let below = below.into_iter().flatten().flatten().map(|it| space_of(&it.path(), depth - 1));
    std::os::unix::fs::MetadataExt::blocks(&metadata) * 512 + below.sum::<u64>()
}
