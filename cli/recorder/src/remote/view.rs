//! Views: what a sandbox knows about the files of the requester's machine, and how it asks for more.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use mesh_protocol::codec::{self, CodecError, Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_store::privacy::Cleared;
use rustix::fs::Access;
use serde::{Deserialize, Serialize};

use crate::model::footprint::Use;
use crate::model::listing::LINK;
use crate::model::observation::Status;

/// Maximum size of a file whose content is part of an answer. Workers fetch larger ones, and keep them.
pub(super) const INLINE_BYTES: u64 = 64 << 10;

/// Part of the requester's file system, by paths without links.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct View {
    /// Files, directories and links; `None` where nothing exists.
    pub(super) entries: BTreeMap<OsString, Option<Entry>>,
    pub(super) listings: BTreeMap<OsString, Cleared<Listing>>,
    pub(super) contents: BTreeMap<OsString, Cleared<Digest>>,
}

impl Message for View {
    const FORMAT: Format = Format { magic: *b"\x89MVIEW\0\x02", bytes_max: 64 << 20 };
}

/// Names and kinds in a directory, with `.` and `..`, in the order in which the requester's machine lists them.
pub(super) type Listing = Vec<(OsString, u8)>;

/// Metadata of a file, directory or link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) status: Status,
    /// Permissions that give its owner the rights that the requester's user has.
    pub(super) sandbox_mode: u32,
    /// Text of a link.
    pub(super) target: Option<OsString>,
}

impl Entry {
    /// Describes what this machine has at a path.
    pub(super) fn at(path: &Path) -> Option<Self> {
        let status = Status::at(path)?;
        if status.kind == LINK {
            let target = Some(path.read_link().ok()?.into());
            return Some(Self { status, sandbox_mode: status.mode, target });
        }
        let rights = [Access::READ_OK, Access::WRITE_OK, Access::EXEC_OK].into_iter();
        let rights = rights.filter(|right| rustix::fs::access(path, *right).is_ok());
        let sandbox_mode =
            rights.fold(status.mode & 0o1077, |mode, right| mode | right.bits() << 6);
        Some(Self { status, sandbox_mode, target: None })
    }

    /// Returns true if the requester's user has a right, such as `S_IRUSR`.
    pub(super) fn allows(&self, right: u32) -> bool {
        self.sandbox_mode & right != 0
    }
}

impl View {
    /// Adds what only the other view knows.
    pub(super) fn complete(&mut self, other: Self) {
        fn add<T>(known: &mut BTreeMap<OsString, T>, other: BTreeMap<OsString, T>) {
            for (path, value) in other {
                known.entry(path).or_insert(value);
            }
        }
        add(&mut self.entries, other.entries);
        add(&mut self.listings, other.listings);
        add(&mut self.contents, other.contents);
    }

    /// Returns what is at a path, or `None` if that is unknown.
    pub(super) fn entry(&self, place: &Path) -> Option<Option<&Entry>> {
        if let Some(known) = self.entries.get(place.as_os_str()) {
            return Some(known.as_ref());
        }
        let (listing, name) = (self.listings.get(place.parent()?.as_os_str())?, place.file_name()?);
        listing.iter().all(|(other, _)| other != name).then_some(None)
    }
}

/// Question of a sandbox. It may come from a dishonest member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) path: OsString,
    pub(super) used: Use,
    /// True to describe the other files of its directory, too.
    pub(super) has_neighbours: bool,
}

impl Message for Query {
    const FORMAT: Format =
        Format { magic: *b"\x89MPATH\0\x01", bytes_max: 2 * limits::PATH_BYTES as u64 };
}

/// Answer of the requester.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) view: View,
    /// Contents of the small files.
    pub(super) inline: BTreeMap<Digest, Vec<u8>>,
}

impl Answer {
    const HEAD: Format = Format { magic: *b"\x89MANSWR\x01", bytes_max: limits::ANSWER_BYTES / 2 };

    /// Encodes the length of the head, the head with the view and the digests, and then the contents.
    pub(super) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let head = codec::encode(Self::HEAD, &(&self.view, Vec::from_iter(self.inline.keys())))?;
        let mut bytes = [&(head.len() as u32).to_le_bytes(), &head[..]].concat();
        self.inline.values().for_each(|content| bytes.extend(content));
        Ok(bytes)
    }

    /// Decodes an answer. Returns `None` for a refusal, which is empty.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (length, mut rest) = bytes.split_first_chunk()?;
        let head = rest.split_off(..u32::from_le_bytes(*length) as usize)?;
        let (view, digests): (View, Vec<Digest>) = codec::decode(Self::HEAD, head).ok()?;
        let content =
            |digest: Digest| Some((digest, rest.split_off(..digest.length as usize)?.to_vec()));
        Some(Self { view, inline: digests.into_iter().map(content).collect::<Option<_>>()? })
    }
}

/// Returns true for the names of a directory itself and of the one above it.
pub(super) fn is_link_up(name: &OsString) -> bool {
    name == "." || name == ".."
}
