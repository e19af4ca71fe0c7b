//! Parsers for the files named `stat` in `/proc`.

use std::fs;

/// Time of one core, or of all together, in clock ticks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CoreTicks {
    /// Number of the core; `None` for the sum of all.
    pub core: Option<usize>,
    /// Time in user mode at normal priority. That of guests counts as `nice`.
    pub user: u64,
    /// Idle time, including that with waiting I/O.
    pub idle: u64,
    /// All time.
    pub all: u64,
}

impl CoreTicks {
    /// Reads the lines `cpu` and `cpuN` of proc_stat(5). Returns none if the file cannot be read.
    pub fn read() -> Vec<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    pub(crate) fn parse(text: &str) -> Vec<Self> {
        let parse_line = |line: &str| {
            let (number, fields) = line.strip_prefix("cpu")?.split_once(' ')?;
            let fields = fields.split_ascii_whitespace().take(8).map(|field| field.parse().ok());
            let fields: Vec<u64> = fields.collect::<Option<_>>()?;
            let [user, _, _, idle, ..] = fields[..] else { return None };
            // Only the first four fields are always present.
            let waiting = fields.get(4).copied().unwrap_or(0);
            let core = if number.is_empty() { None } else { Some(number.parse().ok()?) };
            Some(Self { core, user, idle: idle + waiting, all: fields.iter().sum() })
        };
        text.lines().filter_map(parse_line).collect()
    }
}

/// Fields of proc_pid_stat(5).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessStat {
    /// True if it runs, or waits for a core.
    pub is_runnable: bool,
    /// Id of its parent.
    pub parent: u32,
    /// Id of its session.
    pub session: u32,
    /// Its time in user mode, in clock ticks.
    pub user_ticks: u64,
    /// Core on which it ran last.
    pub core: usize,
}

impl ProcessStat {
    /// Reads the file of a process or a thread.
    pub fn read(path: &str) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&fs::read(path).ok()?))
    }

    fn parse(text: &str) -> Option<Self> {
        // The name, which is the second field, may contain anything.
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| fields.get(number - 3).copied();
        Some(Self {
            is_runnable: field(3)? == "R",
            parent: field(4)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            user_ticks: field(14)?.parse().ok()?,
            core: field(39)?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normal_user_time_counts_and_nice_time_does_not() {
        let text = "cpu  100 999 50 4000 1 0 0 0 7 0\ncpu3 60 9 5 40 1\ncpu0 60\ncpu  x\nintr 1\n";
        let sum = CoreTicks { core: None, user: 100, idle: 4001, all: 5150 };
        let third = CoreTicks { core: Some(3), user: 60, idle: 41, all: 115 };
        assert_eq!(CoreTicks::parse(text), [sum, third]);
        let short = CoreTicks { core: None, user: 1, idle: 2, all: 3 };
        assert_eq!(CoreTicks::parse("cpu  1 0 0 2\n"), [short]);
    }

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let text = format!("7 (a) S 1 (b) R 5 7 6 {}42 {}3 0 5", "0 ".repeat(7), "0 ".repeat(24));
        let stat =
            ProcessStat { is_runnable: true, parent: 5, session: 6, user_ticks: 42, core: 3 };
        assert_eq!(ProcessStat::parse(&text), Some(stat));
    }
}
