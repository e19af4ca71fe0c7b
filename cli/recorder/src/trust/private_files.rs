//! Finds the private files of this machine, by the rule of [`mesh_protocol::disclosure`].

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{self, Rule};
use mesh_protocol::limits;
use mesh_store::files;

use super::permissions::{VIRTUAL_ENVIRONMENT, is_closed_on_purpose};

/// Maximum size of a file that is searched for credentials. Keys and settings have a few kilobytes.
const CREDENTIALS_BYTES_MAX: u64 = 1 << 20;

/// Returns true if the name of a file or directory shows that it is private.
pub(crate) fn has_secret_name(place: &Path) -> bool {
    // A virtual environment may be called `.env`.
    place.file_name().is_some_and(disclosure::is_secret_name)
        && !place.join(VIRTUAL_ENVIRONMENT).exists()
}

/// Returns true if the content of a file shows that it is private.
pub(crate) fn has_credentials(place: &Path) -> bool {
    disclosure::may_have_credentials(place)
        && files::read(place, CREDENTIALS_BYTES_MAX)
            .is_ok_and(|content| disclosure::has_credentials(place, &content))
}

/// Returns the private files and directories below a directory, by paths that begin with it. Follows no links below it,
/// and does not look into private directories.
pub fn below(directory: &Path, rule: &Rule) -> io::Result<Vec<PathBuf>> {
    with_links(directory, rule, &mut Vec::new())
}

/// Returns the same, and adds the links that it has not followed to a list.
pub(super) fn with_links(
    directory: &Path,
    rule: &Rule,
    links: &mut Vec<PathBuf>,
) -> io::Result<Vec<PathBuf>> {
    let real = directory.canonicalize()?;
    let (mut found, mut left) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(inner) = left.pop() {
        for entry in real.join(&inner).read_dir()? {
            let entry = entry?;
            let (path, place) = (inner.join(entry.file_name()), entry.path());
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if metadata.is_symlink() {
                links.push(place);
                continue;
            }
            let is_closed = is_closed_on_purpose(&place, metadata.mode(), rule);
            if is_closed || has_secret_name(&place) || has_credentials(&place) {
                found.push(directory.join(path));
            } else if metadata.is_dir() && path.iter().count() <= limits::TREE_DEPTH {
                left.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}
