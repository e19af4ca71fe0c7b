//! Tests in Rust. Their text output is parsed, because stable Rust has no other format.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{Case, Runner, Suite, Test, Transcript, Verdict, followed_by, is_whole};
use crate::args::TestArgs;
use crate::error::CliError;
use crate::exit;

/// Setting with which Cargo prints how it would run each program: its path, its directory and its variables, each
/// with a zero byte, and another zero byte at the end (The Cargo Book, "Configuration").
const PRINT_ONLY: &str = r#"target.'cfg(all())'.runner = ['sh', '-c', 'printf "%s\0" "$0" "$PWD"; env -0; printf "\0"']"#;

/// Arguments of the user that matter after the tests have been selected.
const PASSED_ON: [&str; 2] = ["--ignored", "--include-ignored"];

/// Exit status after a failure.
const FAILED: u8 = 101;

/// Builds the tests of a package, and returns a suite for each program.
pub(super) fn of_package(directory: &Path, args: &TestArgs) -> Result<Vec<Suite>, CliError> {
    let mut cargo = Command::new("cargo");
    cargo
        .args(["test", "--config", PRINT_ONLY])
        .args(&args.cargo)
        .args(args.quiet.then_some("--quiet"));
    // Without a selection, rustdoc would run the examples of the documentation.
    let selects = |word: &OsString| {
        let options = ["--lib", "--bin", "--test", "--example", "--bench", "--all-targets"];
        options.iter().any(|option| word.as_bytes().starts_with(option.as_bytes()))
    };
    cargo.args((!args.cargo.iter().any(selects)).then_some("--tests"));
    let built = cargo
        .current_dir(directory)
        .stderr(Stdio::inherit())
        .output()
        .map_err(CliError::io("cargo"))?;
    if !built.status.success() {
        return Err(CliError::new(FAILED, "Cargo cannot build the tests"));
    }
    let words: Vec<&[u8]> = built.stdout.split(|byte| *byte == 0).collect();
    let programs = words.split(|word| word.is_empty()).filter(|words| !words.is_empty());
    let suites: Option<Vec<Suite>> =
        programs.map(|words| suite_of(words, &args.arguments)).collect();
    suites.ok_or_else(|| {
        CliError::new(exit::USAGE, "Cargo has run the tests itself")
            .hint("remove the `runner` from its configuration, or name the test programs")
    })
}

fn suite_of(words: &[&[u8]], arguments: &[OsString]) -> Option<Suite> {
    let text = |bytes| OsStr::from_bytes(bytes).to_owned();
    let [program, directory, variables @ ..] = words else { return None };
    let program = PathBuf::from(text(program));
    // Cargo appends a hash.
    let name = program.file_name()?.to_str()?.rsplit_once('-')?.0.to_owned();
    let mut suite =
        Suite::new(name.as_ref(), Libtest::new(program, arguments), text(directory).as_ref());
    let variables = variables.iter().filter_map(|variable| {
        let at = variable.iter().position(|byte| *byte == b'=')?;
        Some((text(&variable[..at]), text(&variable[at + 1..])))
    });
    suite.listing.environment = variables.collect();
    Some(suite)
}

/// The program and the arguments of the user.
pub(super) struct Libtest(Vec<OsString>);

impl Libtest {
    pub(super) fn new(program: PathBuf, arguments: &[OsString]) -> Self {
        Self(followed_by(&[program.into()], arguments))
    }
}

impl Runner for Libtest {
    fn list(&self) -> Vec<OsString> {
        followed_by(&self.0, ["--list"])
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let names = output
            .lines()
            .filter_map(|it| it.strip_suffix(": test").or(it.strip_suffix(": benchmark")));
        let tests: Vec<Test> = names.map(Test::named).collect();
        let has_harness = !tests.is_empty() || output.contains("0 tests, 0 benchmarks");
        if has_harness { tests } else { vec![Test::whole()] }
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        if is_whole(tests) {
            return self.0.clone();
        }
        // Captured output would be lost in a crash.
        let own = ["--test-threads=1", "--nocapture", "--color=never", "--exact"];
        let passed =
            PASSED_ON.into_iter().filter(|option| self.0.iter().any(|word| word == option));
        followed_by(
            &self.0[..1],
            passed.chain(own).chain(tests.iter().map(|test| test.name.as_str())),
        )
    }

    fn transcript(&self, tests: &[&Test], output: &str, code: Option<u8>) -> Transcript {
        if is_whole(tests) {
            return Transcript::of_whole(output, code);
        }
        // At the end, there are notes about the failed tests, their names, and the totals.
        let complete = output.rsplit_once("\ntest result: ").map(|(before, _)| before);
        let mut parts = complete
            .unwrap_or(output)
            .rsplitn(if code == Some(FAILED) { 3 } else { 1 }, "\nfailures:\n");
        let (body, notes, failed) = match [parts.next(), parts.next(), parts.next()] {
            [Some(failed), Some(notes), Some(body)] => (body, notes, failed),
            _ => (complete.unwrap_or(output), "", ""),
        };
        let mut cases = cases_in(body, tests);
        let running = if complete.is_some() { cases.len() } else { cases.len().saturating_sub(1) };
        for case in &mut cases[..running] {
            let is_listed = failed.lines().any(|line| line.trim() == case.name);
            let text = case.output.trim_end();
            case.verdict = Some(match text {
                _ if is_listed || text.ends_with("FAILED") => Verdict::Failed,
                _ if text == "ignored" || text.starts_with("ignored, ") && !text.contains('\n') => {
                    Verdict::Skipped
                }
                _ if complete.is_some() || text.ends_with("ok") => Verdict::Passed,
                _ => Verdict::Failed,
            });
            let note = notes.split_once(&format!("---- {} stdout ----\n", case.name));
            let note = note.and_then(|(_, rest)| rest.split("\n---- ").next()).unwrap_or_default();
            case.output = format!("{}{note}", text.strip_suffix("FAILED").unwrap_or(text));
        }
        Transcript { cases, has_stray_failure: false }
    }

    fn without_list(&self) -> Option<Test> {
        // With `harness = false`, the program runs its tests whatever its arguments are.
        Some(Test::whole())
    }

    fn failure_code(&self) -> u8 {
        FAILED
    }
}

/// Splits output at each `test NAME ... `. The output of a case ends with its verdict.
fn cases_in(output: &str, tests: &[&Test]) -> Vec<Case> {
    let mut left: std::collections::BTreeSet<&str> =
        tests.iter().map(|it| it.name.as_str()).collect();
    let mut cases: Vec<Case> = Vec::new();
    for line in output.split_inclusive('\n') {
        let head = line.split_once("test ").and_then(|(_, rest)| rest.split_once(" ... "));
        let head =
            head.map(|(name, rest)| (name.trim_end().trim_end_matches(" - should panic"), rest));
        match (head.filter(|(name, _)| left.remove(name)), cases.last_mut()) {
            (Some((name, rest)), _) => {
                cases.push(Case {
                    name: name.to_owned(),
                    output: rest.to_owned(),
                    ..Case::default()
                });
            }
            (None, Some(case)) => case.output.push_str(line),
            (None, None) => {}
        }
    }
    cases
}
