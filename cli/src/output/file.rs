//! Files that the user names as the destination of a command's data.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::is_stream;
use crate::error::CliError;

/// Mode of a file whose readers the umask decides.
pub(crate) const SHARED: u32 = 0o666;

/// Has `fill` write the content of a file. A regular file is replaced when its content is complete, or not at all.
/// Symbolic links, pipes and devices stay what they are.
pub(crate) fn write(
    path: &Path,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), CliError> {
    if is_stream(path) {
        return super::print_with(fill);
    }
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let written = match fs::symlink_metadata(&target) {
        Ok(found) if !found.is_file() => create(path).and_then(|mut file| fill(&mut file)),
        _ => replace(&target, SHARED, fill),
    };
    written.map_err(CliError::io(path))
}

/// Creates or truncates a file, which may be an output stream: see [`open`].
pub(crate) fn create(path: &Path) -> io::Result<File> {
    open(path, File::options().write(true).create(true).truncate(true))
}

/// Opens a file. `/dev/stdout` and `/dev/stderr` cannot be opened again if they are sockets or belong
/// to another user, so their descriptors stand in then.
pub(crate) fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    options.open(path).or_else(|error| match path.to_str() {
        Some("/dev/stdout" | "/dev/fd/1") => {
            io::stdout().as_fd().try_clone_to_owned().map(File::from)
        }
        Some("/dev/stderr" | "/dev/fd/2") => {
            io::stderr().as_fd().try_clone_to_owned().map(File::from)
        }
        _ => Err(error),
    })
}

/// Replaces a file at once with one that has this mode, less the umask.
pub(crate) fn replace(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut builder = tempfile::Builder::new();
    builder.permissions(Permissions::from_mode(mode));
    let directory = path.with_file_name(".");
    // Otherwise, the error would name the temporary file.
    directory.metadata()?;
    let mut file = builder.tempfile_in(directory)?;
    fill(file.as_file_mut())?;
    file.persist(path).map(drop).map_err(|failed| failed.error)
}
