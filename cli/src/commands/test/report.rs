//! Events of a run for people, as lines of JSON, and as JUnit XML.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;

use mesh_events::Event;
use mesh_runner::test::{Reason, TestResult, Verdict};

use super::junit;
use crate::args::TestArgs;
use crate::error::CliError;
use crate::journal::Summary;
use crate::output::{print_bytes, print_data, print_line};
use crate::text::{counted, escaped};
use crate::ui::{JobLine, Verbosity};
use crate::views::summary_text::{self, SummaryText};
use crate::{exit, output, stderr};

/// Number of tests that `--explain` names for each reason, unless it is `--verbose`.
const NAMES_SHOWN: usize = 5;

fn is_notable(result: &TestResult) -> bool {
    result.verdict == Verdict::Failed || result.is_flaky()
}

/// A result as `FAIL [  0.012 s] unit_tests Parser.Empty (on attic)`.
struct Headline<'r>(&'r TestResult);

impl fmt::Display for Headline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(result) = self;
        let word = match result.verdict {
            _ if result.is_flaky() => "FLAKY",
            Verdict::Passed => "PASS",
            Verdict::Skipped => "SKIP",
            Verdict::Failed => "FAIL",
        };
        write!(
            f,
            "{word:>5} [{:7.3} s] {} {}",
            result.seconds,
            escaped(&result.suite),
            escaped(&result.name)
        )?;
        match &result.worker {
            _ if result.cached => write!(f, " (cached)"),
            _ if result.is_flaky() => {
                write!(f, " ({} of {} runs failed)", result.failures, result.runs)
            }
            Some(worker) => write!(f, " (on {worker})"),
            None => Ok(()),
        }
    }
}

