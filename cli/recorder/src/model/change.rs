//! Changes that a command left behind.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Component, Path};

use mesh_protocol::name::Digest;
use mesh_store::times::StatTime;
use serde::{Deserialize, Serialize};

/// State in which a command left a path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Nothing is there any more.
    Removed,
    /// A symbolic link with this text.
    Link(OsString, Attributes),
    /// A directory.
    Directory(Attributes),
    /// A regular file.
    File {
        /// Its content.
        content: Digest,
        /// True if it takes the place of an existing file, instead of being written to it.
        is_entry: bool,
        attributes: Attributes,
    },
}

/// Attributes that a new entry gets, and an existing one as far as the command set them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) has_mode: bool,
    /// Owner and group; none if they are those of any file that this user creates.
    pub(crate) owner: Option<(u32, u32)>,
    pub(crate) has_owner: bool,
    /// Modification time, which also orders the files.
    pub(crate) modified: StatTime,
    pub(crate) has_time: bool,
}

/// Permissions that a file from another member may have: no other user's identity.
const ORDINARY_MODE: u32 = 0o777;

impl Change {
    /// Returns the content of a regular file.
    pub(crate) fn content(&self) -> Option<Digest> {
        if let Self::File { content, .. } = self { Some(*content) } else { None }
    }

    /// Returns the permissions that the command has set itself.
    pub(crate) fn own_mode(&self) -> Option<u32> {
        match self {
            Self::Removed | Self::Link(..) => None,
            Self::Directory(it) | Self::File { attributes: it, .. } => {
                it.has_mode.then_some(it.mode)
            }
        }
    }

    /// Returns true if the command has given the entry another time than the current one.
    pub(crate) fn has_own_time(&self) -> bool {
        match self {
            Self::Removed => false,
            Self::Link(_, it) | Self::Directory(it) | Self::File { attributes: it, .. } => {
                it.has_time
            }
        }
    }

    /// Makes a change from a sandbox one of this machine. Returns false if it cannot be made here.
    pub(crate) fn adopt(&mut self) -> bool {
        match self {
            Self::Removed => true,
            Self::Link(text, attributes) => {
                attributes.owner = None;
                // Another one could lead anywhere.
                Path::new(text).components().all(|step| matches!(step, Component::Normal(_)))
            }
            Self::Directory(attributes) | Self::File { attributes, .. } => {
                attributes.owner = None;
                attributes.mode & !ORDINARY_MODE == 0
            }
        }
    }
}

#[cfg(test)]
impl Change {
    /// Returns a new file with this content and these permissions.
    pub(crate) fn of_new_file(content: Digest, mode: u32) -> Self {
        let attributes = Attributes {
            mode,
            has_mode: true,
            owner: Some((0, 0)),
            has_owner: false,
            modified: (0, 0),
            has_time: false,
        };
        Self::File { content, is_entry: true, attributes }
    }
}

/// The changes of one command, by path.
pub(crate) type Changes = BTreeMap<OsString, Change>;
