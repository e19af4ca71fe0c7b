//! Locations of the user's state and settings: `MESH_HOME`, or the XDG directories.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use mesh_store::files;

use crate::error::CliError;
use crate::{environment, exit};

/// Directory that replaces the home while commands run plainly.
pub(crate) static SUBSTITUTE: OnceLock<PathBuf> = OnceLock::new();

/// Returns true if the work of this process runs [plainly](crate::confinement).
pub(crate) fn is_plain() -> bool {
    SUBSTITUTE.get().is_some()
}

/// Returns the directory that contains all state.
pub(crate) fn directory() -> Result<PathBuf, CliError> {
    SUBSTITUTE.get().cloned().map_or_else(|| directory_with(variable), Ok)
}

/// Returns the directory that contains all state for a process with these variables.
pub(crate) fn directory_with(
    variable: impl Fn(&str) -> Option<PathBuf>,
) -> Result<PathBuf, CliError> {
    match variable("MESH_HOME") {
        Some(home) => Ok(home),
        None => Ok(xdg(variable, "XDG_DATA_HOME", ".local/share")?.join("mesh")),
    }
}

/// File that marks a home which is removed with its process, and that this process has locked.
pub(crate) const TEMPORARY_LOCK: &str = "temporary.lock";

/// Returns true in an invocation of `mesh function`, whose home is removed afterwards.
pub(crate) fn is_temporary() -> bool {
    variable("MESH_HOME").is_some_and(|home| home.join(TEMPORARY_LOCK).exists())
}

/// Returns the directory in which the node saves submitted jobs.
pub(crate) fn jobs_directory() -> Result<PathBuf, CliError> {
    Ok(directory()?.join(mesh_node::submissions::DIRECTORY))
}

/// Returns the path of the configuration file, which need not exist.
pub(crate) fn config_file() -> Result<PathBuf, CliError> {
    let path = match variable("MESH_HOME") {
        Some(home) => home.join("config.toml"),
        None => config_directory()?.join("mesh/config.toml"),
    };
    // Plain commands send nothing, so they may do without settings that they cannot read.
    let substitute = SUBSTITUTE.get().filter(|_| try_reading(&path).is_err());
    Ok(substitute.map_or(path, |home| home.join("config.toml")))
}

/// Opens a file, without waiting if it is a pipe.
pub(crate) fn try_reading(path: &Path) -> std::io::Result<()> {
    files::open_followed(path, std::fs::File::options().read(true)).map(drop)
}

/// Returns the directory for settings of the user's programs.
pub(crate) fn config_directory() -> Result<PathBuf, CliError> {
    xdg(variable, "XDG_CONFIG_HOME", ".config")
}

/// Returns a directory of the XDG Base Directory Specification, which ignores relative paths.
fn xdg(
    variable: impl Fn(&str) -> Option<PathBuf>,
    name: &str,
    below_home: &str,
) -> Result<PathBuf, CliError> {
    if let Some(directory) = variable(name).filter(|directory| directory.is_absolute()) {
        return Ok(directory);
    }
    match variable("HOME") {
        Some(home) => Ok(home.join(below_home)),
        None => Err(CliError::new(exit::NOT_FOUND, "mesh has no directory for its state")
            .hint("set HOME or MESH_HOME to a directory")),
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    environment::variable(name).map(PathBuf::from)
}

/// Opens a lock file in a directory of the home, and creates both if necessary.
pub(crate) fn open_lock(path: &Path) -> Result<std::fs::File, CliError> {
    let directory = path.parent().unwrap_or(path);
    files::create_private_directory(directory).map_err(CliError::io(directory))?;
    files::open_lock(path).map_err(CliError::io(path))
}