/// Results of all tests so far.
pub(super) struct Report<'a> {
    args: &'a TestArgs,
    line: JobLine,
    /// Number of the selected tests.
    total: usize,
    /// Output of a runner that explains the error which ends the run.
    details: String,
    /// All results have arrived.
    pub(super) is_closed: bool,
    results: Vec<TestResult>,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a TestArgs) -> Result<Self, CliError> {
        let line = JobLine::new(Verbosity::of(args.quiet));
        let report = Self {
            args,
            line,
            total: 0,
            details: String::new(),
            is_closed: false,
            results: Vec::new(),
        };
        // Already now, because mesh may be killed, and because a file that appears later would change the inputs of
        // tests that list its directory. A stream gets only one report.
        if args.junit.as_ref().is_some_and(|path| !is_stream(path)) {
            report.write_junit(Some("the run has not ended"))?;
        }
        Ok(report)
    }

    pub(super) fn render(&mut self, event: Event) -> Result<(), CliError> {
        let TestArgs { quiet, json, explain, .. } = *self.args;
        match event {
            Event::TestListed(name) => print_data(name)?,
            Event::TestsExpected(count) => self.total += count,
            Event::NoTestSelected => {
                stderr::note!("no test was selected; `mesh test --list` shows their names")
            }
            Event::TestsDue { suite, reason, tests } if explain => {
                self.explain(&suite, &reason, &tests)
            }
            Event::SuiteNote { suite, text } => {
                stderr::write_line(escaped(&format!("mesh: {suite}: {text}")));
            }
            Event::SuiteUnshared { suite, text: reason } if !quiet => {
                stderr::note!("the verdicts of {suite} are not shared: {reason}");
            }
            Event::SuiteInOnePiece { suite, is_complete, text: reason } if !quiet => {
                let which = if is_complete { "all" } else { "the selected" };
                stderr::note!("running {which} tests of {suite} here, in one piece: {reason}");
            }
            Event::SuiteSummary { text, is_in_result } if !quiet && (json || !is_in_result) => {
                self.line.hide_for(|| stderr::write(text));
            }
            Event::ShardsRunning(count) => self.draw(count),
            Event::TestConcluded(result) => self.add(result)?,
            Event::TestsEnded => self.close(),
            _ => {}
        }
        Ok(())
    }

    /// Prints the output of a runner that explains the error which ends the run.
    pub(super) fn show_details(&mut self, details: String) {
        stderr::write(&details);
        self.details = details;
    }

    fn explain(&self, suite: &str, reason: &Reason, tests: &[String]) {
        let count = counted(tests.len(), "test");
        stderr::note!("running {count} of {suite}: {reason}");
        let shown = if self.args.verbose { tests.len() } else { tests.len().min(NAMES_SHOWN) };
        tests[..shown].iter().for_each(|name| stderr::write_line(format_args!("  {name}")));
        if shown < tests.len() {
            stderr::write_line(format_args!("  and {} more", tests.len() - shown));
        }
    }

    fn add(&mut self, result: TestResult) -> Result<(), CliError> {
        if self.args.json {
            self.line.hide_for(|| print_line(serde_json::json!(result)))?;
        } else if self.args.verbose || is_notable(&result) {
            let lines =
                result.output.trim_matches('\n').lines().flat_map(|line| ["      ", line, "\n"]);
            let text = format!("{}\n{}", Headline(&result), String::from_iter(lines));
            self.line.hide_for(|| print_bytes(text.as_bytes()))?;
        }
        self.results.push(result);
        Ok(())
    }

    /// Updates the line of progress.
    fn draw(&mut self, running: usize) {
        let (done, failed) = (self.results.len(), self.count(|it| it.verdict == Verdict::Failed));
        let running = counted(running, "command");
        self.line.draw(format_args!("[{done}/{}] {failed} failed, {running} running", self.total));
    }

    fn count(&self, is_counted: impl Fn(&TestResult) -> bool) -> usize {
        self.results.iter().filter(|result| is_counted(result)).count()
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.line.close();
        self.results.sort_by(|one, next| (&one.suite, &one.name).cmp(&(&next.suite, &next.name)));
    }

    /// Names the failures again, and prints the summary line.
    pub(super) fn print_end(&self, summary: &Summary) {
        let steps = summary.steps();
        for result in self.results.iter().filter(|result| is_notable(result)) {
            stderr::note!("{}", Headline(result));
        }
        let verdicts = [
            (self.count(|it| it.verdict == Verdict::Passed), "passed", true),
            (steps.failed as usize, "failed", false),
            (self.count(TestResult::is_flaky), "flaky", false),
            (self.count(|it| it.verdict == Verdict::Skipped), "skipped", false),
            (self.total - self.results.len(), "cancelled", false),
        ];
        let places = [
            (steps.run as usize, "run", true),
            (steps.elsewhere as usize, "by other members", false),
            (steps.reused as usize, "cached", true),
        ];
        let [verdicts, places] = [&verdicts[..], &places[..]].map(|counts| {
            let shown = counts.iter().filter(|(count, _, is_always)| *is_always || *count > 0);
            Vec::from_iter(shown.map(|(count, what, _)| format!("{count} {what}"))).join(", ")
        });
        let (tests, seconds) = (counted(self.total, "test"), summary.elapsed.as_secs_f64());
        stderr::write_line(match summary_text::is_for_people() {
            true => format!("mesh: {}; {verdicts}", SummaryText::new(summary, None).places()),
            false => format!("mesh: {tests}, {verdicts}, {places}, {seconds:.1} s"),
        });
    }

    /// Writes the JUnit file for the end of the run. It has a failure or an error unless the run succeeds.
    pub(super) fn finish(&self, end: &Result<u8, CliError>) -> Result<(), CliError> {
        let has_failure = self.count(|it| it.verdict == Verdict::Failed) > 0;
        let error = match *end {
            Err(ref error) => Some(format!("{error}\n{}", self.details)),
            Ok(code) if code >= exit::SIGNALLED => Some("the run was interrupted".to_owned()),
            Ok(code) if code == exit::SUCCESS || has_failure => None,
            Ok(code) => Some(format!("the run ended with exit status {code}")),
        };
        self.write_junit(error.as_deref())
    }

    fn write_junit(&self, error: Option<&str>) -> Result<(), CliError> {
        let Some(path) = self.args.junit.as_ref().filter(|_| !self.args.list) else {
            return Ok(());
        };
        let text = junit::report(&self.results, error).to_string().map_err(io::Error::other);
        text.and_then(|text| output::file::create(path)?.write_all(text.as_bytes()))
            .map_err(CliError::io(path))
    }
}

fn is_stream(path: &Path) -> bool {
    path.starts_with("/dev/fd")
        || path == Path::new("/dev/stdout")
        || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir())
}
