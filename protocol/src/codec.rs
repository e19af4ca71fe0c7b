//! The canonical encoding of everything that is named by its bytes or sent to a peer.
//!
//! Goals: each value has exactly one encoding; no length in an input makes decoding allocate much more
//! than the input's size; the first eight bytes of every format identify its type and version.
//! Non-goal: being faster than bincode.
//!
//! bincode's decoder accepts more than its encoder writes (numbers in a longer form, map entries
//! out of order), so [`decode`] encodes the value again and compares. No other file names bincode.

use bincode::config;
use bincode::de::read::SliceReader;
use bincode::de::{BorrowDecode, Decoder, DecoderImpl};
use bincode::enc::write::Writer;
use bincode::error::{DecodeError, EncodeError};
use bincode::serde::BorrowCompat;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// Type and version of an encoding, which are its first eight bytes, and its maximum size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Format {
    /// Eight bytes; the last one is the version.
    pub magic: [u8; 8],
    /// Maximum size of an encoding, in bytes, with the magic.
    pub bytes_max: u64,
}

/// Error of [`encode`] and [`decode`].
#[derive(Debug, Error)]
pub enum CodecError {
    /// The first bytes are those of another format.
    #[error("wrong format: the first bytes differ")]
    Magic,
    /// The format is right, but this program does not know its version.
    #[error("this program does not know version {0} of the format; upgrade mesh")]
    Version(u8),
    /// The encoding is longer than the format allows.
    #[error("{length} bytes exceed the limit of {max}")]
    TooLong {
        /// Number of bytes given, or that would be written.
        length: u64,
        /// The maximum.
        max: u64,
    },
    /// The bytes do not decode, or their content breaks a rule.
    #[error("malformed: {0}")]
    Malformed(String),
    /// The bytes decode, but no encoder writes them.
    #[error("not canonical: the value has another encoding")]
    NotCanonical,
}

/// A type with a format and rules of its own. A value that breaks the rules is neither encoded nor
/// decoded, so no end has to trust the other one to check them.
pub trait Message: Serialize + DeserializeOwned {
    /// Format of the encoding.
    const FORMAT: Format;

    /// Checks the rules that the type itself does not ensure.
    fn check(&self) -> Result<(), CodecError> {
        Ok(())
    }

    /// Checks the rules, and returns the canonical encoding.
    fn encode(&self) -> Result<Vec<u8>, CodecError> {
        self.check()?;
        encode(Self::FORMAT, self)
    }

    /// Decodes a canonical encoding, and checks the rules.
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let message: Self = decode(Self::FORMAT, bytes)?;
        message.check()?;
        Ok(message)
    }
}

/// Returns an error with this description unless the rules are kept.
pub(crate) fn require(are_kept: bool, otherwise: &str) -> Result<(), CodecError> {
    match are_kept {
        true => Ok(()),
        false => Err(CodecError::Malformed(otherwise.to_owned())),
    }
}

/// Encodes `value`, after the magic of the format.
pub fn encode<T: Serialize>(format: Format, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Appender(format.magic.to_vec());
    bincode::serde::encode_into_writer(value, &mut bytes, config::standard())
        .map_err(|error| CodecError::Malformed(error.to_string()))?;
    let bytes = bytes.0;
    if bytes.len() as u64 > format.bytes_max {
        return Err(CodecError::TooLong { length: bytes.len() as u64, max: format.bytes_max });
    }
    Ok(bytes)
}

/// Decodes `bytes` if, and only if, [`encode`] would have written them.
pub fn decode<T: Serialize + DeserializeOwned>(
    format: Format,
    bytes: &[u8],
) -> Result<T, CodecError> {
    let length = bytes.len() as u64;
    if length > format.bytes_max {
        return Err(CodecError::TooLong { length, max: format.bytes_max });
    }
    let (magic, body) = bytes.split_at_checked(8).ok_or(CodecError::Magic)?;
    if magic[..7] != format.magic[..7] {
        return Err(CodecError::Magic);
    }
    if magic[7] != format.magic[7] {
        return Err(CodecError::Version(magic[7]));
    }
    let value: T = decode_bounded(body).map_err(|error| match error {
        DecodeError::LimitExceeded => {
            CodecError::Malformed("a length exceeds the input".to_owned())
        }
        error => CodecError::Malformed(error.to_string()),
    })?;
    let mut expected = Comparer { expected: body };
    match bincode::serde::encode_into_writer(&value, &mut expected, config::standard()) {
        Ok(()) if expected.expected.is_empty() => Ok(value),
        _ => Err(CodecError::NotCanonical),
    }
}

/// Decodes a value from the start of `body`.
///
/// bincode allocates a string before it reads it, up to a limit that is a constant. The part of that limit
/// that so short an input cannot need is spent in advance.
fn decode_bounded<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    const LIMIT: usize = 64 * 1024 * 1024;
    let limits = config::standard().with_limit::<LIMIT>();
    let mut decoder = DecoderImpl::new(SliceReader::new(body), limits, ());
    // A number of one byte counts with the size of its type.
    let needed = (body.len() + 1).saturating_mul(size_of::<u128>());
    decoder.claim_bytes_read(LIMIT.saturating_sub(needed))?;
    BorrowCompat::borrow_decode(&mut decoder).map(|BorrowCompat(value)| value)
}

/// Collects what the encoder writes.
struct Appender(Vec<u8>);

impl Writer for Appender {
    // The bytes of a hash come one by one.
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Compares what the encoder writes with the expected bytes, and stores nothing.
struct Comparer<'a> {
    expected: &'a [u8],
}

impl Writer for Comparer<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        let rest = self.expected.strip_prefix(bytes);
        self.expected = rest.ok_or(EncodeError::Other("not the bytes that were expected"))?;
        Ok(())
    }
}
