//! Parts of a listing on which a result may depend.
//!
//! An observation has only a digest. That of a part covers a further entry, which tells it from the others.

use std::ffi::OsStr;

use mesh_protocol::name::Digest;

use crate::observation::{Entries, FILE, digest_of};
use crate::system::PYTHON_CACHE;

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
