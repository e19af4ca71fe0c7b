//! Archives of images in the forms that `docker load` accepts: plain or compressed, in a file or on standard input.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use mesh_store::files;

use super::invalid;
use crate::error::CliError;
use crate::output::is_stream;
use crate::{exit, home};

/// Offsets and lengths of the files of an archive.
pub(super) type Members = BTreeMap<PathBuf, (u64, u64)>;

/// Number of bytes that identify a compression.
const MAGIC_BYTES: u64 = 6;

/// Returns the default name of an image: that of its file, without the extensions of an archive.
pub(super) fn name_of(path: &Path) -> String {
    let stem = path.file_stem().filter(|_| !is_stream(path)).unwrap_or("image".as_ref());
    let stem = stem.to_string_lossy();
    let is_compressed = path
        .extension()
        .is_some_and(|it| ["gz", "zst", "xz", "bz2"].iter().any(|known| it == *known));
    stem.strip_suffix(".tar").filter(|_| is_compressed).unwrap_or(&stem).to_owned()
}

/// Opens an archive. Its manifest can come last, so that a stream is first copied to a nameless file.
pub(super) fn open(path: &Path) -> Result<(File, Members), CliError> {
    let file = match is_stream(path) {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => files::open_followed(path, File::options().read(true)),
    };
    let (file, mut magic) = (file.map_err(CliError::io(path))?, Vec::new());
    (&file).take(MAGIC_BYTES).read_to_end(&mut magic).map_err(CliError::io(path))?;
    let bytes = BufReader::new(magic.as_slice().chain(&file));
    let mut plain = match magic[..] {
        [0xfd, b'7', b'z', b'X', b'Z', 0] => copy_through("xz", bytes)?,
        [b'B', b'Z', b'h', _, 0x31, 0x41] => copy_through("bzip2", bytes)?,
        _ if is_stream(path) || is_gzip(&magic) || is_zstd(&magic) => {
            copy(decompressed(bytes).map_err(invalid)?)?
        }
        _ => file,
    };
    plain.rewind().map_err(CliError::io(path))?;
    let members = members(&plain).map_err(|_| invalid("it is not a tar archive"))?;
    Ok((plain, members))
}

fn is_gzip(start: &[u8]) -> bool {
    matches!(start, [0x1f, 0x8b, ..])
}

/// Returns true for a frame of Zstandard, or for a skippable one, with which pzstd begins.
fn is_zstd(start: &[u8]) -> bool {
    matches!(start, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Returns the bytes of a stream that may be compressed with gzip or Zstandard.
pub(super) fn decompressed<'a>(mut bytes: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let start = bytes.fill_buf()?;
    Ok(match (is_gzip(start), is_zstd(start)) {
        (true, _) => Box::new(flate2::bufread::MultiGzDecoder::new(bytes)),
        (_, true) => Box::new(zstd::Decoder::with_buffer(bytes)?),
        _ => Box::new(bytes),
    })
}

/// Copies an archive that a program decompresses. These formats are too rare for libraries of their own.
fn copy_through(program: &str, mut bytes: impl Read + Send) -> Result<File, CliError> {
    let failed = |error| {
        CliError::new(exit::UNAVAILABLE, format_args!("cannot run {program}: {error}"))
            .hint(format!("install {program}, or decompress the archive first"))
    };
    let ((from_us, mut input), (output, to_us)) =
        (io::pipe().map_err(failed)?, io::pipe().map_err(failed)?);
    let child =
        Command::new(program).arg("-dc").stdin(from_us).stdout(to_us).stderr(Stdio::null()).spawn();
    let mut child = child.map_err(failed)?;
    std::thread::scope(|scope| {
        // After an error on either side, the archive lacks files, or their digests are wrong.
        scope.spawn(move || io::copy(&mut bytes, &mut input));
        let copied = copy(output);
        let _ = child.kill().and_then(|()| child.wait());
        copied
    })
}

/// Copies a tar archive up to its end. Anything else is refused at its first block, before it fills the disk.
fn copy(bytes: impl Read) -> Result<File, CliError> {
    // The temporary directory is often in memory.
    let directory = home::directory()?;
    let file = tempfile::tempfile_in(&directory).map_err(CliError::io(&directory))?;
    let mut copier = Copier { from: bytes, to: file, write_error: None };
    let read = tar::Archive::new(&mut copier)
        .entries()
        .and_then(|mut entries| entries.try_for_each(|entry| entry.map(drop)));
    match (copier.write_error, read) {
        (Some(error), _) => Err(CliError::io(directory)(error)),
        (None, Err(_)) => Err(invalid("it is not a tar archive, or it is damaged")),
        (None, Ok(())) => Ok(copier.to),
    }
}

/// A reader that writes all bytes to a file.
struct Copier<R> {
    from: R,
    to: File,
    write_error: Option<io::Error>,
}

impl<R: Read> Read for Copier<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.to
            .write_all(&buffer[..count])
            .map_err(|error| self.write_error.insert(error).kind())?;
        Ok(count)
    }
}

fn members(file: &File) -> io::Result<Members> {
    let (mut members, mut links) = (BTreeMap::new(), Vec::new());
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let path = inside(&entry.path()?);
        // Docker writes equal layers once.
        match entry.link_name()? {
            Some(target) if entry.header().entry_type().is_hard_link() => {
                links.push((inside(&target), path));
            }
            Some(target) => links.push((inside(&path.with_file_name(&*target)), path)),
            None => drop(members.insert(path, (entry.raw_file_position(), entry.size()))),
        }
    }
    for (target, path) in links {
        members.extend(members.get(&target).map(|place| (path, *place)));
    }
    Ok(members)
}

/// Returns a path without `.` and `..`, relative to a root that it cannot leave.
pub(super) fn inside(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            _ => {}
        }
    }
    clean
}
