//! Placeholders: small files that stand for outputs that do not exist yet.
//!
//! A lazy build answers a call before its compiler has run, and writes a placeholder at the path of
//! each output. A placeholder is identified by its *inode*, not by its path, so that the build may
//! rename it, link to it, or reach it through a symbolic link. When the output exists, its content
//! is written into this inode, and all its names have it. The modification time stays, so that
//! `make` sees the order in which its commands ran.

pub(crate) mod files;
pub(crate) mod materialise;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_frontend::Inode;
use mesh_protocol::name::OutputRef;
use mesh_store::ObjectReader;
use parking_lot::Mutex;

use crate::undo::journal::Journal;

const MAGIC: &str = "mesh placeholder 1\n";

const PERMISSIONS: u32 = 0o7777;

/// Lower bound for the size of a placeholder, in bytes.
pub const BYTES_MIN: u64 = 80;

/// Upper bound for the size of a placeholder, in bytes. Larger files need not be opened.
pub const BYTES_MAX: u64 = 256;

/// Number of bytes of an output that are read before its file is changed. Only larger outputs are
/// read while they are written.
const READ_FIRST_BYTES: u64 = 4 << 20;

/// A placeholder that has not become a file yet.
#[derive(Debug)]
struct Placeholder {
    /// The output that it stands for.
    output: OutputRef,
    /// Path at which it was created. The build may have moved it since.
    path: PathBuf,
    /// Its permissions when it was created.
    mode: u32,
    /// Another build created it.
    is_foreign: bool,
    /// Locked while it is filled or removed.
    file: Mutex<File>,
}

impl Placeholder {
    fn is_program(&self) -> bool {
        self.mode & 0o111 != 0
    }
}

/// A placeholder that has become a file, at whatever path.
#[derive(Debug)]
pub(crate) struct Filled {
    pub(crate) metadata: Metadata,
    reader: File,
}

impl Filled {
    /// Returns a path to the file, which is valid as long as this value lives.
    pub(crate) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.reader.as_raw_fd()))
    }
}

/// The placeholders of one build.
#[derive(Debug)]
pub(crate) struct Placeholders {
    table: Mutex<BTreeMap<Inode, Arc<Placeholder>>>,
    /// Number of placeholders, and of those that will be programs. Each system call of the build
    /// reads them.
    count: AtomicUsize,
    programs: AtomicUsize,
    journal: Option<Arc<Journal>>,
}

impl Placeholders {
    /// Creates an empty table. Without a journal, unfilled placeholders stay when the build ends.
    pub(crate) fn new(journal: Option<Arc<Journal>>) -> Self {
        Self { table: Mutex::default(), count: 0.into(), programs: 0.into(), journal }
    }

    fn insert(&self, inode: Inode, placeholder: Placeholder) {
        let mut table = self.table.lock();
        if let Entry::Vacant(place) = table.entry(inode) {
            self.programs.fetch_add(placeholder.is_program().into(), Ordering::Release);
            self.count.fetch_add(1, Ordering::Release);
            place.insert(Arc::new(placeholder));
        }
    }

    fn take(&self, inode: Inode) -> Option<Arc<Placeholder>> {
        let mut table = self.table.lock();
        let taken = table.remove(&inode)?;
        self.programs.fetch_sub(taken.is_program().into(), Ordering::Release);
        self.count.fetch_sub(1, Ordering::Release);
        Some(taken)
    }

    /// Returns true if there are no placeholders.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// Returns true if one of them will be a program.
    pub(crate) fn has_programs(&self) -> bool {
        self.programs.load(Ordering::Acquire) > 0
    }

    /// Returns the output that the placeholder with this inode stands for, if it will be a program.
    pub(crate) fn program(&self, inode: Inode) -> Option<OutputRef> {
        let table = self.table.lock();
        let placeholder = table.get(&inode).filter(|placeholder| placeholder.is_program());
        placeholder.map(|placeholder| placeholder.output.clone())
    }

    /// Creates a placeholder at `path` with exactly these permissions. An existing file is unlinked
    /// and not written to, as assemblers and linkers do.
    pub(crate) fn create(&self, path: &Path, output: OutputRef, mode: u32) -> io::Result<Inode> {
        // Complete from the beginning: `make` would take an empty file for a finished one.
        let file = materialise::place(path, mode, |file| {
            file.write_all(format!("{MAGIC}{output}\n").as_bytes())
        })?;
        let inode = Inode::of(&file.metadata()?);
        let path = path.to_owned();
        let file = Mutex::new(file);
        let placeholder = Placeholder { output, path, mode, is_foreign: false, file };
        self.insert(inode, placeholder);
        Ok(inode)
    }

