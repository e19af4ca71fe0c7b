//! The undo log of a build: the previous state of everything that it changes while steps are
//! pending.
//!
//! Goals: if a step fails that was answered early, restore the files as they were at the start of
//! the build, with content, permissions, times and hard links. If the build is interrupted or
//! killed, restore them as a build without mesh would have left them: as they were before the first
//! unfinished step. Restore a path only while it is as the build left it: whatever another program
//! has changed stays ([`ledger`], [`tracker`], [`conflicts`]).
//!
//! Non-goals: changes that cannot be saved, or that are not worth it. The caller receives
//! [`CannotUndo`], and lets the change wait until no pending step can fail. The log is then *idle*: only the start can
//! still be restored, which needs at most one copy of each file. It therefore accepts more in a second attempt.
//!
//! ```text
//!   savepoint 1 ─ a.o ─ stamp ─ savepoint 2 ─ b.o ─ …        one record before each first change
//!   ◀────────── back to the start                            after a failure
//!                                ◀────────── to a savepoint  first step that has not finished
//! ```
//!
//! A file that is removed or replaced is kept by a hard link, in a directory of mesh on the same
//! file system. A file that is written to is copied there. Each record goes to a [`journal`] first,
//! so that the cleanup process of a killed build restores the same files as the build itself
//! ([`restore`]).

mod authors;
mod backup;
pub(crate) mod cleanup_process;
mod conflicts;
mod directory_events;
mod directory_move;
mod guard;
pub(crate) mod journal;
mod ledger;
mod look;
mod record;
mod replace;
mod restoration;
mod restore;
mod tracker;
mod writers;

