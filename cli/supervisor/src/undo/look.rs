//! Reads the state of a path for the [`super::ledger`].

use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use mesh_frontend::Inode;
use mesh_protocol::name::Digest;

use super::ledger::{FileState, Look};

/// Maximum size of a file that gets a digest, in bytes. A system call of the build waits meanwhile.
const DIGEST_BYTES_MAX: u64 = 1 << 20;

/// Upper bounds for a tick of the clock for file times, on file systems with and without fractions of seconds.
const FINE_TICK: Duration = Duration::from_millis(50);
const COARSE_TICK: Duration = Duration::from_secs(2);

/// Looks at a path. A file gets a digest if `wants_digest` returns true, or if a write could leave its time unchanged.
pub(super) fn at(path: &Path, wants_digest: impl FnOnce(Inode) -> bool) -> Look {
    let Ok(found) = fs::symlink_metadata(path) else { return Look::Nothing };
    let digest = if found.is_symlink() {
        fs::read_link(path).ok().map(|target| Digest::of(target.as_os_str().as_bytes()))
    } else if is_small_file(&found) && (is_recent(&found) || wants_digest(Inode::of(&found))) {
        open(path, libc::O_NOFOLLOW).and_then(|file| digest_of(&file, &found))
    } else {
        None
    };
    of(&found, digest)
}

/// Looks at an open file.
pub(super) fn at_open(file: &File) -> Look {
    let Ok(found) = file.metadata() else { return Look::Nothing };
    of(&found, is_small_file(&found).then(|| digest_of(file, &found)).flatten())
}

/// Returns the look of a file with this metadata and content.
pub(super) fn of(found: &Metadata, digest: Option<Digest>) -> Look {
    if found.is_dir() {
        return Look::Directory(found.mode());
    }
    // Each use of a pipe changes its time.
    let has_time = found.is_file() || found.is_symlink();
    let state = FileState {
        mode: found.mode(),
        length: digest.map_or(found.len(), |digest| digest.length),
        modified: if has_time { (found.mtime(), found.mtime_nsec()) } else { (0, 0) },
        digest,
    };
    Look::File(Inode::of(found), state)
}

/// Opens a file for reading, without waiting and, for its owner, without a change of its access time.
pub(super) fn open(path: &Path, flags: i32) -> Option<File> {
    let with = |more| File::options().read(true).custom_flags(flags | more).open(path);
    with(libc::O_NONBLOCK | libc::O_NOATIME).or_else(|_| with(libc::O_NONBLOCK)).ok()
}

fn is_small_file(found: &Metadata) -> bool {
    found.is_file() && found.len() <= DIGEST_BYTES_MAX
}

fn is_recent(found: &Metadata) -> bool {
    let tick = if found.mtime_nsec() == 0 { COARSE_TICK } else { FINE_TICK };
    found.modified().is_ok_and(|time| time.elapsed().unwrap_or_default() < tick)
}

fn digest_of(file: &File, found: &Metadata) -> Option<Digest> {
    let mut bytes = vec![0; usize::try_from(found.len()).ok()?];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(Digest::of(&bytes))
}
