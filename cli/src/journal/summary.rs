//! The totals of a session, and the summary line of a build that scripts read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_events::{LocalCause, ReturnCause};
use mesh_frontend::{PathRemedy, RELATIVE_NAMES};
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_supervisor::SANDBOX_FAILED;
use serde::{Deserialize, Serialize};

use super::elapsed::Parts;
use super::saving::Alone;
use super::slots::SlotTimes;
use crate::text::{command_line, counted, escaped, is_source, saving_text};

/// Maximum number of tools that are counted.
const TOOLS_KEPT: usize = 100;

/// Maximum number of distinct reasons of each kind that are kept.
const REASONS_KEPT: usize = 200;

/// Maximum number of reasons for local calls after the summary line.
const REASONS_SHOWN: usize = 3;

/// Width of these lines: 80 columns without `mesh: `, and without the last column.
const REASON_COLUMNS: usize = 73;

/// A local call, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalCall {
    pub(crate) argv: Vec<String>,
    pub(crate) reason: String,
    #[serde(skip)]
    pub(crate) cause: LocalCause,
}

impl LocalCall {
    /// Returns the reason without what the tool has printed.
    pub(crate) fn kind(&self) -> &str {
        if self.cause == LocalCause::SandboxFailed { SANDBOX_FAILED } else { &self.reason }
    }

    /// Returns the name of its tool, with its source or else its output.
    pub(crate) fn subject(&self) -> String {
        let tool = self.argv.first().and_then(|word| word.rsplit('/').next());
        let source = self.argv.iter().rfind(|word| is_source(Path::new(word)));
        let file = source.or_else(|| self.argv.iter().skip_while(|word| *word != "-o").nth(1));
        command_line(tool.into_iter().chain(file.map(String::as_str)))
    }
}

/// A watched call, with the reason why it is no thunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WatchedCall {
    #[serde(flatten)]
    pub(crate) call: LocalCall,
    /// True if an earlier result was repeated.
    #[serde(default)]
    pub(crate) reused: bool,
    /// The first files that it has written.
    #[serde(default)]
    pub(crate) outputs: Vec<PathBuf>,
}

impl WatchedCall {
    /// Maximum number of outputs.
    const OUTPUTS_MAX: usize = 32;

    pub(crate) fn new(call: LocalCall, reused: bool, mut outputs: Vec<PathBuf>) -> Self {
        // JSON has no other paths.
        outputs.retain(|path| path.to_str().is_some());
        outputs.truncate(Self::OUTPUTS_MAX);
        Self { call, reused, outputs }
    }
}

/// Reason for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Retry {
    pub(crate) reason: String,
    /// Number of runs that failed for this reason.
    pub(crate) count: u64,
}

/// Runs of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) executed: u64,
    /// Total run time.
    pub(crate) busy: Span,
}

/// Calls of one tool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ToolCounts {
    /// Thunks that ran, including those that failed.
    pub(crate) run: u64,
    pub(crate) reused: u64,
    pub(crate) local: u64,
}

/// The steps that a session counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unit {
    #[default]
    Thunks,
    Commands,
    Tests,
}

/// Numbers of steps. Commands and tests that have failed also count as run or reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) run: u64,
    /// Those of them that other members ran.
    pub(crate) elsewhere: u64,
    pub(crate) reused: u64,
    pub(crate) failed: u64,
}

impl Counts {
    pub(super) fn add(&mut self, is_reused: bool, is_elsewhere: bool, has_failed: bool) {
        self.reused += u64::from(is_reused);
        self.run += u64::from(!is_reused);
        self.elsewhere += u64::from(!is_reused && is_elsewhere);
        self.failed += u64::from(has_failed);
    }

    /// Removes a run that has failed.
    pub(super) fn take_back(&mut self, is_elsewhere: bool) {
        self.run = self.run.saturating_sub(1);
        self.elsewhere = self.elsewhere.saturating_sub(is_elsewhere.into());
        self.failed = self.failed.saturating_sub(1);
    }
}