use std::collections::{BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use authors::{Authors, Spared};
use backup::BackupDirectories;
pub(crate) use conflicts::{Conflict, take_unreported};
pub(crate) use guard::Guard;
use journal::Journal;
use mesh_frontend::Inode;
use mesh_protocol::name::Digest;
use mesh_watch::Pid;
use mesh_watch::walk::Walk;
use parking_lot::Mutex;
use record::{Attributes, Record};
pub(crate) use record::{OpenRecipes, StepNumber};
use restoration::Restored;
pub(crate) use tracker::Intent;
use tracker::{ForeignChange, Tracker};
pub(crate) use writers::{Lease, Locked, lock, unlock};

/// Maximum size of a file that is copied before a change, in bytes, where the file system cannot
/// share blocks.
const COPY_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of bytes that are copied in one build.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// Maximum number of further bytes that are copied while the log is idle, for files of any size.
const IDLE_BYTES_MAX: u64 = 1 << 30;

/// Maximum number of records. After as many changes, a build stops answering calls early.
const RECORDS_MAX: usize = 1_000_000;

/// Reason why a change cannot be undone.
#[derive(Debug)]
pub(crate) struct CannotUndo(pub(crate) String);

/// The undo log of one pass.
#[derive(Debug)]
pub(crate) struct UndoLog {
    journal: Arc<Journal>,
    /// Directories that have no files of the build: this user's state, and that of the build's
    /// socket.
    excluded: Vec<PathBuf>,
    tracker: Tracker,
    pub(crate) authors: Authors,
    /// No step is pending.
    is_idle: AtomicBool,
    state: Mutex<UndoState>,
}

#[derive(Debug)]
struct UndoState {
    backups: BackupDirectories,
    /// Number of records.
    count: usize,
    /// Number of records at the last savepoint.
    savepoint: usize,
    steps: StepNumber,
    /// Last record of each name.
    names: HashMap<PathBuf, usize>,
    /// Paths at which nothing existed when the build began.
    born: BTreeSet<PathBuf>,
    /// Last record of each directory's times.
    directories: HashMap<PathBuf, usize>,
    /// Files that are kept, with the path of the link.
    kept: HashMap<Inode, PathBuf>,
    /// Files that got another name, under which they have the same content.
    renamed: BTreeSet<Inode>,
    /// Their old and new names.
    renamed_paths: BTreeSet<PathBuf>,
    /// Last record of each file's content, and of its attributes.
    contents: HashMap<Inode, usize>,
    attributes: HashMap<Inode, usize>,
    copied: u64,
    copied_idle: u64,
    /// Nothing is saved any more.
    closed: bool,
}

impl UndoLog {
    /// Creates an empty log that ignores the directories `excluded`.
    pub(crate) fn new(journal: Arc<Journal>, excluded: Vec<PathBuf>) -> Self {
        let state = UndoState {
            backups: BackupDirectories::new(journal.path()),
            count: 0,
            savepoint: 0,
            steps: 0,
            names: HashMap::new(),
            born: BTreeSet::new(),
            directories: HashMap::new(),
            kept: HashMap::new(),
            renamed: BTreeSet::new(),
            renamed_paths: BTreeSet::new(),
            contents: HashMap::new(),
            attributes: HashMap::new(),
            copied: 0,
            copied_idle: 0,
            closed: false,
        };
        let tracker = Tracker::new(Arc::clone(&journal));
        Self {
            journal,
            excluded,
            tracker,
            authors: Authors::default(),
            is_idle: false.into(),
            state: Mutex::new(state),
        }
    }

    /// Records whether all steps so far have succeeded.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Ordering::SeqCst);
    }

    fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::SeqCst)
    }

    fn forget(&self, foreign: &[ForeignChange]) {
        foreign.iter().for_each(|(path, inode)| self.state.lock().forget(path, *inode));
    }

    /// Announces a change that the thread `by` is about to make at a path, and calls `save` for the old state. `follow`:
    /// the change follows a symbolic link at the end of the path.
    pub(crate) fn change(
        &self,
        by: Pid,
        (path, follow): (&Path, bool),
        intent: Intent,
        save: impl FnOnce() -> Result<(), CannotUndo>,
    ) -> Result<(), CannotUndo> {
        let intent = match intent {
            Intent::Move(to) => self.place_of(&to, false).map(Intent::Move),
            intent => Some(intent),
        };
        let Some((path, intent)) = self.place_of(path, follow).zip(intent) else { return save() };
        if is_history(&path) {
            return Err(CannotUndo(format!("a change of a git repository: {}", path.display())));
        }
        if matches!(intent, Intent::Open(_)) && self.has_other_names(&path) {
            let path = path.display();
            return Err(CannotUndo(format!("a write to a file with several names: {path}")));
        }
        if !self.is_idle() {
            // Another name may lead to a placeholder.
            let is_own = matches!(intent, Intent::Output | Intent::Link(_));
            self.authors.add_change(&path, (!is_own).then_some(by));
            if let Intent::Move(to) = &intent {
                self.authors.add_change(to, Some(by));
            }
        }
        let foreign = self.tracker.announce(by, &path, &intent).map_err(cannot(&path));
        let saved = foreign.and_then(|foreign| {
            self.forget(&foreign);
            save()
        });
        if saved.is_err() {
            // Without its notes, an undo keeps a copy of the file.
            let _ = self.tracker.withdraw(by);
        }
        saved
    }

    /// Returns true if another program could write to this file under a name that the tracker does not watch.
    fn has_other_names(&self, path: &Path) -> bool {
        std::fs::metadata(path).is_ok_and(|found| {
            let is_kept = self.state.lock().kept.contains_key(&Inode::of(&found));
            found.is_file() && found.nlink() > 1 + u64::from(is_kept)
        })
    }

    /// Records the file that mesh has written after an [`Intent::Output`].
    pub(crate) fn wrote(&self, path: &Path, written: &Metadata, content: Digest) -> io::Result<()> {
        let place = self.place_of(path, false);
        place.map_or(Ok(()), |path| self.tracker.wrote(&path, &look::of(written, Some(content))))
    }

    /// Calls `write`, which writes this content into an open placeholder.
    pub(crate) fn fill(
        &self,
        file: &File,
        content: Digest,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.tracker.filling(file)?;
        write()?;
        self.tracker.filled(|| Ok(look::of(&file.metadata()?, Some(content))))
    }

    /// Records the results of all changes that a thread of mesh has announced.
    pub(crate) fn settle(&self, by: Pid) {
        // Without their notes, an undo keeps copies of the files.
        let _ = self.tracker.settle_all_of(by);
    }

    /// Marks the state before a step is answered. `open` returns the latest steps of recipes that
    /// have not ended, including the new step if its recipe may continue.
    pub(crate) fn savepoint(
        &self,
        open: impl FnOnce(StepNumber) -> OpenRecipes,
    ) -> io::Result<StepNumber> {
        let mut state = self.state.lock();
        state.steps += 1;
        let step = state.steps;
        self.write(&mut state, &Record::Step { step, open: open(step) })?;
        state.savepoint = state.count;
        Ok(step)
    }

    /// Records that a step has finished, and that its outputs exist.
    pub(crate) fn finished(&self, step: StepNumber) -> io::Result<()> {
        let mut state = self.state.lock();
        self.write(&mut state, &Record::Finished(step))
    }

    /// Saves the entry at a path before something is created, removed or replaced there. `step` is
    /// the step whose output goes there, if there is one.
    pub(crate) fn save_entry(
        &self,
        path: &Path,
        step: Option<StepNumber>,
    ) -> Result<(), CannotUndo> {
        let Some(path) = self.place_of(path, false) else { return Ok(()) };
        let mut state = self.state.lock();
        if state.closed {
            return Ok(());
        }
        match std::fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(found) => self.entry(&mut state, &path, &found, step),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.absence(&mut state, &path, step)
            }
            Err(_) => Ok(()),
        }
    }

    /// Saves a file that `make` itself is about to remove.
    pub(crate) fn save_target(&self, path: &Path) -> Result<(), CannotUndo> {
        // Without a backup the removal has to wait, and make may be killed first. The target must go all the same.
        let saved = self.save_entry(path, None);
        let Some(path) = self.place_of(path, false) else { return saved };
        let Ok(found) = std::fs::symlink_metadata(&path) else { return saved };
        let mut state = self.state.lock();
        match state.closed {
            true => saved,
            false => self
                .save(&mut state, &Record::CleanedUp { path, inode: Inode::of(&found) })
                .and(saved),
        }
    }

    /// Saves a directory that may be removed.
    pub(crate) fn save_directory(&self, path: &Path) -> Result<(), CannotUndo> {
        let Some(path) = self.place_of(path, false) else { return Ok(()) };
        let mut state = self.state.lock();
        match std::fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() && !state.closed => {
                self.times_of_parent(&mut state, &path)?;
                let at = state.count;
                state.names.insert(path.clone(), at);
                let attributes = Attributes::of(&found);
                self.save(&mut state, &Record::Directory { path, attributes })
            }
            _ => Ok(()),
        }
    }

    /// Saves what is needed to undo the move of a file or a directory.
    pub(crate) fn save_move(&self, from: &Path, to: &Path) -> Result<(), CannotUndo> {
        let (Some(from), Some(to)) = (self.place_of(from, false), self.place_of(to, false)) else {
            return Err(CannotUndo(format!(
                "a move from or to a directory outside of the build: {}",
                to.display()
            )));
        };
        let kind = |path: &Path| std::fs::symlink_metadata(path).ok();
        let Some(found) = kind(&from) else { return Ok(()) };
        if found.is_dir() {
            return self.save_directory_move(&from, &to);
        }
        if kind(&to).is_some_and(|found| found.is_dir()) {
            // The call fails. An exchange would have the directory as its source.
            return Ok(());
        }
        self.save_entry(&to, None)?;
        self.departure(&mut self.state.lock(), &from, &to, &found)
    }

    /// Saves the old name of a file that is about to move.
    fn departure(
        &self,
        state: &mut UndoState,
        from: &Path,
        to: &Path,
        found: &Metadata,
    ) -> Result<(), CannotUndo> {
        let inode = Inode::of(found);
        self.times_of_parent(state, from)?;
        // A link would be cheaper, but `gzip` refuses a file with several names.
        if found.is_file() && !state.closed && !state.names.contains_key(from) {
            let copy = self.copy(state, from, found)?;
            self.save(state, &Record::Spare { path: from.to_owned(), copy, inode })?;
        }
        state.renamed.insert(inode);
        state.renamed_paths.extend([from, to].map(Path::to_owned));
        state.names.insert(from.to_owned(), state.count);
        self.save(state, &Record::Moved { from: from.to_owned(), to: to.to_owned(), inode })
    }

    /// Saves what is needed to undo a new hard link.
    pub(crate) fn save_link(&self, from: &Path, to: &Path) -> Result<(), CannotUndo> {
        self.save_entry(to, None)?;
        // A write through the new name changes this file.
        if let Some(from) = self.place_of(from, false)
            && let Ok(found) = std::fs::symlink_metadata(&from)
        {
            let mut state = self.state.lock();
            state.renamed.insert(Inode::of(&found));
            state.renamed_paths.extend(self.place_of(to, false).into_iter().chain([from]));
        }
        Ok(())
    }

    /// Saves the content of a file before it is written to, or its absence before it is created.
    /// Follows symbolic links at the end of the path.
    pub(crate) fn save_content(&self, path: &Path) -> Result<(), CannotUndo> {
        let Some(path) = self.place_of(path, true) else { return Ok(()) };
        let mut state = self.state.lock();
        if state.closed {
            return Ok(());
        }
        let found = match std::fs::symlink_metadata(&path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return self.absence(&mut state, &path, None);
            }
            Err(_) => return Ok(()),
        };
        if found.is_file() {
            return self.bytes(&mut state, &path, &found);
        }
        let what = found.file_type();
        let is_own = state.born.contains(&path);
        if what.is_fifo() && !is_own {
            return Err(CannotUndo(format!(
                "a named pipe that the build did not create: {}",
                path.display()
            )));
        }
        Ok(())
    }

    /// Saves permissions and times before they change.
    pub(crate) fn save_attributes(&self, path: &Path, follow: bool) -> Result<(), CannotUndo> {
        let Some(path) = self.place_of(path, follow) else { return Ok(()) };
        let mut state = self.state.lock();
        let Ok(found) = std::fs::symlink_metadata(&path) else { return Ok(()) };
        if state.closed {
            return Ok(());
        }
        let inode = Inode::of(&found);
        let is_saved = |saved: Option<&usize>| saved.is_some_and(|at| *at >= state.savepoint);
        if is_saved(state.attributes.get(&inode)) || is_saved(state.contents.get(&inode)) {
            return Ok(());
        }
        if !state.is_old(&path, inode) {
            return Ok(());
        }
        let at = state.count;
        state.attributes.insert(inode, at);
        let attributes = Attributes::of(&found);
        self.save(&mut state, &Record::Attributes { path, attributes })
    }

    /// Returns an error if the file is not new, because owners and extended attributes are not
    /// saved.
    pub(crate) fn check_owner_change(&self, path: &Path, follow: bool) -> Result<(), CannotUndo> {
        let Some(path) = self.place_of(path, follow) else { return Ok(()) };
        let state = self.state.lock();
        let Ok(found) = std::fs::symlink_metadata(&path) else { return Ok(()) };
        let inode = Inode::of(&found);
        let disappears = self.is_idle() && state.is_of_build(&path, inode);
        // A new file, such as that of `sed -i`, may get the inode number of a renamed one that is gone.
        let is_new = state.is_named(&path)
            && !state.renamed_paths.contains(&path)
            && !state.kept.contains_key(&inode);
        if !state.closed && state.is_old(&path, inode) && !is_new && !disappears {
            return Err(CannotUndo(format!("a change of owner or attributes: {}", path.display())));
        }
        Ok(())
    }

    /// Returns true if changes at this path are saved.
    pub(crate) fn covers(&self, path: &Path) -> bool {
        self.place_of(path, false).is_some()
    }

    /// Returns true if nothing existed at this path when the build began.
    pub(crate) fn is_born(&self, path: &Path) -> bool {
        self.place_of(path, false).is_some_and(|path| self.state.lock().born.contains(&path))
    }

    /// Makes all changes final: saves nothing from now on, and removes the saved files.
    pub(crate) fn commit(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.closed, true) {
            self.tracker.stop();
            // Cleared first, so that the cleanup process of a killed build does not look for the
            // saved files.
            self.journal.clear()?;
            state.backups.remove();
        }
        Ok(())
    }

    /// Restores the state at the start of the build. Returns the conflicts, and the guard for the next run.
    pub(crate) fn undo(&self) -> io::Result<(Vec<Conflict>, Guard)> {
        Ok(self
            .restore(restore::RestorePoint::Start, None, &Spared::new())?
            .map_or_default(Restored::guarded))
    }

    /// Undoes all changes after the first unfinished step was answered. Also undoes the outputs of
    /// steps whose recipes had not ended then, or have not ended now (`running`).
    pub(crate) fn undo_unfinished(
        &self,
        running: &BTreeSet<StepNumber>,
        spared: &Spared,
    ) -> io::Result<Vec<Conflict>> {
        let restored =
            self.restore(restore::RestorePoint::FirstUnfinished, Some(running), spared)?;
        Ok(restored.map_or_default(|restored| restored.conflicts))
    }

    fn restore(
        &self,
        to: restore::RestorePoint,
        running: Option<&BTreeSet<StepNumber>>,
        spared: &Spared,
    ) -> io::Result<Option<Restored>> {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.closed, true) {
            return Ok(None);
        }
        // Without their notes, the undo keeps copies of the files.
        let _ = self.tracker.settle_programs();
        self.tracker.stop();
        let mut records = self.journal.read()?;
        records.retain(|record| !restore::is_spared(record, spared));
        let restored = restore::restore(&records, to, running, self.journal.setting());
        self.journal.clear()?;
        state.backups.remove();
        Ok(Some(restored))
    }

    /// Resolves the symbolic links on the way to a path, and with `follow` also those at its end.
    /// Returns `None` if no files of the build are there.
    fn place_of(&self, path: &Path, follow: bool) -> Option<PathBuf> {
        let place = resolve(path, follow)?;
        let is_device = place.starts_with("/dev") && !place.starts_with("/dev/shm");
        let is_excluded = is_device
            || place.starts_with("/proc")
            || place.starts_with("/sys")
            || self.excluded.iter().any(|excluded| place.starts_with(excluded));
        (!is_excluded).then_some(place)
    }

    fn absence(
        &self,
        state: &mut UndoState,
        path: &Path,
        step: Option<StepNumber>,
    ) -> Result<(), CannotUndo> {
        if state.is_named(path) {
            return Ok(());
        }
        self.times_of_parent(state, path)?;
        if !state.names.contains_key(path) {
            state.born.insert(path.to_owned());
        }
        state.names.insert(path.to_owned(), state.count);
        self.save(state, &Record::Absent { path: path.to_owned(), step })
    }

    fn entry(
        &self,
        state: &mut UndoState,
        path: &Path,
        found: &Metadata,
        step: Option<StepNumber>,
    ) -> Result<(), CannotUndo> {
        if !state.is_old(path, Inode::of(found)) {
            return Ok(());
        }
        self.times_of_parent(state, path)?;
        let backup = self.keep(state, path, found)?;
        state.names.insert(path.to_owned(), state.count);
        let record = Record::Entry { path: path.to_owned(), backup, inode: Inode::of(found), step };
        self.save(state, &record)
    }

    /// Saves the times of the parent directory, which change when an entry is created or removed.
    fn times_of_parent(&self, state: &mut UndoState, path: &Path) -> Result<(), CannotUndo> {
        let Some(parent) = path.parent() else { return Ok(()) };
        if state.directories.get(parent).is_some_and(|at| *at >= state.savepoint) {
            return Ok(());
        }
        let Ok(found) = std::fs::symlink_metadata(parent) else { return Ok(()) };
        state.directories.insert(parent.to_owned(), state.count);
        let attributes = Attributes::of(&found);
        self.save(state, &Record::Times { path: parent.to_owned(), attributes })
    }

    fn bytes(
        &self,
        state: &mut UndoState,
        path: &Path,
        found: &Metadata,
    ) -> Result<(), CannotUndo> {
        let inode = Inode::of(found);
        let is_saved = state.contents.get(&inode).is_some_and(|at| *at >= state.savepoint);
        let has_start = state.contents.contains_key(&inode) || state.is_of_build(path, inode);
        let is_needless = self.is_idle() && has_start && found.len() > state.room();
        if is_saved || is_needless || !state.is_old(path, inode) {
            return Ok(());
        }
        let copy = self.copy(state, path, found)?;
        state.contents.insert(inode, state.count);
        let attributes = Attributes::of(found);
        self.save(state, &Record::Content { path: path.to_owned(), copy, attributes })
    }

    fn copy(
        &self,
        state: &mut UndoState,
        path: &Path,
        found: &Metadata,
    ) -> Result<PathBuf, CannotUndo> {
        let is_extra = self.is_idle() && found.len() > state.room();
        let room =
            if is_extra { IDLE_BYTES_MAX.saturating_sub(state.copied_idle) } else { state.room() };
        let made =
            |directory: &Path| self.journal.write(&Record::BackupDirectory(directory.to_owned()));
        let copied = state.backups.copy(path, found, room, made);
        let Some((copy, bytes)) = copied.map_err(cannot(path))? else {
            return Err(CannotUndo(format!("a change of a large file: {}", path.display())));
        };
        match is_extra {
            true => state.copied_idle += bytes,
            false => state.copied += bytes,
        }
        Ok(copy)
    }

    /// Keeps a file under another name.
    fn keep(
        &self,
        state: &mut UndoState,
        path: &Path,
        found: &Metadata,
    ) -> Result<PathBuf, CannotUndo> {
        let inode = Inode::of(found);
        if let Some(kept) = state.kept.get(&inode) {
            return Ok(kept.clone());
        }
        let made =
            |directory: &Path| self.journal.write(&Record::BackupDirectory(directory.to_owned()));
        let backup = state.backups.link(path, found, made).map_err(cannot(path))?;
        state.kept.insert(inode, backup.clone());
        Ok(backup)
    }

    fn save(&self, state: &mut UndoState, record: &Record) -> Result<(), CannotUndo> {
        if state.count >= RECORDS_MAX {
            return Err(CannotUndo("more changes than mesh can save".to_owned()));
        }
        let place = self.journal.path().to_owned();
        self.write(state, record).map_err(cannot(&place))
    }

    fn write(&self, state: &mut UndoState, record: &Record) -> io::Result<()> {
        if state.closed {
            return Ok(());
        }
        self.journal.write(record)?;
        state.count += 1;
        Ok(())
    }
}

