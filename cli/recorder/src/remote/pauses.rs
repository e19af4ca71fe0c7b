//! Notices that the processes of a sandbox were stopped for a while.
//!
//! The engine repeats a job that fails after a freeze. The job of a failed test succeeds, because its report is wanted,
//! so the recorder has to notice the freeze itself.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Time between two readings of the clock.
const STEP: Duration = Duration::from_millis(250);

/// Time between two readings that shows a pause.
const PAUSE: Duration = Duration::from_millis(1250);

/// A thread that looks at the clock.
pub(super) struct Pauses(mpsc::Sender<()>, JoinHandle<bool>);

impl Pauses {
    pub(super) fn watch() -> io::Result<Self> {
        let (end, ended) = mpsc::channel();
        let thread = std::thread::Builder::new().spawn(move || {
            let mut last = Instant::now();
            loop {
                let is_last = ended.recv_timeout(STEP) != Err(RecvTimeoutError::Timeout);
                let was_paused = std::mem::replace(&mut last, Instant::now()).elapsed() >= PAUSE;
                if is_last || was_paused {
                    return was_paused;
                }
            }
        })?;
        Ok(Self(end, thread))
    }

    /// Returns true if there was a pause.
    pub(super) fn end(self) -> bool {
        drop(self.0);
        self.1.join().unwrap_or(false)
    }
}
