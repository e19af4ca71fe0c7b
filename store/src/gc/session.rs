//! Sessions: the processes that have the store open, with the start of each.
//!
//! Each session locks a file of its own, so that killed processes are not counted. The file is
//! locked before it is moved to `sessions/`, so that nobody mistakes it for that of a dead process.
//! Its modification time is the start of the session, on the same clock as access times.
//!
//! A process that runs for weeks would protect everything used since its start. So it renews its
//! session from time to time, which begins a new *epoch*, in which used objects are marked again.
//! From the second renewal on, the session counts as started with the previous epoch. So an object
//! used just before a renewal, by a process that does not know of it, stays protected for another
//! epoch.
//!
//! ```text
//!   begin      renew      renew      renew
//!     |--------- | -------- | -------- | ----- now
//!                           ^ objects used since then count as in use
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use crate::error::{Context, StoreError};
use crate::layout::Layout;
use crate::sys::files;
use crate::sys::lock;
use crate::sys::{self, Temporary};

/// Time stamps of files lag behind the clock by up to a tick. A second is more than any tick.
const CLOCK_SLACK: Duration = Duration::from_secs(1);

/// Content of the file of a session that renews itself.
const RENEWED: &[u8] = b"renewed\n";

/// The session of this process. It ends when dropped, or when the process ends.
#[derive(Debug)]
pub(crate) struct StoreSession {
    path: PathBuf,
    pub(crate) start: SystemTime,
    lock: File,
    is_over: AtomicBool,
}

impl StoreSession {
    /// Returns the file of the session.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Declares that this session renews itself, regularly and on request.
    pub(crate) fn mark_renewed(&self) -> Result<(), StoreError> {
        (&self.lock).write_all(RENEWED).with_path("write", &self.path)?;
        self.set_start(self.start)
    }

    /// Ends the session, so that it protects no objects any more.
    pub(crate) fn end(&self) {
        if !self.is_over.swap(true, Ordering::AcqRel) {
            // If the file is not removed, it is unlocked at least, and the next process that sees
            // it removes it.
            let _ = fs::remove_file(&self.path);
            let _ = lock::unlock(&self.lock, &self.path);
        }
    }

    /// Sets the time at which the session counts as started.
    pub(crate) fn set_start(&self, start: SystemTime) -> Result<(), StoreError> {
        sys::set_modification_time(&self.lock, start).with_path("set the times of", &self.path)
    }

    pub(crate) fn begin(layout: &Layout) -> Result<Self, StoreError> {
        let temporary = Temporary::file(&layout.tmp())?;
        let lock = temporary.file_handle().try_clone().with_path("open", temporary.path())?;
        lock::try_keep_lock(&lock);
        let start = lock.metadata().and_then(|metadata| metadata.modified());
        let start = start.with_path("look at", temporary.path())?;
        let directory = layout.path("sessions");
        loop {
            // A process with the same number in another PID namespace may have the name.
            let name = sys::unique_name("");
            let path = directory.join(name);
            match sys::rename_to_free(temporary.path(), &path) {
                Ok(()) => {
                    return Ok(Self { path, start, lock, is_over: AtomicBool::new(false) });
                }
                Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(StoreError::io("register in", &directory, error)),
            }
        }
    }
}

impl Drop for StoreSession {
    fn drop(&mut self) {
        self.end();
    }
}

/// All live sessions: their number, and the start of the oldest.
pub(crate) struct Live {
    pub(crate) count: u64,
    /// Objects used since then are in use. The current time, if no process has the store open.
    pub(crate) oldest: SystemTime,
    /// Processes that they belong to, as in the names of temporary files.
    pub(crate) processes: BTreeSet<String>,
}

/// Finds the live sessions, and removes the files of dead ones.
///
/// Until it is renewed, the session `exact` needs no slack: its start is a time stamp of the file
/// system, like the uses that follow it. It does not protect what the previous command has used.
pub(crate) fn find_live_sessions(
    layout: &Layout,
    exact: Option<&StoreSession>,
) -> Result<Live, StoreError> {
    let (mut count, mut oldest, mut processes) = (0, None::<SystemTime>, BTreeSet::new());
    for_each_live(layout, &mut |path, metadata| {
        count += 1;
        let process = path.file_name().and_then(|name| sys::process_of(name.to_str()?));
        processes.extend(process.map(str::to_owned));
        if let Ok(start) = metadata.modified() {
            let is_exact = exact.is_some_and(|it| it.path == path && it.start == start);
            let start = if is_exact { start } else { start - CLOCK_SLACK };
            oldest = Some(oldest.map_or(start, |oldest| oldest.min(start)));
        }
    })?;
    let oldest = oldest.unwrap_or_else(|| SystemTime::now() - CLOCK_SLACK);
    Ok(Live { count, oldest, processes })
}

/// Returns the live sessions that renew themselves, with the time at which each counts as started.
pub(crate) fn renewals(layout: &Layout) -> Result<BTreeMap<PathBuf, SystemTime>, StoreError> {
    let mut renewals = BTreeMap::new();
    for_each_live(layout, &mut |path, metadata| {
        if metadata.len() > 0
            && let Ok(start) = metadata.modified()
        {
            renewals.insert(path.to_owned(), start);
        }
    })?;
    Ok(renewals)
}

fn for_each_live(
    layout: &Layout,
    take: &mut dyn FnMut(&Path, &fs::Metadata),
) -> Result<(), StoreError> {
    let directory = layout.path("sessions");
    for entry in fs::read_dir(&directory).with_path("list", &directory)? {
        let path = entry.with_path("list", &directory)?.path();
        // NFS grants an exclusive lock only on a file that is open for writing.
        let Ok(file) = files::open(&path, OpenOptions::new().read(true).write(true)) else {
            // The session ended meanwhile, or the file is not a session.
            continue;
        };
        if lock::try_keep_lock(&file) {
            // Closed first, because NFS and FUSE only rename a file that is open.
            drop(file);
            sys::remove(&path)?;
            continue;
        }
        take(&path, &file.metadata().with_path("look at", &path)?);
    }
    Ok(())
}
