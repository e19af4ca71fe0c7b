//! The number of commands that run on this machine at the same time, in the forms of GNU parallel.

use std::str::FromStr;

use rustix::process::{Resource, getrlimit};

/// Open files of mesh itself, and those that it has for each command at most.
const FILES: (u64, u64) = (64, 8);

/// Processes and threads of one command, with those that watch it.
const TASKS_EACH: u64 = 8;

/// Maximum number of commands with `-j 0`, where the system sets no lower limit.
const MOST: u64 = 256;

/// Value of `--jobs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Jobs {
    Exactly(u32),
    /// As many as the limits of this process allow.
    Most,
    /// The number of cores plus this one.
    Added(i32),
    /// This percentage of the cores.
    Percent(u32),
}

impl FromStr for Jobs {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let jobs = match text.strip_suffix('%') {
            Some(percent) => percent.parse().map(Self::Percent),
            None if text.starts_with(['+', '-']) => text.parse().map(Self::Added),
            None => {
                text.parse().map(|count| if count == 0 { Self::Most } else { Self::Exactly(count) })
            }
        };
        jobs.map_err(|_| "expected a number such as 8, 0, +2, -1 or 50%")
    }
}

impl Jobs {
    /// Returns the number for this machine; at least 1.
    pub(crate) fn here(self) -> usize {
        self.with(std::thread::available_parallelism().map_or(1, usize::from))
    }

    fn with(self, cores: usize) -> usize {
        let count = match self {
            Self::Exactly(count) => count as usize,
            Self::Most => most() as usize,
            Self::Added(more) => cores.saturating_add_signed(more as isize),
            Self::Percent(percent) => (cores * percent as usize).div_ceil(100),
        };
        count.max(1)
    }
}

fn most() -> u64 {
    let files = getrlimit(Resource::Nofile).current.map(|it| it.saturating_sub(FILES.0) / FILES.1);
    let of_container = std::fs::read_to_string("/sys/fs/cgroup/pids.max")
        .ok()
        .and_then(|it| it.trim().parse().ok());
    // The other programs of the user count too, and keep half.
    let tasks =
        [getrlimit(Resource::Nproc).current, of_container].map(|it| Some(it? / 2 / TASKS_EACH));
    tasks.into_iter().chain([files]).flatten().fold(MOST, u64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_refer_to_the_cores() {
        for (text, count) in
            [("3", 3), ("+0", 7), ("+2", 9), ("-2", 5), ("-9", 1), ("50%", 4), ("0%", 1)]
        {
            assert_eq!(text.parse::<Jobs>().unwrap().with(7), count, "{text}");
        }
        assert!(["", "%", "-5%", "1.5", "+"].iter().all(|text| text.parse::<Jobs>().is_err()));
    }
}
