//! Checks in the reports of builds what ran and what was reused.
//!
//! A comparison with plain builds alone would pass if mesh ran every tool plainly. Unless a test names an
//! [`Exception`], every call must therefore become a thunk, some thunk must succeed, and a repetition of the
//! builds must reuse the results instead of running a step again.
//!
//! A build that was rolled back has also run steps that a plain build never reaches, and timing decides which.
//! Its calls count where some are required, but not where none are allowed.

use crate::{Built, Report};

/// Beginning of the reason why the real tool repeats a failed step.
const SANDBOX_FAILED: &str = "its sandbox failed";

/// Part of the message with which mesh admits that a step failed only in its sandbox.
const ONLY_SANDBOX_FAILED: &str = "succeeded locally, but";

/// A way in which builds are meant to differ from the rule that all calls run once as thunks.
///
/// An exception that does not occur is an error too, except for `NewInputs` and `Random`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exception {
    /// Some calls run locally, for a reason that contains this text.
    Local(&'static str),
    /// No model covers some calls. mesh watches them, and reuses some of their results.
    Watched,
    /// mesh watches some calls, but may run all of them again: they fail, or read files that are new each time.
    WatchedWithoutReuse,
    /// Calls become thunks, but all of these fail.
    OnlyFailures,
    /// No call becomes a thunk.
    NoThunks,
    /// The inputs of some thunks are new in each build, such as the time or the name of a temporary directory.
    NewInputs,
    /// The project is random: calls may lack their inputs, and the builds may stop before they make an object.
    Random,
}

/// Checks builds that began with an empty memo, and the same builds with the memo that those left.
///
/// # Errors
/// The first broken rule, with the counts of all builds.
pub fn check_reuse(
    first: &[&Built],
    repeated: &[&Built],
    exceptions: &[Exception],
) -> Result<(), String> {
    let run = Run { first: Builds(first), repeated: Builds(repeated), exceptions };
    let checked = run.thunks().and_then(|()| run.local_calls()).and_then(|()| run.watched_calls());
    checked.map_err(|broken| {
        let (first, repeated) = (run.first.counts(), run.repeated.counts());
        format!("{broken}\n--- with an empty memo:\n{first}--- with a full memo:\n{repeated}---")
    })
}

struct Run<'a> {
    first: Builds<'a>,
    repeated: Builds<'a>,
    exceptions: &'a [Exception],
}

impl Run<'_> {
    fn has(&self, exception: Exception) -> bool {
        self.exceptions.contains(&exception)
    }

    fn thunks(&self) -> Result<(), String> {
        let (first, repeated) = (self.first, self.repeated);
        let executed = |report: &Report| report.executed;
        let mut needed = first.certain(executed);
        if self.has(Exception::NoThunks) {
            require(first.certain(|it| it.thunks) == 0, "NoThunks is named, but there are thunks")?;
        } else if self.has(Exception::OnlyFailures) {
            require(needed == 0, "OnlyFailures is named, but a thunk succeeded")?;
            require(first.total(|it| it.failed) > 0, "no thunk ran")?;
        } else if !self.has(Exception::Random) || first.made_objects() {
            require(first.total(executed) > 0, "no thunk ran and succeeded")?;
            needed = needed.max(1);
        }
        if self.has(Exception::NewInputs) {
            return Ok(());
        }
        require(repeated.certain(executed) == 0, "a thunk ran again with a full memo")?;
        let reused = repeated.total(|it| it.reused);
        // A call whose stored result turns out to be unusable counts only as local.
        let local = repeated.total(|it| it.local.len() as u64);
        require(reused >= needed.min(1) && reused + local >= needed, "too few results were reused")
    }

    fn local_calls(&self) -> Result<(), String> {
        let named = self.exceptions.iter().filter_map(|exception| match exception {
            Exception::Local(reason) => Some(*reason),
            _ => None,
        });
        let mut allowed: Vec<&str> = named.clone().chain([SANDBOX_FAILED]).collect();
        allowed.extend(self.has(Exception::Random).then_some("does not exist"));
        for built in self.first.0.iter().chain(self.repeated.0) {
            let said = [&built.finished.stdout, &built.finished.stderr];
            let mut lines = said.into_iter().flat_map(|text| text.lines());
            if let Some(line) = lines.find(|line| line.contains(ONLY_SANDBOX_FAILED)) {
                return Err(format!("a step failed only in its sandbox: {line}"));
            }
            let report = built.report();
            for call in report.local.iter().filter(|_| !report.is_rolled_back) {
                if !allowed.iter().any(|reason| call.reason.contains(reason)) {
                    return Err(format!("`{}` ran locally: {}", call.argv.join(" "), call.reason));
                }
            }
        }
        for reason in named {
            if !self.first.reports().flat_map(|it| &it.local).any(|it| it.reason.contains(reason)) {
                return Err(format!("Local({reason:?}) is named, but no call had that reason"));
            }
        }
        Ok(())
    }

    fn watched_calls(&self) -> Result<(), String> {
        let watched = |report: &Report| report.watched;
        if self.has(Exception::Watched) {
            let reused = self.repeated.total(|it| it.watched_reused);
            require(reused > 0, "Watched is named, but no watched call was reused")
        } else if self.has(Exception::WatchedWithoutReuse) {
            require(self.first.total(watched) > 0, "no call was watched")
        } else {
            let count = self.first.certain(watched) + self.repeated.certain(watched);
            require(count == 0, "a call was watched instead of becoming a thunk")
        }
    }
}

#[derive(Clone, Copy)]
struct Builds<'a>(&'a [&'a Built]);

impl<'a> Builds<'a> {
    fn reports(self) -> impl Iterator<Item = &'a Report> {
        self.0.iter().map(|built| built.report())
    }

    fn total(self, count: impl Fn(&Report) -> u64) -> u64 {
        self.reports().map(count).sum()
    }

    /// Returns the total of the builds that were not rolled back.
    fn certain(self, count: impl Fn(&Report) -> u64) -> u64 {
        self.total(|report| if report.is_rolled_back { 0 } else { count(report) })
    }

    fn made_objects(self) -> bool {
        let is_object = |bytes: &[u8]| bytes.starts_with(b"\x7fELF");
        self.0.iter().any(|built| !built.snapshot.files_that(is_object).is_empty())
    }

    fn counts(self) -> String {
        self.reports().map(|report| report.counts() + "\n").collect()
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}
