//! Opens files in mesh's own directories, and fails at once if something else is in their place.
//!
//! Opening a named pipe would block forever, a device may do anything, and a symbolic link may
//! lead to either. So files are opened without blocking (`O_NONBLOCK`) and without following links
//! (`O_NOFOLLOW`), and their type is checked. The user's own files, which may be links, are not
//! opened through this module.

use std::fs::{self, DirBuilder, File, FileType, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;
use thiserror::Error;

/// Error: something other than a regular file is in the place of one of mesh's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("it is {0}, not a regular file; move it away")]
pub struct NotAFile(&'static str);

/// Opens a regular file with these options. Anything else, including a symbolic link, is a
/// [`NotAFile`] inside an error of kind [`ErrorKind::InvalidInput`].
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    open_with(path, options, OFlags::NOFOLLOW)
}

/// Like [`open`], but follows symbolic links, because people keep their settings elsewhere.
pub fn open_followed(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    open_with(path, options, OFlags::empty())
}

/// Reads a whole regular file of at most `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_all(open(path, OpenOptions::new().read(true))?, bytes_max)
}

/// Like [`read`], but follows symbolic links.
pub fn read_followed(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_all(open_followed(path, OpenOptions::new().read(true))?, bytes_max)
}

/// Opens a lock file, and creates it if necessary. Only its owner may open it, because everybody
/// who can open a file can lock it.
pub fn open_lock(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let file = open(path, &mut options)?;
    make_private(&file)?;
    Ok(file)
}

/// Removes the permissions of group and others from a file that an earlier version created.
pub fn make_private(file: &File) -> io::Result<()> {
    let mode = file.metadata()?.permissions().mode();
    if mode & 0o077 == 0 {
        return Ok(());
    }
    match file.set_permissions(fs::Permissions::from_mode(mode & 0o700)) {
        // The file belongs to another user, who decides.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

/// Creates a directory that only its owner may enter, with missing parents. Existing directories do
/// not change.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns the builder of a temporary directory that only its owner may enter. By default, all users could.
pub fn private_temporary(prefix: &str) -> tempfile::Builder<'_, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix).permissions(PermissionsExt::from_mode(0o700));
    builder
}

/// Returns true if a hard link failed because the file system has none, or no more for this file.
pub fn lacks_hard_links(error: &io::Error) -> bool {
    let reasons = [Errno::PERM, Errno::OPNOTSUPP, Errno::NOSYS, Errno::XDEV, Errno::MLINK];
    Errno::from_io_error(error).is_some_and(|errno| reasons.contains(&errno))
}

fn open_with(path: &Path, options: &mut OpenOptions, flags: OFlags) -> io::Result<File> {
    options.custom_flags((OFlags::NONBLOCK | flags).bits().cast_signed());
    let file = match options.open(path) {
        Ok(file) => file,
        Err(error) => return Err(explain(path, flags, error)),
    };
    match kind_of(file.metadata()?.file_type()) {
        None => Ok(file),
        Some(kind) => Err(not_a_file(kind)),
    }
}

/// Explains errors of files that cannot be opened at all, such as a pipe without a reader or a
/// socket.
fn explain(path: &Path, flags: OFlags, error: io::Error) -> io::Error {
    let telling = [Errno::NXIO, Errno::LOOP, Errno::ISDIR, Errno::NODEV];
    let is_telling = error
        .raw_os_error()
        .is_some_and(|code| telling.iter().any(|errno| errno.raw_os_error() == code));
    let found = match flags.contains(OFlags::NOFOLLOW) {
        true => fs::symlink_metadata(path),
        false => fs::metadata(path),
    };
    match found.ok().and_then(|metadata| kind_of(metadata.file_type())) {
        Some(kind) if is_telling => not_a_file(kind),
        _ => error,
    }
}

fn not_a_file(kind: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, NotAFile(kind))
}

/// Returns the name of a file type for people; `None` for a regular file.
fn kind_of(kind: FileType) -> Option<&'static str> {
    Some(match kind {
        kind if kind.is_file() => return None,
        kind if kind.is_dir() => "a directory",
        kind if kind.is_symlink() => "a symbolic link",
        kind if kind.is_fifo() => "a named pipe",
        kind if kind.is_socket() => "a socket",
        _ => "a device",
    })
}

fn read_all(file: File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let text = format!("it exceeds the limit of {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    fn reason(result: io::Result<File>) -> String {
        let error = result.unwrap_err();
        let source = error.get_ref().map(|inner| inner.to_string());
        source.unwrap_or_else(|| error.to_string())
    }

    #[test]
    fn other_file_types_are_refused_without_blocking() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        mknodat(CWD, at("pipe"), FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
        fs::create_dir(at("directory")).unwrap();
        let _listener = UnixListener::bind(at("socket")).unwrap();
        fs::write(at("file"), "text").unwrap();
        std::os::unix::fs::symlink("file", at("link")).unwrap();
        std::os::unix::fs::symlink("pipe", at("link to a pipe")).unwrap();
        std::os::unix::fs::symlink("/dev/zero", at("link to a device")).unwrap();
        let ways: [fn(&mut OpenOptions) -> &mut OpenOptions; 3] =
            [|it| it.read(true), |it| it.append(true), |it| it.read(true).write(true)];
        for way in ways {
            let open = |name: &str| open(&at(name), way(&mut OpenOptions::new()));
            let said = |kind: &str| format!("it is {kind}, not a regular file; move it away");
            assert_eq!(reason(open("pipe")), said("a named pipe"));
            assert_eq!(reason(open("directory")), said("a directory"));
            assert_eq!(reason(open("socket")), said("a socket"));
            assert_eq!(reason(open("link")), said("a symbolic link"));
            let followed = |name: &str| open_followed(&at(name), way(&mut OpenOptions::new()));
            assert_eq!(reason(followed("link to a pipe")), said("a named pipe"));
            assert_eq!(reason(followed("link to a device")), said("a device"));
            assert!(open("file").is_ok() && followed("link").is_ok());
            assert_eq!(open("nothing").unwrap_err().kind(), ErrorKind::NotFound);
        }
    }

    #[test]
    fn read_refuses_files_above_the_limit() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        fs::write(&path, "four").unwrap();
        assert_eq!(read(&path, 4).unwrap(), b"four");
        assert_eq!(read(&path, 3).unwrap_err().kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn lock_files_become_private() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("lock");
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        open_lock(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
