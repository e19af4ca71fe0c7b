//! Absolute, normalised paths: the only paths that a thunk may name.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::limits;

/// An absolute path without `.`, `..`, empty components or a trailing slash.
///
/// Joined to a root directory, it stays below that root (unless symbolic links lead out).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct AbsPath(String);

/// Error of parsing an [`AbsPath`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PathError {
    /// The path has no leading slash.
    #[error("path {0:?} is not absolute")]
    Relative(String),
    /// The path has `.`, `..`, an empty component or a trailing slash.
    #[error("path {0:?} is not normalised; remove '.', '..', and doubled or trailing '/'")]
    NotNormal(String),
    /// The path or one of its components is longer than Linux allows.
    #[error("path of {0} bytes is too long for Linux, or one of its components is")]
    TooLong(usize),
    /// The path has a zero byte.
    #[error("path {0:?} has a zero byte")]
    Zero(String),
}

impl AbsPath {
    /// Returns the root directory, `/`.
    pub fn root() -> Self {
        Self("/".to_owned())
    }

    /// Returns the whole path.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the path without its leading slash, to be joined to another root.
    pub fn below_root(&self) -> &str {
        &self.0[1..]
    }

    /// Returns true for the root directory.
    pub fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// Returns the components between the slashes.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter(|component| !component.is_empty())
    }

    /// Returns the parent directory; `None` for the root.
    pub fn parent(&self) -> Option<Self> {
        parent_text(&self.0).map(|text| Self(text.to_owned()))
    }

    /// Returns this path and the directories above it, up to the root.
    pub fn ancestors(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.as_str()).chain(ancestors(&self.0))
    }

    /// Returns the last component; `None` for the root.
    pub fn file_name(&self) -> Option<&str> {
        self.0.rsplit('/').next().filter(|name| !name.is_empty())
    }

    /// Returns true if `self` is strictly inside the directory `other`.
    pub fn is_below(&self, other: &Self) -> bool {
        if other.is_root() {
            return !self.is_root();
        }
        self.0.strip_prefix(&other.0).is_some_and(|rest| rest.starts_with('/'))
    }

    /// Resolves `relative` from this directory. `.`, `..` and doubled slashes are resolved in the
    /// text alone, as in a shell's logical paths. An absolute `relative` replaces the whole path.
    pub fn join(&self, relative: &str) -> Result<Self, PathError> {
        let start = if relative.starts_with('/') || self.is_root() { "" } else { &self.0 };
        let mut text = String::with_capacity(start.len() + 1 + relative.len());
        text.push_str(start);
        for component in relative.split('/') {
            match component {
                "" | "." => {}
                ".." => text.truncate(text.rfind('/').unwrap_or(0)),
                name => text.extend(["/", name]),
            }
        }
        if text.is_empty() { Ok(Self::root()) } else { text.try_into() }
    }
}

/// Returns the directories above an absolute, normalised path, from the parent to the root.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent_text(path), |text| parent_text(text))
}

fn parent_text(path: &str) -> Option<&str> {
    match path.rfind('/') {
        Some(0) if path.len() == 1 => None,
        Some(0) => Some("/"),
        Some(at) => Some(&path[..at]),
        None => None,
    }
}

impl FromStr for AbsPath {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        Self::try_from(text.to_owned())
    }
}

impl TryFrom<String> for AbsPath {
    type Error = PathError;

    fn try_from(text: String) -> Result<Self, PathError> {
        if text.len() > limits::PATH_BYTES {
            return Err(PathError::TooLong(text.len()));
        }
        if text.contains('\0') {
            return Err(PathError::Zero(text));
        }
        let Some(rest) = text.strip_prefix('/') else {
            return Err(PathError::Relative(text));
        };
        if rest.is_empty() {
            return Ok(Self(text));
        }
        for component in rest.split('/') {
            if matches!(component, "" | "." | "..") {
                return Err(PathError::NotNormal(text));
            }
            if component.len() > limits::PATH_COMPONENT_BYTES {
                return Err(PathError::TooLong(text.len()));
            }
        }
        Ok(Self(text))
    }
}

impl Serialize for AbsPath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl From<AbsPath> for String {
    fn from(path: AbsPath) -> Self {
        path.0
    }
}

impl fmt::Display for AbsPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for AbsPath {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl AsRef<std::path::Path> for AbsPath {
    fn as_ref(&self) -> &std::path::Path {
        self.0.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_normalised_absolute_paths_parse() {
        for good in ["/", "/a", "/a/b.c", "/a/...", "/ space/ü"] {
            assert_eq!(good.parse::<AbsPath>().unwrap().as_str(), good);
        }
        for bad in ["", "a", "./a", "//", "/a/", "/a//b", "/a/./b", "/..", "/a/../b", "/a\0"] {
            assert!(bad.parse::<AbsPath>().is_err(), "{bad:?}");
        }
        assert!(format!("/{}", "x".repeat(256)).parse::<AbsPath>().is_err());
    }

    #[test]
    fn is_below_compares_whole_components() {
        let path = |text: &str| text.parse::<AbsPath>().unwrap();
        assert!(path("/a/b").is_below(&path("/a")));
        assert!(path("/a").is_below(&path("/")));
        assert!(!path("/ab").is_below(&path("/a")));
        assert!(!path("/a").is_below(&path("/a")));
        assert!(!path("/").is_below(&path("/")));
    }

    #[test]
    fn ancestors_end_at_the_root() {
        let path = |text: &str| text.parse::<AbsPath>().unwrap();
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
        assert_eq!(ancestors("/a").collect::<Vec<_>>(), ["/"]);
        assert_eq!(ancestors("/").count(), 0);
        assert_eq!(path("/a/b").parent(), Some(path("/a")));
        assert_eq!(path("/").parent(), None);
    }

    #[test]
    fn join_resolves_dots() {
        let dir: AbsPath = "/work/src".parse().unwrap();
        assert_eq!(dir.join("../include//./a.h").unwrap().as_str(), "/work/include/a.h");
        assert_eq!(dir.join("/etc/x").unwrap().as_str(), "/etc/x");
        assert_eq!(dir.join("../../../..").unwrap().as_str(), "/");
    }
}