/// Formats those of commands: `3 commands, 2 run, 1 reused`.
impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { run, reused, failed, elsewhere: remote } = *self;
        write!(f, "{}, {run} run, {reused} reused", counted(run + reused, "command"))?;
        if remote > 0 {
            write!(f, ", {remote} by other members")?;
        }
        if failed > 0 { write!(f, ", {failed} failed") } else { Ok(()) }
    }
}

/// Returns the entry for a name, unless the table has `length_max` others.
pub(crate) fn entry_within<'a, T: Default>(
    all: &'a mut BTreeMap<String, T>,
    name: &str,
    length_max: usize,
) -> Option<&'a mut T> {
    (all.len() < length_max || all.contains_key(name))
        .then(|| all.entry(name.to_owned()).or_default())
}

/// Counts a reason, unless there are too many others.
pub(crate) fn add_reason(reasons: &mut BTreeMap<String, u64>, reason: &str, count: u64) {
    entry_within(reasons, reason, REASONS_KEPT).into_iter().for_each(|it| *it += count);
}

/// Totals of a session. Each tool call counts once, even if its thunk had several names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) unit: Unit,
    /// Sum of `executed`, `reused` and `failed`.
    pub(crate) thunks: u64,
    pub(crate) executed: u64,
    pub(crate) reused: u64,
    pub(crate) failed: u64,
    /// Names of the thunks whose results were reused.
    pub(crate) reused_thunks: BTreeSet<ThunkName>,
    /// Runs of thunks whose programs have failed. `executed` does not count them.
    pub(crate) failed_runs: u64,
    /// Directories and arguments of the tool calls whose own programs have failed. After a rollback, `failed` has such a
    /// call twice, and also the steps that needed it.
    pub(crate) failed_calls: BTreeSet<(String, Vec<String>)>,
    /// Thunks of tools that change the output of another step, each with its tool.
    pub(crate) editors: BTreeMap<ThunkName, &'static str>,
    /// Further thunks that were planned, but have no result.
    pub(crate) unfinished: u64,
    /// Runs that failed because of a machine and were repeated.
    pub(crate) retried: u64,
    /// First reasons for retries.
    pub(crate) retries: Vec<Retry>,
    /// Second copies of late thunks.
    pub(crate) speculated: u64,
    /// Results of other members that were verified here.
    pub(crate) checked: u64,
    /// Number and time of the runs whose results did not count.
    pub(crate) abandoned: u64,
    pub(crate) wasted: Span,
    /// Runs by member; `None` is the node of this machine.
    pub(crate) shares: BTreeMap<Option<PeerId>, Share>,
    /// Reused results that another member knew and this machine did not, by the member that ran them, or
    /// `None` if that is unknown.
    pub(crate) learned: BTreeMap<Option<PeerId>, u64>,
    /// Thunks that ran and whose results other copies of the project cannot use, by reason.
    pub(crate) path_bound: BTreeMap<String, u64>,
    /// Those of them for which there is advice, by that advice.
    pub(crate) advice: BTreeMap<String, u64>,
    /// Calls of watched tools, and those of them whose results were repeated.
    pub(crate) watched: u64,
    pub(crate) watched_reused: u64,
    /// Local calls, and the probes among them.
    pub(crate) local: u64,
    pub(crate) probes: u64,
    pub(crate) commands: Counts,
    pub(crate) tests: Counts,
    /// Ids or names of the other members that have run commands.
    pub(crate) command_workers: BTreeSet<String>,
    /// Commands whose results are not remembered, by reason.
    pub(crate) uncacheable: BTreeMap<String, u64>,
    /// Commands that came back, by the first reasons.
    pub(crate) returned: BTreeMap<(ReturnCause, String), u64>,
    /// Those that came back for further reasons.
    pub(crate) other_returns: u64,
    /// Commands in which a signal may have made a watched call fail.
    pub(crate) disturbed: u64,
    /// Calls by the name of their tool.
    pub(crate) tools: BTreeMap<String, ToolCounts>,
    pub(crate) elapsed: Duration,
    /// User and system time of all completed runs.
    pub(crate) cpu_time: Span,
    /// Run time of those that succeeded.
    pub(crate) work: Span,
    pub(crate) parts: Parts,
    pub(crate) slots: SlotTimes,
    pub(crate) alone: Alone,
    /// First local calls, up to a limit.
    pub(crate) calls: Vec<LocalCall>,
    /// The first watched calls, with the reasons why they are no thunks.
    pub(crate) watched_calls: Vec<WatchedCall>,
}

