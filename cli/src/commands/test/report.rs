//! Verdicts for people, as lines of JSON, and as JUnit XML.

use std::fmt::{self, Write as _};
use std::time::Instant;

use mesh_node::ansi::strip_ansi;
use serde::Serialize;

use super::runner::Verdict;
use crate::args::TestArgs;
use crate::commands::{counted, print_bytes, print_line};
use crate::error::CliError;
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
    results: Vec<TestResult>,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a TestArgs) -> Result<Self, CliError> {
        let line = JobLine::new(if args.quiet { Verbosity::Quiet } else { Verbosity::Normal });
        let report = Self { args, line, begin: Instant::now(), total: 0, results: Vec::new() };
        // Already now, because a file that appears later would change the inputs of tests that list its directory.
        report.write_junit()?;
        Ok(report)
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
    pub(super) fn close(&mut self) -> Result<(), CliError> {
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
        self.write_junit()
    }

    fn write_junit(&self) -> Result<(), CliError> {
        let Some(path) = &self.args.junit else { return Ok(()) };
        let text = Junit(&self.results).to_string();
        let file = crate::commands::output_file::create(path);
        file.and_then(|mut file| std::io::Write::write_all(&mut file, text.as_bytes()))
            .map_err(CliError::io(path))
    }
}

/// Results, sorted by suite, in the format of Jenkins and Maven Surefire.
struct Junit<'r>(&'r [TestResult]);

impl fmt::Display for Junit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, r#"<?xml version="1.0" encoding="UTF-8"?>"#)?;
        writeln!(f, "<testsuites {}>", totals(self.0))?;
        for results in self.0.chunk_by(|one, next| one.suite == next.suite) {
            let suite = Xml(&results[0].suite);
            writeln!(f, r#"  <testsuite name="{suite}" {}>"#, totals(results))?;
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

fn totals(results: &[TestResult]) -> String {
    let count = |verdict| results.iter().filter(|result| result.verdict == verdict).count();
    let (tests, failed, skipped) = (results.len(), count(Verdict::Failed), count(Verdict::Skipped));
    let time = results.iter().fold(0.0, |sum, result| sum + result.seconds);
    format!(
        r#"tests="{tests}" failures="{failed}" errors="0" skipped="{skipped}" time="{time:.3}""#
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
