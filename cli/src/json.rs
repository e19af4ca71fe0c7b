//! Files of JSON about earlier runs, and lenient access to the JSON of other programs.

use std::io;
use std::path::Path;

use mesh_store::files;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::output::file;

/// Reads a file. A missing or damaged one counts as empty, so nothing may depend on it.
pub(crate) fn read<T: Default + DeserializeOwned>(path: &Path, bytes_max: u64) -> T {
    serde_json::from_slice(&files::read(path, bytes_max).unwrap_or_default()).unwrap_or_default()
}

/// Replaces such a file at once.
pub(crate) fn write(path: &Path, content: &impl Serialize) -> io::Result<()> {
    file::replace(path, file::SHARED, |file| file.write_all(&serde_json::to_vec(content)?))
}

/// Returns the items of an array. Other values have none.
pub(crate) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or_default(Vec::as_slice)
}

/// Returns the text of a string. That of other values is empty.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
