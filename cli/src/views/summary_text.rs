//! The summary of a session for people: at its end on a terminal, in `mesh explain` and in the dashboard.
//!
//! ```text
//! 10 steps in 22.7 s: 0 cached, 0 here, 10 on 2 other machines
//! up to 19 s slower than alone; `mesh explain` says why
//! ```
//!
//! Scripts read another summary line, which each command prints where standard error is no terminal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, IsTerminal};

use mesh_events::LocalCause;

use crate::journal::summary::{Counts, Summary, Unit};
use crate::node::members;
use crate::text::{Names, counted, duration, escaped, name_in, with_file_names};

/// Maximum number of reasons why steps were not cacheable: on a terminal, and in the log of a build.
const REASONS_SHOWN: usize = 3;
const REASONS_LOGGED: usize = 10;

/// Width above which these lines have the names of files without their directories.
const REASON_COLUMNS: usize = 73;

/// Smallest gain or loss of time that is mentioned.
const NOTABLE_MS: u64 = 1000;

/// Returns true if a person reads standard error.
pub(crate) fn is_for_people() -> bool {
    io::stderr().is_terminal()
}

/// Returns the summary line and its notes. `for_scripts` is the line of the command where there is no terminal.
pub(crate) fn lines(summary: &Summary, code: Option<u8>, for_scripts: impl Display) -> Vec<String> {
    match is_for_people() {
        true => SummaryText::new(summary, code).lines(),
        false => [for_scripts.to_string()].into_iter().chain(summary.notes()).collect(),
    }
}

/// Returns those of a session of commands.
pub(crate) fn of_commands(summary: &Summary, code: Option<u8>) -> Vec<String> {
    lines(
        summary,
        code,
        format_args!("{}, {:.1} s", summary.steps(), summary.elapsed.as_secs_f64()),
    )
}

pub(crate) struct SummaryText<'a> {
    summary: &'a Summary,
    has_succeeded: bool,
    names: Names,
}

impl<'a> SummaryText<'a> {
    /// Describes a session that has ended with this exit status.
    pub(crate) fn new(summary: &'a Summary, code: Option<u8>) -> Self {
        let needs_names = !summary.learned.is_empty() || !summary.delays().is_empty();
        let names = if needs_names { members::saved_names() } else { Names::default() };
        Self { summary, has_succeeded: code == Some(0), names }
    }

