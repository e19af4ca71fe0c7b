//! Placeholders: small files that stand for outputs that do not exist yet.
//!
//! A lazy build answers a call before its compiler has run, and writes a placeholder at the path of
//! each output. A placeholder is identified by its *inode*, not by its path, so that the build may
//! rename it, link to it, or reach it through a symbolic link. When the output exists, its content
//! is written into this inode, and all its names have it. It gets the time at which the placeholder
//! was written ([`times`]), so that `make` sees the order in which its commands ran.

mod content;
pub(crate) mod files;
pub(crate) mod materialise;
mod outsiders;
mod times;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use mesh_frontend::Inode;
use mesh_protocol::name::{Digest, OutputRef};
use mesh_store::ObjectReader;
use parking_lot::Mutex;

pub(crate) use self::content::open_exact;
pub use self::content::open_output;
pub(crate) use self::outsiders::ATTEND_EVERY;
use self::outsiders::Gate;
use crate::placeholder_text::{self, read_from};
pub use crate::placeholder_text::{BYTES_MAX, BYTES_MIN, read};
use crate::undo::journal::Journal;
use crate::undo::{self, Intent, Lease, Locked, UndoLog};

const PERMISSIONS: u32 = 0o7777;

/// Number of bytes of an output that are read before its file is changed. Only larger outputs are
/// read while they are written.
const READ_FIRST_BYTES: u64 = 4 << 20;

/// Permissions of a new placeholder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Permissions {
    /// The output decides about the execute bits.
    Predicted(u32),
    Final(u32),
}

/// A placeholder that has not become a file yet.
#[derive(Debug)]
struct Placeholder {
    /// The output that it stands for.
    output: OutputRef,
    /// Path at which it was created. The build may have moved it since.
    path: PathBuf,
    /// Its permissions when it was created.
    mode: u32,
    is_mode_final: bool,
    /// Its modification time on the disk when it was created.
    modified: SystemTime,
    /// Another build created it.
    is_foreign: bool,
    /// Locked while it is filled or removed.
    file: Mutex<File>,
    gate: Mutex<Gate>,
}

impl Placeholder {
    /// Returns true if no other program has written into its file.
    fn is_untouched(&self, file: &File) -> io::Result<bool> {
        if self.gate.lock().is_empty {
            let found = file.metadata()?;
            return Ok(found.len() == 0 && found.modified()? == self.modified);
        }
        Ok(read_from(file)?.as_ref() == Some(&self.output))
    }

    fn is_program(&self) -> bool {
        self.mode & 0o111 != 0
    }

    /// Returns true if the permissions stay as they are. That includes those which the build has changed.
    fn keeps_mode(&self, found: &Metadata) -> bool {
        self.is_mode_final || found.mode() & PERMISSIONS != self.mode
    }

    /// Returns the modification time for the build, given that on the disk.
    fn time_for_build(&self, on_disk: SystemTime) -> SystemTime {
        if on_disk == self.modified { times::written_at(on_disk) } else { on_disk }
    }
}

/// The result of an attempt to fill a placeholder.
#[derive(Debug)]
pub(crate) enum Fill {
    Done(Box<Filled>),
    /// It was removed, or has been filled before.
    Gone,
    /// Another program has written into it. That content stays.
    Overwritten,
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
    undo: Option<Arc<UndoLog>>,
    keeps_outsiders_waiting: bool,
    /// True for each device whose file system has leases.
    has_leases: Mutex<BTreeMap<u64, bool>>,
}

impl Placeholders {
    /// Creates an empty table. Without a journal, unfilled placeholders stay when the build ends.
    pub(crate) fn new(journal: Option<Arc<Journal>>) -> Self {
        let (table, count, programs, has_leases) = Default::default();
        Self {
            table,
            count,
            programs,
            has_leases,
            journal,
            undo: None,
            keeps_outsiders_waiting: false,
        }
    }

    /// Lets programs outside of the build [wait for the real files](outsiders). That needs calls of [`Self::attend`].
    pub(crate) fn keeping_outsiders_waiting(self, keeps_outsiders_waiting: bool) -> Self {
        Self { keeps_outsiders_waiting, ..self }
    }

    /// Reports all writes to this undo log.
    pub(crate) fn reporting_to(self, undo: Option<Arc<UndoLog>>) -> Self {
        Self { undo, ..self }
    }

