//! Files and streams that the user names as the source of a command's data.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;

use mesh_protocol::name::ValueName;
use mesh_protocol::typed::text::{MARKS, unmarked};
use mesh_store::Store;

use crate::error::CliError;
use crate::output::is_stream;

/// Size of the parts in which UTF-16 is converted.
const UTF_16_BYTES: u64 = 64 << 10;

/// Returns true for `-` and the paths of standard input.
pub(super) fn is_stdin(path: &Path) -> bool {
    is_stream(path) || ["/dev/stdin", "/dev/fd/0"].iter().any(|name| path == Path::new(name))
}

/// Opens a file, or standard input for `-`. That is not opened again, which fails for a socket and
/// for a pipe of another user.
pub(super) fn open(path: &Path) -> Result<File, CliError> {
    absorb(path);
    match is_stdin(path) {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from).map_err(failed(path)),
        false => File::open(path).map_err(failed(path)),
    }
}

/// Passes the restrictions of a source to all work of this process.
pub(super) fn absorb(path: &Path) {
    let path = if is_stdin(path) { "/proc/self/fd/0".as_ref() } else { path };
    name_input(path);
    mesh_store::privacy::absorb(path);
}

/// Releases a private file, or an ignored directory, that the user has named as an input.
pub(super) fn name_input(path: &Path) {
    use mesh_store::privacy::{Naming, name};
    name(path, if path.is_dir() { Naming::Input } else { Naming::Exact });
}

/// Returns a function that converts an error of reading what [`open`] returned.
pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> CliError {
    CliError::io(name(path))
}

/// Returns the name of a source in messages.
pub(super) fn name(path: &Path) -> &Path {
    if is_stream(path) { Path::new("standard input") } else { path }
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
    BufReader::new(Text { mark: None, converted: Cursor::default(), source })
}

struct Text<R> {
    /// The bytes that were read to find the encoding.
    mark: Option<Vec<u8>>,
    converted: Cursor<Vec<u8>>,
    source: R,
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let length @ 1.. = self.converted.read(buffer)? {
            return Ok(length);
        }
        let (source, is_first) = (&mut self.source, self.mark.is_none());
        let mark = self.mark.get_or_insert_default();
        let may_be_mark = |head: &[u8]| MARKS.iter().any(|it| it.starts_with(head) && *it != head);
        while is_first && may_be_mark(mark) && source.take(1).read_to_end(mark)? > 0 {}
        let mut part = mark.clone();
        if MARKS[1..].contains(&mark.as_slice()) {
            source.take(UTF_16_BYTES).read_to_end(&mut part)?;
            let high = part[part.len() - if mark == MARKS[1] { 1 } else { 2 }];
            // The first half of a surrogate pair needs the second one.
            source.take(if high & 0xfc == 0xd8 { 2 } else { 0 }).read_to_end(&mut part)?;
        } else if !is_first {
            return source.read(buffer);
        }
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        self.converted = Cursor::new(unmarked(&part).map_err(invalid)?.into_owned());
        match self.converted.read(buffer)? {
            0 if is_first => self.read(buffer),
            length => Ok(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_in_utf_16_keep_their_pairs() {
        let wanted = format!("x{}", "𝄞".repeat(40_000));
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved =
                Vec::from_iter([0xfeff].into_iter().chain(wanted.encode_utf16()).flat_map(bytes));
            assert_eq!(io::read_to_string(text(&saved[..])).unwrap(), wanted);
        }
    }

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
