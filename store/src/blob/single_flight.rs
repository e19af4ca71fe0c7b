//! Deduplicates concurrent work: when several threads need the same derived file, one creates it
//! and the others wait.
//!
//! Jobs that start together need the same programs and trees. If each created its own, all but one
//! would be discarded.

use std::collections::HashSet;

use parking_lot::{Condvar, Mutex};

use crate::blob::FileKey;

#[derive(Debug, Default)]
pub(crate) struct SingleFlight {
    under_way: Mutex<HashSet<FileKey>>,
    ended: Condvar,
}

/// The right to create one file, released when dropped.
pub(crate) struct Flight<'a> {
    single_flight: &'a SingleFlight,
    key: FileKey,
}

impl SingleFlight {
    /// Waits until no other thread creates this. The other one may have created it, so the caller
    /// must check again.
    ///
    /// A thread that creates a tree also creates programs, but never the other way round, so there
    /// is no deadlock.
    pub(crate) fn begin(&self, key: FileKey) -> Flight<'_> {
        let mut under_way = self.under_way.lock();
        while !under_way.insert(key) {
            self.ended.wait(&mut under_way);
        }
        Flight { single_flight: self, key }
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.single_flight.under_way.lock().remove(&self.key);
        self.single_flight.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use mesh_protocol::name::Digest;

    use super::*;
    use crate::blob::FileForm;

    #[test]
    fn only_one_thread_creates_a_file() {
        let (single_flight, made) = (SingleFlight::default(), AtomicUsize::new(0));
        let key = |form| (form, Digest::of(b"x"));
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let _flight = single_flight.begin(key(FileForm::Tree));
                    let before = made.load(Ordering::SeqCst);
                    // Creating a tree includes creating its programs.
                    drop(single_flight.begin(key(FileForm::Executable)));
                    thread::yield_now();
                    made.store(before + 1, Ordering::SeqCst);
                });
            }
        });
        assert_eq!(made.into_inner(), 8, "no two at once");
    }
}
