//! Thunks: steps of work with everything that they read.
//!
//! A [`Thunk`] names its function (executable, arguments, environment, working directory), every
//! file that it may read (by path and by content name), the files that it will produce, and its
//! limits. Thunks with equal content have equal names, so a result is found again by name alone
//! (gg, section 3: "thunks" in its intermediate representation).
//!
//! A `Thunk` is valid by construction: it is made by a [`ThunkBuilder`], from a [`ThunkSpec`] through `TryFrom`, or
//! decoded from bytes, which applies the same checks.

mod builder;
mod demands;
mod json;
mod kind;
mod spec;
mod stream;
mod validate;

pub use super::reduction::{OutputObject, Reduction, Usage};
pub use builder::{BuilderError, ThunkBuilder};
pub use demands::{DeviceCounts, Devices, Isolation, are_valid_devices};
pub use json::JsonError;
pub use kind::Kind;
pub use spec::{
    Function, Input, InputMode, Limits, Output, PRELOAD_FILES, Platform, Source, ThunkSpec,
};
pub use stream::{KeptStream, is_cut};
pub use validate::ThunkError;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize, Serializer};

use crate::codec::{CodecError, Format, Message};
use crate::limits;
use crate::name::{Digest, OutputRef, Tag, ThunkName, ValueName};
use crate::path::AbsPath;

/// Tag of the text that a preprocessor writes. Paths in it have no effect on its layout.
pub const PREPROCESSED: &str = "out-text";

/// Variable of a thunk that nobody will ask for again, because a random number makes it unlike all others.
pub const NONCE_VARIABLE: &str = "MESH_NONCE";

/// One valid step of work. [`Thunk::spec`] returns its parts.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "ThunkSpec")]
pub struct Thunk(ThunkSpec);

impl Thunk {
    /// Returns the parts.
    pub fn spec(&self) -> &ThunkSpec {
        &self.0
    }

    /// Returns the values that it reads: files, and trees.
    pub fn files_and_trees(&self) -> (BTreeSet<ValueName>, BTreeSet<ValueName>) {
        let (mut files, mut trees) = (BTreeSet::new(), BTreeSet::new());
        for input in self.0.inputs.values() {
            if let Source::Value(name) = &input.source {
                match input.mode {
                    InputMode::Tree => trees.insert(*name),
                    InputMode::File | InputMode::Executable => files.insert(*name),
                };
            }
        }
        if let Some(Source::Value(name)) = &self.0.stdin {
            files.insert(*name);
        }
        (files, trees)
    }

    /// Returns the name and the canonical encoding. [`Message::encode`] returns only the latter.
    pub fn encode(&self) -> Result<(ThunkName, Vec<u8>), CodecError> {
        let bytes = Message::encode(self)?;
        Ok((ThunkName(Digest::of(&bytes)), bytes))
    }

    /// Returns true if the bytes begin like an encoded thunk.
    pub fn is_encoded(bytes: &[u8]) -> bool {
        bytes.starts_with(&Self::FORMAT.magic[..7])
    }

    /// Returns the outputs of other thunks that this one reads, sorted and without duplicates.
    pub fn dependencies(&self) -> BTreeSet<&OutputRef> {
        self.sources()
            .filter_map(|source| match source {
                Source::Output(output) => Some(output),
                Source::Value(_) => None,
            })
            .collect()
    }

    /// Returns true if its result serves only the call that made it. Such a result is neither published nor copied.
    pub fn is_for_one_call(&self) -> bool {
        self.0.function.environment.contains_key(NONCE_VARIABLE)
    }

    /// Returns the tree at `/`, which has the programs and libraries of the thunk's tool.
    pub fn toolchain(&self) -> Option<ValueName> {
        match self.spec().inputs.get(&AbsPath::root())? {
            Input { source: Source::Value(tree), mode: InputMode::Tree } => Some(*tree),
            _ => None,
        }
    }

    /// Returns the values that the thunk reads, sorted and without duplicates.
    pub fn values(&self) -> BTreeSet<ValueName> {
        self.sources()
            .filter_map(|source| match source {
                Source::Value(name) => Some(*name),
                Source::Output(_) => None,
            })
            .collect()
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        self.0.inputs.values().map(|input| &input.source).chain(&self.0.stdin)
    }

    /// Returns the tag of the primary output, which represents the whole thunk where no tag is
    /// given: the only output, or the one tagged `out` or [`PREPROCESSED`].
    pub fn primary_output(&self) -> Option<&Tag> {
        let outputs = &self.0.outputs;
        match outputs.len() {
            1 => outputs.keys().next(),
            _ => outputs.keys().find(|tag| ["out", PREPROCESSED].contains(&tag.as_str())),
        }
    }

    /// Returns the same step with every dependency replaced by the value to which it reduced.
    ///
    /// If an output turned out to be executable, or a directory, the input takes that mode.
    pub fn substitute(
        &self,
        reduced: &BTreeMap<OutputRef, OutputObject>,
    ) -> Result<Self, ThunkError> {
        let mut spec = self.0.clone();
        for (path, input) in &mut spec.inputs {
            if let Source::Output(output) = &input.source {
                let (name, mode) = match reduced.get(output) {
                    Some(OutputObject::File { name, executable: true }) => {
                        (*name, InputMode::Executable)
                    }
                    Some(OutputObject::File { name, executable: false }) => (*name, input.mode),
                    Some(OutputObject::Tree(name)) => (*name, InputMode::Tree),
                    Some(OutputObject::Thunk(_)) | None => {
                        return Err(ThunkError::Unreduced(path.to_string()));
                    }
                };
                *input = Input { source: Source::Value(name), mode };
            }
        }
        if let Some(Source::Output(output)) = &spec.stdin {
            match reduced.get(output) {
                Some(OutputObject::File { name, .. }) => spec.stdin = Some(Source::Value(*name)),
                _ => return Err(ThunkError::Unreduced("standard input".to_owned())),
            }
        }
        Self::try_from(spec)
    }
}

impl Message for Thunk {
    const FORMAT: Format = Format { magic: *b"\x89MTHUNK\x01", bytes_max: limits::THUNK_BYTES };
}

impl Serialize for Thunk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl From<Thunk> for ThunkSpec {
    fn from(thunk: Thunk) -> Self {
        thunk.0
    }
}

#[cfg(test)]
mod tests;
