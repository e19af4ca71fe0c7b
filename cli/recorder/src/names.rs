//! Parts of a listing on which a result may depend, and observations that are narrowed to them.
//!
//! An observation has only a digest. That of a part covers a further entry, which tells it from the others.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use mesh_protocol::name::Digest;

use crate::observation::{DIRECTORY, Entries, FILE, Look, Observation, digest_of};
use crate::system::PYTHON_CACHE;

/// Beginning of a note among the paths of a section. A digest or nothing follows, and then a path.
const NOTE: &str = "/.mesh/narrow/";

/// The rest of an observation without the looks that do not matter: no time, and only the names with this digest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Narrowing(pub(crate) Option<Digest>);

impl Narrowing {
    pub(crate) fn apply(self, seen: &mut Observation) {
        if let Observation::Entry { found, look, uses_times, content, .. } = seen {
            *uses_times = false;
            if found.kind == DIRECTORY {
                *content = self.0;
                *look = if self.0.is_some() { *look } else { Look::Metadata.min(*look) };
            }
        }
    }

    /// Returns the note with which a section keeps it. The report of another member then has it, too.
    pub(crate) fn note(self, path: &Path) -> OsString {
        let digest = self.0.map(|it| it.to_string()).unwrap_or_default();
        [format!("{NOTE}{digest}").as_ref(), path.as_os_str()].into_iter().collect()
    }

    pub(crate) fn in_note(note: &OsStr) -> Option<(&OsStr, Self)> {
        let rest = note.as_bytes().strip_prefix(NOTE.as_bytes())?;
        let (digest, path) = rest.split_at(rest.iter().position(|byte| *byte == b'/')?);
        let digest =
            if digest.is_empty() { None } else { Some(str::from_utf8(digest).ok()?.parse().ok()?) };
        Some((OsStr::from_bytes(path), Self(digest)))
    }
}

/// A part of the names in a directory. Each includes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Names {
    /// Python's distributions, and the directories in which pytest looks for a `conftest.py`.
    OfSetup,
    /// Everything that Python could import.
    OfModules,
}

impl Names {
    fn includes(self, name: &OsStr, kind: u8) -> bool {
        let name = name.to_string_lossy();
        let ends_with = |ends: &[&str]| ends.iter().any(|end| name.to_lowercase().ends_with(end));
        let is_module = ends_with(&[".py", ".pyc", ".so"]) && !name.starts_with('.')
            || kind != FILE && !name.contains('.') && name != PYTHON_CACHE;
        ends_with(&["dist-info", "egg-info"])
            || kind != FILE && name.starts_with("test")
            || self == Self::OfModules && is_module
    }

    /// Returns the digest of this part of a listing.
    pub(crate) fn digest(self, entries: &Entries) -> Digest {
        let mut part = entries.clone();
        part.retain(|name, kind| self.includes(name, *kind));
        part.insert("/".into(), self as u8);
        digest_of(&part)
    }

    /// Returns true if a digest is that of a listing, or of one of its parts.
    pub(crate) fn agree(entries: &Entries, digest: Digest) -> bool {
        digest_of(entries) == digest
            || [Self::OfSetup, Self::OfModules].iter().any(|part| part.digest(entries) == digest)
    }
}
