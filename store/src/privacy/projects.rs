//! Recognises the directories of projects, and those in which they are built.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mesh_protocol::disclosure::Restriction;
use parking_lot::Mutex;

use super::marks::is_absence;
use super::process;
use crate::times::{StatTime, is_stable};

/// Files or directories that version control systems keep in the root of a project.
pub const VERSION_CONTROL: &[&str] = &[".git", ".hg", ".svn", ".jj", "_darcs", ".bzr", ".fslckout"];

/// Name of the file with the settings of a project.
pub const PROJECT_FILE: &str = ".mesh.toml";

/// Files of a build directory, each with the texts before and after the path of the sources.
const RECORDS: [(&str, &str, char); 3] = [
    ("CMakeCache.txt", "\nCMAKE_HOME_DIRECTORY:INTERNAL=", '\n'),
    ("meson-info/meson-info.json", "\"source\": \"", '"'),
    ("Makefile", "\nabs_top_srcdir = ", '\n'),
];

/// The same for each subdirectory of CMake, whose sources can be anywhere.
const RECORD_OF_PART: (&str, &str, char) =
    ("cmake_install.cmake", "# Install script for directory: ", '\n');

/// Number of bytes of a record that are searched.
const READ_BYTES: u64 = 1 << 20;

/// Mode of a directory such as `/tmp`.
const OPEN_TO_ALL: u32 = 0o1002;

/// Facts from files, for as long as those do not change.
#[derive(Debug)]
pub(super) struct Parsed<T>(Mutex<HashMap<PathBuf, (Stamp, T)>>);

impl<T> Default for Parsed<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

type Stamp = (u64, StatTime);

impl<T: Clone> Parsed<T> {
    pub(super) fn get(
        &self,
        file: &Path,
        found: &Option<Metadata>,
        parse: impl FnOnce() -> T,
    ) -> T {
        let Some(found) = found else { return parse() };
        let changed = (found.ctime(), found.ctime_nsec());
        let stamp = (found.ino(), changed);
        if let Some((_, known)) = self.0.lock().get(file).filter(|it| it.0 == stamp) {
            return known.clone();
        }
        let (is_settled, value) = (is_stable(changed, changed, SystemTime::now()), parse());
        if is_settled {
            self.0.lock().insert(file.to_owned(), (stamp, value.clone()));
        }
        value
    }
}

#[derive(Debug, Default)]
pub(super) struct Projects {
    settings: Parsed<Restriction>,
    sources: Parsed<Option<PathBuf>>,
    checkouts: Mutex<HashMap<PathBuf, bool>>,
}

impl Projects {
    /// Returns the restriction in the settings of this very directory, if it has any.
    pub(super) fn settings_in(&self, directory: &Path) -> Option<Restriction> {
        let (file, closed) = (settings_in(directory)?, || Restriction::local(directory));
        let Ok(found) = file.metadata() else { return Some(closed()) };
        Some(self.settings.get(&file, &Some(found), || process::read(&file).unwrap_or_else(closed)))
    }

    /// Returns true for the root of version control. No present restriction depends on that, so the answer is kept.
    pub(super) fn is_checkout(&self, directory: &Path) -> bool {
        *self.checkouts.lock().entry(directory.to_owned()).or_insert_with(|| is_checkout(directory))
    }

    /// Returns the recorded sources of a build directory, or of one inside it.
    pub(super) fn sources_of_part(&self, directory: &Path) -> Option<PathBuf> {
        self.recorded(directory, &RECORDS).or_else(|| self.recorded(directory, &[RECORD_OF_PART]))
    }

    fn recorded(&self, directory: &Path, records: &[(&str, &str, char)]) -> Option<PathBuf> {
        records.iter().find_map(|&(name, before, after)| {
            let path = directory.join(name);
            self.sources.get(&path, &Some(path.metadata().ok().filter(Metadata::is_file)?), || {
                let mut bytes = Vec::new();
                File::open(&path).ok()?.take(READ_BYTES).read_to_end(&mut bytes).ok()?;
                let text = String::from_utf8_lossy(&bytes);
                Path::new(text.split_once(before)?.1.split_once(after)?.0).canonicalize().ok()
            })
        })
    }
}

pub(super) fn is_checkout(directory: &Path) -> bool {
    VERSION_CONTROL.iter().any(|name| directory.join(name).exists())
}

/// Returns the file of settings in a directory. Ignores one that another user has put into a directory such as `/tmp`.
pub fn settings_in(directory: &Path) -> Option<PathBuf> {
    let file = directory.join(PROJECT_FILE);
    let counts = match file.symlink_metadata() {
        Ok(found) => {
            [0, rustix::process::geteuid().as_raw()].contains(&found.uid())
                || !directory.metadata().is_ok_and(|it| it.mode() & OPEN_TO_ALL == OPEN_TO_ALL)
        }
        // No file can be read from a closed directory.
        Err(error) => !is_absence(&error) && error.kind() != ErrorKind::PermissionDenied,
    };
    counts.then_some(file)
}

/// Returns the sources of a build directory, as its build system has recorded them.
pub fn sources_of(directory: &Path) -> Option<PathBuf> {
    Projects::default().recorded(directory, &RECORDS)
}

/// Returns the root of the project that a path without links belongs to, unless that is `project` or none.
/// A submodule without settings of its own is part of the project around it.
pub fn other_project<'p>(path: &'p Path, project: &Path) -> Option<&'p Path> {
    let mut inner = path.ancestors().take_while(|it| *it != project);
    inner.find(|it| it.join(PROJECT_FILE).exists() || !it.starts_with(project) && is_checkout(it))
}
