//! Finds files that a job has left beside its outputs.
//!
//! All inputs have the same modification time, so that a file with another one was written by the job.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::Path;

use mesh_protocol::limits;
use mesh_store::OBJECT_MTIME_S;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};

use super::outputs;
use crate::collect::ignored_in;
use crate::engine::ipc::{OtherFiles, SandboxSpec};

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Maximum number of characters of a reported path, which has to fit into a message.
const PATH_CHARS: usize = 500;

struct Known {
    /// Devices and inode numbers of the outputs, and of the directories that were searched. Paths may lead through links.
    files: BTreeSet<(u64, u64)>,
    /// Names that nobody misses.
    harmless: &'static [&'static str],
}

/// Returns the path of one such file, in or below the directory of an output. If other files are forbidden, searches the
/// working directory too.
pub(super) fn find(spec: &SandboxSpec) -> Option<String> {
    let is_strict = spec.other_files == OtherFiles::Forbidden;
    let harmless: &[&str] = if is_strict { &[] } else { &["__pycache__"] };
    let mut known = Known { files: BTreeSet::new(), harmless };
    for output in spec.outputs.iter().filter_map(|path| outputs::open(spec, path, OFlags::PATH)) {
        known.insert(&rustix::fs::fstat(output).ok()?);
    }
    let directories = spec.outputs.iter().filter_map(|path| Path::new(path).parent()?.to_str());
    let found = directories
        .filter(|path| is_strict || *path != "/")
        .chain(is_strict.then_some(&*spec.working_directory))
        .find_map(|path| {
            known.search(outputs::open(spec, path, DIRECTORY)?, path, limits::TREE_DEPTH)
        })?;
    Some(found.chars().take(PATH_CHARS).collect())
}

fn is_written(found: &Stat) -> bool {
    found.st_mtime != OBJECT_MTIME_S
}

impl Known {
    /// Returns true if the file is new.
    fn insert(&mut self, found: &Stat) -> bool {
        self.files.insert((found.st_dev, found.st_ino))
    }

    fn search(&mut self, directory: OwnedFd, path: &str, depth: usize) -> Option<String> {
        let found = rustix::fs::fstat(&directory).ok().filter(|found| self.insert(found))?;
        let mut entries = Dir::new(directory).ok()?;
        while let Some(Ok(entry)) = entries.read() {
            let (directory, name) = (entries.fd().ok()?, entry.file_name().to_string_lossy());
            let ignored = [&[".", ".."], ignored_in(path), self.harmless];
            if ignored.iter().any(|names| names.contains(&&*name)) {
                continue;
            }
            let inner = || format!("{}/{name}", path.trim_end_matches('/'));
            if entry.file_type() == FileType::Directory {
                let flags = DIRECTORY | OFlags::NOFOLLOW;
                if depth > 0
                    && let Ok(opened) =
                        rustix::fs::openat(directory, entry.file_name(), flags, Mode::empty())
                    && let Some(file) = self.search(opened, &inner(), depth - 1)
                {
                    return Some(file);
                }
            } else if is_written(&found)
                && let Ok(file) =
                    rustix::fs::statat(directory, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)
                && is_written(&file)
                && self.insert(&file)
            {
                return Some(inner());
            }
        }
        None
    }
}
