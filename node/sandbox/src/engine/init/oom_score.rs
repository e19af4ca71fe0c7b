//! The memory score of jobs: `oom_score_adj`, see proc(5). When a machine runs out of memory, the kernel
//! kills the processes with the highest scores first.
//!
//! A process sets its score through its own directory in /proc. Only a job with a device has a writable /proc. The
//! init process of a sandbox therefore keeps its own file open from before. It sets the score of a job, which
//! its children inherit, while it creates the program's process. Every process may raise its score, and lower
//! it again to the previous value.

use std::fs::File;
use std::os::unix::fs::FileExt;

/// Score of a job: the maximum. The kernel kills jobs before all other processes, and before the init process
/// of a sandbox, which has to report the end of its job.
const JOB_SCORE: &str = "1000";

/// The file and the original score of this process; none if the score cannot be changed.
pub(crate) struct OomScore(Option<(File, String)>);

impl OomScore {
    /// Opens the file of this process.
    pub(crate) fn open() -> Self {
        let path = "/proc/self/oom_score_adj";
        let file = File::options().read(true).write(true).open(path);
        Self(file.ok().and_then(|file| {
            let mut own = [0; 16];
            let length = file.read_at(&mut own, 0).ok()?;
            Some((file, String::from_utf8_lossy(&own[..length]).into_owned()))
        }))
    }

    /// Returns whether the score can be raised and lowered again.
    pub(crate) fn is_adjustable(&self) -> bool {
        let set = |text: &str| self.set(text).is_some_and(|set| set.is_ok());
        self.0.as_ref().is_some_and(|(_, own)| set(JOB_SCORE) && set(own))
    }

    /// Runs `make`, which creates a process, with the score of a job.
    pub(crate) fn with_job_score<T>(&self, make: impl FnOnce() -> T) -> T {
        // After a failure, the program runs with the unchanged score. `mesh doctor` reports this.
        let _ = self.set(JOB_SCORE);
        let made = make();
        if let Some((_, own)) = &self.0 {
            let _ = self.set(own);
        }
        made
    }

    fn set(&self, text: &str) -> Option<std::io::Result<()>> {
        self.0.as_ref().map(|(file, _)| file.write_all_at(text.as_bytes(), 0))
    }
}
