//! The index on disk. No other file names sled.
//!
//! sled 0.34 is not developed any more. Measurements showed that it loses or corrupts its data in
//! power failures (its flush does not reach the disk), and panics on damaged files. So it only
//! stores data that can be rebuilt, every call catches its panics, and the store opens it only if
//! its last owner closed it, and either since the machine was started or with a synchronisation of its files.

use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use super::IndexError;
use super::bucket::Name;
use crate::fault::{self, FaultPoint};

/// Size of the cache. The kernel has the rest.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;

/// Time to wait for the file lock of a database that its last owner has closed. sled's threads, and
/// children forked meanwhile, keep the descriptor open for a few milliseconds longer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two attempts: sled tries the lock without waiting.
const LOCK_PAUSE: Duration = Duration::from_millis(2);

/// A sled database with all tables in one tree.
#[derive(Debug)]
pub(super) struct Database {
    // `None` after it was dropped, which happens where a panic can be caught.
    database: Option<sled::Db>,
}

impl Database {
    /// Opens or creates the database in `directory`.
    pub(super) fn open(directory: &Path) -> Result<Self, IndexError> {
        let config = sled::Config::new()
            .path(directory)
            .cache_capacity(CACHE_BYTES)
            // sled's own flush thread only delays closing. The store flushes when it commits.
            .flush_every_ms(None);
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let database = guarded(|| {
            loop {
                match config.open() {
                    Err(error) if is_locked(&error) && Instant::now() < deadline => {
                        std::thread::sleep(LOCK_PAUSE);
                    }
                    opened => return opened,
                }
            }
        })?;
        Ok(Self { database: Some(database) })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        self.with(|database| Ok(database.get(key)?.map(|value| value.to_vec())))
    }

    /// Sets a value. An empty one removes the key.
    pub(super) fn set(&self, key: &[u8], value: &[u8]) -> Result<(), IndexError> {
        self.with(|database| match value {
            [] => database.remove(key).map(drop),
            _ => database.insert(key, value).map(drop),
        })
    }

    /// Returns the first keys of a range, with their values.
    pub(super) fn first(
        &self,
        range: std::ops::RangeInclusive<Name>,
        count: usize,
    ) -> Result<Vec<(Name, Vec<u8>)>, IndexError> {
        self.with(|database| {
            let mut all = Vec::new();
            for entry in database.range(range).take(count) {
                let (key, value) = entry?;
                all.extend(key.first_chunk().map(|key| (*key, value.to_vec())));
            }
            Ok(all)
        })
    }

    /// Passes all data to the operating system, so that the next process finds it.
    pub(super) fn flush(&self) -> Result<(), IndexError> {
        self.with(|database| database.flush().map(drop))
    }

    fn with<T>(&self, call: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, IndexError> {
        fault::at(FaultPoint::Index).map_err(|error| IndexError(error.to_string()))?;
        match &self.database {
            Some(database) => guarded(|| call(database)),
            None => Err(IndexError("closed".to_owned())),
        }
    }
}

/// Returns whether another descriptor holds the database's file lock. sled has no error kind for
/// this case.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.kind() == ErrorKind::Other)
}

/// Converts sled's errors and panics to errors.
fn guarded<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, IndexError> {
    // After a panic, nobody uses the database again, so broken invariants do not matter.
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(IndexError(error.to_string())),
        Err(payload) => {
            let text = payload
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| payload.downcast_ref::<&str>().copied());
            Err(IndexError(format!("panic: {}", text.unwrap_or("without a message"))))
        }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Data that is not written here is rebuilt.
        let database = self.database.take();
        let _ = guarded(|| {
            drop(database);
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::lock;

    #[test]
    fn open_waits_for_the_lock_of_a_closed_database() {
        let directory = tempfile::tempdir().unwrap();
        drop(Database::open(directory.path()).unwrap());
        let late = std::fs::File::open(directory.path().join("db")).unwrap();
        while !lock::try_keep_lock(&late) {
            std::thread::yield_now();
        }
        std::thread::scope(|scope| {
            let opened = scope.spawn(|| Database::open(directory.path()).map(drop));
            drop(late);
            opened.join().unwrap().unwrap();
        });
    }
}
