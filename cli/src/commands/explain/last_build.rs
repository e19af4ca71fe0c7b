//! `mesh explain` without a file: the last build or one of its targets, from its log.

use std::cmp::Reverse;
use std::path::Path;

use mesh_protocol::time::Span;

use super::causes;
use crate::error::CliError;
use crate::journal::elapsed::Parts;
use crate::output::print_line;
use crate::text::{counted, duration, with_file_names};
use crate::views::timeline::{self, Build, Timeline};
use crate::{environment, exit, home};

/// Maximum number of steps that are named for one reason.
const NAMED: usize = 3;

/// Width above which their files appear without directories.
const COLUMNS: usize = 72;

/// Smallest part of the elapsed time that is listed.
const PART_MIN_MS: u64 = 50;

fn last() -> Result<Timeline, CliError> {
    find(&home::directory()?).ok_or_else(|| {
        CliError::new(exit::NOT_FOUND, "there is no build to explain on this machine yet").hint(
            "build with `mesh make`, `mesh cargo build` or `mesh build -- COMMAND`; for a command of \
             `mesh run`, name a file that it has written",
        )
    })
}

pub(super) fn explain(json: bool) -> Result<(), CliError> {
    let timeline = last()?;
    if json {
        let mut all = causes::of_build(&timeline).to_json();
        all["build"] = serde_json::json!(timeline.build);
        return print_line(all);
    }
    let Build { start, state, end, totals, .. } = &timeline.build;
    let now_ms = Span::from(environment::now()).ms();
    let age = duration(now_ms.saturating_sub(start.at_ms));
    print_line(format_args!("The last build with steps: {} ({state})", start.command))?;
    print_line(format_args!("  started {age} ago in {}", start.directory))?;
    let Some(end) = end else {
        return print_line(
            "A build records its reasons at its end. `mesh top` shows one that runs.",
        );
    };
    end.notes.iter().try_for_each(|note| print_line(format_args!("  {note}")))?;
    let all = 0..timeline.steps.len();
    let failed = Vec::from_iter(all.filter(|it| timeline.steps[*it].failure.is_some()));
    if !failed.is_empty() {
        print_line(format_args!("\nFailed: {}", named(&timeline, &failed)))?;
    }
    print_section("Why steps ran:", &reasons(&timeline))?;
    print_section("Where the time went:", &times(totals.unwrap_or_default().time_ms))
}

/// Returns true for the label of a Bazel target, or a pattern of such labels.
pub(super) fn is_target(word: &Path) -> bool {
    let text = word.to_string_lossy();
    let is_absolute = text.starts_with("//") || text.starts_with('@') && text.contains("//");
    is_absolute && (text.contains(':') || text.ends_with("/...")) && !word.exists()
}

/// Returns true if a label or a pattern stands for the target with which the name of an action begins.
fn selects(pattern: &str, action: &str) -> bool {
    // Bazel doubles the sign before the name of a repository in some labels.
    let [pattern, action] = [pattern, action].map(|it| it.trim_start_matches('@'));
    let Some((package, name)) = action.split(' ').next().and_then(|it| it.split_once(':')) else {
        return false;
    };
    let (wanted, names) = pattern.split_once(':').unwrap_or((pattern, "all"));
    let is_in_package = match wanted.strip_suffix("...") {
        Some(above) => format!("{package}/").starts_with(above),
        None => package == wanted,
    };
    is_in_package && [name, "all", "all-targets", "*"].contains(&names)
}

/// Explains the actions of the targets that a label or a pattern stands for.
pub(super) fn explain_target(label: &str, json: bool) -> Result<(), CliError> {
    let timeline = last()?;
    let steps = causes::of_steps(&timeline, |step| selects(label, &step.text));
    if steps.is_empty() {
        let text = format!("no action of {label} has run in the last build with steps");
        return Err(CliError::new(exit::NOT_FOUND, text)
            .hint("its actions were up to date, reused or not needed; `mesh explain` lists those that ran"));
    }
    if json {
        let actions = Vec::from_iter(steps.iter().map(|(step, reasons)| {
            serde_json::json!({ "action": step.text, "failure": step.failure, "reasons": reasons })
        }));
        return print_line(serde_json::json!({ "target": label, "actions": actions }));
    }
    steps.iter().try_for_each(|(step, reasons)| {
        let failure = step.failure.as_ref().map(|it| format!(" and failed ({it})"));
        print_line(format_args!(
            "{} ran{}: {}",
            step.text,
            failure.unwrap_or_default(),
            reasons.join("; ")
        ))
    })
}