impl UndoState {
    /// Forgets what was saved of a path that another program has changed, so that the next change saves that version.
    fn forget(&mut self, path: &Path, inode: Option<Inode>) {
        self.names.remove(path);
        self.born.remove(path);
        if let Some(inode) = inode {
            self.contents.remove(&inode);
            self.attributes.remove(&inode);
        }
    }

    /// Returns the size up to which a file is copied at any time, in bytes.
    fn room(&self) -> u64 {
        COPY_BYTES_MAX.min(COPIED_BYTES_MAX.saturating_sub(self.copied))
    }

    /// Returns true if the build has created this file, so that a rollback removes it.
    fn is_of_build(&self, path: &Path, inode: Inode) -> bool {
        self.names.contains_key(path)
            && !self.renamed.contains(&inode)
            && !self.kept.contains_key(&inode)
    }

    /// Returns true if this name was saved after the last savepoint.
    fn is_named(&self, path: &Path) -> bool {
        self.names.get(path).is_some_and(|at| *at >= self.savepoint)
    }

    /// Returns true if this file existed at the last savepoint, under this name or another. A newer
    /// file disappears with its name.
    fn is_old(&self, path: &Path, inode: Inode) -> bool {
        !self.is_named(path) || self.renamed.contains(&inode) || self.kept.contains_key(&inode)
    }
}

