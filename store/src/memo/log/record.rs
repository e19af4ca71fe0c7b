//! Encoding of the log's records.
//!
//! ```text
//! 0  3  f5 4c 52     magic, to find the next record after damaged bytes
//! 3  1  kind         1 reduction, 2 forget, 3 pin, 4 unpin, 5 entry, 6 erase; others are skipped
//! 4  4  length of the payload, little-endian
//! 8  4  CRC-32 of offset (8 bytes), kind, length and payload
//! 12 4  zero
//! 16 …  payload: a digest (32 + 8 bytes), and data that depends on the kind; padded with zeros to 8 bytes
//! ```
//!
//! The checksum includes the offset, so that bytes copied to another place are not a valid record.

use mesh_protocol::limits;
use mesh_protocol::name::Digest;

/// Number of bytes before the payload.
pub(crate) const HEADER_BYTES: usize = 16;

/// Size of an encoded digest, in bytes.
pub(crate) const DIGEST_BYTES: usize = 40;

/// Records begin at multiples of this.
pub(crate) const ALIGNMENT: u64 = 8;

/// First bytes of every record.
pub(crate) const MAGIC: [u8; 3] = [0xf5, b'L', b'R'];

/// Kind of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The thunk reduced to the encoded reduction that follows.
    Reduction,
    /// Earlier reductions of the thunk are void. The last one may follow.
    Forget,
    /// The object is pinned; a note follows.
    Pin,
    /// The object is no longer pinned.
    Unpin,
    /// An entry of another [table](crate::memo::tables).
    Entry,
    /// The entry of any table is gone.
    Erase,
}

impl Kind {
    fn code(self) -> u8 {
        match self {
            Self::Reduction => 1,
            Self::Forget => 2,
            Self::Pin => 3,
            Self::Unpin => 4,
            Self::Entry => 5,
            Self::Erase => 6,
        }
    }

    fn of_code(code: u8) -> Option<Self> {
        [Self::Reduction, Self::Forget, Self::Pin, Self::Unpin, Self::Entry, Self::Erase]
            .into_iter()
            .find(|kind| kind.code() == code)
    }
}

/// A decoded record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record<'bytes> {
    /// `None` for a kind of a later version.
    pub(crate) kind: Option<Kind>,
    pub(crate) digest: Digest,
    pub(crate) body: &'bytes [u8],
}

/// Encodes a digest as 40 bytes.
pub(crate) fn digest_bytes(digest: Digest) -> [u8; DIGEST_BYTES] {
    let mut bytes = [0; DIGEST_BYTES];
    bytes[..32].copy_from_slice(&digest.sha256);
    bytes[32..].copy_from_slice(&digest.length.to_le_bytes());
    bytes
}

/// Decodes the digest at the beginning of the bytes.
pub(crate) fn digest_from(bytes: &[u8]) -> Option<Digest> {
    let sha256 = bytes.get(..32)?.try_into().ok()?;
    let length = u64::from_le_bytes(bytes.get(32..DIGEST_BYTES)?.try_into().ok()?);
    Some(Digest { sha256, length })
}

/// Returns the size of a record with a payload of this length.
pub(crate) fn record_bytes(payload: usize) -> u64 {
    ((HEADER_BYTES + payload) as u64).next_multiple_of(ALIGNMENT)
}

/// Returns the length of the payload, if the bytes can begin a record.
pub(crate) fn payload_length(header: &[u8]) -> Option<usize> {
    if header.get(..3)? != MAGIC || header.get(12..HEADER_BYTES)? != [0; 4] {
        return None;
    }
    let length = u32::from_le_bytes(header.get(4..8)?.try_into().ok()?);
    let fits = u64::from(length) <= limits::LOG_RECORD_BYTES && length as usize >= DIGEST_BYTES;
    fits.then_some(length as usize)
}

fn checksum(offset: u64, kind: u8, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&offset.to_le_bytes());
    hasher.update(&[kind]);
    hasher.update(&(payload.len() as u32).to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

/// Encodes a record for this offset.
pub(crate) fn encode(offset: u64, kind: Kind, digest: Digest, body: &[u8]) -> Vec<u8> {
    let payload_length = DIGEST_BYTES + body.len();
    let total = record_bytes(payload_length) as usize;
    let mut bytes = Vec::with_capacity(total);
    bytes.extend_from_slice(&MAGIC);
    bytes.push(kind.code());
    bytes.extend_from_slice(&(payload_length as u32).to_le_bytes());
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&digest_bytes(digest));
    bytes.extend_from_slice(body);
    let sum = checksum(offset, kind.code(), &bytes[HEADER_BYTES..]);
    bytes[8..12].copy_from_slice(&sum.to_le_bytes());
    bytes.resize(total, 0);
    bytes
}

/// Decodes the record at the beginning of `bytes`, which are at `offset` in the log. Returns `None`
/// if it is damaged or incomplete.
pub(crate) fn decode(offset: u64, bytes: &[u8]) -> Option<Record<'_>> {
    let length = payload_length(bytes)?;
    if (bytes.len() as u64) < record_bytes(length) {
        return None;
    }
    let payload = &bytes[HEADER_BYTES..HEADER_BYTES + length];
    let sum = u32::from_le_bytes(bytes[8..12].try_into().ok()?);
    if checksum(offset, bytes[3], payload) != sum {
        return None;
    }
    let digest = digest_from(payload)?;
    Some(Record { kind: Kind::of_code(bytes[3]), digest, body: &payload[DIGEST_BYTES..] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_decodes_only_if_complete_and_at_its_offset() {
        let digest = Digest::of(b"x");
        let bytes = encode(64, Kind::Pin, digest, b"why");
        let record = decode(64, &bytes).unwrap();
        assert_eq!(
            (record.kind, record.digest, record.body),
            (Some(Kind::Pin), digest, &b"why"[..])
        );
        assert_eq!(decode(72, &bytes), None);
        for length in 0..bytes.len() {
            assert_eq!(decode(64, &bytes[..length]), None);
        }
        // The checksum does not cover the padding, which has no meaning.
        for at in 0..HEADER_BYTES + DIGEST_BYTES + 3 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert_eq!(decode(64, &damaged), None, "byte {at}");
        }
    }

    #[test]
    fn a_kind_of_a_later_version_is_skipped() {
        let mut bytes = encode(0, Kind::Pin, Digest::of(b""), b"");
        bytes[3] = 200;
        let sum = checksum(0, 200, &bytes[HEADER_BYTES..HEADER_BYTES + DIGEST_BYTES]);
        bytes[8..12].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(decode(0, &bytes).unwrap().kind, None);
    }
}
