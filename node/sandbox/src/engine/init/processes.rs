//! The processes of a job, as its init process sees them: all others with the same user.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use mesh_protocol::time::Span;
use rustix::fs::{AtFlags, Dir};

use crate::engine::ipc::{Step, StepError};
use crate::proc::{self, Stat, Status};

/// `/proc`, which stays open when the root changes.
#[derive(Clone)]
pub(crate) struct JobProcesses(Rc<File>);

impl JobProcesses {
    pub(crate) fn open() -> Result<Self, StepError> {
        File::open("/proc").map(Rc::new).map(Self).step("open /proc")
    }

    /// Returns true if this entry of `/proc` is a process or thread of the job.
    pub(crate) fn contains(&self, name: &str) -> bool {
        let has_same_user =
            |found: rustix::fs::Stat| found.st_uid == rustix::process::geteuid().as_raw();
        name.parse().is_ok_and(|pid: u32| pid != std::process::id())
            && rustix::fs::statat(self, name, AtFlags::empty()).is_ok_and(has_same_user)
    }

    pub(crate) fn list(&self) -> Vec<u32> {
        let entries = Dir::read_from(self).into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| {
            entry.file_name().to_str().ok().filter(|name| self.contains(name))?.parse().ok()
        });
        pids.collect()
    }

    pub(crate) fn has_thread(&self, process: i32, thread: u32) -> bool {
        rustix::fs::statat(self, format!("{process}/task/{thread}"), AtFlags::empty()).is_ok()
    }

    /// Returns the file name of a thread's program.
    pub(crate) fn program_of(&self, thread: u32) -> Option<String> {
        let path = rustix::fs::readlinkat(self, format!("{thread}/exe"), Vec::new()).ok()?;
        path.to_str().ok()?.rsplit('/').next().map(str::to_owned)
    }

    pub(crate) fn process_of(&self, thread: u32) -> Option<u64> {
        Status::below(self, thread)?.process().map(u64::from)
    }

    /// Returns the processor time of these processes, and of the children that they have reaped.
    pub(super) fn cpu_time(&self) -> Span {
        let stats = self.list().into_iter().filter_map(|pid| Stat::below(self, pid));
        proc::duration_of(stats.map(|stat| stat.cpu_ticks).sum()).into()
    }

    /// Returns the bytes that only these processes use: pages without a file behind them, and page tables, which also
    /// grow when a process only reads memory that it never wrote.
    pub(super) fn memory_bytes(&self) -> u64 {
        let statuses = self.list().into_iter().filter_map(|pid| Status::below(self, pid));
        let sizes =
            statuses.flat_map(|status| ["RssAnon", "VmSwap", "VmPTE"].map(|it| status.bytes(it)));
        sizes.flatten().sum()
    }
}

impl AsFd for JobProcesses {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
