//! Finds programs in `PATH`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;

/// Returns true if this path leads to mesh itself.
fn is_mesh(path: &Path) -> bool {
    Inode::at(path).is_some_and(|found| Some(found) == Inode::at("/proc/self/exe"))
}

/// Returns `PATH` without the directories in which this tool is a link to mesh. Compilers search `PATH` for
/// themselves and for their parts.
pub(crate) fn path_without_links(tool: &OsStr) -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let name = Path::new(tool).file_name().unwrap_or_default();
    let others = std::env::split_paths(&path).filter(|directory| !is_mesh(&directory.join(name)));
    std::env::join_paths(others).unwrap_or(path)
}

/// Returns the tool that a name or path means, and `PATH` without links to mesh with its name.
pub(crate) fn find_tool(tool: &OsStr) -> (Option<PathBuf>, OsString) {
    let path = path_without_links(tool);
    (real_tool(tool, &path), path)
}

/// Returns the tool that a name or path means.
pub(crate) fn real_tool(tool: &OsStr, path: &OsStr) -> Option<PathBuf> {
    let given = Path::new(tool);
    if tool.as_bytes().contains(&b'/') && !is_mesh(given) {
        return Some(given.to_owned());
    }
    let name = given.file_name()?;
    let candidates = std::env::split_paths(path).map(|directory| directory.join(name));
    candidates.into_iter().find(|candidate| {
        std::fs::metadata(candidate).is_ok_and(|found| mesh_frontend::is_executable(&found))
    })
}