/// Returns the last build in or above the project around the working directory, or else the last one of this machine.
fn find(home: &Path) -> Option<Timeline> {
    let root = mesh_recorder::root_of(&std::env::current_dir().unwrap_or_default());
    let is_here = |build: &Build| {
        let directory = Path::new(&build.start.directory);
        directory.starts_with(&root) || root.starts_with(directory)
    };
    let build = timeline::recent(home).find(is_here).or_else(|| timeline::recent(home).next())?;
    Timeline::read(home, &build.id)
}

fn print_section(heading: &str, lines: &[String]) -> Result<(), CliError> {
    if !lines.is_empty() {
        print_line(format_args!("\n{heading}"))?;
    }
    lines.iter().try_for_each(|line| print_line(format_args!("  {line}")))
}

fn reasons(timeline: &Timeline) -> Vec<String> {
    let mut causes = causes::of_build(timeline);
    // An edit precedes its consequences.
    causes.reasons.sort_by_key(|(_, steps)| steps.first().copied());
    let mut lines = Vec::new();
    for (reason, steps) in &causes.reasons {
        lines.push(format!("{}: {reason}", counted(steps.len(), "step")));
        lines.push(format!("  {}", named(timeline, steps)));
    }
    if causes.skipped > 0 {
        let steps = counted(causes.skipped, "more step");
        lines.push(format!("{steps} changed; `mesh explain FILE` explains each"));
    }
    lines
}

/// Names the first of the steps with these numbers.
fn named(timeline: &Timeline, steps: &[usize]) -> String {
    let mut texts =
        Vec::from_iter(steps.iter().take(NAMED).map(|it| timeline.steps[*it].text.as_str()));
    // After a rollback, a step fails twice.
    texts.dedup();
    texts.extend((steps.len() > NAMED).then_some("…"));
    with_file_names(&texts.join(", "), COLUMNS)
}

/// Returns the parts of the elapsed time, the largest first.
fn times(time_ms: Parts<u64>) -> Vec<String> {
    let mut parts = [
        (time_ms.runs, "steps ran"),
        (time_ms.abandoned, "steps ran whose results were not used"),
        (time_ms.transfers, "files crossed a network link"),
        (time_ms.planning, "mesh looked for inputs, or restored cached results"),
        (time_ms.waiting, "steps waited for a free core"),
        (time_ms.scripts, "the build tool, steps that are not cacheable, and the start of mesh"),
    ];
    parts.sort_by_key(|(ms, _)| Reverse(*ms));
    let listed = parts.into_iter().filter(|(ms, _)| *ms >= PART_MIN_MS);
    listed.map(|(ms, what)| format!("{:>6.1} s  {what}", ms as f64 / 1000.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_selects_the_targets_that_it_does_in_bazel() {
        let actions = [
            "//:a Genrule",
            "//p:a CppLink",
            "//p:ab",
            "//p/q:a Genrule",
            "//pq:a X",
            "@@r//p:a X",
            "cc a.c",
        ];
        for (pattern, wanted) in [
            ("//p:a", &[1][..]),
            ("//p:all", &[1, 2]),
            ("//p/...", &[1, 2, 3]),
            ("//p/...:*", &[1, 2, 3]),
            ("//...", &[0, 1, 2, 3, 4]),
            ("@r//p:a", &[5]),
        ] {
            let found =
                Vec::from_iter((0..actions.len()).filter(|it| selects(pattern, actions[*it])));
            assert_eq!((is_target(pattern.as_ref()), &found[..]), (true, wanted), "{pattern}");
        }
    }
}