    /// Closes all placeholders. An undo would otherwise have to find out who has each of them open.
    pub(crate) fn close_all(&self) {
        let inodes = Vec::from_iter(self.table.lock().keys().copied());
        for placeholder in inodes.into_iter().filter_map(|inode| self.take(inode)) {
            self.give_up(&placeholder, &placeholder.file.lock());
        }
    }

    /// Returns the modification time that `make` has to see for this file, if it is one of this build's placeholders.
    pub(crate) fn time_for_build(&self, found: &Metadata) -> Option<SystemTime> {
        let table = self.table.lock();
        let placeholder = table.get(&Inode::of(found))?;
        // A fill changes the time for a moment.
        Some(placeholder.time_for_build(placeholder.modified))
    }

    /// Returns true if the file will keep the permissions of this placeholder.
    pub(crate) fn has_final_mode(&self, found: &Metadata) -> bool {
        self.table.lock().get(&Inode::of(found)).is_none_or(|it| it.keeps_mode(found))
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
    pub(crate) fn create(
        &self,
        path: &Path,
        output: OutputRef,
        permissions: Permissions,
    ) -> io::Result<Inode> {
        let (Permissions::Predicted(mode) | Permissions::Final(mode)) = permissions;
        let is_mode_final = permissions == Permissions::Final(mode);
        // Complete from the beginning: `make` would take an empty file for a finished one.
        let text = placeholder_text::of(&output);
        let mut is_locked = false;
        let file = materialise::place(path, mode, |file| {
            is_locked = self.keeps_outsiders_waiting && undo::lock(file);
            file.write_all(text.as_bytes())?;
            materialise::stamp(file)?;
            times::backdate(file)
        })?;
        let found = file.metadata()?;
        if let Some(undo) = &self.undo {
            undo.wrote(path, &found, Digest::of(text.as_bytes()))?;
        }
        let (inode, modified) = (Inode::of(&found), found.modified()?);
        let (path, file, gate) = (path.to_owned(), Mutex::new(file), Gate::new(is_locked).into());
        let placeholder = Placeholder {
            output,
            path,
            mode,
            is_mode_final,
            modified,
            is_foreign: false,
            file,
            gate,
        };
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
        let found = file.metadata()?;
        let (mode, modified) = (found.mode() & PERMISSIONS, found.modified()?);
        let path = path.to_owned();
        // If another file is there by now, `fill` will not find the placeholder in it.
        let file = Mutex::new(file);
        let placeholder = Placeholder {
            output,
            path,
            mode,
            is_mode_final: false,
            modified,
            is_foreign: true,
            file,
            gate: Mutex::default(),
        };
        self.insert(inode, placeholder);
        Ok(())
    }

    /// Turns a placeholder into the real file: writes the content, and sets the execute bits if the
    /// output has them. `content` is the digest of the bytes.
    pub(crate) fn fill(
        &self,
        inode: Inode,
        (bytes, content): (&mut ObjectReader, Digest),
        executable: bool,
    ) -> io::Result<Fill> {
        let Some(placeholder) = self.table.lock().get(&inode).cloned() else {
            return Ok(Fill::Gone);
        };
        let file = placeholder.file.lock();
        // An editor that saves now waits, and then overwrites the finished file. Several threads may open a foreign one.
        let is_locked = std::mem::take(&mut placeholder.gate.lock().is_locked);
        let lease = match is_locked && Locked::of(&file) != Locked::Other {
            true => Some(Lease::held(&file)),
            false => (!placeholder.is_foreign).then(|| Lease::take(&file)).flatten(),
        };
        if is_locked && lease.is_none() {
            undo::unlock(&file);
        }
        let before = file.metadata()?;
        let lives = before.nlink() > 0 && placeholder.is_untouched(&file)?;
        if lives {
            let journal = self.journal.as_ref().filter(|_| placeholder.is_foreign);
            if let Some(journal) = journal {
                journal.filling(inode, &placeholder.path)?;
            }
            let executable = (!placeholder.keeps_mode(&before)).then_some(executable);
            let modified = placeholder.time_for_build(before.modified()?);
            let write = || write_all(&file, before.mode(), modified, bytes, executable);
            self.rewrite(&file, content, write)?;
            if let Some(journal) = journal {
                journal.filled(inode)?;
            }
        }
        let metadata = file.metadata()?;
        drop(lease);
        let reader = File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        // It was a placeholder until now, so that programs that opened it have waited.
        let is_first = self.take(inode).is_some();
        Ok(match lives {
            true => Fill::Done(Box::new(Filled { metadata, reader })),
            false if is_first && metadata.nlink() > 0 && !placeholder.is_foreign => {
                Fill::Overwritten
            }
            false => Fill::Gone,
        })
    }

    /// Calls `write`, which gives an open placeholder this content.
    fn rewrite(
        &self,
        file: &File,
        content: Digest,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        match &self.undo {
            Some(undo) => undo.fill(file, content, write),
            None => write(),
        }
    }

    /// Removes a placeholder whose output will never exist, even if the build has renamed it.
    pub(crate) fn remove(&self, inode: Inode) -> io::Result<()> {
        let Some(placeholder) = self.take(inode) else { return Ok(()) };
        let file = placeholder.file.lock();
        self.give_up(&placeholder, &file);
        if file.metadata()?.nlink() == 0 || !placeholder.is_untouched(&file)? {
            return Ok(());
        }
        let Some(directory) = placeholder.path.parent() else { return Ok(()) };
        let beside = fs::read_dir(directory)?.filter_map(|entry| Some(entry.ok()?.path()));
        for path in std::iter::once(placeholder.path.clone()).chain(beside) {
            if fs::symlink_metadata(&path).is_ok_and(|found| Inode::of(&found) == inode) {
                if let Some(undo) = &self.undo {
                    // If this fails, an undo reports the path as a conflict.
                    let _ =
                        undo.change(std::process::id(), (&path, false), Intent::Remove, || Ok(()));
                }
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
    // Only an undo log needs the digest.
    table.fill(inode, (bytes, Digest::of(&[])), executable).map(drop)
}

/// Writes the content, and sets the modification time. Programs that read the time in between
/// do not wait, and see a file that is newer than everything made from it. Everything that can be
/// done before or after is therefore not done in between.
fn write_all(
    mut file: &File,
    mode: u32,
    modified: SystemTime,
    bytes: &mut ObjectReader,
    executable: Option<bool>,
) -> io::Result<()> {
    let length = bytes.length();
    let mut first = Vec::new();
    Read::by_ref(bytes).take(READ_FIRST_BYTES).read_to_end(&mut first)?;
    file.rewind()?;
    // Programs that read the size do not wait either. They must never see an empty file, which is
    // an error for objcopy, for example.
    file.set_len(length)?;
    file.write_all(&first)?;
    if length > first.len() as u64 {
        bytes.copy_to(&mut file.try_clone()?)?;
    }
    file.set_modified(modified)?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use mesh_protocol::name::ThunkName;
    use mesh_store::{Store, StoreOptions};

    pub(super) fn output() -> OutputRef {
        OutputRef { thunk: ThunkName::of(b"thunk"), tag: "object".parse().unwrap() }
    }

    pub(super) fn bytes(content: &[u8]) -> ObjectReader {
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
        let inode = table.create(&made, output(), Permissions::Predicted(0o644)).unwrap();
        let past = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000);
        File::options().write(true).open(&made).unwrap().set_modified(past).unwrap();
        fs::rename(&made, &moved).unwrap();
        fs::hard_link(&moved, &linked).unwrap();
        assert_eq!(table.output(Inode::of(&fs::metadata(&linked).unwrap())), Some(output()));
        table.fill(inode, (&mut bytes(b"real"), Digest::of(b"real")), true).unwrap();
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
        let inode = table.create(&path, output(), Permissions::Predicted(0o644)).unwrap();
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
            table.fill(inode, (&mut content, Digest::of(&[])), false).unwrap();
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
        let overwritten = table.create(&first, output(), Permissions::Predicted(0o644)).unwrap();
        let deleted = table.create(&second, output(), Permissions::Predicted(0o644)).unwrap();
        fs::write(&first, "mine").unwrap();
        fs::remove_file(&second).unwrap();
        let fill = |inode| table.fill(inode, (&mut bytes(b"real"), Digest::of(b"real")), false);
        std::assert_matches!(fill(overwritten).unwrap(), Fill::Overwritten);
        std::assert_matches!(fill(deleted).unwrap(), Fill::Gone);
        assert_eq!(fs::read(&first).unwrap(), b"mine");
        assert!(!second.exists());
    }

    #[test]
    fn a_renamed_placeholder_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [made, moved] = ["a.Tpo", "a.Po"].map(|name| directory.path().join(name));
        let table = Placeholders::new(None);
        let inode = table.create(&made, output(), Permissions::Predicted(0o644)).unwrap();
        fs::rename(&made, &moved).unwrap();
        assert_eq!(read(&moved).unwrap(), Some(output()));
        table.remove(inode).unwrap();
        assert!(!moved.exists());
        assert!(table.is_empty());
    }
}
