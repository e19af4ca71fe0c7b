//! Entries of a directory, as getdents64(2) returns them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// Length of an entry without its name.
const HEAD: usize = 19;

/// Alignment of entries.
const ALIGNMENT: usize = 8;

/// One entry of a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryEntry {
    /// Its name in the directory.
    pub name: OsString,
    /// Its inode number.
    pub inode: u64,
    /// `st_mode`, whose upper bits are the type.
    pub mode: u32,
}

impl DirectoryEntry {
    /// Returns the number of bytes that the entry takes, with the zero byte after its name.
    pub fn length(&self) -> usize {
        (HEAD + self.name.len() + 1).next_multiple_of(ALIGNMENT)
    }
}

/// Encodes entries as `struct linux_dirent64`.
pub(super) fn encode(entries: &[DirectoryEntry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (entry, offset) in entries.iter().zip(1_i64..) {
        let (start, length) = (bytes.len(), entry.length());
        bytes.extend(entry.inode.to_ne_bytes());
        bytes.extend(offset.to_ne_bytes());
        bytes.extend((length as u16).to_ne_bytes());
        bytes.push((entry.mode >> 12) as u8);
        bytes.extend(entry.name.as_bytes());
        bytes.resize(start + length, 0);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_the_layout_of_the_kernel() {
        let entry = |name: &str, mode| DirectoryEntry { name: name.into(), inode: 7, mode };
        let bytes = encode(&[entry("a", 0o040_755), entry("name.txt", 0o100_644)]);
        assert_eq!(bytes.len(), 24 + 32);
        assert_eq!((bytes[0], bytes[8], bytes[16], bytes[18]), (7, 1, 24, 4));
        assert_eq!((bytes[24 + 8], bytes[24 + 16], bytes[24 + 18]), (2, 32, 8));
        assert_eq!(&bytes[24 + HEAD..24 + HEAD + 9], b"name.txt\0");
    }
}
