//! The projects to which data belongs, and the private files that it was made from.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::secrecy::{Consent, Secrecy};

/// Number of private files above which their directories stand for them.
const SOURCES_MAX: usize = 256;

/// Root of the owner in a damaged mark. It never exists.
const UNKNOWN: &str = "/dev/null/an unknown project";

/// The projects that contain something, or from whose files it was made.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Owners(
    /// Their roots, each with true if it has had a restriction.
    pub(super) BTreeMap<PathBuf, bool>,
    /// The private files among its sources, which may be the data itself.
    pub(super) BTreeMap<PathBuf, Secrecy>,
);

impl Owners {
    /// Returns owners that let nothing leave this machine.
    pub fn unknown() -> Self {
        Self::project(UNKNOWN.as_ref(), true)
    }

    /// Returns the owners of what was made from a secret variable. Its source is `$NAME`, which no absolute path is.
    pub fn of_variable(name: &str) -> Self {
        let secrecy = Secrecy { is_secret: true, ..Secrecy::default() };
        Self(BTreeMap::new(), [(format!("${name}").into(), secrecy)].into())
    }

    pub(super) fn project(root: &Path, was_restricted: bool) -> Self {
        Self([(root.to_owned(), was_restricted)].into(), BTreeMap::new())
    }

    /// Returns the projects alone, which also restrict the names and sizes of files.
    pub fn projects(self) -> Self {
        Self(self.0, BTreeMap::new())
    }

    /// Returns true if the data is private, and the user has not named it.
    pub fn is_private(&self) -> bool {
        self.1.values().any(|it| it.consent != Consent::Given)
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty() && self.1.is_empty()
    }

    /// Adds others. Returns true if that has changed anything.
    pub fn add(&mut self, others: &Self) -> bool {
        let mut has_changed = false;
        for (root, was_restricted) in &others.0 {
            if self.0.get(root).is_none_or(|known| known < was_restricted) {
                self.0.insert(root.clone(), *was_restricted);
                has_changed = true;
            }
        }
        others.1.iter().fold(has_changed, |before, (path, it)| self.add_source(path, *it) || before)
    }

    pub(super) fn add_source(&mut self, path: &Path, secrecy: Secrecy) -> bool {
        let key = path.ancestors().find(|it| self.1.contains_key(*it)).unwrap_or(path);
        let known = self.1.get(key).copied();
        let sum = known.map_or(secrecy, |it| it.and(secrecy));
        self.1.insert(key.to_owned(), sum);
        while self.1.len() > SOURCES_MAX {
            let depth = self.1.keys().map(|it| it.iter().count()).max().unwrap_or_default();
            for (path, secrecy) in std::mem::take(&mut self.1) {
                let shorter = PathBuf::from_iter(path.iter().take(depth - 1));
                self.1.entry(shorter).and_modify(|it| *it = it.and(secrecy)).or_insert(secrecy);
            }
        }
        known != Some(sum)
    }

    pub(super) fn add_directory(&mut self, directory: &Path) {
        self.0.entry(directory.to_owned()).or_default();
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let projects = self.0.iter().map(|(root, was)| (if *was { b'!' } else { b' ' }, root));
        let entries = projects.chain(self.1.iter().map(|(path, it)| (it.encode(), path)));
        entries
            .flat_map(|(kind, path)| [&[kind], path.as_os_str().as_bytes(), b"\0"].concat())
            .collect()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut owners = Self::default();
        for (kind, path) in bytes.split(|byte| *byte == 0).filter_map(<[u8]>::split_first) {
            let path = PathBuf::from(OsStr::from_bytes(path));
            match Secrecy::decode(*kind) {
                Some(secrecy) => _ = owners.1.insert(path, secrecy),
                None => _ = owners.0.insert(path, *kind == b'!'),
            }
        }
        owners
    }
}
