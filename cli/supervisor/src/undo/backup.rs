//! Directories that keep the files that a build replaces, until it has succeeded.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, StatxFlags};

/// Suffix of the directory beside the journal.
const SUFFIX: &str = ".undo";

/// Prefix of a directory on another file system, where the build's files are.
const BESIDE_PREFIX: &str = ".mesh-undo-";

/// Directories for kept files, one for each file system that a build changes.
#[derive(Debug)]
pub(super) struct BackupDirectories {
    /// Directory that is tried first.
    first: PathBuf,
    /// Suffix that distinguishes this build's directories from those of others.
    suffix: String,
    /// Directories that worked, by device.
    places: HashMap<u64, PathBuf>,
    made: Vec<PathBuf>,
    count: u64,
}

impl BackupDirectories {
    /// Creates an empty set. The first directory will be beside the journal.
    pub(super) fn new(journal: &Path) -> Self {
        let name = journal.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let first = journal.with_file_name(format!("{name}{SUFFIX}"));
        Self { first, suffix: name, places: HashMap::new(), made: Vec::new(), count: 0 }
    }

    /// Creates another name for a file in one of the directories. Calls `made` before it creates a
    /// directory.
    pub(super) fn link(
        &mut self,
        path: &Path,
        found: &Metadata,
        made: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        self.place(path, found, made, |backup| {
            Ok(rustix::fs::linkat(CWD, path, CWD, backup, AtFlags::empty())?)
        })
    }

    /// Copies a file, and returns the copy and the number of copied bytes. A file system that can
    /// share blocks copies none, whatever the size. Elsewhere, returns `None` if the file has more
    /// than `most` bytes.
    pub(super) fn copy(
        &mut self,
        path: &Path,
        found: &Metadata,
        most: u64,
        made: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<Option<(PathBuf, u64)>> {
        let mut copied = None;
        let copy = self.place(path, found, made, |backup| {
            let source = File::open(path)?;
            let target = File::options().write(true).create_new(true).open(backup)?;
            if found.len() > 0 && rustix::fs::ioctl_ficlone(&target, &source).is_ok() {
                copied = Some(0);
            } else if found.len() <= most && has_room(&target, found.len()) {
                copied = Some(io::copy(&mut &source, &mut &target)?);
            }
            Ok(())
        })?;
        Ok(copied.map(|bytes| (copy, bytes)))
    }

    /// Stores a file in the first directory for which `put` succeeds.
    fn place(
        &mut self,
        path: &Path,
        found: &Metadata,
        made: impl Fn(&Path) -> io::Result<()>,
        mut put: impl FnMut(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        self.count += 1;
        let name = self.count.to_string();
        let mut problem = None;
        for directory in self.candidates(path, found) {
            if !self.made.contains(&directory) {
                made(&directory)?;
                if let Err(error) = fs::DirBuilder::new().mode(0o700).create(&directory) {
                    problem = Some(error);
                    continue;
                }
                self.made.push(directory.clone());
            }
            let backup = directory.join(&name);
            match put(&backup) {
                Ok(()) => {
                    self.places.insert(found.dev(), directory);
                    return Ok(backup);
                }
                Err(error) => problem = Some(error),
            }
        }
        Err(problem.unwrap_or_else(|| io::ErrorKind::CrossesDevices.into()))
    }

    /// Returns true for one of the directories.
    pub(super) fn contains(&self, directory: &Path) -> bool {
        self.made.iter().any(|made| made == directory)
    }

    /// Removes all directories with their content.
    pub(super) fn remove(&mut self) {
        for directory in self.made.drain(..) {
            remove(&directory);
        }
    }

    /// Returns the directories to try for a file: the one that worked for its device, or else the
    /// one beside the journal, and then one as far up in the file's own file system as this user
    /// may create it.
    fn candidates(&self, path: &Path, found: &Metadata) -> Vec<PathBuf> {
        let known = self.places.get(&found.dev()).unwrap_or(&self.first);
        vec![known.clone(), self.above(path)]
    }

    fn above(&self, path: &Path) -> PathBuf {
        let parent = path.parent().unwrap_or(Path::new("/"));
        // No link leads from one mount to another, even of the same device.
        let device = |path: &Path| {
            let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID);
            Some((fs::metadata(path).ok()?.dev(), found.ok().map(|it| it.stx_mnt_id)))
        };
        let here = device(parent);
        let is_fit = |above: &&Path| {
            above.parent().is_some()
                && device(above) == here
                && rustix::fs::access(*above, Access::WRITE_OK).is_ok()
        };
        let top = parent.ancestors().take_while(is_fit).last().unwrap_or(parent);
        top.join(format!("{BESIDE_PREFIX}{}", self.suffix))
    }
}

/// Returns true if a copy of this size leaves most of the free space to the build.
fn has_room(target: &File, bytes: u64) -> bool {
    const SHARE: u64 = 8;
    bytes <= super::COPY_BYTES_MAX
        || rustix::fs::fstatvfs(target)
            .is_ok_and(|it| bytes <= it.f_bavail.saturating_mul(it.f_frsize) / SHARE)
}

/// Returns the journal that belongs to a directory of kept files.
pub(super) fn journal_of(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    Some(path.with_file_name(name))
}

/// Removes a directory of kept files, if it exists.
pub(super) fn remove(directory: &Path) {
    let _ = fs::remove_dir_all(directory);
}
