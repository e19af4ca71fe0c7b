//! The state and the times of a process or thread: proc_pid_stat(5).

use std::fmt::Display;
use std::os::fd::AsFd;

use crate::Pid;

/// Numbers of the field that follows the name, and of the last one that is used.
const FIRST_FIELD: usize = 3;
const LAST_FIELD: usize = 39;

/// Fields of `/proc/PID/stat`. Times are in [clock ticks](super::duration_of).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stat {
    state: char,
    threads: u64,
    /// Id of its parent.
    pub parent: Pid,
    /// Id of its session; 0 while it is being reaped.
    pub session: Pid,
    /// Its time in user mode.
    pub user_ticks: u64,
    /// All its processor time, and that of its reaped children.
    pub cpu_ticks: u64,
    /// Time from the boot to its creation.
    pub start_ticks: u64,
    /// Core on which it ran last.
    pub core: usize,
}

impl Stat {
    /// Reads the file of a process, which is an id or `self`. Returns `None` if it is gone.
    pub fn of(process: impl Display) -> Option<Self> {
        Self::parse(&super::read(process, "stat")?)
    }

    /// Reads it through an open `/proc`, for a caller whose root has changed.
    pub fn below(proc: impl AsFd, pid: Pid) -> Option<Self> {
        Self::parse(&super::read_below(proc, pid, "stat")?)
    }

    /// Reads the file at a path, such as that of a single thread.
    pub fn read(path: &str) -> Option<Self> {
        Self::parse(&super::read_path(path)?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The name is in parentheses and may contain any character.
        let words = text.rsplit_once(')')?.1.split_ascii_whitespace();
        let mut fields = [""; LAST_FIELD + 1];
        for (field, word) in fields[FIRST_FIELD..].iter_mut().zip(words) {
            *field = word;
        }
        let number = |field: usize| fields[field].parse::<u64>().ok();
        Some(Self {
            state: fields[3].chars().next()?,
            threads: number(20)?,
            parent: fields[4].parse().ok()?,
            session: fields[6].parse().unwrap_or(0),
            user_ticks: number(14)?,
            cpu_ticks: (14..=17).filter_map(number).sum(),
            start_ticks: number(22)?,
            core: fields[39].parse().ok()?,
        })
    }

    /// Returns true if it runs, or waits for a core.
    pub fn is_runnable(&self) -> bool {
        self.state == 'R'
    }

    /// Returns true if it runs, or waits for a core or a disk.
    pub fn is_busy(&self) -> bool {
        matches!(self.state, 'R' | 'D')
    }

    /// Returns true if all its threads have ended.
    pub fn has_ended(&self) -> bool {
        // The state is that of the first thread, which may end before the others.
        matches!(self.state, 'Z' | 'X') && self.threads <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result for a file in which each numeric field holds its own number.
    fn numbered(state: char) -> Stat {
        let fields = Vec::from_iter((4..=52).map(|field| field.to_string())).join(" ");
        Stat::parse(&format!("7 (a) S 1 (b) {state} {fields}")).unwrap()
    }

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let stat = numbered('R');
        assert!(stat.is_runnable());
        assert_eq!((stat.parent, stat.session, stat.core), (4, 6, 39));
        assert_eq!((stat.user_ticks, stat.cpu_ticks, stat.start_ticks), (14, 62, 22));
        assert_eq!(Stat::parse("7 (a) R 1"), None);
    }

    #[test]
    fn a_process_ends_with_its_last_thread() {
        assert!(!numbered('Z').has_ended());
        assert!(Stat { threads: 1, ..numbered('Z') }.has_ended());
    }
}
