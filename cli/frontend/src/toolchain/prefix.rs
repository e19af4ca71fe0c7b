//! Files that contain the path of their installation.
//!
//! conda builds a package below a very long path. When it installs a program, it writes the real prefix over that path in
//! each string, and fills the rest with zeros (conda-build manual, "Making packages relocatable"). Such a program gets
//! the common path in the same way, and is then the same for everyone. Any other file with the path cannot move.

use std::fs::File;
use std::io::{self, Read as _};

use foldhash::HashMap;
use memchr::memmem;
use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::Installations;
use mesh_store::files;
use parking_lot::Mutex;

use crate::view::View;

/// Length of the path that conda replaces.
const PLACEHOLDER_BYTES: usize = 255;

/// Maximum size of a file that is rewritten.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Number of bytes that are searched at once.
const PIECE_BYTES: u64 = 256 * 1024;

/// The contents that files have after a move; `None` for those that cannot move.
#[derive(Debug, Default)]
pub(crate) struct Prefixes(Mutex<HashMap<Installations, HashMap<ValueName, Option<ValueName>>>>);

impl Prefixes {
    /// Returns the contents of these files with the installations of the view at their common paths.
    pub(crate) fn moved<'f>(
        &self,
        view: &View<'_>,
        files: impl Iterator<Item = (&'f str, ValueName)>,
    ) -> Option<Vec<ValueName>> {
        // Parallel calls wait here, so that they do not all read a new compiler.
        let mut all = self.0.lock();
        let known = all.entry(view.installations().clone()).or_default();
        files
            .map(|(path, name)| *known.entry(name).or_insert_with(|| moved_file(view, path, name)))
            .collect()
    }
}

fn moved_file(view: &View<'_>, path: &str, name: ValueName) -> Option<ValueName> {
    if !names_one(path, view.installations()).ok()? {
        return Some(name);
    }
    let mut bytes = files::read(path.as_ref(), FILE_BYTES_MAX).ok()?;
    (ValueName::of(&bytes) == name).then_some(())?;
    for (directory, kind) in view.installations().directories().rev() {
        rewrite(&mut bytes, directory, kind.common_path())?;
    }
    view.files.put(&bytes).ok()
}

/// Returns true if a file contains the path of an installation.
fn names_one(path: &str, installations: &Installations) -> io::Result<bool> {
    let paths = || installations.directories().map(|(directory, _)| directory);
    let longest = paths().map(str::len).max().unwrap_or_default();
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    while (&file).take(PIECE_BYTES).read_to_end(&mut bytes)? > 0 {
        if paths().any(|it| memmem::find(&bytes, it.as_bytes()).is_some()) {
            return Ok(true);
        }
        bytes.drain(..bytes.len().saturating_sub(longest));
    }
    Ok(false)
}

/// Replaces a prefix in all strings. Returns `None` if one of them lacks the zeros that conda leaves.
fn rewrite(bytes: &mut [u8], old: &str, new: &str) -> Option<()> {
    let mut start = 0;
    while let Some(distance) = memmem::find(&bytes[start..], old.as_bytes()) {
        start += distance;
        let length = memchr::memchr(0, &bytes[start..])?;
        let text = std::str::from_utf8(&bytes[start..start + length]).ok()?;
        let zeros = text.matches(old).count() * PLACEHOLDER_BYTES.checked_sub(old.len())?;
        let moved = text.replace(old, new);
        // The string ends with one more zero.
        let place = bytes.get_mut(start..=start + length + zeros)?;
        place[length..].iter().all(|byte| *byte == 0).then_some(())?;
        place.fill(0);
        place.get_mut(..moved.len())?.copy_from_slice(moved.as_bytes());
        start += place.len();
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a program as conda installs it.
    fn installed(prefix: &str) -> Vec<u8> {
        let zeros = "\0".repeat(2 * (PLACEHOLDER_BYTES - prefix.len()));
        format!("code\0-L{prefix}/lib:{prefix}/lib64{zeros}\0more").into_bytes()
    }

    #[test]
    fn programs_of_conda_become_equal() {
        for prefix in ["/a/b", "/home/someone/with/a/long/prefix"] {
            let mut bytes = installed(prefix);
            rewrite(&mut bytes, prefix, "/common/path").unwrap();
            assert_eq!(bytes, installed("/common/path"));
        }
    }

    #[test]
    fn other_files_with_the_prefix_cannot_move() {
        for text in ["/a/b/lib\0\0\0more", "GROUP(/a/b/libc.so)", "/a/b\0"] {
            assert_eq!(rewrite(&mut text.as_bytes().to_vec(), "/a/b", "/c"), None, "{text}");
        }
    }
}