    /// Returns the lines for a terminal.
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.headline()];
        if let Some(gain) = self.gain() {
            let is_slower = self.summary.saved_ms() < 0;
            lines.push(gain + if is_slower { "; `mesh explain` says why" } else { "" });
        }
        lines.extend(self.obstacles(REASONS_SHOWN, "`mesh explain`"));
        lines
    }

    /// Returns the lines for the log of a build. Those of single calls have no figures, because further calls continue the log.
    pub(super) fn logged(&self, has_single_calls: bool) -> Vec<String> {
        let figures = [Some(self.headline()), self.gain(), self.delay()].into_iter().flatten();
        let obstacles = self.obstacles(REASONS_LOGGED, "--report FILE");
        figures.filter(|_| !has_single_calls).chain(obstacles).collect()
    }

    fn headline(&self) -> String {
        match (self.summary.unit, self.counts().failed) {
            // mesh does not learn the status of a recipe, or of a tool that runs plainly.
            (Unit::Thunks, 0) if !self.has_succeeded => {
                format!("{}; the build did not succeed", self.places())
            }
            (_, 0) => self.places(),
            (Unit::Thunks, failed) => format!("{}, {failed} failed", self.places()),
            (_, failed) => format!("{}; {failed} of them failed", self.places()),
        }
    }

    /// Returns the number of steps, the time, and where the results came from.
    pub(crate) fn places(&self) -> String {
        let Counts { run, elsewhere, reused, failed } = self.counts();
        let all = match self.summary.unit {
            Unit::Thunks => counted(run + reused + failed, "step"),
            Unit::Commands => counted(run + reused, "command"),
            Unit::Tests => counted(run + reused, "test"),
        };
        let (seconds, origin) = (self.summary.elapsed.as_secs_f64(), self.origin());
        let here = run.saturating_sub(elsewhere);
        let line = format!("{all} in {seconds:.1} s: {reused} cached{origin}, {here} here");
        if elsewhere == 0 {
            return line;
        }
        let shares = self.summary.shares.iter().filter(|(_, share)| share.executed > 0);
        let mut machines =
            BTreeSet::from_iter(shares.filter_map(|(at, _)| Some((*at)?.to_string())));
        machines.extend(self.summary.command_workers.iter().cloned());
        format!("{line}, {elsewhere} on {}", counted(machines.len().max(1), "other machine"))
    }

    /// Returns counts in which each call of a build is one step, whether it was a thunk, watched or local.
    fn counts(&self) -> Counts {
        let Summary { unit, watched, watched_reused, local, probes, commands, calls, .. } =
            self.summary;
        let mut counts = self.summary.steps();
        if *unit == Unit::Thunks {
            // Such a call is both a failed thunk and a local call.
            let twice =
                calls.iter().filter(|it| it.cause == LocalCause::SandboxFailed).count() as u64;
            if !self.summary.failed_calls.is_empty() {
                counts.failed =
                    counts.failed.min(twice.max(self.summary.failed_calls.len() as u64));
            }
            counts.reused += watched_reused;
            counts.run += watched - watched_reused + local - probes;
            counts.elsewhere += commands.elsewhere;
            match self.has_succeeded {
                true => counts.failed = counts.failed.saturating_sub(twice),
                false => counts.run -= twice.min(counts.failed),
            }
        }
        counts
    }

    /// Names the machine that has computed most of the results that this one had not cached itself.
    fn origin(&self) -> String {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for (peer, count) in &self.summary.learned {
            // The mesh forgets the name of a job of CI when that ends.
            let name = peer.map_or("the team", |peer| {
                self.names.get(&peer.to_string()).map_or("CI or a former member", String::as_str)
            });
            *counts.entry(name).or_default() += count;
        }
        let Some((name, most)) = counts.iter().min_by_key(|(_, count)| Reverse(**count)) else {
            return String::new();
        };
        match counts.values().sum::<u64>() - most {
            0 => format!(" ({most} from {})", escaped(name)),
            rest => format!(" ({most} from {}, {rest} from others)", escaped(name)),
        }
    }

    /// Compares the time with that of this machine alone. A single step has no log that `mesh explain` could show.
    fn gain(&self) -> Option<String> {
        let (Counts { run, elsewhere, reused, .. }, saved_ms) =
            (self.counts(), self.summary.saved_ms());
        let has_cause =
            if saved_ms > 0 { elsewhere + reused > 0 } else { elsewhere > 0 && run + reused > 1 };
        (self.has_succeeded && has_cause && saved_ms.unsigned_abs() >= NOTABLE_MS).then_some(())?;
        let time = duration(saved_ms.unsigned_abs());
        Some(match (saved_ms > 0, self.summary.alone.is_lower_bound) {
            (true, true) => format!("at least {time} faster than without mesh"),
            (true, false) => format!("about {time} faster than without mesh"),
            (false, true) => format!("up to {time} slower than alone"),
            (false, false) => format!("about {time} slower than alone"),
        })
    }

    /// Names the worker that has lost most time in a session that was slower than this machine alone.
    fn delay(&self) -> Option<String> {
        let (member, time) = self.summary.delays().into_iter().max_by_key(|(_, time)| *time)?;
        let name = name_in(&self.names, &member);
        (self.summary.saved_ms() < 0 && time.ms() >= NOTABLE_MS)
            .then(|| format!("steps on {name} took longer than they would here, or ran in vain"))
    }

    /// Returns what has kept steps from the cache or from other machines. `more` shows the reasons beyond the limit.
    fn obstacles(&self, limit: usize, more: &str) -> Vec<String> {
        let reasons = self.summary.calls_by_reason(self.has_succeeded);
        let mut lines =
            Vec::from_iter(reasons.iter().take(limit).map(|(reason, (count, call))| {
                let others = if *count > 1 { ", …" } else { "" };
                let line = format!("{count} not cacheable ({}{others}): {reason}", call.subject());
                escaped(&with_file_names(&line, REASON_COLUMNS))
            }));
        if reasons.len() > limit {
            lines.push(format!("{}: see {more}", counted(reasons.len() - limit, "more reason")));
        }
        lines.extend(self.path_dependence());
        lines.extend(self.summary.command_notes());
        lines
    }

    fn path_dependence(&self) -> Option<String> {
        let all = Some(self.summary.path_bound.values().sum::<u64>())
            .filter(|it| *it > 0 && self.has_succeeded)?;
        let advice = self.summary.path_advice().map_or_default(|it| format!("; {it}"));
        Some(format!("{} cacheable only at this path{advice}", counted(all, "step")))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_protocol::peer::PeerId;
    use mesh_protocol::time::Span;

    use super::*;
    use crate::journal::summary::{LocalCall, Share};

    fn shown(summary: &Summary, has_succeeded: bool) -> Vec<String> {
        let names = [(PeerId([1; 32]).to_string(), "lab".to_owned())].into();
        SummaryText { summary, has_succeeded, names }.lines()
    }

    #[test]
    fn a_slower_build_says_so_and_names_the_origin_of_cached_results() {
        let peer = |number: u8| Some(PeerId([number; 32]));
        let mut summary = Summary {
            executed: 10,
            reused: 4,
            learned: [(peer(1), 3), (None, 1)].into(),
            shares: [1, 2].map(|it| (peer(it), Share { executed: 5, busy: Span::ZERO })).into(),
            elapsed: Duration::from_millis(22_700),
            ..Summary::default()
        };
        (summary.alone.time, summary.alone.is_lower_bound) = (Span::from_s(3), true);
        let wanted = [
            "14 steps in 22.7 s: 4 cached (3 from lab, 1 from others), 0 here, 10 on 2 other machines",
            "up to 19 s slower than alone; `mesh explain` says why",
        ];
        assert_eq!(shown(&summary, true), wanted);
    }

    #[test]
    fn a_step_that_ran_again_outside_its_sandbox_counts_once() {
        let argv = vec!["/bin/cc".to_owned(), "a.c".to_owned()];
        let call = LocalCall { argv, reason: String::new(), cause: LocalCause::SandboxFailed };
        let summary = Summary { failed: 1, local: 1, calls: vec![call], ..Summary::default() };
        assert_eq!(shown(&summary, false), ["1 step in 0.0 s: 0 cached, 0 here, 1 failed"]);
        let wanted =
            ["1 step in 0.0 s: 0 cached, 1 here", "1 not cacheable (cc a.c): its sandbox failed"];
        assert_eq!(shown(&summary, true), wanted);
    }
}
