//! Checks that a copy of one `make`, together with the files, is the whole state of a build.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use mesh_frontend::Inode;
use mesh_interposer::question::DESCRIPTORS;
use mesh_watch::process::ancestors::{ancestors, program_of, status_of};
use mesh_watch::process::state::{has_ended, system_call_of};
use mesh_watch::{Pid, is_inherited};

use crate::pass::Pass;
use crate::pass::question::is_checkpoint;

/// Interval and number of looks at a parent that has just started its child, and is about to wait for it.
const LOOK_EVERY: Duration = Duration::from_millis(2);
const LOOKS_MAX: usize = 100;

/// Facts from earlier checks.
#[derive(Debug)]
pub(super) struct Standstill {
    /// Mounts of the build command at its start. The undo log would not see files on further ones.
    mounts: Option<Vec<u8>>,
    /// A process that has prevented a checkpoint. Looking at it is cheaper than listing all.
    obstacle: Option<Pid>,
}

impl Standstill {
    /// Takes the build command that has just started.
    pub(super) fn new(command: Pid) -> Self {
        Self { mounts: mounts_of(command), obstacle: None }
    }

    /// Returns true if nothing else in the build can act before this `make` ends.
    pub(super) async fn holds(&mut self, pass: &Pass, make: Pid) -> bool {
        let line = line_of(make);
        let is_other = |pid: &Pid| is_beside(&line, *pid);
        let may_copy = !self.obstacle.as_ref().is_some_and(is_other)
            && program_of(make).is_some_and(|name| name.ends_with("make"))
            && has_only_repeatable_files(pass, make) == Some(true)
            && line
                .iter()
                .all(|pid| status_of(&pid.to_string(), "Threads").is_some_and(|it| it == "1"))
            && mounts_of(make) == self.mounts;
        if !may_copy {
            return false;
        }
        for parent in &line[1..] {
            if !waits_for_child(*parent).await {
                return false;
            }
        }
        self.obstacle = pass.processes.alive().into_iter().find(|pid| {
            // A copy could not reap a job that has ended.
            let is_job = || ancestors(*pid).next() == Some(make) && !is_checkpoint(*pid);
            is_other(pid) || is_job()
        });
        self.obstacle.is_none()
    }
}

/// Returns a process, and its ancestors in the build.
pub(super) fn line_of(pid: Pid) -> Vec<Pid> {
    [pid].into_iter().chain(ancestors(pid).take_while(|it| *it != std::process::id())).collect()
}

/// Returns true for a process that may act, and is not in `line`.
pub(super) fn is_beside(line: &[Pid], pid: Pid) -> bool {
    !line.contains(&pid) && !has_ended(pid) && !is_checkpoint(pid)
}

fn mounts_of(pid: Pid) -> Option<Vec<u8>> {
    std::fs::read(format!("/proc/{pid}/mounts")).ok()
}

async fn waits_for_child(pid: Pid) -> bool {
    for _ in 0..LOOKS_MAX {
        match system_call_of(pid) {
            Some(number) => return number == libc::SYS_wait4,
            None => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
    false
}

/// Checks the open files. A rollback cannot restore the pipes of `$(shell)` and of a jobserver, or output that mesh does not
/// hold back.
fn has_only_repeatable_files(pass: &Pass, pid: Pid) -> Option<bool> {
    let is_terminal = |file: &Metadata| {
        pass.output.terminal.as_ref().is_some_and(|it| it.is(file) && !it.is_substitute(file))
    };
    for entry in std::fs::read_dir(format!("/proc/{pid}/fd")).ok()? {
        let entry = entry.ok()?;
        let number: u32 = entry.file_name().to_str()?.parse().ok()?;
        let file = entry.path().metadata().ok()?;
        // The permissions of the link show the access mode (proc_pid_fd(5)).
        let is_reader = entry.metadata().ok()?.mode() & 0o200 == 0;
        let is_repeatable = match number {
            1 | 2 => pass.output.stream_to(&file).is_some() && !is_terminal(&file),
            _ if is_reader && (file.is_file() || file.is_dir()) => (number as usize) < DESCRIPTORS,
            _ => {
                is_inherited(number)
                    && Inode::at(format!("/proc/self/fd/{number}")) == Some(Inode::of(&file))
            }
        };
        if !is_repeatable {
            return Some(false);
        }
    }
    Some(true)
}
