//! Tells files that their owner has closed to other users from those that a umask has closed.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mesh_protocol::disclosure::{self, Rule};
use mesh_store::privacy;

use crate::model::system::{PYTHON_CACHE, source_of};
use crate::programs::table::CONDA_RECORDS;

/// File that marks a virtual environment of Python.
const VIRTUAL_ENVIRONMENT: &str = "pyvenv.cfg";

/// Returns true if the permissions of a path without links, which has this mode, make it private.
pub(super) fn is_closed_on_purpose(place: &Path, mode: u32, rule: &Rule) -> bool {
    disclosure::is_closed(mode)
        && !rule.is_public(place)
        && !place.ancestors().any(|root| explains(root, place, mode))
}

/// Returns true if a directory is a checkout or an environment that has a path, and whose umask gives it this mode.
fn explains(root: &Path, place: &Path, mode: u32) -> bool {
    // The program that has made these has used the same umask.
    let has_umask = |mark: &str| {
        root.join(mark)
            .symlink_metadata()
            .is_ok_and(|it| disclosure::is_closed(it.mode()) && it.mode() & 0o040 == mode & 0o040)
    };
    has_umask(VIRTUAL_ENVIRONMENT)
        || has_umask(CONDA_RECORDS)
        || has_umask(".git") && is_tracked(root, place)
}

/// Returns true for a file of a checkout that git tracks, for its compiled form, and for the directories of both.
fn is_tracked(root: &Path, place: &Path) -> bool {
    let source = source_of(place);
    let place = source
        .as_deref()
        .or(place.parent().filter(|_| place.ends_with(PYTHON_CACHE)))
        .unwrap_or(place);
    privacy::is_tracked(root, place)
}
