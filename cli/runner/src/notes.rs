//! Files of JSON about earlier runs, on which nothing depends.

use std::fs;
use std::path::Path;

use mesh_recorder::BuildError;
use mesh_store::files;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of one file.
const FILE_BYTES: u64 = 256 << 20;

/// Reads a file about earlier runs. A missing or damaged one counts as empty.
pub fn read<T: Default + DeserializeOwned>(path: &Path) -> T {
    let bytes = files::read(path, FILE_BYTES).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Replaces such a file, and keeps at most `files_max` in its directory.
pub fn write(path: &Path, content: &impl Serialize, files_max: usize) -> Result<(), BuildError> {
    let directory = path.parent().unwrap_or(path);
    files::create_private_directory(directory).map_err(BuildError::io(directory))?;
    let fresh = directory.join(format!(".{}", std::process::id()));
    let json = serde_json::to_vec(content).unwrap_or_default();
    fs::write(&fresh, json)
        .and_then(|()| fs::rename(&fresh, path))
        .map_err(BuildError::io(path))?;
    // Another process may be doing the same.
    let _ = remove_oldest(directory, files_max);
    Ok(())
}

fn remove_oldest(directory: &Path, files_max: usize) -> std::io::Result<()> {
    let mut known = Vec::new();
    for entry in fs::read_dir(directory)?.flatten() {
        let modified = entry.metadata().and_then(|found| found.modified())?;
        known.push((modified, entry.path()));
    }
    known.sort();
    let too_many = known.len().saturating_sub(files_max);
    known.into_iter().take(too_many).try_for_each(|(_, path)| fs::remove_file(path))
}
