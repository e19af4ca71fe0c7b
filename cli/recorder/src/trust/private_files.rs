//! Finds the private files of this machine, by the rule of [`mesh_protocol::disclosure`].

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_store::privacy::{Inquiry, has_credentials, has_secret_name};

use super::permissions::is_closed_on_purpose;

/// Returns the private files and directories below a directory, by paths that begin with it. Follows no links below it,
/// and does not look into private directories.
pub fn below(directory: &Path, rule: &Rule, inquiry: &mut Inquiry) -> io::Result<Vec<PathBuf>> {
    with_links(directory, rule, &mut Vec::new(), |file| inquiry.of_path(file).is_private())
}

/// Returns those that their names, modes or contents show, and the files that `is_private` selects. Adds the links that it
/// has not followed to a list.
pub(super) fn with_links(
    directory: &Path,
    rule: &Rule,
    links: &mut Vec<PathBuf>,
    mut is_private: impl FnMut(&Path) -> bool,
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
            let is_secret = has_secret_name(&place) || has_credentials(&place);
            if is_closed
                || is_secret && !rule.public.contains(&place)
                || metadata.is_file() && is_private(&place)
            {
                found.push(directory.join(path));
            } else if metadata.is_dir() && path.iter().count() <= limits::TREE_DEPTH {
                left.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}
