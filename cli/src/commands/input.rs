//! Files and streams that the user names as the source of a command's data.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;

use mesh_protocol::name::ValueName;
use mesh_protocol::typed::text::{MARKS, unmarked};
use mesh_store::Store;

use crate::args::is_stream;
use crate::error::CliError;

/// Maximum size of a text in UTF-16, which is converted as a whole.
const UTF_16_BYTES_MAX: u64 = 256 << 20;

/// Returns true for `-` and the paths of standard input.
pub(super) fn is_stdin(path: &Path) -> bool {
    is_stream(path) || ["/dev/stdin", "/dev/fd/0"].iter().any(|name| path == Path::new(name))
}

/// Opens a file, or standard input for `-`. That is not opened again, which fails for a socket and
/// for a pipe of another user.
pub(super) fn open(path: &Path) -> Result<File, CliError> {
    match is_stdin(path) {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from).map_err(failed(path)),
        false => File::open(path).map_err(failed(path)),
    }
}

/// Returns a function that converts an error of reading what [`open`] returned.
pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> CliError {
    CliError::io(if is_stream(path) { Path::new("standard input") } else { path })
}

/// Stores the rest of standard input.
pub(super) fn store_stdin(store: &Store) -> Result<ValueName, CliError> {
    let path = Path::new("-");
    let mut file = open(path)?;
    // The store reads a regular file from its beginning, but the caller may have read some of it.
    if file.stream_position().is_ok_and(|position| position > 0) {
        let mut rest = tempfile::tempfile_in(store.root()).map_err(CliError::io(store.root()))?;
        io::copy(&mut file, &mut rest).map_err(failed(path))?;
        file = rest;
    }
    Ok(ValueName(store.put_file(&file)?))
}

/// Returns the bytes of a text without its byte order mark, and UTF-16 as UTF-8. Reads nothing
/// before the caller does, and no more than a line of UTF-8 needs.
pub(super) fn text(source: impl Read) -> impl BufRead {
    BufReader::new(Text { head: None, source })
}

struct Text<R> {
    /// The bytes that were read to find the encoding.
    head: Option<Cursor<Vec<u8>>>,
    source: R,
}

impl<R: Read> Text<R> {
    fn read_head(&mut self) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        let may_be_mark = |head: &[u8]| MARKS.iter().any(|it| it.starts_with(head) && *it != head);
        while may_be_mark(&head) && self.source.by_ref().take(1).read_to_end(&mut head)? > 0 {}
        if MARKS[1..].contains(&head.as_slice()) {
            let length = self.source.by_ref().take(UTF_16_BYTES_MAX).read_to_end(&mut head)?;
            if length as u64 == UTF_16_BYTES_MAX {
                return Err(io::Error::other("the text is too long for UTF-16; save it as UTF-8"));
            }
        }
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        Ok(unmarked(&head).map_err(invalid)?.into_owned())
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.head.is_none() {
            let head = self.read_head()?;
            self.head = Some(Cursor::new(head));
        }
        match self.head.as_mut().map_or(Ok(0), |head| head.read(buffer))? {
            0 => self.source.read(buffer),
            length => Ok(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_across_reads() {
        for (first, second, wanted) in [
            (b"\xef".as_slice(), b"\xbb\xbfab".as_slice(), b"ab".as_slice()),
            (b"\xff", b"\xfea\0b\0", b"ab"),
            (b"\xef\xbb", b"ab", b"\xef\xbbab"),
            (b"\xef", b"", b"\xef"),
            (b"", b"", b""),
        ] {
            let mut read = Vec::new();
            text(first.chain(second)).read_to_end(&mut read).unwrap();
            assert_eq!(read, wanted);
        }
    }
}
