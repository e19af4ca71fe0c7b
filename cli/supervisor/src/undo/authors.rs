//! The programs that change each path while a build runs ahead.
//!
//! An interrupt undoes all that follows the first unfinished step. With `make -j`, a program may have run beside that
//! step, and may save its state when the signal arrives. A plain build would keep these files.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use mesh_watch::Pid;
use mesh_watch::process::ancestors::{ancestors, process_of};
use mesh_watch::process::remaining::{self, Ticks};
use mesh_watch::process::state::start_of;
use parking_lot::Mutex;

/// Time by which a program may notice a signal before mesh does: a quarter of a second.
const HEAD_START: Ticks = 25;

/// Paths whose changes are not undone.
pub(crate) type Spared = BTreeSet<PathBuf>;

/// The top of a tree of processes in which no call was answered early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Job {
    pub(crate) pid: Pid,
    pub(crate) start: Ticks,
}

/// The authors of the changes of one pass.
#[derive(Debug, Default)]
pub(crate) struct Authors {
    /// Ancestors of the calls that were answered early.
    ahead: Mutex<HashSet<Pid>>,
    /// For each path the only job that has changed it, and the time of the last change.
    changes: Mutex<HashMap<PathBuf, (Option<Job>, Ticks)>>,
}

impl Authors {
    /// Adds a call that is about to be answered early.
    pub(crate) fn add_caller(&self, caller: Pid) {
        let mut ahead = self.ahead.lock();
        for pid in ancestors(caller) {
            if !ahead.insert(pid) || pid == std::process::id() {
                break;
            }
        }
    }

    /// Returns the job of a process, unless the process has run ahead.
    pub(crate) fn job_of(&self, process: Pid) -> Option<Job> {
        let ahead = self.ahead.lock();
        let line = std::iter::once(process).chain(ancestors(process));
        let pid =
            line.take_while(|pid| !ahead.contains(pid) && *pid != std::process::id()).last()?;
        Some(Job { pid, start: start_of(pid)? })
    }

    /// Adds a change by a thread of the build, or else by mesh.
    pub(super) fn add_change(&self, path: &Path, by: Option<Pid>) {
        let job = by.and_then(|thread| self.job_of(process_of(thread)));
        let mut changes = self.changes.lock();
        let known = changes.entry(path.to_owned()).or_insert((job, 0));
        *known = (job.filter(|_| known.0 == job), remaining::now());
    }

    /// Returns the paths that jobs from before the time `ahead` have changed after a signal.
    pub(crate) fn spared(&self, ahead: Ticks, signalled: Ticks) -> Spared {
        let is_beside = |job: Job| job.start < ahead && !self.ahead.lock().contains(&job.pid);
        let changes = self.changes.lock();
        let last = changes
            .iter()
            .filter(|(_, (job, at))| at + HEAD_START >= signalled && job.is_some_and(is_beside));
        last.map(|(path, _)| path.clone()).collect()
    }
}
