//! Finds the sources of a build directory that lies outside of them, as its build system has recorded them.

use std::path::{Path, PathBuf};

/// Returns the root of the project that is built in a directory, if that directory is no part of it.
pub(crate) fn beside(directory: &Path) -> Option<PathBuf> {
    let root = mesh_recorder::root_of(&mesh_store::privacy::sources_of(directory)?);
    (!directory.canonicalize().ok()?.starts_with(&root)).then_some(root)
}

/// Returns the directory that contains a build directory and its sources, if they lie beside each other.
pub(super) fn common_root(directory: &Path) -> Option<PathBuf> {
    let (sources, directory) = (beside(directory)?, directory.canonicalize().ok()?);
    let common = sources.ancestors().find(|it| directory.starts_with(it))?;
    common.parent().is_some().then(|| common.to_owned())
}