impl Summary {
    /// Returns the advice that helps most of the path-bound steps.
    pub(crate) fn path_advice(&self) -> Option<String> {
        let (_, best) = self.advice.iter().map(|(advice, count)| (count, advice)).max()?;
        let maps = PathRemedy::MapPaths.to_string();
        if *best != maps && best != RELATIVE_NAMES {
            return Some(best.clone());
        }
        let debug = self
            .advice
            .get(&maps)
            .map(|count| format!("map-paths = \"debug\" in .mesh.toml would share {count}"));
        let all = self
            .advice
            .get(RELATIVE_NAMES)
            .map(|count| format!("{RELATIVE_NAMES} would share {count} more"));
        Some(Vec::from_iter(debug.into_iter().chain(all)).join("; "))
    }

    /// Returns the number of runs on other members, and the number of these members.
    pub(crate) fn elsewhere(&self) -> (u64, usize) {
        let others = || self.shares.iter().filter(|(at, share)| at.is_some() && share.executed > 0);
        (others().map(|(_, share)| share.executed).sum(), others().count())
    }

    /// Returns the counts of the session's steps, which all views show.
    pub(crate) fn steps(&self) -> Counts {
        let Self { executed, reused, failed, .. } = *self;
        match self.unit {
            Unit::Thunks => Counts { run: executed, elsewhere: self.elsewhere().0, reused, failed },
            Unit::Commands => self.commands,
            Unit::Tests => self.tests,
        }
    }

    /// Returns the number of machines that ran steps, this one included if it did.
    pub(crate) fn machines(&self) -> usize {
        self.elsewhere().1 + usize::from(self.steps().run > self.steps().elsewhere)
    }

    /// Returns the mean number of steps that ran at once.
    pub(crate) fn parallelism(&self) -> f64 {
        self.work.us() as f64 / Span::from(self.elapsed).us().max(1) as f64
    }

    /// Returns the time that this machine alone would have needed, less the elapsed time.
    pub(crate) fn saved_ms(&self) -> i64 {
        self.alone.time.ms().cast_signed() - Span::from(self.elapsed).ms().cast_signed()
    }

    /// Returns the time of slots that each worker has lost, in runs that were slower than here or in vain.
    pub(crate) fn delays(&self) -> BTreeMap<String, Span> {
        let mut all = self.alone.delays.clone();
        for (peer, time) in &self.slots.abandoned {
            *all.entry(peer.to_string()).or_default() += *time;
        }
        all
    }

    /// Returns the counts of a tool, unless there are too many tools.
    pub(super) fn tool(&mut self, tool: &str) -> Option<&mut ToolCounts> {
        entry_within(&mut self.tools, tool, TOOLS_KEPT)
    }

