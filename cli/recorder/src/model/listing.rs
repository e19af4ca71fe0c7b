//! Names in a directory, and the parts of them on which a result may depend.
//!
//! An observation has only a digest. That of a part covers a further entry, which tells it from the others.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, FileType};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;

use super::system::PYTHON_CACHE;

/// Encoding of a listing. Only its digest is kept.
const LISTING: Format = Format { magic: *b"\x89MLISTG\x01", bytes_max: u64::MAX };

/// Kinds of files, as [`kind_of`] returns them.
pub(crate) const FILE: u8 = 0;
pub(crate) const DIRECTORY: u8 = 1;
pub(crate) const LINK: u8 = 2;

/// Names in a directory, each with its kind.
pub(crate) type Entries = BTreeMap<OsString, u8>;

/// Lists a directory.
pub(crate) fn entries_of(directory: &Path) -> io::Result<Entries> {
    let entry = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        Ok((entry.file_name(), kind_of(entry.file_type()?)))
    };
    fs::read_dir(directory)?.map(entry).collect()
}

/// Returns the digest of a listing.
pub(crate) fn digest_of(entries: &Entries) -> Digest {
    Digest::of(&codec::encode(LISTING, entries).unwrap_or_default())
}

/// Returns a number for a kind of file, as `d_type` in readdir(3) has one.
pub(crate) fn kind_of(kind: FileType) -> u8 {
    let kinds = [
        kind.is_file(),
        kind.is_dir(),
        kind.is_symlink(),
        kind.is_fifo(),
        kind.is_socket(),
        kind.is_char_device(),
        kind.is_block_device(),
    ];
    kinds.iter().position(|is_it| *is_it).map_or(u8::MAX, |at| at as u8)
}

/// Returns the type for which [`kind_of`] has this number.
pub(crate) fn file_type_of(kind: u8) -> rustix::fs::FileType {
    use rustix::fs::FileType::*;
    let kinds = [RegularFile, Directory, Symlink, Fifo, Socket, CharacterDevice, BlockDevice];
    kinds.get(usize::from(kind)).copied().unwrap_or(Unknown)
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
