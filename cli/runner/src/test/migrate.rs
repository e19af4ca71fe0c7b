//! The verdicts of release 0.1.0, which had a file for each suite. It is only read.

use std::path::Path;

use mesh_protocol::name::Digest;
use mesh_store::files;
use serde::de::DeserializeOwned;

/// Returns the record of the suite with this name.
pub(super) fn read<T: DeserializeOwned>(home: &Path, name: Digest, bytes_max: u64) -> Option<T> {
    serde_json::from_slice(&files::read(&home.join("tests").join(name.hex()), bytes_max).ok()?).ok()
}
