//! The projects to which data belongs.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Root of the owner in a damaged mark. It never exists.
const UNKNOWN: &str = "/dev/null/an unknown project";

/// The projects that contain something, or from whose files it was made.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Owners(
    /// Their roots, each with true if it has had a restriction.
    pub(super) BTreeMap<PathBuf, bool>,
);

impl Owners {
    /// Returns owners that let nothing leave this machine.
    pub fn unknown() -> Self {
        Self([(UNKNOWN.into(), true)].into())
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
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
        has_changed
    }

    pub(super) fn add_directory(&mut self, directory: &Path) {
        self.0.entry(directory.to_owned()).or_default();
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let entries = self.0.iter().map(|(root, was_restricted)| {
            [if *was_restricted { b"!" } else { b" " }, root.as_os_str().as_bytes(), b"\0"].concat()
        });
        entries.flatten().collect()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let entries = bytes.split(|byte| *byte == 0).filter_map(<[u8]>::split_first);
        Self(entries.map(|(kind, root)| (OsStr::from_bytes(root).into(), *kind == b'!')).collect())
    }
}
