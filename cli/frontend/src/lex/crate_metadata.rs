//! Searches the metadata of a Rust crate for the bytes by which [crates refer to each other](crate::link::crates).

use std::collections::BTreeSet;

/// Length of a suffix in hexadecimal digits.
const DIGITS: usize = 16;

/// Byte after each string in metadata.
const END: u8 = 0xc1;

pub(crate) type Suffix = [u8; DIGITS];

/// "Strict version hash" (Rust Compiler Development Guide, "Libraries and metadata").
pub(crate) type CrateHash = [u8; 16];

/// Returns true if metadata have a string with this beginning. Its length precedes it as LEB128.
pub(crate) fn has_string(metadata: &[u8], beginning: &str) -> bool {
    memchr::memmem::find_iter(metadata, beginning).any(|at| {
        let (before, rest) = metadata.split_at(at);
        match rest.iter().take(1 << 14).position(|byte| *byte == END) {
            Some(length @ ..0x80) => before.ends_with(&[length as u8]),
            Some(length) => before.ends_with(&[length as u8 | 0x80, (length >> 7) as u8]),
            None => false,
        }
    })
}

/// Returns the hash of the crate in a library. From version 11 on, its metadata begin with two positions and the hash.
/// Before, they begin with the position of a header, which has the name of the target and then the hash.
pub(crate) fn hash_of(library: &[u8]) -> Option<CrateHash> {
    /// Beginning of the metadata, before the byte with their version.
    const MAGIC: &[u8] = b"rust\0\0\0";
    memchr::memmem::find_iter(library, MAGIC).find_map(|start| {
        let metadata = &library[start..];
        let (version, fields) = metadata[MAGIC.len()..].split_first()?;
        let (position, fields) = fields.split_first_chunk()?;
        if *version >= 11 {
            // A shared library has the same beginning once more, with the length of the metadata.
            return fields.get(8..).filter(|_| !fields.starts_with(MAGIC))?.first_chunk().copied();
        }
        let position = u64::from_le_bytes(*position);
        let [0, length, rest @ ..] = metadata.get(usize::try_from(position).ok()?..)? else {
            return None;
        };
        rest.get(usize::from(*length)..)?.strip_prefix(&[END])?.first_chunk().copied()
    })
}

pub(crate) fn suffix_of(stem: &str) -> Option<Suffix> {
    let (_, suffix) = stem.rsplit_once('-')?;
    suffix.as_bytes().try_into().ok().filter(is_suffix)
}

fn is_suffix(digits: &Suffix) -> bool {
    digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns everything in a file that looks like a suffix.
pub(crate) fn suffixes(bytes: &[u8]) -> BTreeSet<Suffix> {
    let dashes = memchr::memchr_iter(b'-', bytes);
    let digits = dashes.filter_map(|at| bytes[at + 1..].first_chunk().copied());
    digits.filter(is_suffix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_metadata_have_no_hash() {
        for library in [
            &b"other rust\0\0\0\x0a\x11\0\0\0\0\0\0\0?\0\x03x86\xc10123456789abcdef"[..],
            b"rust\0\0\0\x0blength..rust\0\0\0\x0bfirst...second..0123456789abcdef",
        ] {
            assert_eq!(hash_of(library), Some(*b"0123456789abcdef"));
            assert!((0..library.len()).all(|length| hash_of(&library[..length]).is_none()));
        }
    }

    #[test]
    fn only_crates_of_cargo_have_a_suffix() {
        assert_eq!(suffix_of("libx-0123456789abcdef"), Some(*b"0123456789abcdef"));
        assert_eq!(suffix_of("libx-0123456789abcdeg"), None);
        assert_eq!(suffix_of("libx"), None);
    }
}
