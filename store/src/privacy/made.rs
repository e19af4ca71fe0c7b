//! The files that programs have written under the eyes of mesh. Their marks show all that they were made from, so
//! they are not private merely because git ignores them.
//!
//! A record is a link. While its build runs, its text has that process and the stamp of the file before the write.
//! At the end, it gets the stamp of the file, so that it does not cover a later edit.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::marks::{Marks, replace};
use super::process;

#[derive(Debug)]
pub(super) struct Made {
    pub(super) records: Marks,
    /// The files that this process has announced, each with the stamp of what it must not take for its own work.
    announced: Mutex<BTreeMap<PathBuf, String>>,
    /// True if this process builds. What other commands write may be a new key or a download.
    pub(super) is_build: AtomicBool,
}

fn stamp(found: &Metadata) -> String {
    format!("{}.{}-{}-{:o}", found.mtime(), found.mtime_nsec(), found.len(), found.mode())
}

impl Made {
    pub(super) fn at(root: PathBuf) -> Self {
        Self { records: Marks::at(root), announced: Mutex::default(), is_build: false.into() }
    }

    pub(super) fn contains(&self, file: &Path, found: &Metadata) -> bool {
        let now = stamp(found);
        if self.announced.lock().get(file).is_some_and(|before| *before != now) {
            return true;
        }
        let Ok(text) = fs::read_link(self.records.of_file(file)) else { return false };
        match Vec::from_iter(text.to_string_lossy().split(' '))[..] {
            [sealed] => sealed == now,
            [pid, name, before] => {
                let running = pid.parse().ok().and_then(process::name_of);
                before != now && running.is_some_and(|it| it.hex() == name)
            }
            _ => false,
        }
    }

    /// Records that a file is about to be written. Other processes learn of it if it `needs_record`.
    pub(super) fn announce(&self, file: &Path, needs_record: impl FnOnce() -> bool) {
        if self.is_announced(file) {
            return;
        }
        let foreign = file.symlink_metadata().ok().filter(|it| !self.contains(file, it));
        let (before, pid) = (foreign.as_ref().map_or_default(stamp), std::process::id());
        if self.is_build.load(Ordering::Relaxed)
            && needs_record()
            && let Some(name) = process::name_of(pid)
        {
            self.write(file, &format!("{pid} {} {before}", name.hex()));
        }
        self.announced.lock().insert(file.to_owned(), before);
    }

    pub(super) fn is_announced(&self, file: &Path) -> bool {
        self.announced.lock().contains_key(file)
    }

    /// Returns the announced files below a directory.
    pub(super) fn below(&self, directory: &Path) -> Vec<PathBuf> {
        let announced = self.announced.lock();
        let later = announced.range(directory.to_owned()..).map(|it| it.0);
        later.take_while(|it| it.starts_with(directory)).cloned().collect()
    }

    /// Gives the files of a build their lasting records.
    pub(super) fn seal(&self, mut needs_record: impl FnMut(&Path, &Metadata) -> bool) {
        if !self.is_build.load(Ordering::Relaxed) {
            return;
        }
        let announced = self.announced.lock().clone();
        for (file, before) in announced {
            match file.symlink_metadata() {
                Ok(found) if stamp(&found) != before && needs_record(&file, &found) => {
                    self.write(&file, &stamp(&found));
                }
                _ => drop(fs::remove_file(self.records.of_file(&file))),
            }
        }
    }

    /// A file without its record only stays on this machine.
    fn write(&self, file: &Path, text: &str) {
        let record = self.records.of_file(file);
        let _writing = self.records.writing.lock();
        let _ = symlink(text, &record).or_else(|_| replace(&record, |new| symlink(text, new)));
    }
}