/// Returns true for an object or a reference of git. A user's commit may build on it without changing it.
fn is_history(path: &Path) -> bool {
    path.iter().skip_while(|name| *name != ".git").any(|name| name == "objects" || name == "refs")
}

fn cannot(path: &Path) -> impl FnOnce(io::Error) -> CannotUndo {
    move |error| CannotUndo(format!("{}: {error}", path.display()))
}

/// Resolves the symbolic links before the last component of a path, and with `follow` also one at
/// its end. The target of the last link need not exist.
pub(super) fn resolve(path: &Path, follow: bool) -> Option<PathBuf> {
    if path.starts_with("/proc") && path.parent().is_some_and(|parent| parent.ends_with("fd")) {
        // A descriptor. Pipes, sockets and files without a name have no path.
        return std::fs::read_link(path).ok().filter(|path| path.is_absolute() && path.exists());
    }
    let mut walk = Walk::new(path);
    while walk.advance() && (follow || !walk.is_last()) {
        match walk.here().read_link() {
            Ok(text) => walk.follow(&text).ok()?,
            Err(error) if walk.is_last() || error.kind() == io::ErrorKind::InvalidInput => {}
            Err(_) => return None,
        }
    }
    Some(walk.into_path())
}

#[cfg(test)]
mod foreign_tests;
#[cfg(test)]
mod tests;
