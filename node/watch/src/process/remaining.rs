//! Finds the processes that a watched command has left.
//!
//! The kernel does not list the processes that have a filter of system calls. After the command has ended, each of them
//! is an orphan or descends from one. An orphan has more filters than this process, is younger than the command, and
//! its parent is one of the processes that can adopt it: this one, or an ancestor. Orphans of other commands may fit
//! this description too, so the search can find too much, but not too little.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use super::processes::{all_processes, filters, is_child};
use crate::Pid;
use crate::proc::Stat;
pub use crate::proc::Ticks;

/// Maximum number of attempts to get the same result twice.
const READINGS_MAX: usize = 8;

/// Number of entries at which commands that have ended are removed from [`COMMANDS`].
const PRUNED_AT: usize = 256;

/// The watched commands of this process, which are no orphans, each with a time at which it existed.
static COMMANDS: Mutex<BTreeMap<Pid, Ticks>> = Mutex::new(BTreeMap::new());

/// Returns the time since the boot.
pub fn now() -> Ticks {
    let time = clock_gettime(ClockId::Boottime);
    (time.tv_sec * 100 + time.tv_nsec / 10_000_000).unsigned_abs()
}

/// Notes that this process has just started a watched command.
pub(crate) fn add_command(pid: Pid) {
    let mut commands = COMMANDS.lock();
    if commands.len() >= PRUNED_AT {
        commands.retain(|pid, _| is_child(*pid));
    }
    commands.insert(pid, now());
}

/// Summary of the processes that a command may have left.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Remaining {
    /// One of them.
    pub(crate) witness: Option<Pid>,
    /// One of them runs, or waits for a processor or a disk.
    pub(crate) is_busy: bool,
    /// Processor time that they and their reaped children have used.
    pub(crate) cpu_time: Ticks,
}

impl Remaining {
    /// Searches for the processes of a command that was started at `since` and has ended. Returns `None` if all of
    /// them have ended, even if nobody has reaped them.
    pub(crate) fn find(since: Ticks) -> Option<Self> {
        let mut ended_before = None;
        // A process may fork and end while the list is read. The next reading then has another result.
        for _ in 0..READINGS_MAX {
            let all = all_processes().filter_map(|pid| Some((pid, Stat::of(pid)?))).collect();
            let Some(found) = orphans_in(&all, since) else { break };
            let alive = || found.iter().filter(|pid| !all[pid].has_ended());
            if let Some(witness) = alive().next() {
                return Some(Self {
                    witness: Some(*witness),
                    is_busy: alive().any(|pid| all[pid].is_busy()),
                    cpu_time: found.iter().map(|pid| all[pid].cpu_ticks).sum(),
                });
            }
            if ended_before.as_ref() == Some(&found) {
                return None;
            }
            ended_before = Some(found);
        }
        Some(Self::default())
    }

    /// Returns true if another search would find something too. Costs far less than one.
    pub(crate) fn persists(&self) -> bool {
        self.witness.and_then(Stat::of).is_some_and(|process| !process.has_ended())
    }
}

/// Returns the orphans and their descendants, or `None` if `/proc` does not describe this process.
fn orphans_in(all: &BTreeMap<Pid, Stat>, since: Ticks) -> Option<BTreeSet<Pid>> {
    let this = std::process::id();
    (std::fs::read_link("/proc/self").ok()?.to_str()?.parse() == Ok(this)).then_some(())?;
    let line =
        |pid| std::iter::successors(Some(pid), |pid| Some(all.get(pid)?.parent)).take(all.len());
    let adopters = BTreeSet::from_iter(line(this).chain([1]));
    let (own_filters, commands) = (filters("self"), COMMANDS.lock().clone());
    let young = || all.iter().filter(|(_, process)| process.start_ticks >= since);
    let orphans = young().filter(|(pid, process)| {
        // The parent is missing if it has just ended, or if `/proc` hides other users.
        (adopters.contains(&process.parent) || !all.contains_key(&process.parent))
            && commands.get(pid).is_none_or(|time| process.start_ticks > *time)
            && filters(&pid.to_string()) > own_filters
    });
    let orphans = BTreeSet::from_iter(orphans.map(|(pid, _)| *pid));
    Some(
        young()
            .map(|(pid, _)| *pid)
            .filter(|pid| line(*pid).any(|it| orphans.contains(&it)))
            .collect(),
    )
}