    /// Returns the output that the file with this inode stands for, if it is one of this build's
    /// placeholders.
    pub(crate) fn output(&self, inode: Inode) -> Option<OutputRef> {
        self.table.lock().get(&inode).map(|placeholder| placeholder.output.clone())
    }

    /// Returns the path at which the placeholder was created.
    pub(crate) fn path(&self, inode: Inode) -> Option<PathBuf> {
        self.table.lock().get(&inode).map(|placeholder| placeholder.path.clone())
    }

    /// Adds a placeholder that another build left at `path`.
    pub(crate) fn adopt(&self, path: &Path, inode: Inode, output: OutputRef) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        let mode = file.metadata()?.mode() & PERMISSIONS;
        let path = path.to_owned();
        // If another file is there by now, `fill` will not find the placeholder in it.
        let file = Mutex::new(file);
        let placeholder = Placeholder { output, path, mode, is_foreign: true, file };
        self.insert(inode, placeholder);
        Ok(())
    }

    /// Turns a placeholder into the real file: writes the content, and sets the execute bits if the
    /// output has them. Keeps the modification time. Returns the file, or `None` if the build has
    /// deleted or overwritten the placeholder.
    pub(crate) fn fill(
        &self,
        inode: Inode,
        bytes: &mut ObjectReader,
        executable: bool,
    ) -> io::Result<Option<Filled>> {
        let Some(placeholder) = self.table.lock().get(&inode).cloned() else { return Ok(None) };
        let mut file = placeholder.file.lock();
        let before = file.metadata()?;
        let lives = before.nlink() > 0 && is_untouched(&mut file, &placeholder.output)?;
        if lives {
            let journal = self.journal.as_ref().filter(|_| placeholder.is_foreign);
            if let Some(journal) = journal {
                journal.filling(inode, &placeholder.path)?;
            }
            // Permissions that the build has changed meanwhile stay.
            let is_as_made = before.mode() & PERMISSIONS == placeholder.mode;
            write_all(&mut file, &before, bytes, is_as_made.then_some(executable))?;
            if let Some(journal) = journal {
                journal.filled(inode)?;
            }
        }
        let reader = File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let metadata = file.metadata()?;
        // It was a placeholder until now, so that programs that opened it have waited.
        self.take(inode);
        Ok(lives.then_some(Filled { metadata, reader }))
    }

    /// Removes a placeholder whose output will never exist, even if the build has renamed it.
    pub(crate) fn remove(&self, inode: Inode) -> io::Result<()> {
        let Some(placeholder) = self.take(inode) else { return Ok(()) };
        let mut file = placeholder.file.lock();
        if file.metadata()?.nlink() == 0 || !is_untouched(&mut file, &placeholder.output)? {
            return Ok(());
        }
        let Some(directory) = placeholder.path.parent() else { return Ok(()) };
        let beside = fs::read_dir(directory)?.filter_map(|entry| Some(entry.ok()?.path()));
        for path in std::iter::once(placeholder.path.clone()).chain(beside) {
            if fs::symlink_metadata(&path).is_ok_and(|found| Inode::of(&found) == inode) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }
}

/// Turns a placeholder that a finished build left at `path` into the real file.
pub fn fill_at(
    path: &Path,
    output: OutputRef,
    bytes: &mut ObjectReader,
    executable: bool,
) -> io::Result<()> {
    let table = Placeholders::new(None);
    let inode = Inode::of(&fs::metadata(path)?);
    table.adopt(path, inode, output)?;
    table.fill(inode, bytes, executable).map(drop)
}

/// Writes the content, and restores the modification time. Programs that read the time in between
/// do not wait, and see a file that is newer than everything made from it. Everything that can be
/// done before or after is therefore not done in between.
fn write_all(
    file: &mut File,
    before: &Metadata,
    bytes: &mut ObjectReader,
    executable: Option<bool>,
) -> io::Result<()> {
    let (length, modified) = (bytes.length(), before.modified()?);
    let mut first = Vec::new();
    Read::by_ref(bytes).take(READ_FIRST_BYTES).read_to_end(&mut first)?;
    file.rewind()?;
    // Programs that read the size do not wait either. They must never see an empty file, which is
    // an error for objcopy, for example.
    file.set_len(length)?;
    file.write_all(&first)?;
    if length > first.len() as u64 {
        bytes.copy_to(file)?;
    }
    file.set_modified(modified)?;
    let mode = before.mode();
    let wanted = match executable {
        Some(true) => mode | (mode & 0o444) >> 2,
        Some(false) => mode & !0o111,
        None => mode,
    };
    if wanted != mode {
        file.set_permissions(fs::Permissions::from_mode(wanted))?;
    }
    Ok(())
}

