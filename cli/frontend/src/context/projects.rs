//! Released names for the projects of [`mesh_store::privacy`].

use std::path::{Path, PathBuf};

use mesh_store::privacy::{self, other_project};

/// Files or directories that version control systems keep in the root of a project.
pub const VERSION_CONTROL: &[&str] = privacy::VERSION_CONTROL;

/// Name of the file with the settings of a project.
pub const PROJECT_FILE: &str = privacy::PROJECT_FILE;

/// Returns the root of another project that a path without links belongs to, or that lies below it.
pub fn other_project_at_or_below(path: &Path, project: &Path) -> Option<PathBuf> {
    other_project(path, project).map(Path::to_owned).or_else(|| {
        let entries = path.read_dir().into_iter().flatten().flatten();
        let mut inner = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
        inner.find_map(|entry| other_project_at_or_below(&entry.path(), project))
    })
}
