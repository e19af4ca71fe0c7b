//! Text as editors save it: UTF-8 with or without a byte order mark, or UTF-16 with one, as
//! Notepad and PowerShell write it.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;

/// Byte order marks of UTF-8, UTF-16LE and UTF-16BE.
pub const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// Error: the bytes are not text in a known encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TextError {
    /// The bytes after the mark of UTF-16 are something else.
    #[error("the text begins like UTF-16, but is not valid; save it as UTF-8")]
    Utf16,
    /// This line, from 1, is not UTF-8.
    #[error("line {0} did not contain valid UTF-8; save the text as UTF-8")]
    Utf8(usize),
}

/// Removes a byte order mark, and converts UTF-16 to UTF-8. All other bytes stay as they are, even
/// if they are not UTF-8.
pub fn unmarked(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        return Ok(bytes[mark..].into());
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    // The mark of UTF-32LE begins like that of UTF-16LE, and continues with a zero.
    let text = text.filter(|text| !text.starts_with('\0'));
    Ok(text.ok_or(TextError::Utf16)?.into_owned().into_bytes().into())
}

/// Returns the text of a file, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    String::from_utf8(unmarked(bytes)?.into_owned()).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        TextError::Utf8(1 + memchr::memchr_iter(b'\n', valid).count())
    })
}

/// Returns an error with all its causes on one line.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            // Some errors of libp2p have no text of their own.
            text.push_str(if text.is_empty() { "" } else { ": " });
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_select_the_encoding() {
        for bytes in [
            b"\xc3\xa9\n".as_slice(),
            b"\xef\xbb\xbf\xc3\xa9\n",
            b"\xff\xfe\xe9\0\n\0",
            b"\xfe\xff\0\xe9\0\n",
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok("é\n"));
        }
        assert_eq!(unmarked(b"\xe9\n").unwrap().as_ref(), b"\xe9\n");
    }

    #[test]
    fn other_encodings_are_refused() {
        assert_eq!(decode(b"a\n\xe9\n"), Err(TextError::Utf8(2)));
        for bytes in [b"\xff\xfea".as_slice(), b"\xff\xfe\0\xd8", b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(decode(bytes), Err(TextError::Utf16));
        }
    }
}
