//! Locks that processes share, with a deadline.
//!
//! The holder of a lock may be stopped (Ctrl-Z), traced, or stuck on a dead disk. A process that
//! waits for it without a limit would be stuck too, and so would every process that waits for that
//! one. So each wait ends with an error that names the lock and, if the kernel reports it, its
//! holder.

use std::fs::TryLockError;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};
use crate::sys;

/// Maximum time to wait for a lock. Appending to the log takes microseconds, and compacting it
/// seconds, so a process that has the lock for longer does not work.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two attempts, because `flock` has no deadline.
const PAUSE_MIN: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// An advisory lock on a whole file. It is released when dropped, or when the process ends.
#[derive(Debug)]
pub(crate) struct FileLock<'file>(&'file File);

impl<'file> FileLock<'file> {
    /// Waits for the lock, for at most [`TIMEOUT`].
    pub(crate) fn acquire(file: &'file File, path: &Path) -> Result<Self, StoreError> {
        Self::within(file, path, TIMEOUT)
    }

    fn within(file: &'file File, path: &Path, patience: Duration) -> Result<Self, StoreError> {
        let until = Instant::now() + patience;
        let mut pause = PAUSE_MIN;
        loop {
            // Behaves as if another process had the lock for too long.
            let is_refused = fault::at(FaultPoint::Lock).is_err();
            if let Some(lock) = Self::try_acquire(file, path)?.filter(|_| !is_refused) {
                return Ok(lock);
            }
            if Instant::now() >= until || is_refused {
                let (path, holder) = (path.to_owned(), holder(file));
                return Err(StoreError::Locked { path, seconds: patience.as_secs(), holder });
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the lock; `None` if another process has it.
    pub(crate) fn try_acquire(file: &'file File, path: &Path) -> Result<Option<Self>, StoreError> {
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(StoreError::io("lock", path, error)),
        }
    }
}

impl Drop for FileLock<'_> {
    fn drop(&mut self) {
        // Releasing a lock cannot fail.
        let _ = self.0.unlock();
    }
}

/// Describes the process that has the lock on a file; `None` if the kernel does not tell, as for
/// processes in another PID namespace.
fn holder(file: &File) -> Option<String> {
    let metadata = file.metadata().ok()?;
    let (major, minor) = (rustix::fs::major(metadata.dev()), rustix::fs::minor(metadata.dev()));
    let place = format!("{major:02x}:{minor:02x}:{}", metadata.ino());
    let locks = fs::read_to_string("/proc/locks").ok()?;
    let pid = locks.lines().find_map(|line| {
        // "1: FLOCK  ADVISORY  WRITE 1234 08:02:5678 0 EOF"; waiting processes begin with "1: ->".
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1) == Some(&"FLOCK") && fields.get(5) == Some(&place.as_str());
        fields.get(4).filter(|_| is_it)?.parse::<u32>().ok()
    })?;
    if pid == 0 {
        return None;
    }
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some(match name.trim() {
        "" => format!("process {pid}"),
        name => format!("process {pid} ({name})"),
    })
}

/// A lock for threads of this process and for other processes.
#[derive(Debug)]
pub(crate) struct SharedLock {
    file: File,
    path: PathBuf,
    /// True if a thread of this process has the lock, or waits for other processes.
    taken: Mutex<bool>,
    freed: Condvar,
}

/// The acquired lock, released when dropped.
#[derive(Debug)]
pub(crate) struct LockGuard<'lock> {
    // Dropped in this order, so that no other thread locks the file before it is free.
    _file: FileLock<'lock>,
    _turn: Turn<'lock>,
}

#[derive(Debug)]
struct Turn<'lock>(&'lock SharedLock);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        *self.0.taken.lock() = false;
        self.0.freed.notify_one();
    }
}

impl SharedLock {
    pub(crate) fn open(path: PathBuf) -> Result<Self, StoreError> {
        let file = sys::open_lock_file(&path)?;
        Ok(Self { file, path, taken: Mutex::default(), freed: Condvar::new() })
    }

    /// Waits for the lock, for at most [`TIMEOUT`].
    pub(crate) fn lock(&self) -> Result<LockGuard<'_>, StoreError> {
        self.lock_within(TIMEOUT)
    }

    fn lock_within(&self, patience: Duration) -> Result<LockGuard<'_>, StoreError> {
        let until = Instant::now() + patience;
        let mut taken = self.taken.lock();
        self.freed.wait_while_for(&mut taken, |taken| *taken, patience);
        if *taken {
            let (path, holder) = (self.path.clone(), holder(&self.file));
            return Err(StoreError::Locked { path, seconds: patience.as_secs(), holder });
        }
        *taken = true;
        drop(taken);
        let turn = Turn(self);
        let left = until.saturating_duration_since(Instant::now());
        let file = FileLock::within(&self.file, &self.path, left)?;
        Ok(LockGuard { _file: file, _turn: turn })
    }

    /// Returns the lock; `None` if anybody has it.
    pub(crate) fn try_lock(&self) -> Result<Option<LockGuard<'_>>, StoreError> {
        let mut taken = self.taken.lock();
        if *taken {
            return Ok(None);
        }
        *taken = true;
        drop(taken);
        let turn = Turn(self);
        let file = FileLock::try_acquire(&self.file, &self.path)?;
        Ok(file.map(|file| LockGuard { _file: file, _turn: turn }))
    }
}

/// Acquires the lock if it is free, until the file is closed.
pub(crate) fn try_keep_lock(file: &File) -> bool {
    file.try_lock().is_ok()
}

/// Releases a lock that [`try_keep_lock`] acquired.
pub(crate) fn unlock(file: &File, path: &Path) -> Result<(), StoreError> {
    file.unlock().with_path("unlock", path)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_timeout_names_the_lock_and_its_holder() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("lock");
        let lock = SharedLock::open(path.clone()).unwrap();
        // Another open file of the same path behaves like another process.
        let other = sys::open_lock_file(&path).unwrap();
        assert!(try_keep_lock(&other));
        assert!(lock.try_lock().unwrap().is_none());
        let error = lock.lock_within(Duration::ZERO).unwrap_err();
        let StoreError::Locked { path: named, holder, .. } = &error else { panic!("{error}") };
        assert_eq!(*named, path);
        if fs::read_to_string("/proc/locks").is_ok_and(|text| !text.is_empty()) {
            let own = format!("process {} (", std::process::id());
            assert!(holder.as_ref().is_some_and(|it| it.starts_with(&own)), "{error}");
        }
        unlock(&other, &path).unwrap();
        let held = lock.lock().unwrap();
        assert!(lock.lock_within(Duration::ZERO).is_err(), "another thread has it");
        drop(held);
        assert!(lock.try_lock().unwrap().is_some());
    }

    #[test]
    fn only_one_thread_has_the_lock() {
        let home = tempfile::tempdir().unwrap();
        let lock = SharedLock::open(home.path().join("lock")).unwrap();
        let (inside, rounds) = (AtomicU32::new(0), AtomicU32::new(0));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..100 {
                        let _held = lock.lock().unwrap();
                        assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                        rounds.fetch_add(1, Ordering::SeqCst);
                        inside.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
        assert_eq!(rounds.into_inner(), 400);
    }
}
