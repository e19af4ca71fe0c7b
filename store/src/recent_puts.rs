//! Objects that people put into the store. A node announces them to other members, even those put
//! while it was not running.
//!
//! The file has one name per line, the newest last. Unlike a pin, a line does not protect the
//! object. If the file is lost, the objects are not announced, so it is neither in the log nor
//! synchronised with the disk. Invalid lines are ignored.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;

use crate::Store;
use crate::error::{Context, StoreError};
use crate::sys::files;
use crate::sys::lock::FileLock;

const FILE: &str = "puts";

/// Maximum length of a line: a hash in hexadecimal, a length, and separators.
const LINE_BYTES: u64 = 96;

/// Size of the file above which the oldest lines are removed.
const BYTES_MAX: u64 = 2 * limits::PUTS_KEPT as u64 * LINE_BYTES;

impl Store {
    /// Records that a person put these objects here.
    pub fn note_puts(&self, names: &[Digest]) -> Result<(), StoreError> {
        let path = self.inner().layout.path(FILE);
        let file = open(&path)?;
        let _lock = FileLock::acquire(&file, &path)?;
        let mut lines: String = names.iter().map(|name| format!("{name}\n")).collect();
        if file.metadata().with_path("look at", &path)?.len() > BYTES_MAX {
            let kept = newest(&read(&file, &path)?);
            lines = kept.iter().rev().map(|name| format!("{name}\n")).collect::<String>() + &lines;
            file.set_len(0).with_path("cut", &path)?;
        }
        (&file).write_all(lines.as_bytes()).with_path("write", &path)
    }

    /// Returns the objects that people put here and that still exist, the newest first; at most
    /// [`limits::PUTS_KEPT`].
    pub fn puts(&self) -> Result<Vec<Digest>, StoreError> {
        let path = self.inner().layout.path(FILE);
        let file = open(&path)?;
        let text = {
            let _lock = FileLock::acquire(&file, &path)?;
            read(&file, &path)?
        };
        let is_here = |name: &Digest| self.inner().layout.blob(*name).exists();
        Ok(newest(&text).into_iter().filter(is_here).collect())
    }
}

fn open(path: &Path) -> Result<File, StoreError> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(0o600);
    files::open(path, &mut options).with_path("open", path)
}

/// Reads the end of the file, as far as it can matter.
fn read(mut file: &File, path: &Path) -> Result<String, StoreError> {
    let length = file.metadata().with_path("look at", path)?.len();
    let from = length.saturating_sub(BYTES_MAX);
    file.seek(std::io::SeekFrom::Start(from)).with_path("read", path)?;
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes).with_path("read", path)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

/// Returns each name once, the newest first.
fn newest(text: &str) -> Vec<Digest> {
    let mut seen = HashSet::new();
    let names = text.lines().rev().filter_map(|line| line.parse::<Digest>().ok());
    names.filter(|name| seen.insert(*name)).take(limits::PUTS_KEPT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreOptions;

    #[test]
    fn puts_are_listed_by_later_processes_while_the_objects_exist() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        assert_eq!(store.puts().unwrap(), []);
        let [one, two] = [b"one", b"two"].map(|bytes| store.put_bytes(bytes).unwrap());
        store.note_puts(&[one, two]).unwrap();
        store.note_puts(&[one, Digest::of(b"never here")]).unwrap();
        let next = Store::open(StoreOptions::new(home.path())).unwrap();
        assert_eq!(next.puts().unwrap(), [one, two]);
        std::fs::remove_file(store.root().join(crate::relative_blob_path(one))).unwrap();
        assert_eq!(next.puts().unwrap(), [two]);
    }

    #[test]
    fn the_list_is_bounded_and_invalid_lines_are_ignored() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        let kept = store.put_bytes(b"kept").unwrap();
        let path = store.root().join(FILE);
        let line = format!("{}\n", "x".repeat(LINE_BYTES as usize - 1));
        std::fs::write(&path, line.repeat(3 * limits::PUTS_KEPT)).unwrap();
        store.note_puts(&[kept]).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{kept}\n"));
        let other = |number: usize| Digest::of(&number.to_le_bytes());
        for round in 0..5 {
            let from = round * limits::PUTS_KEPT;
            let names: Vec<Digest> = (from..from + limits::PUTS_KEPT).map(other).collect();
            store.note_puts(&names).unwrap();
            let length = std::fs::metadata(&path).unwrap().len();
            assert!(length <= BYTES_MAX + limits::PUTS_KEPT as u64 * LINE_BYTES, "{length}");
        }
        let newest = newest(&read(&open(&path).unwrap(), &path).unwrap());
        assert_eq!(newest.len(), limits::PUTS_KEPT);
        assert_eq!(newest[0], other(5 * limits::PUTS_KEPT - 1));
    }
}
