//! Observes the processes that a command has started.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

/// Number and start time of a process, in clock ticks since boot. The time distinguishes reused numbers.
type Process = (u32, u64);

#[derive(Clone, Debug)]
struct Known {
    name: String,
    parent: u32,
    state: char,
    started: u64,
}

/// Counts descendants of a command that have certain names.
#[derive(Debug)]
pub struct ProcessCounter {
    root: u32,
    names: &'static [&'static str],
    before: BTreeSet<Process>,
    /// The names seen so far.
    seen: BTreeSet<String>,
}

impl ProcessCounter {
    /// Watches the descendants of `command` with these names.
    pub fn new(command: &Child, names: &'static [&'static str]) -> Self {
        Self { root: command.id(), names, before: BTreeSet::new(), seen: BTreeSet::new() }
    }

    /// Lists the processes, and returns how many have certainly run at the same time since the previous call.
    ///
    /// One list is not enough: while it is read, one process may end and the next begin. Processes in two
    /// consecutive lists all existed in between.
    pub fn look(&mut self) -> usize {
        let all = all();
        let mut now = BTreeSet::new();
        for pid in descendants(&all, self.root) {
            let known = &all[&pid];
            let runs = !matches!(known.state, 'Z' | 'X');
            // Until its exec, which waits for mesh, the child of a shell has the name of that shell.
            let is_fork = all.get(&known.parent).is_some_and(|parent| parent.name == known.name);
            if runs && !is_fork && self.names.contains(&known.name.as_str()) {
                self.seen.insert(known.name.clone());
                now.insert((pid, known.started));
            }
        }
        let at_once = self.before.intersection(&now).count();
        self.before = now;
        at_once
    }

    /// Watches until the command ends, and returns the maximum number of processes that ran at once.
    ///
    /// # Panics
    /// If one of the names was never seen, because the result then means nothing.
    pub fn until_end(mut self, command: &mut Child) -> usize {
        let mut most = 0;
        while command.try_wait().expect("a child can be waited for").is_none() {
            most = most.max(self.look());
        }
        let seen: Vec<&str> = self.seen.iter().map(String::as_str).collect();
        assert_eq!(seen.len(), self.names.len(), "saw only {seen:?} of {:?}", self.names);
        most
    }
}

/// A process and its descendants at one moment.
#[derive(Debug)]
pub struct ProcessTree(BTreeSet<Process>);

impl ProcessTree {
    /// Returns the process tree of a running command.
    pub fn of(command: &Child) -> Self {
        Self::of_process(command.id())
    }

    /// Returns the process tree of a process, given by its number.
    pub fn of_process(root: u32) -> Self {
        let all = all();
        let pids = descendants(&all, root);
        Self(pids.into_iter().map(|pid| (pid, all[&pid].started)).collect())
    }

    /// Returns the number of processes in it.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Lists the running processes of that name that descend from a process.
    pub fn named(root: u32, name: &str) -> Self {
        let all = all();
        let is_named = |pid: &u32| all[pid].name == name && !matches!(all[pid].state, 'Z' | 'X');
        let named = descendants(&all, root).into_iter().filter(is_named);
        Self(named.map(|pid| (pid, all[&pid].started)).collect())
    }

