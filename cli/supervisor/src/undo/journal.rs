//! The journal of an undo log: a file of records that outlives a killed build.
//!
//! Each build has one file, and locks it while it runs. It need not survive a power failure, so it
//! is not synced. [`clean`] undoes what a dead build had not finished. The
//! [`super::cleanup_process`] runs it at once, or else the next build does.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use mesh_frontend::Inode;
use mesh_store::files;
use mesh_watch::process::is_alive;
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};

use super::conflicts::{self, KeptFiles};
use super::record::{Record, StepNumber};
use super::restoration::Setting;
use super::{backup, restore};

static NUMBER: AtomicU32 = AtomicU32::new(0);

/// The journal of one build.
#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    path: PathBuf,
    /// Time of the last checkpoint.
    began: Mutex<Option<SystemTime>>,
}

impl Journal {
    /// Returns an unused path for a journal in this directory, which is created if it is missing.
    /// The cleanup process gets the path before the journal exists.
    pub(crate) fn new_path(directory: &Path) -> io::Result<PathBuf> {
        files::create_private_directory(directory)?;
        loop {
            // Names are not reused, because the cleanup process of an earlier pass may still look
            // for its journal.
            let number = NUMBER.fetch_add(1, Ordering::Relaxed);
            let path = directory.join(format!("{}.{number}", std::process::id()));
            if !fs::exists(&path)? {
                return Ok(path);
            }
        }
    }

    /// Creates a journal at this path.
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.append(true).create_new(true).mode(0o600).open(&path)?;
        file.lock()?;
        Ok(Self { file, path, began: Mutex::default() })
    }

    /// Prepares an empty journal for another pass. Files from before are not new in that pass.
    pub(crate) fn begin_again(&self) {
        *self.began.lock() = Some(SystemTime::now());
    }

    /// Returns its path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Records that a placeholder of another build is about to be filled.
    pub(crate) fn filling(&self, inode: Inode, path: &Path) -> io::Result<()> {
        self.write(&Record::Filling { path: path.to_owned(), inode })
    }

    /// Records that the placeholder has its whole content.
    pub(crate) fn filled(&self, inode: Inode) -> io::Result<()> {
        self.write(&Record::Filled { inode })
    }

    pub(super) fn write(&self, record: &Record) -> io::Result<()> {
        (&self.file).write_all(&record.encode())
    }

    pub(super) fn write_all(&self, records: impl Iterator<Item = Record>) -> io::Result<()> {
        (&self.file).write_all(&Vec::from_iter(records.flat_map(|record| record.encode())))
    }

    /// Returns the circumstances of an undo by the build itself.
    pub(super) fn setting(&self) -> Setting {
        let setting = setting(&self.path, &self.file, false);
        Setting { began: self.began.lock().or(setting.began), ..setting }
    }

    pub(super) fn read(&self) -> io::Result<Vec<Record>> {
        Ok(Record::decode(&files::read(&self.path, u64::MAX)?))
    }

    /// Removes all records.
    pub(super) fn clear(&self) -> io::Result<()> {
        self.file.set_len(0)
    }

    /// Removes the journal, because nothing is left to clean up.
    pub(crate) fn finish(&self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

fn setting(journal: &Path, file: &File, is_late: bool) -> Setting {
    let began = file.metadata().and_then(|found| found.created()).ok();
    Setting { kept: KeptFiles::of(journal), began, is_late }
}

/// Undoes what killed builds had not finished, if their cleanup processes were killed as well.
pub(crate) fn clean_all(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        match backup::journal_of(&path) {
            // Without a journal, the directory is left over.
            Some(journal) if !journal.exists() => backup::remove(&path),
            None if entry.file_type()?.is_file() => {
                clean(&path, FlockOperation::NonBlockingLockExclusive, None)?;
            }
            // It has a journal, or is the directory of a build's socket.
            _ => {}
        }
    }
    Ok(())
}

/// Returns the latest steps of the recipes that run now, according to the journal of a build that
/// has just died.
pub(crate) fn running_recipes(journal: &Path) -> BTreeSet<StepNumber> {
    let records = Record::decode(&files::read(journal, u64::MAX).unwrap_or_default());
    let last = records.into_iter().rev().find_map(|record| match record {
        Record::Step { open, .. } => Some(open),
        _ => None,
    });
    let open = last.unwrap_or_default().into_iter();
    open.filter(|(_, shell)| is_alive(*shell)).map(|(step, _)| step).collect()
}

/// Undoes what the build with this journal had not finished, once its lock is free. `running`: the
/// latest steps of recipes that had not ended when the build died. They are known only
/// right after that. The next build reports the conflicts.
pub(crate) fn clean(
    journal: &Path,
    lock: FlockOperation,
    running: Option<&BTreeSet<StepNumber>>,
) -> io::Result<()> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    let mut file = match files::open(journal, OpenOptions::new().read(true).write(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    match flock(&file, lock) {
        Err(rustix::io::Errno::WOULDBLOCK) => return Ok(()),
        locked => locked?,
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let records = Record::decode(&bytes);
    let (to, setting) =
        (restore::RestorePoint::FirstUnfinished, setting(journal, &file, running.is_none()));
    let restored = restore::restore(&records, to, running, setting);
    // A second undo of the same records would take this one for the work of another program.
    file.set_len(0)?;
    let reported =
        conflicts::report_later(journal.parent().unwrap_or(journal), &restored.conflicts);
    for record in &records {
        if let Record::BackupDirectory(directory) = record {
            backup::remove(directory);
        }
    }
    match fs::remove_file(journal) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => reported,
    }
}
