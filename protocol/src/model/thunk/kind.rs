//! Kinds of thunks, by which run times are estimated.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::Thunk;
use crate::path::AbsPath;

/// Thunks that probably take about the same time: those with the same executable, and the same type of primary output.
/// The type separates the compiles of a compiler from its links, which may take a hundred times as long.
///
/// It is a hash. Two kinds with the same hash would only share their estimates.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize, serde::Deserialize,
)]
pub struct Kind(u64);

impl Kind {
    /// Returns the kind of a thunk.
    pub fn of(thunk: &Thunk) -> Self {
        let spec = thunk.spec();
        let output = thunk.primary_output().and_then(|tag| spec.outputs.get(tag));
        Self::new(spec.function.executable.as_str(), output.and_then(|it| it.path.file_name()))
    }

    /// Returns the path of a thunk's primary output, if its name shows a type. Other thunks of one kind may have nothing in
    /// common: all commands have the same executable.
    pub(crate) fn typed_output(thunk: &Thunk) -> Option<&AbsPath> {
        let path = &thunk.spec().outputs.get(thunk.primary_output()?)?.path;
        path.file_name().and_then(file_type).map(|_| path)
    }

    /// Returns the part of this kind that has a further property.
    pub(crate) fn with(self, property: impl std::hash::Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        (self.0, property).hash(&mut hasher);
        Self(hasher.finish())
    }

    /// Returns the kind of thunks that run `executable`, and whose primary output has a file name like `output`.
    pub fn new(executable: &str, output: Option<&str>) -> Self {
        let mut hasher = DefaultHasher::new();
        (executable, output.and_then(file_type)).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// Returns the extension of a file name, unless it may be a number or a name, as in `part.001` or `test.parser`.
fn file_type(name: &str) -> Option<&str> {
    const LETTERS_MAX: usize = 3;
    let (_, extension) = name.rsplit_once('.')?;
    let is_type =
        extension.len() <= LETTERS_MAX && extension.bytes().all(|it| it.is_ascii_alphabetic());
    is_type.then_some(extension)
}
