//! Items: the words in which similar commands differ.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// Items of one command.
pub(crate) type Items = Vec<OsString>;

/// Part of an item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Part {
    Whole,
    WithoutExtension,
    Name,
    Directory,
    NameWithoutExtension,
}

impl Part {
    pub(crate) fn of(self, item: &OsStr) -> OsString {
        let path = Path::new(item);
        let without_extension = |path: &Path| path.with_extension("").into_os_string();
        let name = || path.file_name().unwrap_or(item);
        match self {
            Self::Whole => item.to_owned(),
            Self::WithoutExtension => without_extension(path),
            Self::Name => name().to_owned(),
            Self::NameWithoutExtension => without_extension(Path::new(name())),
            Self::Directory => match path.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => parent.into(),
                _ => ".".into(),
            },
        }
    }
}
