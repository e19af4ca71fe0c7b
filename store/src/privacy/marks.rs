//! The owners that no path shows, on disk.
//!
//! ```text
//! owners/sets/HASH              a set of owners
//! owners/names/HASH             mark of an object, a thunk or a run: a link whose text is the hash of a set
//! owners/restricted/HASH        mark of a project that has had a restriction
//! owners/files/dtmp/dout/ma.o   mark of /tmp/out/a.o
//! owners/places/ID/ma.o         the same for restricted owners, by the identity of the directory, which may be renamed
//! owners/made/                  the same layout, for [what mesh has seen being made](super::made)
//! ```
//!
//! A link is written at once and needs no block. Files have a tree, so that one look-up covers a directory without marks.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::owners::Owners;
use crate::files;

/// Maximum size of a set, in bytes.
const SET_BYTES_MAX: u64 = 16 << 20;

/// Time for which a mark may precede its file or result.
const GRACE: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(super) struct Marks {
    root: PathBuf,
    /// Sets that are known to be on disk.
    sets: Mutex<HashMap<PathBuf, Owners>>,
    pub(super) writing: Mutex<()>,
}

fn prefixed(prefix: &str, name: &OsStr) -> OsString {
    OsString::from_iter([prefix.as_ref(), name])
}

fn short_hash(bytes: &[u8]) -> PathBuf {
    Digest::of(bytes).hex()[..32].into()
}

pub(super) fn is_absence(error: &io::Error) -> bool {
    use ErrorKind::{InvalidFilename, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory | InvalidFilename)
}

impl Marks {
    pub(super) fn at(root: PathBuf) -> Self {
        Self { root, sets: Mutex::default(), writing: Mutex::default() }
    }

    pub(super) fn of_name(&self, name: Digest) -> PathBuf {
        self.root.join("names").join(name.to_string())
    }

    pub(super) fn of_project(&self, root: &Path) -> PathBuf {
        self.root.join("restricted").join(short_hash(root.as_os_str().as_bytes()))
    }

    /// Returns the place of the mark for a path without links.
    pub(super) fn of_file(&self, file: &Path) -> PathBuf {
        Self::of_file_in(&self.below(file.parent().unwrap_or(file)), file)
    }

    pub(super) fn of_file_in(place: &Path, file: &Path) -> PathBuf {
        place.join(prefixed("m", file.file_name().unwrap_or_default()))
    }

    /// Returns the place of the marks that follow a directory. No sweep removes them, because a deleted directory cannot
    /// be told from a renamed one.
    pub(super) fn following(&self, directory: &Path) -> Option<PathBuf> {
        let found = directory.metadata().ok()?;
        // Numbers of inodes are used again, and those of devices can change at a reboot.
        let birth = found.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let name =
            format!("{}-{}", found.ino(), birth.map_or(found.dev().into(), |it| it.as_nanos()));
        Some(self.root.join("places").join(name))
    }

    /// Returns the place of all marks below a directory.
    pub(super) fn below(&self, directory: &Path) -> PathBuf {
        let mut place = self.root.join("files");
        place.extend(directory.iter().skip(1).map(|name| prefixed("d", name)));
        place
    }

    /// Returns the marked files below a directory.
    pub(super) fn files_below(&self, directory: &Path) -> Vec<PathBuf> {
        let (mut found, mut left) = (Vec::new(), vec![directory.to_owned()]);
        while let Some(directory) = left.pop() {
            for entry in self.below(&directory).read_dir().into_iter().flatten().flatten() {
                match entry.file_name().as_bytes() {
                    [b'd', name @ ..] => left.push(directory.join(OsStr::from_bytes(name))),
                    [b'm', name @ ..] => found.push(directory.join(OsStr::from_bytes(name))),
                    _ => {}
                }
            }
        }
        found
    }

    pub(super) fn read(&self, mark: &Path) -> Owners {
        match fs::read_link(mark) {
            Ok(set) => self.set(&set).unwrap_or_else(Owners::unknown),
            Err(error) if is_absence(&error) => Owners::default(),
            Err(_) => Owners::unknown(),
        }
    }

    fn set(&self, name: &Path) -> Option<Owners> {
        let mut sets = self.sets.lock();
        if !sets.contains_key(name) {
            let bytes = files::read(&self.root.join("sets").join(name), SET_BYTES_MAX).ok();
            let bytes = bytes.filter(|it| short_hash(it) == name)?;
            sets.insert(name.to_owned(), Owners::decode(&bytes));
        }
        sets.get(name).cloned()
    }

    /// Changes a mark. Returns false if it is the same as before.
    pub(super) fn update(&self, mark: &Path, change: impl FnOnce(&mut Owners)) -> io::Result<bool> {
        let _writing = self.writing.lock();
        let before = self.read(mark);
        let mut owners = before.clone();
        change(&mut owners);
        if owners == before {
            return Ok(false);
        }
        if owners.is_empty() {
            return fs::remove_file(mark).map(|()| true);
        }
        let bytes = owners.encode();
        let set = short_hash(&bytes);
        if self.set(&set).is_none() {
            replace(&self.root.join("sets").join(&set), |new| fs::write(new, &bytes))?;
        }
        symlink(&set, mark).or_else(|_| replace(mark, |new| symlink(&set, new))).map(|()| true)
    }

    /// Removes the old marks of files that are gone, and those of names that `is_used` refuses. An object that returns gets
    /// its owners from its file or step again, except for an unknown one, so those marks stay.
    pub(super) fn sweep(&self, is_used: impl Fn(Digest) -> bool) {
        // The directory of a file may only be unmounted.
        let is_gone = |file: &PathBuf| {
            let nearest =
                file.ancestors().find(|it| !it.symlink_metadata().is_err_and(|it| is_absence(&it)));
            nearest.is_some_and(|it| {
                it != file && it.read_dir().is_ok_and(|mut all| all.next().is_some())
            })
        };
        let files = self.files_below(Path::new("/")).into_iter().filter(is_gone);
        let names = self.root.join("names").read_dir().into_iter().flatten().flatten();
        let names = names.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let names = names.filter(|name| !is_used(*name)).map(|name| self.of_name(name));
        let names = names.filter(|mark| self.read(mark) != Owners::unknown());
        for mark in files.map(|file| self.of_file(&file)).chain(names) {
            let made = mark.symlink_metadata().and_then(|it| it.modified());
            if made.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > GRACE)) {
                // What stays only takes space.
                let _ = fs::remove_file(&mark);
                let _ = mark.ancestors().skip(1).try_for_each(fs::remove_dir);
            }
        }
    }
}

pub(super) fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    files::create_private_directory(path.parent().unwrap_or(path))?;
    let new = path.with_file_name(format!(".{}", std::process::id()));
    // A killed process with the same id may have left it.
    let _ = fs::remove_file(&new);
    create(&new).and_then(|()| fs::rename(&new, path))
}
