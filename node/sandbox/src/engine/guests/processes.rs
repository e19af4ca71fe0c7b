//! The processes of guests and their place in the kernel's scheduler, as `/proc` shows them to the engine.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, getpriority_process};
use rustix::thread::{CpuSet, sched_getaffinity};

use super::cores::Guest;
use crate::engine::process::IDLE_NICENESS;
use crate::proc::Stat;

/// Time between two changes of autogroups that the kernel requires of all ordinary users together.
const AUTOGROUP_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of attempts to change an autogroup.
const AUTOGROUP_ATTEMPTS: usize = 50;

/// Gives the session of a process the lowest weight. Returns false if it keeps a higher one.
pub(super) fn lower_autogroup(pid: u32) -> bool {
    for _ in 0..AUTOGROUP_ATTEMPTS {
        match fs::write(format!("/proc/{pid}/autogroup"), IDLE_NICENESS.to_string()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(AUTOGROUP_PAUSE);
            }
            // A kernel without autogroups has no such file.
            written => return written.is_ok() || !Path::new("/proc/self/autogroup").exists(),
        }
    }
    false
}

/// Returns true if this process is in a control group that competes with others for the cores.
pub(super) fn is_in_weighted_group() -> bool {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    is_weighted(&read("/proc/self/cgroup"), &read("/sys/fs/cgroup/cgroup.subtree_control"))
}

fn is_weighted(groups: &str, of_root: &str) -> bool {
    let groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    groups.filter(|(_, path)| *path != "/").any(|(controllers, _)| {
        let controllers = if controllers.is_empty() { of_root } else { controllers };
        controllers.split([',', ' ', '\n']).any(|name| name == "cpu")
    })
}

/// Returns the threads of jobs, which are given with the descriptors of their init processes.
pub(super) fn find(inits: &[(u64, Arc<OwnedFd>)], launcher: u32) -> BTreeMap<u64, Guest> {
    let jobs: BTreeMap<u32, u64> =
        inits.iter().filter_map(|(id, init)| Some((pid_of(init)?, *id))).collect();
    let mut guests: BTreeMap<u64, Guest> = BTreeMap::new();
    if jobs.is_empty() {
        return guests;
    }
    // A guest cannot leave its niceness, and asking for that costs far less than reading a file.
    let is_nice = |pid: &u32| getpriority_process(to_pid(*pid)) == Ok(IDLE_NICENESS);
    let all: BTreeMap<u32, Stat> =
        numbers("/proc").filter(is_nice).filter_map(|pid| Some((pid, Stat::of(pid)?))).collect();
    for (pid, stat) in &all {
        let ancestors = std::iter::successors(Some(stat.parent), |it| Some(all.get(it)?.parent));
        let Some(job) = ancestors.take(all.len()).find_map(|it| jobs.get(&it)) else { continue };
        let guest = guests.entry(*job).or_default();
        guest.has_weight |= stat.session != launcher;
        guest.threads.extend(numbers(&format!("/proc/{pid}/task")).filter_map(|thread| {
            let stat = Stat::read(&format!("/proc/{pid}/task/{thread}/stat"));
            let core = stat.filter(Stat::is_runnable)?.core;
            let allowed = sched_getaffinity(to_pid(thread)).ok()?;
            Some((core, (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect()))
        }));
    }
    guests
}

fn to_pid(number: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(number).ok()?)
}

/// Returns the entries of a directory whose names are numbers.
fn numbers(directory: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn pid_of(pidfd: &OwnedFd) -> Option<u32> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd())).ok()?;
    info.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_a_weight_if_the_controller_reaches_it() {
        let unit = "0::/user.slice/user-1000.slice/session-2.scope\n";
        assert!(is_weighted(unit, "memory pids cpu\n"));
        assert!(!is_weighted(unit, "cpuset memory pids\n"));
        assert!(!is_weighted("0::/\n", "cpu\n"));
        assert!(is_weighted("2:cpu,cpuacct:/batch\n0::/\n", ""));
        assert!(!is_weighted("3:cpuset:/a\n2:cpu:/\n0::/a\n", ""));
    }
}