    /// Kills those that still run.
    pub fn kill(&self) {
        let all = all();
        for (pid, started) in &self.0 {
            if all.get(pid).is_some_and(|known| known.started == *started)
                && let Some(pid) = Pid::from_raw(*pid as i32)
            {
                // It may end at any moment.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }

    /// Waits until none of them is left. If one remains, the test fails by its time limit.
    pub fn wait_until_gone(&self) {
        let left = || {
            let all = all();
            self.0.iter().any(|(pid, started)| {
                all.get(pid).is_some_and(|known| known.started == *started && known.state != 'Z')
            })
        };
        while left() {
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    }
}

/// Waits until no process is left that was started with this in its environment, as `NAME=value`. Unlike
/// [`ProcessTree`], this includes processes that start later. Only root sees processes of other users.
pub fn wait_env_processes(variable: &str) {
    while !commands_with_env(variable).is_empty() {
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

/// Ends all processes that were started with this in their environment, and waits until they are gone.
pub fn end_env_processes(variable: &str) {
    // One of them may start another before its signal arrives.
    while let found @ [_, ..] = with_env(variable).as_slice() {
        for pid in found.iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            // It may have ended meanwhile.
            let _ = kill_process(pid, Signal::TERM);
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

/// Returns the first arguments of the processes that were started with this in their environment.
pub fn commands_with_env(variable: &str) -> Vec<String> {
    let name = |pid| strings_of(pid, "cmdline").into_iter().next().unwrap_or_default();
    with_env(variable).into_iter().map(name).collect()
}

fn with_env(variable: &str) -> Vec<u32> {
    let have = |pid: &u32| strings_of(*pid, "environ").iter().any(|one| one == variable);
    all().into_keys().filter(have).collect()
}

/// Returns the strings in a file of a process that separates them by zero bytes.
fn strings_of(pid: u32, file: &str) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let strings = bytes.split(|byte| *byte == 0);
    strings.map(|one| String::from_utf8_lossy(one).into_owned()).collect()
}

/// Returns the number of running processes of that name that descend from a process.
pub fn descendants_named(root: u32, name: &str) -> usize {
    ProcessTree::named(root, name).count()
}

/// Returns the control groups of a node's launchers.
pub fn control_groups(node: u32) -> Vec<PathBuf> {
    let children =
        fs::read_dir(format!("/proc/{node}/task")).into_iter().flatten().flatten().flat_map(
            |task| {
                let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
                children.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
            },
        );
    let launchers: Vec<String> = children.map(|pid| format!("mesh-{pid}")).collect();
    let mut found = Vec::new();
    let mut todo = vec![PathBuf::from("/sys/fs/cgroup")];
    while let Some(directory) = todo.pop() {
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            let name = entry.file_name().into_string().unwrap_or_default();
            // An earlier process with the same id may have left a group elsewhere, which nothing locks.
            let is_locked = || fs::File::open(entry.path()).is_ok_and(|it| it.try_lock().is_err());
            match launchers.contains(&name) && is_locked() {
                true => found.push(entry.path()),
                false => todo.push(entry.path()),
            }
        }
    }
    found
}

/// CPU time and memory of a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// User and system time since its start, in clock ticks: usually 100 a second.
    pub ticks: u64,
    /// Resident memory, in bytes.
    pub resident_bytes: u64,
    /// Peak of its resident memory, in bytes.
    pub resident_bytes_max: u64,
}

/// Returns the CPU time and memory of a process, or `None` if it is gone.
pub fn usage(pid: u32) -> Option<Usage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat[stat.rfind(')')? + 1..].split_whitespace();
    let user: u64 = fields.nth(11)?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let bytes = |key: &str| -> Option<u64> {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().next()?.parse().ok().map(|kibibytes: u64| kibibytes * 1024)
    };
    let (resident_bytes, resident_bytes_max) = (bytes("VmRSS:")?, bytes("VmHWM:")?);
    Some(Usage { ticks: user + system, resident_bytes, resident_bytes_max })
}

fn descendants(all: &BTreeMap<u32, Known>, root: u32) -> BTreeSet<u32> {
    let descends = |pid: u32| {
        let mut at = pid;
        // Bounded, because the list is no snapshot: a reused number could create a cycle.
        for _ in 0..all.len() {
            match all.get(&at) {
                _ if at == root => return true,
                Some(known) => at = known.parent,
                None => return false,
            }
        }
        false
    };
    all.keys().copied().filter(|pid| descends(*pid)).collect()
}

fn all() -> BTreeMap<u32, Known> {
    let entries = fs::read_dir("/proc").expect("/proc is there").filter_map(Result::ok);
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(|pid: u32| Some((pid, known(pid)?))).collect()
}

/// Parses proc_pid_stat(5). The name is in parentheses and may itself contain some.
fn known(pid: u32) -> Option<Known> {
    let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&text);
    let (from, to) = (text.find('(')?, text.rfind(')')?);
    let mut fields = text[to + 1..].split_whitespace();
    let state = fields.next()?.chars().next()?;
    let parent = fields.next()?.parse().ok()?;
    let started = fields.nth(17)?.parse().ok()?;
    Some(Known { name: text[from + 1..to].to_owned(), parent, state, started })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn processes_that_run_at_once_are_counted() {
        // Two programs wait for the end of their input. A shell connects commands in the background to
        // /dev/null, so the input comes through another descriptor.
        let script = "exec 3<&0; cat <&3 & cat <&3 & exec 3<&- 0<&-; wait";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut shell = shell.spawn().unwrap();
        let mut counter = ProcessCounter::new(&shell, &["cat"]);
        while counter.look() != 2 {}
        let tree = ProcessTree::of(&shell);
        assert!(tree.0.len() >= 3);
        drop(shell.stdin.take());
        shell.wait().unwrap();
        tree.wait_until_gone();
        assert_eq!((counter.look(), counter.look()), (0, 0));
    }
}
