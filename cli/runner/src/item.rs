//! Items: the words in which similar commands differ.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// Items of one command.
pub type Items = Vec<OsString>;

/// Part of an item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// `{}`
    Whole,
    /// `{.}`
    WithoutExtension,
    /// `{/}`
    Name,
    /// `{//}`
    Directory,
    /// `{/.}`
    NameWithoutExtension,
}

impl Part {
    /// Returns this part of an item, as GNU parallel does.
    pub fn of(self, item: &OsStr) -> OsString {
        let item = item.as_bytes();
        let part = match self {
            Self::Whole => item,
            Self::WithoutExtension => without_extension(item),
            Self::Name => name(item),
            Self::NameWithoutExtension => without_extension(name(item)),
            Self::Directory => directory(item),
        };
        OsStr::from_bytes(part).to_owned()
    }
}

fn name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
}

fn without_extension(path: &[u8]) -> &[u8] {
    let end = path.iter().rposition(|byte| b"./".contains(byte));
    end.filter(|end| path[*end] == b'.').map_or(path, |end| &path[..end])
}

/// Returns what dirname(1) prints.
fn directory(path: &[u8]) -> &[u8] {
    fn trimmed(path: &[u8]) -> &[u8] {
        &path[..path.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1)]
    }
    let whole = trimmed(path);
    match trimmed(&whole[..whole.len() - name(whole).len()]) {
        [] if path.starts_with(b"/") => b"/",
        [] => b".",
        directory => directory,
    }
}
