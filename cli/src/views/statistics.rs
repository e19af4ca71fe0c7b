//! The totals of all sessions in this home, for `mesh stats`.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use mesh_node::cache::{STATISTICS_BYTES as FILE_BYTES, STATISTICS_FILE as FILE};
use mesh_protocol::wire::cache_use::MissCause;
use mesh_store::files;
use serde::{Deserialize, Serialize};

use crate::error::CliError;
use crate::journal::elapsed::Parts;
use crate::journal::saving::Speeds;
use crate::journal::summary::{Counts, Summary, ToolCounts, Unit, add_reason, entry_within};
use crate::text::{escaped, saving_text, size};
use crate::{environment, home, json};

/// Names of further files in the home.
const LOCK: &str = "statistics.lock";
const SPEEDS: &str = "speeds.json";

/// Number of reasons that are shown to people.
const REASONS_SHOWN: usize = 8;

/// Maximum number of tools that are kept.
const TOOLS_MAX: usize = 200;

/// Number of tools that are shown to people.
const TOOLS_SHOWN: usize = 12;

/// Totals since the last reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Statistics {
    /// Start of the first build, in seconds since 1970.
    since_s: u64,
    builds: u64,
    /// Sum of `executed`, `reused` and `failed`.
    thunks: u64,
    executed: u64,
    reused: u64,
    failed: u64,
    /// Reused results that other members knew.
    learned: u64,
    /// Runs on other members.
    elsewhere: u64,
    /// Thunks that ran and were compared with those of other members, by the main difference.
    pub(crate) misses: BTreeMap<MissCause, u64>,
    /// Thunks that ran and whose results other copies of the project cannot use, by reason.
    path_bound: BTreeMap<String, u64>,
    /// Local calls, and the most frequent reasons.
    local_count: u64,
    local: BTreeMap<String, u64>,
    /// Watched calls, those of them whose results were repeated, and the most frequent reasons.
    watched_count: u64,
    watched_reused: u64,
    watched: BTreeMap<String, u64>,
    /// Calls by the name of their tool.
    tools: BTreeMap<String, ToolCounts>,
    /// User and system time of the thunks that ran.
    cpu_ms: u64,
    /// Commands of `mesh run` and `mesh xargs`, and tests.
    commands: CommandCounts,
    tests: CommandCounts,
    /// The most frequent reasons why results of commands were not remembered.
    not_remembered: BTreeMap<String, u64>,
    /// The parts of the elapsed time, and the time saved.
    time_ms: Parts<u64>,
    pub(crate) saved_ms: i64,
}

/// Numbers of commands or of tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct CommandCounts {
    reused: u64,
    here: u64,
    elsewhere: u64,
}

impl CommandCounts {
    fn add(&mut self, other: Counts) {
        self.reused += other.reused;
        self.here += other.run.saturating_sub(other.elsewhere);
        self.elsewhere += other.elsewhere;
    }

    fn lines(self, name: &str) -> impl Iterator<Item = String> {
        let all = self.reused + self.here + self.elsewhere;
        let lines = [
            row(name, all, 0),
            row("  cached", self.reused, all),
            row("  run here", self.here, all),
            row("  on other machines", self.elsewhere, all),
        ];
        lines.into_iter().filter(move |_| all > 0)
    }
}

/// Size of the store, in bytes.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct StoreSize {
    pub(crate) bytes: u64,
    pub(crate) quota_bytes: u64,
}

impl Statistics {
    pub(crate) fn read(home: &Path) -> Self {
        json::read(&home.join(FILE), FILE_BYTES)
    }

    fn add(&mut self, summary: &Summary, builds: u64) {
        if self.since_s == 0 {
            self.since_s = environment::now().as_secs();
        }
        self.builds += builds;
        self.saved_ms = self.saved_ms.saturating_add(summary.saved_ms());
        self.time_ms = self.time_ms + summary.parts.in_ms();
        match summary.unit {
            Unit::Thunks => self.add_thunks(summary),
            Unit::Tests => self.tests.add(summary.steps()),
            Unit::Commands => {
                self.commands.add(summary.steps());
                for (reason, count) in &summary.uncacheable {
                    add_reason(&mut self.not_remembered, reason, *count);
                }
            }
        }
    }

    fn add_thunks(&mut self, summary: &Summary) {
        self.thunks += summary.thunks;
        self.executed += summary.executed;
        self.reused += summary.reused;
        self.failed += summary.failed;
        self.learned += summary.learned.values().sum::<u64>();
        self.elsewhere += summary.elsewhere().0;
        self.local_count += summary.local;
        self.cpu_ms += summary.cpu_time.ms();
        for (reason, count) in &summary.path_bound {
            add_reason(&mut self.path_bound, reason, *count);
        }
        for call in &summary.calls {
            add_reason(&mut self.local, call.kind(), 1);
        }
        self.watched_count += summary.watched;
        self.watched_reused += summary.watched_reused;
        for watched in &summary.watched_calls {
            add_reason(&mut self.watched, &watched.call.reason, 1);
        }
        for (tool, added) in &summary.tools {
            if let Some(counts) = entry_within(&mut self.tools, tool, TOOLS_MAX) {
                counts.run += added.run;
                counts.reused += added.reused;
                counts.local += added.local;
            }
        }
    }

