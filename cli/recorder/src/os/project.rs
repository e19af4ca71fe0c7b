//! The root directory of a project.

use std::path::{Path, PathBuf};

use mesh_store::privacy::VERSION_CONTROL;

/// Returns the root of the nearest version control above `start`, or else `start`, without symbolic
/// links.
pub fn root_of(start: &Path) -> PathBuf {
    let root = version_control_root(start).unwrap_or_else(|| start.to_owned());
    root.canonicalize().unwrap_or(root)
}

fn version_control_root(start: &Path) -> Option<PathBuf> {
    let start = start.canonicalize().ok()?;
    let has_marker =
        |directory: &&Path| VERSION_CONTROL.iter().any(|name| directory.join(name).exists());
    start.ancestors().find(has_marker).map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_begins_where_its_version_control_does() {
        let place = tempfile::tempdir().unwrap();
        let place = place.path().canonicalize().unwrap();
        let root = |start: &str| root_of(&place.join(start));
        std::fs::create_dir_all(place.join("p/src/deep")).unwrap();
        assert_eq!(root("p/src"), place.join("p/src"));
        std::fs::write(place.join("p/.git"), "gitdir: elsewhere").unwrap();
        assert_eq!(root("p/src/deep"), place.join("p"));
    }
}