    /// Returns the lines that follow the summary line: why steps stayed on this machine, or came back to it.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = self.local_reasons();
        if self.unit == Unit::Thunks && self.commands.elsewhere > 0 {
            notes.push(format!(
                "other members ran {}",
                counted(self.commands.elsewhere, "watched call")
            ));
        }
        notes.extend(self.command_notes());
        notes
    }

    /// Returns why commands came back to this machine, or will run again.
    pub(crate) fn command_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for ((cause, reason), count) in &self.returned {
            let hint = if *cause == ReturnCause::Network {
                "; other members have no network (see --network)"
            } else {
                ""
            };
            notes.push(escaped(&format!(
                "{} had to run here: {reason}{hint}",
                counted(*count, "command")
            )));
        }
        if self.other_returns > 0 {
            let commands = counted(self.other_returns, "more command");
            notes.push(format!("{commands} had to run here for other reasons"));
        }
        let undeclared =
            self.uncacheable.iter().filter(|(reason, _)| reason.contains("--repeatable"));
        for (reason, count) in
            undeclared.filter(|_| self.unit == Unit::Commands).take(REASONS_SHOWN)
        {
            notes.push(escaped(&format!(
                "{} cannot be reused: {reason}",
                counted(*count, "result")
            )));
        }
        if self.unit == Unit::Commands && self.disturbed > 0 {
            let commands = counted(self.disturbed, "command");
            notes.push(format!("a signal may have interrupted a system call in {commands}; --network runs commands unwatched"));
        }
        notes
    }

    /// Returns the reasons for local calls, the most frequent first, each with the number of its calls and the first
    /// one. Leaves out probes, and the calls whose sandboxes have failed unless it `lists_failed`.
    pub(crate) fn calls_by_reason(&self, lists_failed: bool) -> Vec<(&str, (u64, &LocalCall))> {
        let is_listed = |call: &&LocalCall| match call.cause {
            LocalCause::Probe => false,
            LocalCause::SandboxFailed => lists_failed,
            _ => true,
        };
        let mut reasons: BTreeMap<&str, (u64, &LocalCall)> = BTreeMap::new();
        for call in self.calls.iter().filter(is_listed) {
            reasons.entry(call.kind()).or_insert((0, call)).0 += 1;
        }
        let mut sorted = Vec::from_iter(reasons);
        sorted.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        sorted
    }

    /// Returns the reasons for local calls, each on a line that fits into a terminal: the most frequent ones with
    /// their numbers, or with the command if there was only one. Leaves out failed steps, whose errors the tools have printed.
    fn local_reasons(&self) -> Vec<String> {
        let sorted = self.calls_by_reason(false);
        let more = sorted.len().saturating_sub(REASONS_SHOWN);
        let line = |(reason, (count, call)): (&str, (u64, &LocalCall))| {
            let mut line = match count {
                1 => format!("local: {reason}: {}", call.argv.join(" ")),
                _ => format!("{count} local: {reason}"),
            };
            let is_long = |line: &str| line.chars().count() > REASON_COLUMNS;
            let subject = Some(call.subject()).filter(|it| count == 1 && it.contains(' '));
            if let Some(subject) = subject.filter(|_| is_long(&line)) {
                line = format!("local: {reason}: {subject}");
            }
            // The option that would release the calls is worth a long line.
            if is_long(&line) && !reason.contains("--env ") {
                line = line.chars().take(REASON_COLUMNS - 1).chain(['…']).collect();
            }
            escaped(&line)
        };
        let mut lines: Vec<String> = sorted.into_iter().take(REASONS_SHOWN).map(line).collect();
        if more > 0 {
            lines.push(format!(
                "{} for local calls: see `mesh stats`",
                counted(more, "more reason")
            ));
        }
        lines
    }
}

