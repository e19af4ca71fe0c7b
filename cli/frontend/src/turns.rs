//! A bound on the compilers that plans run on this machine at once.

use parking_lot::{Condvar, Mutex};

/// Number of turns for each core. A build that is as wide as the mesh would otherwise exhaust the memory of this
/// machine. Several for each core keep short runs from waiting behind long ones.
const TURNS_PER_CORE: usize = 4;

/// Counting semaphore for threads.
#[derive(Debug)]
pub(crate) struct Turns {
    free: Mutex<usize>,
    freed: Condvar,
}

impl Default for Turns {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { free: Mutex::new(cores * TURNS_PER_CORE), freed: Condvar::new() }
    }
}

impl Turns {
    /// Waits for a turn, and does the work in it.
    pub(crate) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut free = self.free.lock();
        self.freed.wait_while(&mut free, |free| *free == 0);
        *free -= 1;
        drop(free);
        let result = work();
        *self.free.lock() += 1;
        self.freed.notify_one();
        result
    }
}