    /// Formats the totals as a table.
    pub(crate) fn lines(&self, store: StoreSize) -> Vec<String> {
        let row = |name, count| row(name, count, self.thunks);
        let mut lines = vec![
            format!("{:<20}{:>8}", "builds", self.builds),
            format!("{:<20}{:>8}", "time saved", saving_text(self.saved_ms)),
            format!("{:<20}{:>8}", "steps", self.thunks),
            row("  cached here", self.reused.saturating_sub(self.learned)),
            row("  cached by others", self.learned),
            row("  run here", self.executed.saturating_sub(self.elsewhere)),
            row("  on other machines", self.elsewhere),
            row("  failed", self.failed),
            format!("{:<20}{:>8}", "tied to their path", self.path_bound.values().sum::<u64>()),
        ];
        lines.extend(frequent(&self.path_bound));
        if self.watched_count > 0 {
            let (count, reused) = (self.watched_count, self.watched_reused);
            lines.push(format!("{:<20}{count:>8}  {reused} cached", "recorded steps"));
            lines.extend(frequent(&self.watched));
        }
        lines.push(format!("{:<20}{:>8}", "not cacheable", self.local_count));
        lines.extend(frequent(&self.local));
        lines.extend(self.commands.lines("commands"));
        lines.extend(frequent(&self.not_remembered));
        lines.extend(self.tests.lines("tests"));
        let mut tools: Vec<_> = self.tools.iter().collect();
        tools.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.run + counts.reused));
        if !tools.is_empty() {
            lines.push(format!(
                "{:<20}{:>8}{:>14}{:>15}",
                "tools", "steps", "cached", "not cacheable"
            ));
        }
        for (tool, ToolCounts { run, reused, local }) in tools.into_iter().take(TOOLS_SHOWN) {
            let thunks = run + reused;
            let share = percent(*reused, thunks);
            lines.push(format!("  {tool:<18}{thunks:>8}{reused:>7}{share:>7}{local:>15}"));
        }
        lines.push(format!("cache     {} of {}", size(store.bytes), size(store.quota_bytes)));
        lines
    }
}

pub(super) fn row(name: &str, count: u64, whole: u64) -> String {
    format!("{name:<20}{count:>8}{:>7}", percent(count, whole)).trim_end().to_owned()
}

pub(super) fn percent(part: u64, whole: u64) -> String {
    match whole {
        0 => String::new(),
        _ => format!("{} %", (100 * u128::from(part) + u128::from(whole) / 2) / u128::from(whole)),
    }
}

/// Returns a line for each of the most frequent reasons.
fn frequent(reasons: &BTreeMap<String, u64>) -> impl Iterator<Item = String> {
    let mut sorted: Vec<_> = reasons.iter().collect();
    sorted.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    sorted
        .into_iter()
        .take(REASONS_SHOWN)
        .map(|(reason, count)| format!("{count:>28}  {}", escaped(reason)))
}

/// Locks the file. A process that was stopped while it had the lock must not stop others too.
fn lock(path: &Path) -> io::Result<File> {
    const TRIES: u32 = 100;
    const PAUSE: Duration = Duration::from_millis(10);
    let file = files::open_lock(path)?;
    for _ in 0..TRIES {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::sleep(PAUSE),
            locked => return Ok(locked.map(|()| file)?),
        }
    }
    Err(io::Error::new(io::ErrorKind::WouldBlock, "another process has locked the file"))
}

/// Calls `change` with the totals of this home, and stores the result.
pub(crate) fn update(change: impl FnOnce(&mut Statistics)) -> Result<(), CliError> {
    let home = home::directory()?;
    let (path, locked) = (home.join(FILE), home.join(LOCK));
    let _lock = lock(&locked).map_err(CliError::io(&locked))?;
    let mut statistics = Statistics::read(&home);
    change(&mut statistics);
    json::write(&path, &statistics).map_err(CliError::io(&path))
}

/// Adds a session to the totals.
pub(super) fn add(summary: &Summary, is_build: bool) -> Result<(), CliError> {
    update(|statistics| statistics.add(summary, is_build.into()))
}

/// Calls `measure` with the speeds that this home knows, and stores what it changes.
pub(super) fn with_speeds<T>(measure: impl FnOnce(&mut Speeds) -> T) -> T {
    let Ok(home) = home::directory() else { return measure(&mut Speeds::default()) };
    let known: Speeds = json::read(&home.join(SPEEDS), FILE_BYTES);
    let mut speeds = known.clone();
    let result = measure(&mut speeds);
    if speeds != known {
        // Otherwise, the next session measures them again.
        let _ = lock(&home.join(LOCK)).and_then(|_lock| json::write(&home.join(SPEEDS), &speeds));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::summary::LocalCall;

    #[test]
    fn totals_add_up_and_frequent_reasons_come_first() {
        let call = |reason: &str| LocalCall {
            argv: Vec::new(),
            reason: reason.to_owned(),
            cause: mesh_events::LocalCause::Unmodelled,
        };
        let summary = Summary {
            thunks: 4,
            executed: 1,
            reused: 3,
            local: 3,
            calls: vec![call("a"), call("b"), call("b")],
            path_bound: [("-g".to_owned(), 1)].into(),
            tools: [("cc".to_owned(), ToolCounts { run: 1, reused: 3, local: 3 })].into(),
            ..Summary::default()
        };
        let mut statistics = Statistics::default();
        statistics.add(&summary, 1);
        statistics.add(&summary, 0);
        assert_eq!((statistics.builds, statistics.thunks, statistics.local_count), (1, 8, 6));
        let lines = statistics.lines(StoreSize { bytes: 1 << 30, quota_bytes: 20 << 30 });
        assert_eq!(lines[3], "  cached here              6   75 %");
        let wanted = [
            "not cacheable              6",
            "                           4  b",
            "                           2  a",
            "tools                  steps        cached  not cacheable",
            "  cc                       8      6   75 %              6",
            "cache     1.0 GiB of 20.0 GiB",
        ];
        assert_eq!(lines[lines.len() - 6..], wanted);
    }
}