fn is_untouched(file: &mut File, output: &OutputRef) -> io::Result<bool> {
    Ok(read_from(file)?.as_ref() == Some(output))
}

/// Returns the output that the file at `path` stands for, if it is a placeholder of any build.
pub fn read(path: &Path) -> io::Result<Option<OutputRef>> {
    let mut file = File::open(path)?;
    read_from(&mut file)
}

fn read_from(file: &mut File) -> io::Result<Option<OutputRef>> {
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Ok(None);
    }
    file.rewind()?;
    let mut text = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut text)?;
    let text = std::str::from_utf8(&text).ok();
    let output = text.and_then(|text| text.strip_prefix(MAGIC)?.strip_suffix('\n')?.parse().ok());
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mesh_protocol::name::ThunkName;
    use mesh_store::{Store, StoreOptions};

    fn output() -> OutputRef {
        OutputRef { thunk: ThunkName::of(b"thunk"), tag: "object".parse().unwrap() }
    }

    fn bytes(content: &[u8]) -> ObjectReader {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        let name = store.put_bytes(content).unwrap();
        store.open_checked(name).unwrap()
    }

    #[test]
    fn every_name_of_a_filled_placeholder_has_the_content_and_the_old_time() {
        let directory = tempfile::tempdir().unwrap();
        let [made, moved, linked] = ["a.Tpo", "a.Po", "b"].map(|name| directory.path().join(name));
        let table = Placeholders::new(None);
        let inode = table.create(&made, output(), 0o644).unwrap();
        let past = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000);
        File::options().write(true).open(&made).unwrap().set_modified(past).unwrap();
        fs::rename(&made, &moved).unwrap();
        fs::hard_link(&moved, &linked).unwrap();
        assert_eq!(table.output(Inode::of(&fs::metadata(&linked).unwrap())), Some(output()));
        table.fill(inode, &mut bytes(b"real"), true).unwrap();
        for path in [moved, linked] {
            assert_eq!(fs::read(&path).unwrap(), b"real");
            let metadata = fs::metadata(&path).unwrap();
            assert_eq!(metadata.modified().unwrap(), past);
            assert_eq!(metadata.mode() & 0o777, 0o755);
        }
    }

    /// Programs that read the size do not wait.
    #[test]
    fn a_placeholder_has_its_old_or_its_new_size_while_it_is_filled() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let table = Placeholders::new(None);
        let inode = table.create(&path, output(), 0o644).unwrap();
        let (old, new) = (fs::metadata(&path).unwrap().len(), 32 << 20);
        let mut content = bytes(&vec![7; new as usize]);
        let is_filled = std::sync::atomic::AtomicBool::new(false);
        let sizes = std::thread::scope(|scope| {
            let watcher = scope.spawn(|| {
                let mut sizes = std::collections::BTreeSet::new();
                while !is_filled.load(std::sync::atomic::Ordering::Relaxed) {
                    sizes.insert(fs::metadata(&path).unwrap().len());
                }
                sizes
            });
            table.fill(inode, &mut content, false).unwrap();
            is_filled.store(true, std::sync::atomic::Ordering::Relaxed);
            watcher.join().unwrap()
        });
        assert!(sizes.iter().all(|size| [old, new].contains(size)), "{sizes:?}");
    }

    #[test]
    fn overwritten_and_deleted_placeholders_are_not_filled() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["a", "b"].map(|name| directory.path().join(name));
        let table = Placeholders::new(None);
        let overwritten = table.create(&first, output(), 0o644).unwrap();
        let deleted = table.create(&second, output(), 0o644).unwrap();
        fs::write(&first, "mine").unwrap();
        fs::remove_file(&second).unwrap();
        for inode in [overwritten, deleted] {
            assert!(table.fill(inode, &mut bytes(b"real"), false).unwrap().is_none());
        }
        assert_eq!(fs::read(&first).unwrap(), b"mine");
        assert!(!second.exists());
    }

    #[test]
    fn a_renamed_placeholder_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [made, moved] = ["a.Tpo", "a.Po"].map(|name| directory.path().join(name));
        let table = Placeholders::new(None);
        let inode = table.create(&made, output(), 0o644).unwrap();
        fs::rename(&made, &moved).unwrap();
        assert_eq!(read(&moved).unwrap(), Some(output()));
        table.remove(inode).unwrap();
        assert!(!moved.exists());
        assert!(table.is_empty());
    }
}
