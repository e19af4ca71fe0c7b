//! The load of a machine's owner, as its node sees it.

use std::path::Path;

/// Variable by which a node gets its owner's load from a file, instead of measuring it.
pub(crate) const VARIABLE: &str = "MESH_TESTS_LOAD";

/// The load that a node sees. Its settings stay the default ones.
pub(crate) enum Load {
    /// None, whatever else runs on this machine.
    Idle,
    /// The number of busy cores in this file.
    Supplied(tempfile::TempPath),
    /// That of this machine.
    Real,
}

impl Load {
    /// Returns the value of [`VARIABLE`].
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Idle => Path::new("/dev/null"),
            Self::Supplied(path) => path,
            Self::Real => Path::new(""),
        }
    }
}
