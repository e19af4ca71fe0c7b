//! Directories that appear under their name when they are complete, or not at all.

use std::fs;
use std::io;
use std::path::Path;

use crate::error::CliError;
use crate::output::directory_of;

/// Creates a directory and has `fill` write its content. Fails if the name exists.
pub(crate) fn create(
    path: &Path,
    fill: impl FnOnce(&Path) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if fs::symlink_metadata(path).is_ok() {
        return Err(CliError::io(path)(io::ErrorKind::AlreadyExists.into()));
    }
    let parent = directory_of(path);
    let place = tempfile::Builder::new().prefix(".mesh-new-").tempdir_in(parent);
    let place = place.map_err(CliError::io(parent))?;
    let made = place.path().join("made");
    fs::create_dir(&made).map_err(CliError::io(&made))?;
    fill(&made)?;
    fs::rename(&made, path).map_err(CliError::io(path))
}
