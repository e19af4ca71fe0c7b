//! The processes of a job, as its init process sees them: all others with the same user, or those of a process group.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use mesh_protocol::time::Span;
use mesh_store::OBJECT_MTIME_S;
use rustix::fs::{AtFlags, Dir, Mode, OFlags};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};

use crate::engine::ipc::{Step, StepError};
use crate::engine::process;
use crate::proc::{self, Stat, Status};

/// `/proc`, which stays open when the root changes.
#[derive(Clone)]
pub(crate) struct JobProcesses {
    proc: Rc<File>,
    /// The program, if the job shares its user, and has only the process group that the program leads.
    leader: Option<Pid>,
}

impl JobProcesses {
    pub(crate) fn open() -> Result<Self, StepError> {
        Ok(Self { proc: Rc::new(File::open("/proc").step("open /proc")?), leader: None })
    }

    /// Returns the processes of the group that this child leads.
    pub(crate) fn led_by(self, leader: Pid) -> Self {
        Self { leader: Some(leader), ..self }
    }

    /// Sends a signal to all of them.
    pub(super) fn signal(&self, signal: Signal) {
        let Some(leader) = self.leader else { return process::signal_all_others(signal) };
        // The leader may be outside of its group for a moment. Once it is reaped, its number is no longer its own.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if rustix::process::waitid(WaitId::Pid(leader), options).is_ok() {
            let _ = rustix::process::kill_process(leader, signal);
        }
        // Fails if no process is left.
        let _ = rustix::process::kill_process_group(leader, signal);
    }

    /// Returns true if this entry of `/proc` is a process or thread of the job.
    pub(crate) fn contains(&self, name: &str) -> bool {
        if let Some(leader) = self.leader {
            let pid = name.parse().ok().and_then(Pid::from_raw);
            return pid.is_some() && process::group_of(pid) == leader.as_raw_nonzero().get();
        }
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

    /// Returns the number of their threads.
    pub(super) fn threads(&self) -> u64 {
        let of = |pid| Status::below(self, pid)?.field("Threads")?.parse::<u64>().ok();
        self.list().into_iter().filter_map(of).sum()
    }

    /// Returns the space of the largest file that they have open, apart from inputs, in bytes.
    pub(super) fn largest_written_bytes(&self) -> u64 {
        let of = |pid| {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let open = rustix::fs::openat(self, format!("{pid}/fd"), flags, Mode::empty()).ok()?;
            let files = Dir::read_from(&open).ok()?.flatten();
            let files = files
                .filter_map(|it| rustix::fs::statat(&open, it.file_name(), AtFlags::empty()).ok());
            files
                .filter(|it| it.st_mtime != OBJECT_MTIME_S)
                .map(|it| it.st_blocks as u64 * 512)
                .max()
        };
        self.list().into_iter().filter_map(of).max().unwrap_or(0)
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
        self.proc.as_fd()
    }
}
