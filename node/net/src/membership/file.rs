//! The files of a membership. Those with revocations, sponsors and convictions end in the SHA-256 of what precedes it, because a
//! damaged file could readmit a revoked member. All functions take the path of the main file.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, CodecError, Format};
use mesh_protocol::limits;
use mesh_protocol::membership::{Annex, State};
use mesh_protocol::name::Digest;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Conviction;
use mesh_store::files;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::identity::{IdentityError, Replace, write_private};
use super::{FILE_BYTES, MembershipError, migrate};

/// Format of the main file.
pub(super) const FILE_FORMAT: Format = Format { magic: *b"\x89MBOOK\0\x03", bytes_max: FILE_BYTES };

/// Format of the previous version, which had no checksum.
const UNSEALED_FORMAT: Format = Format { magic: *b"\x89MBOOK\0\x02", ..FILE_FORMAT };

const ANNEX: &str = "annex";
const ANNEX_FORMAT: Format = Format { magic: *b"\x89MANNEX\x01", ..FILE_FORMAT };

const CONVICTIONS: &str = "verdicts";
const CONVICTIONS_FORMAT: Format = Format { magic: *b"\x89MVERDS\x01", ..FILE_FORMAT };
const REPUTATION: &str = "standing";
const REPUTATION_FORMAT: Format = Format { magic: *b"\x89MSTAND\x01", ..FILE_FORMAT };
const REFUSERS: &str = "refusers";
const REFUSERS_FORMAT: Format =
    Format { magic: *b"\x89MREFUS\x01", bytes_max: 64 * (limits::MEMBERS_KEPT as u64 + 1) };

/// Length of the checksum, in bytes.
const SEAL_BYTES: usize = 32;

/// Reads the main file; `None` if there is none.
pub(super) fn read_state(path: &Path) -> Result<Option<State>, MembershipError> {
    read(path, FILE_FORMAT, |bytes| {
        migrate::decode(bytes).unwrap_or_else(|| match codec::decode(UNSEALED_FORMAT, bytes) {
            Err(CodecError::Version(version)) if FILE_FORMAT.magic.ends_with(&[version]) => {
                unseal(FILE_FORMAT, bytes)
            }
            other => other,
        })
    })
}

/// Replaces the main file. One of an earlier format is copied first.
pub(super) fn write_state(path: &Path, state: &State) -> Result<(), MembershipError> {
    let mut magic = [0; 8];
    let file = files::open(path, std::fs::File::options().read(true));
    if file.and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && magic[..7] == FILE_FORMAT.magic[..7]
        && magic != FILE_FORMAT.magic
    {
        let old = read(path, FILE_FORMAT, |bytes| Ok(bytes.to_vec()))?.unwrap_or_default();
        write(&path.with_extension(format!("v{}", magic[7])), Ok(old))?;
    }
    write(path, seal(FILE_FORMAT, state))
}

pub(super) fn read_annex(path: &Path) -> Result<Option<Annex>, MembershipError> {
    read(&path.with_file_name(ANNEX), ANNEX_FORMAT, |bytes| unseal(ANNEX_FORMAT, bytes))
}

pub(super) fn write_annex(path: &Path, annex: &Annex) -> Result<(), MembershipError> {
    write(&path.with_file_name(ANNEX), seal(ANNEX_FORMAT, annex))
}

pub(super) fn read_convictions(path: &Path) -> Result<Vec<Conviction>, MembershipError> {
    let decode = |bytes: &[u8]| unseal(CONVICTIONS_FORMAT, bytes);
    Ok(read(&path.with_file_name(CONVICTIONS), CONVICTIONS_FORMAT, decode)?.unwrap_or_default())
}

/// Writes the convictions. Without any, there is no file.
pub(super) fn write_convictions(
    path: &Path,
    convictions: &[&Conviction],
) -> Result<(), MembershipError> {
    match convictions.is_empty() {
        true => Ok(()),
        false => write(&path.with_file_name(CONVICTIONS), seal(CONVICTIONS_FORMAT, &convictions)),
    }
}

/// The file with this node's judgement of its workers.
#[derive(Clone)]
pub struct ReputationFile(PathBuf);

impl ReputationFile {
    pub(super) fn beside(path: &Path) -> Self {
        Self(path.with_file_name(REPUTATION))
    }

    /// Reads the file; `None` if there is none.
    pub fn read<T: Serialize + DeserializeOwned>(&self) -> Result<Option<T>, MembershipError> {
        read(&self.0, REPUTATION_FORMAT, |bytes| unseal(REPUTATION_FORMAT, bytes))
    }

    /// Replaces its content.
    pub fn write(&self, content: &impl Serialize) -> Result<(), MembershipError> {
        write(&self.0, seal(REPUTATION_FORMAT, content))
    }
}

/// Reads the members that refuse this node.
pub(super) fn read_refusers(path: &Path) -> Result<BTreeSet<PeerId>, MembershipError> {
    let decode = |bytes: &[u8]| codec::decode(REFUSERS_FORMAT, bytes);
    Ok(read(&path.with_file_name(REFUSERS), REFUSERS_FORMAT, decode)?.unwrap_or_default())
}

/// Writes the members that refuse this node. Without any, there is no file.
pub(super) fn write_refusers(
    path: &Path,
    refusers: &BTreeSet<PeerId>,
) -> Result<(), MembershipError> {
    let path = path.with_file_name(REFUSERS);
    match refusers.is_empty() {
        true => remove(&path),
        false => write(&path, codec::encode(REFUSERS_FORMAT, refusers)),
    }
}

/// Removes the files beside the main one.
pub(super) fn remove_companions(path: &Path) -> Result<(), MembershipError> {
    [ANNEX, REFUSERS, CONVICTIONS, REPUTATION]
        .into_iter()
        .try_for_each(|name| remove(&path.with_file_name(name)))
}

/// Removes the file with this very path, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), MembershipError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.map_err(IdentityError::io("remove", path))?),
    }
}

fn read<T>(
    path: &Path,
    format: Format,
    decode: impl FnOnce(&[u8]) -> Result<T, CodecError>,
) -> Result<Option<T>, MembershipError> {
    match files::read(path, format.bytes_max + SEAL_BYTES as u64) {
        Ok(bytes) => decode(&bytes).map(Some).map_err(MembershipError::damaged(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(IdentityError::io("read", path)(error).into()),
    }
}

fn write(path: &Path, encoded: Result<Vec<u8>, CodecError>) -> Result<(), MembershipError> {
    let bytes = encoded.map_err(MembershipError::damaged(path))?;
    Ok(write_private(path, &bytes, Replace::Always).map_err(IdentityError::io("write", path))?)
}

pub(super) fn seal<T: Serialize>(format: Format, content: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = codec::encode(format, content)?;
    bytes.extend(Digest::of(&bytes).sha256);
    Ok(bytes)
}

fn unseal<T: Serialize + DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    let (content, seal) = bytes.split_at(bytes.len().saturating_sub(SEAL_BYTES));
    if Digest::of(content).sha256 != seal {
        return Err(CodecError::Malformed("wrong checksum".to_owned()));
    }
    codec::decode(format, content)
}