/// Formats the summary line: `352 thunks, 340 run, 12 reused, 0 local, 38.2 s`. Scripts rely on its first and its last
/// two figures, so that further ones stand between them.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} run, ", counted(self.thunks, "thunk"), self.executed)?;
        let (runs, peers) = self.elsewhere();
        if peers > 0 {
            write!(f, "{runs} on {}, ", counted(peers, "peer"))?;
        }
        write!(f, "{} reused, ", self.reused)?;
        // A step that the mesh knows runs nevertheless if its result turns out to be path-bound.
        let learned = self.learned.values().sum::<u64>();
        let rare = [
            (learned, "of them known to the mesh"),
            (self.failed, "failed"),
            (self.retried, "retried"),
            (self.checked, "checked"),
            (self.speculated, "speculated"),
        ];
        for (count, what) in rare.into_iter().filter(|(count, _)| *count > 0) {
            write!(f, "{count} {what}, ")?;
        }
        let path_bound: u64 = self.path_bound.values().sum();
        if path_bound > 0 {
            let advice = self.path_advice().map_or_default(|it| format!(" ({it})"));
            write!(f, "{path_bound} path-bound{advice}, ")?;
        }
        if self.watched > 0 {
            write!(f, "{} watched ({} reused), ", self.watched, self.watched_reused)?;
        }
        if peers > 0 {
            write!(
                f,
                "{}, parallelism {:.1}, ",
                counted(self.machines(), "machine"),
                self.parallelism()
            )?;
        }
        if peers > 0 || self.reused + self.watched_reused > 0 && self.saved_ms() >= 1000 {
            let bound = if self.alone.is_lower_bound { " or more" } else { "" };
            write!(f, "saved {}{bound}, ", saving_text(self.saved_ms()))?;
        }
        let unknown = self
            .calls
            .iter()
            .filter(|it| it.cause == LocalCause::UnknownCompiler)
            .map(|it| &it.reason);
        for reason in BTreeSet::from_iter(unknown).into_iter().take(REASONS_SHOWN) {
            write!(f, "{reason}, ")?;
        }
        write!(f, "{} local, {:.1} s", self.local, self.elapsed.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_line_omits_counts_that_are_zero() {
        let mut summary = Summary {
            thunks: 352,
            executed: 340,
            reused: 12,
            elapsed: Duration::from_millis(38_240),
            ..Summary::default()
        };
        assert_eq!(summary.to_string(), "352 thunks, 340 run, 12 reused, 0 local, 38.2 s");
        (summary.failed, summary.retried) = (2, 3);
        let line = "352 thunks, 340 run, 12 reused, 2 failed, 3 retried, 0 local, 38.2 s";
        assert_eq!(summary.to_string(), line);
        (summary.failed, summary.speculated, summary.checked) = (0, 2, 9);
        let share = Share { executed: 100, busy: Span::from_us(1) };
        let peer = |number: u8| Some(PeerId([number; 32]));
        summary.shares = [peer(1), peer(2), peer(3), None].map(|at| (at, share)).into();
        let line = "352 thunks, 340 run, 300 on 3 peers, 12 reused, 3 retried, 9 checked, 2 speculated, \
                    4 machines, parallelism 0.0, saved -38s, 0 local, 38.2 s";
        assert_eq!(summary.to_string(), line);
        summary.learned = [(peer(1), 3), (None, 1)].into();
        let line = line.replace("12 reused", "12 reused, 4 of them known to the mesh");
        assert_eq!(summary.to_string(), line);
        summary.path_bound = BTreeMap::from([("-g".to_owned(), 5), ("a link".to_owned(), 2)]);
        summary.advice =
            [(PathRemedy::MapPaths.to_string(), 5), ("see --root".to_owned(), 2)].into();
        let gain = "map-paths = \"debug\" in .mesh.toml would share 5";
        let line = line.replace("4 machines", &format!("7 path-bound ({gain}), 4 machines"));
        assert_eq!(summary.to_string(), line);
        summary.advice = [("use $ORIGIN in run paths".to_owned(), 7)].into();
        let line = line.replace(gain, "use $ORIGIN in run paths");
        assert_eq!(summary.to_string(), line);
        let call = |word: &str, reason: &str| LocalCall {
            argv: vec!["gcc".to_owned(), word.to_owned()],
            reason: reason.to_owned(),
            cause: LocalCause::Unmodelled,
        };
        summary.calls = vec![call("x.c", "one"), call("a.c", "two"), call("b.c", "two")];
        summary
            .calls
            .push(LocalCall { cause: LocalCause::Probe, ..call("--version", "a question") });
        assert_eq!(summary.local_reasons(), ["2 local: two", "local: one: gcc x.c"]);
        summary.calls.extend(["3", "4", "5"].map(|reason| call(&"long".repeat(30), reason)));
        let lines = summary.local_reasons();
        assert_eq!((lines.len(), lines[1].chars().count()), (4, REASON_COLUMNS));
        assert_eq!(lines[3], "2 more reasons for local calls: see `mesh stats`");
        let mut edited = call("src/main.rs", "an edit");
        edited.argv[0] = format!("/{}/rustc", "long".repeat(30));
        summary.calls = vec![edited];
        assert_eq!(summary.local_reasons(), ["local: an edit: rustc src/main.rs"]);
        let one = Summary { thunks: 1, executed: 1, ..Summary::default() };
        assert_eq!(one.to_string(), "1 thunk, 1 run, 0 reused, 0 local, 0.0 s");
    }
}
