//! Names in directories.
//!
//! A sandbox has only the files that the command has named, and in another order than the requester's machine. The
//! recorder therefore answers getdents64(2) itself.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_watch::process::ancestors::name_of;
use mesh_watch::{DirectoryEntry, Pid};

use super::layout::OWN;
use super::supply::Supplier;
use super::view::is_link_up;
use crate::model::listing::file_type_of;
use crate::model::system::PYTHON_CACHE;

/// Programs that sort the names.
const SORT_NAMES: &[&str] = &["bash", "dash", "ls", "make", "sh", "zsh"];

/// Directories that the command lists.
#[derive(Default)]
pub(super) struct Listings {
    /// Directory whose order on the requester's machine nobody knows.
    pub(super) unknown: Option<PathBuf>,
    /// Entries that remain for an open directory, by process and descriptor.
    open: BTreeMap<(Pid, i32), (PathBuf, Vec<DirectoryEntry>)>,
}

impl Listings {
    /// Returns the next entries of an open directory that fit into `size` bytes. Returns nothing if the kernel should
    /// answer, because the order is unknown.
    pub(super) fn next(
        &mut self,
        supplier: &Supplier,
        pid: Pid,
        descriptor: i32,
        size: usize,
    ) -> Option<Vec<DirectoryEntry>> {
        let directory = fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).ok()?;
        let key = (pid, descriptor);
        // A descriptor that was closed may now be that of another directory.
        if self.open.get(&key).is_none_or(|(known, _)| *known != directory) {
            let (entries, new) = entries(&directory, supplier);
            // With one entry, there is only one order.
            let is_unknown =
                new > 0 && entries.iter().filter(|it| !is_link_up(&it.name)).count() > 1;
            let is_of_user = !directory.starts_with("/proc") && !directory.starts_with(OWN);
            if is_unknown && is_of_user && !sorts_names(pid) {
                self.unknown.get_or_insert_with(|| directory.clone());
            }
            supplier.listing(&directory)?;
            self.open.insert(key, (directory, entries));
        }
        let (_, left) = self.open.get_mut(&key)?;
        let mut room = size;
        let fits = |entry: &&DirectoryEntry| {
            room = room.saturating_sub(entry.length());
            room > 0
        };
        let count = left.iter().take_while(fits).count();
        let next: Vec<DirectoryEntry> = left.drain(..count).collect();
        if next.is_empty() {
            // This is the end. The same directory may be read again.
            self.open.remove(&key);
        }
        Some(next)
    }

    /// Forgets directories that a process has closed before it reads them to the end.
    pub(super) fn on_open(&mut self, pid: Pid) {
        let of_process = self.open.range((pid, i32::MIN)..=(pid, i32::MAX));
        let is_closed = |(_, descriptor): &(Pid, i32)| {
            fs::symlink_metadata(format!("/proc/{pid}/fd/{descriptor}")).is_err()
        };
        let closed: Vec<_> = of_process.map(|(key, _)| *key).filter(is_closed).collect();
        for key in closed {
            self.open.remove(&key);
        }
    }
}

/// Returns what is in a directory, in the requester's order. What the command has created follows; its number is the
/// second result.
fn entries(directory: &Path, supplier: &Supplier) -> (Vec<DirectoryEntry>, usize) {
    let present = fs::read_dir(directory).into_iter().flatten().flatten();
    let present = present.filter(|entry| entry.path() != Path::new(OWN));
    let mut new: BTreeSet<OsString> = present.map(|entry| entry.file_name()).collect();
    let entry = |name: &OsString| {
        let found = fs::symlink_metadata(directory.join(name)).ok()?;
        Some(DirectoryEntry { name: name.clone(), inode: found.ino(), mode: found.mode() })
    };
    let mut entries = Vec::new();
    for (name, kind) in supplier.listing(directory).into_iter().flatten() {
        if is_link_up(name) || new.remove(name) {
            entries.extend(entry(name));
        } else if !supplier.is_placed(&directory.join(name)) {
            let mode = file_type_of(*kind).as_raw_mode();
            entries.push(DirectoryEntry { name: name.clone(), inode: u32::MAX.into(), mode });
        }
    }
    entries.extend(new.iter().filter_map(entry));
    (entries, new.iter().filter(|name| *name != PYTHON_CACHE).count())
}

fn sorts_names(pid: Pid) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut words = line.split(|byte| *byte == 0);
    // `ls -U` and `ls -f` print the names as they come.
    let is_raw = |word: &[u8]| {
        word.starts_with(b"-")
            && !word.starts_with(b"--")
            && word.iter().any(|letter| b"Uf".contains(letter))
    };
    let name = name_of(pid);
    SORT_NAMES.contains(&name.as_str()) && !(name == "ls" && words.any(is_raw))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;
    use crate::observe::supply::Supply;
    use crate::remote::view::View;

    #[test]
    fn names_have_the_order_of_the_other_machine() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().canonicalize().unwrap();
        for name in ["a", "b"] {
            fs::write(path.join(name), "").unwrap();
        }
        let order = ["b", ".", "c", "..", "gone", "a"].map(|name| (name.into(), 0)).to_vec();
        let (entries, listings) = (
            [(path.join("gone").into(), None)].into(),
            [(path.clone().into(), mesh_store::privacy::Cleared::received(order))].into(),
        );
        let mut supplier =
            Supplier::new(View { entries, listings, ..View::default() }, (0, 0), None);
        supplier.place(&path.join("gone"), &[]).unwrap();
        let mut listings = Listings::default();
        let open = fs::File::open(&path).unwrap();
        let mut next = |size| -> Option<Vec<OsString>> {
            let entries = listings.next(&supplier, std::process::id(), open.as_raw_fd(), size)?;
            Some(entries.into_iter().map(|entry| entry.name).collect())
        };
        assert_eq!(next(60).unwrap(), ["b", "."]);
        assert_eq!(next(4096).unwrap(), ["c", "..", "a"]);
        assert_eq!(next(4096).unwrap(), [""; 0]);
        assert_eq!(next(4096).unwrap().len(), 5);
        assert_eq!(listings.unknown, None);
        // Nobody knows where the other machine would list a new file.
        fs::write(path.join("new"), "").unwrap();
        let open = fs::File::open(&path).unwrap();
        listings.next(&supplier, std::process::id(), open.as_raw_fd(), 4096).unwrap();
        assert_eq!(listings.unknown, Some(path));
    }
}
