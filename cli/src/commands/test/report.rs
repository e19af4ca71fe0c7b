//! Verdicts for people, as lines of JSON, and as JUnit XML.

use std::fmt::{self, Write as _};
use std::path::Path;
use std::time::Instant;

use mesh_node::ansi::strip_ansi;
use serde::Serialize;

use super::runner::Verdict;
use crate::args::TestArgs;
use crate::commands::{counted, print_bytes, print_line};
use crate::error::CliError;
use crate::exit;
use crate::ui::{JobLine, Verbosity, stderr};

/// Final result of a test. docs/test.md describes the keys.
#[derive(Serialize)]
pub(super) struct TestResult {
    pub(super) suite: String,
    pub(super) name: String,
    pub(super) verdict: Verdict,
    pub(super) cached: bool,
    /// Number of its runs in this call, and of those that failed.
    pub(super) runs: u32,
    pub(super) failures: u32,
    pub(super) seconds: f64,
    pub(super) worker: Option<String>,
    /// Output of the last run that failed.
    pub(super) output: String,
}

impl TestResult {
    fn is_flaky(&self) -> bool {
        (1..self.runs).contains(&self.failures)
    }

    fn is_notable(&self) -> bool {
        self.verdict == Verdict::Failed || self.is_flaky()
    }
}

/// Formats `FAIL [  0.012 s] unit_tests Parser.Empty (on attic)`.
impl fmt::Display for TestResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self.verdict {
            _ if self.is_flaky() => "FLAKY",
            Verdict::Passed => "PASS",
            Verdict::Skipped => "SKIP",
            Verdict::Failed => "FAIL",
        };
        write!(f, "{word:>5} [{:7.3} s] {} {}", self.seconds, self.suite, self.name)?;
        match &self.worker {
            _ if self.cached => write!(f, " (cached)"),
            _ if self.is_flaky() => write!(f, " ({} of {} runs failed)", self.failures, self.runs),
            Some(worker) => write!(f, " (on {worker})"),
            None => Ok(()),
        }
    }
}

/// Results of all tests so far.
pub(super) struct Report<'a> {
    args: &'a TestArgs,
    line: JobLine,
    begin: Instant,
    /// Number of the selected tests.
    pub(super) total: usize,
    /// Output of a runner that explains the error which ends the run.
    pub(super) details: String,
    results: Vec<TestResult>,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a TestArgs) -> Result<Self, CliError> {
        let line = JobLine::new(if args.quiet { Verbosity::Quiet } else { Verbosity::Normal });
        let report = Self {
            args,
            line,
            begin: Instant::now(),
            total: 0,
            details: String::new(),
            results: Vec::new(),
        };
        // Already now, because mesh may be killed, and because a file that appears later would change the inputs of
        // tests that list its directory. A stream gets only one report.
        if args.junit.as_ref().is_some_and(|path| !is_stream(path)) {
            report.write_junit(Some("the run has not ended"))?;
        }
        Ok(report)
    }

    /// Prints text of a runner.
    pub(super) fn show(&mut self, text: &str) {
        self.line.hide_for(|| stderr::write(text));
    }

    pub(super) fn add(&mut self, result: TestResult) -> Result<(), CliError> {
        if self.args.json {
            self.line.hide_for(|| print_line(serde_json::json!(result)))?;
        } else if self.args.verbose || result.is_notable() {
            let lines =
                result.output.trim_matches('\n').lines().flat_map(|line| ["      ", line, "\n"]);
            let text = format!("{result}\n{}", String::from_iter(lines));
            self.line.hide_for(|| print_bytes(text.as_bytes()))?;
        }
        self.results.push(result);
        Ok(())
    }

    /// Updates the line of progress.
    pub(super) fn draw(&mut self, running: usize) {
        let (done, failed) = (self.results.len(), self.count(|it| it.verdict == Verdict::Failed));
        let running = counted(running, "command");
        self.line.draw(format_args!("[{done}/{}] {failed} failed, {running} running", self.total));
    }

    fn count(&self, is_counted: impl Fn(&TestResult) -> bool) -> usize {
        self.results.iter().filter(|result| is_counted(result)).count()
    }

    /// Names the failures again, and prints the closing line.
    pub(super) fn close(&mut self) {
        self.line.close();
        if !self.args.quiet {
            for result in self.results.iter().filter(|result| result.is_notable()) {
                stderr::write_line(format_args!("mesh: {result}"));
            }
            let counts = [
                (self.count(|it| it.verdict == Verdict::Passed), "passed", true),
                (self.count(|it| it.verdict == Verdict::Failed), "failed", false),
                (self.count(TestResult::is_flaky), "flaky", false),
                (self.count(|it| it.verdict == Verdict::Skipped), "skipped", false),
                (self.total - self.results.len(), "cancelled", false),
                (self.count(|it| !it.cached), "run", true),
                (self.count(|it| !it.cached && it.worker.is_some()), "by other members", false),
                (self.count(|it| it.cached), "cached", true),
            ];
            let shown = counts.iter().filter(|(count, _, is_always)| *is_always || *count > 0);
            let shown: Vec<String> =
                shown.map(|(count, what, _)| format!("{count} {what}")).collect();
            let (tests, seconds) =
                (counted(self.total, "test"), self.begin.elapsed().as_secs_f64());
            stderr::write_line(format_args!("mesh: {tests}, {}, {seconds:.1} s", shown.join(", ")));
        }
        self.results.sort_by(|one, next| (&one.suite, &one.name).cmp(&(&next.suite, &next.name)));
    }

    /// Writes the JUnit file for the end of the run. It has a failure or an error unless the run succeeds.
    pub(super) fn finish(&self, end: &Result<u8, CliError>) -> Result<(), CliError> {
        let has_failure = self.count(|it| it.verdict == Verdict::Failed) > 0;
        let error = match *end {
            Err(ref error) => Some(format!("{}\n{}", error.text(), self.details)),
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
        let text = Junit(&self.results, error).to_string();
        let file = crate::commands::output_file::create(path);
        file.and_then(|mut file| std::io::Write::write_all(&mut file, text.as_bytes()))
            .map_err(CliError::io(path))
    }
}

