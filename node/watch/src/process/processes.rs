//! All processes of a build, including those whose parents have ended.
//!
//! This process becomes the parent of orphaned descendants (as a *subreaper*, prctl(2)), so that it
//! can end every process of a build. Processes that mesh itself starts meanwhile do not have the
//! system call filter of the build, by which the two are distinguished.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_protocol::limits::SYNC_NAME;
use rustix::process::{
    Signal, WaitId, WaitIdOptions, WaitOptions, getpgid, getpgrp, kill_process, waitid, waitpid,
};

use super::ancestors::{parent_of, status_of};
use super::id_of;
use super::state::{has_ended, is_about_to_handle};
use crate::Pid;

/// Maximum time to wait until killed processes are gone.
const PATIENCE: Duration = Duration::from_secs(5);

/// Maximum time to wait until processes have taken a signal. One that waits for a disk or a debugger may take longer.
const DELIVERY: Duration = Duration::from_secs(1);

/// Interval between searches for remaining processes. Most are not our children, so that there is
/// nothing to wait for.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Maximum number of attempts to read a consistent list of processes.
const READINGS_MAX: usize = 100;

/// Descendants of this process, except for those that it had before the build.
#[derive(Debug)]
pub struct Processes {
    own: BTreeSet<Pid>,
    /// Processes of the build have a system call filter.
    are_watched: bool,
}

impl Processes {
    /// Notes the processes that exist already. To be called before the build command starts.
    pub fn before_build(are_watched: bool) -> Self {
        // Where this is not allowed, orphaned processes are not found.
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        Self { own: all_processes().filter(|pid| is_child(*pid)).collect(), are_watched }
    }

    /// Returns the processes of the build, including those that have ended and were not waited for.
    pub fn alive(&self) -> Vec<Pid> {
        let (this, own_filters) = (std::process::id(), filters("self"));
        let parents = parents();
        let mut children: BTreeMap<Pid, Vec<Pid>> = BTreeMap::new();
        for (pid, parent) in &parents {
            children.entry(*parent).or_default().push(*pid);
        }
        let mut found = Vec::new();
        let mut next = vec![this];
        while let Some(parent) = next.pop() {
            for pid in children.get(&parent).into_iter().flatten() {
                let is_plain = || self.are_watched && filters(&pid.to_string()) <= own_filters;
                let is_ours =
                    parent == this && (self.own.contains(pid) || is_plain() || is_of_store(*pid));
                if !is_ours {
                    found.push(*pid);
                    next.push(*pid);
                }
            }
        }
        found
    }

    /// Returns true if no process of the build runs.
    pub fn is_empty(&self) -> bool {
        self.alive().into_iter().all(has_ended)
    }

    /// Sends a signal to the processes in our process group, as a terminal does.
    ///
    /// Parents come first, and enter their handlers before the next process gets it. A `make` that reaps a dead child just
    /// before its handler waits for that child again, and exits with 2 instead of dying by the signal.
    pub fn signal(&self, signal: Signal) {
        let begin = Instant::now();
        for pid in self.alive().into_iter().filter(|pid| is_in_own_group(*pid)) {
            send(pid, signal);
            while is_about_to_handle(pid, signal) && begin.elapsed() < DELIVERY {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    /// Returns true if this process belongs to the build.
    pub fn contains(&self, pid: Pid) -> bool {
        self.alive().contains(&pid)
    }

    /// Kills all processes, and waits until they are gone. Leaves the exit status of the build
    /// command `command` to the thread that waits for it.
    pub fn kill(&self, command: Pid) {
        let begin = Instant::now();
        loop {
            let alive = self.alive();
            if alive.is_empty() || begin.elapsed() > PATIENCE {
                return;
            }
            for number in alive {
                let Some(pid) = id_of(number) else { continue };
                // It may have ended already, and be a zombie of this process or of another.
                let _ = kill_process(pid, Signal::KILL);
                if number != command {
                    let _ = waitpid(Some(pid), WaitOptions::NOHANG);
                }
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

/// Returns true if a process is in our process group, and so receives the same signals from the terminal.
pub fn is_in_own_group(pid: Pid) -> bool {
    id_of(pid).is_some_and(|pid| getpgid(Some(pid)) == Ok(getpgrp()))
}

/// Sends a signal to a process, unless it has ended.
pub fn send(pid: Pid, signal: Signal) {
    let _ = id_of(pid).map(|pid| kill_process(pid, signal));
}

/// Kills the processes of a build that was killed. They know the socket of the build, which is in
/// this directory.
pub fn kill_processes_of(place: &Path) {
    /// Maximum number of searches for processes that were started meanwhile.
    const SEARCHES_MAX: usize = 100;
    let variable = [SOCKET_VARIABLE.as_bytes(), b"=", place.as_os_str().as_bytes()].concat();
    for _ in 0..SEARCHES_MAX {
        let mut killed = false;
        for pid in all_processes() {
            let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            let is_of_build =
                environment.split(|byte| *byte == 0).any(|it| it.starts_with(&variable));
            if is_of_build && !has_ended(pid) {
                killed |= id_of(pid).is_some_and(|pid| kill_process(pid, Signal::KILL).is_ok());
            }
        }
        if !killed {
            return;
        }
    }
}

/// Returns true if the process writes the store to the disk.
fn is_of_store(pid: Pid) -> bool {
    status_of(&pid.to_string(), "Name").is_some_and(|name| name.as_bytes() == SYNC_NAME.to_bytes())
}

/// Returns the number of system call filters of a process (proc_pid_status(5), Linux 5.9).
pub(super) fn filters(pid: &str) -> u32 {
    status_of(pid, "Seccomp_filters").and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Returns all processes with their parents.
///
/// Processes are read one by one. If a parent ends meanwhile, its child has another parent by then,
/// and seems to come from nowhere. All are read again in this case.
fn parents() -> BTreeMap<Pid, Pid> {
    let mut parents = read_parents();
    for _ in 0..READINGS_MAX {
        let is_whole = |parent: &Pid| *parent == 0 || parents.contains_key(parent);
        if parents.values().all(is_whole) {
            break;
        }
        parents = read_parents();
    }
    parents
}

/// Sends a signal to all that descend from a process. Calls `first` once they are known, which may end that process.
pub fn signal_descendants(root: Pid, signal: Signal, first: impl FnOnce()) {
    let (mut parents, mut found) = (parents(), vec![root]);
    while let Some(child) = parents.iter().find(|(_, parent)| found.contains(parent)) {
        let child = *child.0;
        parents.remove(&child);
        found.push(child);
    }
    first();
    for pid in found.into_iter().skip(1).filter_map(id_of) {
        // It may have ended already.
        let _ = kill_process(pid, signal);
    }
}

fn read_parents() -> BTreeMap<Pid, Pid> {
    all_processes().filter_map(|pid| Some((pid, parent_of(pid)?))).collect()
}

/// Returns the ids of all processes that this one can see.
pub fn all_processes() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns true for a child of this process. That is far cheaper than reading its parent.
pub(super) fn is_child(pid: Pid) -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    id_of(pid).is_some_and(|pid| waitid(WaitId::Pid(pid), options).is_ok())
}
