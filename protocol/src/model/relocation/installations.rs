//! Directories outside of the project that move with it, because each user has them at another path.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{common_root, is_usual, replace_directory};
use crate::name::ValueName;
use crate::path::AbsPath;

/// Kind of such a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Installation {
    /// The prefix of the tool that a step runs.
    Tools,
    /// The sources that Cargo has downloaded.
    Packages,
}

impl Installation {
    /// All kinds.
    pub(super) const ALL: [Self; 2] = [Self::Tools, Self::Packages];

    /// Returns the path of the directory in a relocated thunk.
    ///
    /// It contains [`COMMON_ROOT`](super::COMMON_ROOT), so that one search of an output finds all common paths. It does
    /// not begin with it, because the maps of compilers compare characters, not components.
    pub fn common_path(self) -> &'static str {
        static PATHS: LazyLock<[String; 2]> = LazyLock::new(|| {
            ["/mesh-tools", "/mesh-packages"].map(|it| [it, common_root()].concat())
        });
        match self {
            Self::Tools => &PATHS[0],
            Self::Packages => &PATHS[1],
        }
    }

    /// Returns the path by which compilers replace the directory in their outputs.
    pub fn mapped_path(self) -> &'static str {
        match self {
            Self::Tools => "/toolchain",
            Self::Packages => "/cargo",
        }
    }
}

/// The installations that one step uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Installations {
    /// Sorted by their paths, so that a directory comes before those in it.
    directories: Vec<(AbsPath, Installation)>,
    /// Inputs that name these directories, with the values that name the common ones.
    values: BTreeMap<ValueName, ValueName>,
}

impl Installations {
    /// Adds a directory, unless it is known, or has characters that tools write in different ways.
    pub fn add(&mut self, kind: Installation, directory: AbsPath) {
        let is_known = |it: &(AbsPath, Installation)| it.0 == directory || it.1 == kind;
        if is_usual(&directory) && !self.directories.iter().any(is_known) {
            self.directories.push((directory, kind));
            self.directories.sort_by(|a, b| a.0.as_str().cmp(b.0.as_str()));
        }
    }

    /// Gives the relocated thunk another value for an input.
    pub fn replace(&mut self, input: ValueName, moved: ValueName) {
        self.values.insert(input, moved);
    }

    /// Returns true if nothing moves.
    pub fn is_empty(&self) -> bool {
        self.directories.is_empty()
    }

    /// Returns the directories, each before those in it.
    pub fn directories(&self) -> impl DoubleEndedIterator<Item = (&str, Installation)> {
        self.directories.iter().map(|(path, kind)| (path.as_str(), *kind))
    }

    /// Replaces all paths in these directories that a text contains.
    pub fn text(&self, text: &str) -> String {
        self.directories().rev().fold(text.to_owned(), |text, (directory, kind)| {
            replace_directory(&text, directory, kind.common_path(), false)
        })
    }

    /// Returns true if a text contains the path of one of these directories.
    pub fn are_in(&self, text: &str) -> bool {
        self.directories().any(|(directory, _)| text.contains(directory))
    }

    /// Returns the value that the relocated thunk has for an input.
    pub(super) fn value(&self, input: ValueName) -> ValueName {
        self.values.get(&input).copied().unwrap_or(input)
    }

    pub(super) fn directory(&self, wanted: Installation) -> Option<&str> {
        self.directories().find_map(|(directory, kind)| (kind == wanted).then_some(directory))
    }
}