fn is_stream(path: &Path) -> bool {
    path.starts_with("/dev/fd")
        || path == Path::new("/dev/stdout")
        || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Results, sorted by suite, and an error of the whole run, in the format of Jenkins and Maven Surefire.
struct Junit<'r>(&'r [TestResult], Option<&'r str>);

impl fmt::Display for Junit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, r#"<?xml version="1.0" encoding="UTF-8"?>"#)?;
        writeln!(f, "<testsuites {}>", totals(self.0, usize::from(self.1.is_some())))?;
        if let Some(error) = self.1 {
            let message = Xml(error.lines().next().unwrap_or_default());
            writeln!(f, r#"  <testsuite name="mesh test" {}>"#, totals(&[], 1))?;
            writeln!(f, r#"    <testcase classname="mesh test" name="(whole run)" time="0.000">"#)?;
            writeln!(f, r#"      <error message="{message}">{}</error>"#, Xml(error))?;
            writeln!(f, "    </testcase>\n  </testsuite>")?;
        }
        for results in self.0.chunk_by(|one, next| one.suite == next.suite) {
            let suite = Xml(&results[0].suite);
            writeln!(f, r#"  <testsuite name="{suite}" {}>"#, totals(results, 0))?;
            for result in results {
                let TestResult { seconds, cached, .. } = result;
                let (name, output) = (Xml(&result.name), Xml(&result.output));
                let worker = Xml(result.worker.as_deref().unwrap_or("local"));
                writeln!(
                    f,
                    r#"    <testcase classname="{suite}" name="{name}" time="{seconds:.3}">"#
                )?;
                write!(f, r#"      <properties><property name="cached" value="{cached}"/>"#)?;
                writeln!(f, r#"<property name="worker" value="{worker}"/></properties>"#)?;
                match result.verdict {
                    Verdict::Failed => writeln!(f, "      <failure>{output}</failure>")?,
                    Verdict::Skipped => writeln!(f, "      <skipped/>")?,
                    _ if result.is_flaky() => {
                        writeln!(f, "      <flakyFailure>{output}</flakyFailure>")?
                    }
                    Verdict::Passed => {}
                }
                writeln!(f, "    </testcase>")?;
            }
            writeln!(f, "  </testsuite>")?;
        }
        writeln!(f, "</testsuites>")
    }
}

fn totals(results: &[TestResult], errors: usize) -> String {
    let count = |verdict| results.iter().filter(|result| result.verdict == verdict).count();
    let (tests, failed, skipped) =
        (results.len() + errors, count(Verdict::Failed), count(Verdict::Skipped));
    let time = results.iter().fold(0.0, |sum, result| sum + result.seconds);
    format!(
        r#"tests="{tests}" failures="{failed}" errors="{errors}" skipped="{skipped}" time="{time:.3}""#
    )
}

/// Text in XML, without colours and without the characters that XML 1.0 forbids.
struct Xml<'t>(&'t str);

impl fmt::Display for Xml<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(&strip_ansi(self.0.as_bytes())).chars().try_for_each(
            |it| match it {
                '<' | '>' | '&' | '"' | '\t' | '\r' => write!(f, "&#{};", u32::from(it)),
                '\0'..='\x08' | '\x0b'..='\x1f' | '\u{fffe}' | '\u{ffff}' => {
                    f.write_char(char::REPLACEMENT_CHARACTER)
                }
                _ => f.write_char(it),
            },
        )
    }
}
