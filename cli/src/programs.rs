//! Finds programs, and reports those that do not start.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;

use crate::error::CliError;
use crate::exit;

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
    search(given.file_name()?, path)
}

/// Returns true if a word is the path of a program, or its name in `PATH`.
pub(crate) fn exists(word: &OsStr) -> bool {
    match word.as_bytes().contains(&b'/') {
        true => is_executable(word.as_ref()),
        false => search(word, &std::env::var_os("PATH").unwrap_or_default()).is_some(),
    }
}

fn search(name: &OsStr, path: &OsStr) -> Option<PathBuf> {
    std::env::split_paths(path).map(|directory| directory.join(name)).find(|it| is_executable(it))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| mesh_frontend::is_executable(&found))
}

/// Returns the path of this program.
pub(crate) fn own() -> Result<PathBuf, CliError> {
    std::env::current_exe().map_err(CliError::io("/proc/self/exe"))
}

/// Converts the error of starting a program of the user, with the exit code of a shell.
pub(crate) fn not_started(program: &OsStr, error: &io::Error) -> CliError {
    let is_missing = error.kind() == io::ErrorKind::NotFound;
    let code = if is_missing { exit::NO_COMMAND } else { exit::NOT_EXECUTABLE };
    CliError::new(code, format_args!("{}: {error}", program.display()))
}
