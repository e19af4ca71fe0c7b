//! The files of the index, which belong to the process that has their lock.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::IndexError;
use super::sled::Database;
use crate::error::StoreError;
use crate::layout::Layout;
use crate::notice::{Notice, Notices, RebuildReason};
use crate::sys::{self, Temporary, files, lock};

/// Maximum size of the mark, which has a boot id.
const MARK_BYTES_MAX: u64 = 256;

/// Content of the mark of an index that is on the disk, and so outlasts a restart of the machine.
const SYNCHRONISED: &str = "synchronised";

#[derive(Debug)]
pub(crate) struct IndexFiles {
    _lock: File,
    database: PathBuf,
    /// Exists while the database is closed, with the boot id of that time.
    mark: PathBuf,
    tmp: PathBuf,
    boot_id: String,
}

impl IndexFiles {
    /// Returns `None` if another process owns the files.
    pub(crate) fn claim(layout: &Layout, boot_id: &str) -> Result<Option<Self>, StoreError> {
        let lock = sys::open_lock_file(&layout.path("index/lock"))?;
        if !lock::try_keep_lock(&lock) {
            return Ok(None);
        }
        // It only takes space.
        let _ = super::migrate::remove_index(layout);
        Ok(Some(Self {
            _lock: lock,
            database: layout.path("index/buckets"),
            mark: layout.path("index/closed"),
            tmp: layout.tmp(),
            boot_id: boot_id.to_owned(),
        }))
    }

    /// Opens the database if there is one that can be trusted, and removes any other.
    pub(super) fn open(&self, notices: &Notices) -> Result<Option<Database>, IndexError> {
        if self.database.symlink_metadata().is_err() {
            sys::remove(&self.mark)?;
            return Ok(None);
        }
        let mark = files::read(&self.mark, MARK_BYTES_MAX).ok();
        let is_synchronised = mark.as_deref() == Some(SYNCHRONISED.as_bytes());
        sys::remove(&self.mark)?;
        if is_synchronised {
            // A power failure must not bring it back.
            self.sync_directory()?;
        }
        let reason = match mark {
            None => RebuildReason::UncleanShutdown,
            Some(boot)
                if !is_synchronised && (boot.is_empty() || boot != self.boot_id.as_bytes()) =>
            {
                RebuildReason::Rebooted
            }
            // sled opens everything in its directory, and would wait for the writer of a pipe.
            Some(_) => match for_each_file(&self.database, &mut |_| Ok(())) {
                Err(error) => RebuildReason::Failed(error.to_string()),
                Ok(()) => match self.create() {
                    Ok(database) => return Ok(Some(database)),
                    Err(error) => RebuildReason::Failed(error.to_string()),
                },
            },
        };
        notices.push(Notice::IndexRebuilt(reason));
        self.remove().map(|()| None)
    }

    /// Opens the database, which may not exist yet.
    pub(super) fn create(&self) -> Result<Database, IndexError> {
        Database::open(&self.database)
    }

    /// Moves the database away before deleting it, so that a partial one never has its name.
    pub(super) fn remove(&self) -> Result<(), IndexError> {
        let aside = sys::move_aside(&self.database, &self.tmp, "index-")?;
        Ok(aside.map_or(Ok(()), |it| sys::remove(&it))?)
    }

    /// Marks the database as closed. With `synchronises`, first writes it to the disk.
    pub(super) fn mark_closed(&self, synchronises: bool) -> Result<(), IndexError> {
        if synchronises {
            for_each_file(&self.database, &mut |path| File::open(path)?.sync_all())?;
        }
        let temporary = Temporary::file(&self.tmp)?;
        temporary.write_all(if synchronises { SYNCHRONISED } else { &self.boot_id }.as_bytes())?;
        Ok(temporary.persist(&self.mark)?)
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(self.mark.parent().unwrap_or(&self.mark))?.sync_all()
    }
}

/// Calls `take` with a directory and everything below it. Fails for anything but files and directories.
fn for_each_file(
    directory: &Path,
    take: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => for_each_file(&entry.path(), take)?,
            kind if kind.is_file() => take(&entry.path())?,
            _ => {
                let text = "its directory contains something other than files";
                return Err(io::Error::new(ErrorKind::InvalidData, text));
            }
        }
    }
    take(directory)
}
