//! The text of a [placeholder](crate::placeholder), by which every build recognises it.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use mesh_protocol::name::OutputRef;

const MAGIC: &str = "mesh placeholder 1\n";

/// Lower bound for the size of a placeholder, in bytes.
pub const BYTES_MIN: u64 = 80;

/// Upper bound for the size of a placeholder, in bytes. Larger files need not be opened.
pub const BYTES_MAX: u64 = mesh_interposer::mark::PLACEHOLDER_BYTES_MAX;

/// Returns the text of the placeholder for an output.
pub(crate) fn of(output: &OutputRef) -> String {
    format!("{MAGIC}{output}\n")
}

/// Returns the output that the file at `path` stands for, if it is a placeholder of any build.
pub fn read(path: &Path) -> io::Result<Option<OutputRef>> {
    read_from(&File::open(path)?)
}

pub(crate) fn read_from(mut file: &File) -> io::Result<Option<OutputRef>> {
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Ok(None);
    }
    file.rewind()?;
    let mut text = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut text)?;
    let text = std::str::from_utf8(&text).ok();
    let output = text.and_then(|text| text.strip_circumfix(MAGIC, '\n')?.parse().ok());
    Ok(output)
}
