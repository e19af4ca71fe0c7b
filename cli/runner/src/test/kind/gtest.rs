//! Programs with GoogleTest. Their text output is parsed, because they write reports only if they do not crash.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use mesh_recorder::{BuildError, ErrorKind};

use super::{Case, Kind, Test, Transcript, Verdict, followed_by, is_whole, writes_profile};
use crate::test::TestOptions;

const BEGIN: &str = "[ RUN      ] ";
const ENDS: [(&str, Verdict); 3] = [
    ("[       OK ] ", Verdict::Passed),
    ("[  SKIPPED ] ", Verdict::Skipped),
    ("[  FAILED  ] ", Verdict::Failed),
];

/// Flags of GoogleTest that apply to a whole run, and the options of mesh that take their place.
const REPLACED: [(&str, &str); 2] =
    [("gtest_repeat", "use mesh test --repeat N"), ("gtest_list_tests", "use mesh test --list")];

/// Flags that would hide verdicts, or call the tests after a failure skipped.
const HIDING_FLAGS: [&str; 2] = ["gtest_brief", "gtest_fail_fast"];

/// Variables with the same effect.
pub(super) const HIDING_VARIABLES: [&str; 3] =
    ["GTEST_BRIEF", "GTEST_FAIL_FAST", "TESTBRIDGE_TEST_RUNNER_FAIL_FAST"];

/// Flags that only one process for all tests can follow, with the reasons. Each also has a variable in upper case.
const FOR_ONE_PIECE: [(&str, &str); 5] = [
    ("gtest_output", "--gtest_output or GTEST_OUTPUT asks for a report"),
    ("xml_output_file", "XML_OUTPUT_FILE asks for a report"),
    ("gtest_stream_result_to", "--gtest_stream_result_to asks for a report"),
    ("gtest_flagfile", "its file of flags may ask for a report"),
    ("gtest_total_shards", "with GTEST_TOTAL_SHARDS, it selects its tests itself"),
];

/// Flags for the output that mesh parses.
const FORMAT: [&str; 3] = ["--gtest_color=no", "--gtest_print_time=1", "--gtest_repeat=1"];

/// Beginning of the text that a program prints instead of running its tests if a flag is wrong. It then succeeds.
const HELP: &str = "This program contains tests written using Google Test";

pub(super) struct Gtest {
    /// The program and the arguments of the user.
    words: Vec<OsString>,
    fails_fast: bool,
}

/// Returns the value that a word gives to a flag.
fn value_in(word: &OsString, flag: &str) -> Option<String> {
    let word = word.to_string_lossy();
    match word.strip_prefix('-')?.trim_start_matches('-').strip_prefix(flag)? {
        "" => Some("1".to_owned()),
        rest => rest.strip_prefix('=').map(str::to_owned),
    }
}

/// Returns the value of a flag in the arguments, or else that of its variable, unless it is empty.
fn value_of(flag: &str, arguments: &[OsString]) -> Option<String> {
    let variable = || Some(std::env::var_os(flag.to_uppercase())?.to_string_lossy().into_owned());
    let value = arguments.iter().rev().find_map(|word| value_in(word, flag));
    value.or_else(variable).filter(|value| !value.is_empty())
}

fn is_on(flag: &str, arguments: &[OsString]) -> bool {
    value_of(flag, arguments).is_some_and(|value| !value.starts_with(['0', 'f', 'F']))
}

impl Gtest {
    pub(super) fn new(program: PathBuf, arguments: &[OsString]) -> Result<Self, BuildError> {
        for (flag, hint) in REPLACED {
            if value_of(flag, arguments).is_some() {
                let text =
                    format!("--{flag} and {} do not work under mesh test", flag.to_uppercase());
                return Err(BuildError::new(ErrorKind::Usage, text).hint(hint));
            }
        }
        let hides = |word: &&OsString| HIDING_FLAGS.iter().any(|it| value_in(word, it).is_some());
        Ok(Self {
            words: followed_by(&[program.into()], arguments.iter().filter(|word| !hides(word))),
            fails_fast: is_on("gtest_fail_fast", arguments)
                || is_on("testbridge_test_runner_fail_fast", &[]),
        })
    }
}

impl Kind for Gtest {
    fn list(&self) -> Vec<OsString> {
        // The list would take the place of the report, as one without failures.
        let has_report =
            FOR_ONE_PIECE.iter().any(|(flag, _)| value_of(flag, &self.words).is_some());
        let flags =
            ["--gtest_list_tests"].into_iter().chain(has_report.then_some("--gtest_output="));
        followed_by(&self.words, flags)
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let (mut tests, mut suite) = (Vec::new(), None);
        // Comments describe parameters.
        for line in output.lines().map(|line| line.split("  #").next().unwrap_or(line)) {
            match (line.strip_prefix("  "), suite) {
                (Some(name), Some(suite)) => tests.push(Test::named(format!("{suite}{name}"))),
                _ => suite = Some(line).filter(|line| line.ends_with('.') && !line.contains(' ')),
            }
        }
        if tests.is_empty() { vec![Test::whole()] } else { tests }
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        if is_whole(tests) {
            return self.words.clone();
        }
        // In a filter, `:` separates patterns and `-` negates them. `?` matches any character.
        let patterns: Vec<String> =
            tests.iter().map(|it| it.name.replace([':', '-'], "?")).collect();
        let filter = format!("--gtest_filter={}", patterns.join(":"));
        followed_by(&self.words, FORMAT.into_iter().chain([filter.as_str()]))
    }

    fn reason_for_one_piece(&self, _: &str) -> Option<String> {
        let found = FOR_ONE_PIECE.iter().find(|(flag, _)| value_of(flag, &self.words).is_some());
        let reason = found.map(|(_, reason)| (*reason).to_owned());
        reason.or_else(|| writes_profile(self.words[0].as_ref()))
    }

    fn run_in_one_piece(
        &self,
        tests: &[&Test],
        is_complete: bool,
        _: &TestOptions,
    ) -> Vec<OsString> {
        if is_complete && !is_whole(tests) {
            followed_by(&self.words, FORMAT)
        } else {
            self.run(tests)
        }
    }

    fn is_progress(&self, line: &str) -> bool {
        let marks = [BEGIN, HELP, "  OK ] ", " FAILED  ] ", " SKIPPED ] ", "====] ", "Sanitizer: "];
        marks.iter().any(|mark| line.contains(mark))
    }

    fn transcript(&self, tests: &[&Test], output: &str, code: Option<u8>) -> Transcript {
        if is_whole(tests) {
            return Transcript::of_whole(
                output,
                code.map(|it| it.max(output.contains(HELP).into())),
            );
        }
        let (mut found, mut current) = (Transcript::default(), None::<Case>);
        for line in output.split_inclusive('\n') {
            let Some(case) = &mut current else {
                // The test itself has printed what seemed to be its end.
                if let Some(last) = found.cases.last_mut()
                    && let Some((_, verdict, _)) = end_of(&last.name, line)
                {
                    last.verdict = Some(verdict);
                }
                found.has_stray_failure |=
                    line.ends_with(": Failure\n") || line.contains("Sanitizer: ");
                let name = line.split_once(BEGIN).map(|(_, name)| name.trim_end().to_owned());
                current = name.map(|name| Case { name, ..Case::default() });
                continue;
            };
            let Some((before, verdict, after)) = end_of(&case.name, line) else {
                case.output.push_str(line);
                continue;
            };
            case.output.push_str(before);
            let time =
                after.rsplit('(').next().and_then(|it| it.strip_suffix(" ms)\n")?.parse().ok());
            (case.verdict, case.time) = (Some(verdict), time.map(Duration::from_millis));
            found.cases.extend(current.take());
        }
        // Failed tests explain only status 1.
        found.has_stray_failure |= current.is_none() && code.is_none_or(|code| code > 1);
        found.cases.extend(current);
        let of_all = verdict_of_all(output).filter(|_| found.cases.is_empty() && code == Some(0));
        let runs_disabled = is_on("gtest_also_run_disabled_tests", &self.words);
        found.cases.extend(tests.iter().filter_map(|Test { name, .. }| {
            let is_disabled =
                !runs_disabled && name.split(['.', '/']).any(|it| it.starts_with("DISABLED_"));
            let verdict = Some(is_disabled.then_some(Verdict::Skipped).or(of_all)?);
            Some(Case {
                name: name.clone(),
                verdict,
                time: is_disabled.then_some(Duration::ZERO),
                ..Case::default()
            })
        }));
        found
    }

    fn fails_fast(&self) -> bool {
        self.fails_fast
    }
}

/// Returns the verdict of the tests of a program that has succeeded without naming any: it may have replaced the
/// printer of GoogleTest, or a global fixture may have skipped them.
fn verdict_of_all(output: &str) -> Option<Verdict> {
    match output.contains("[==========] ") {
        true => output.contains(": Skipped\n").then_some(Verdict::Skipped),
        false => Some(Verdict::Passed),
    }
}

/// Splits the line that ends this test. The test may have printed the beginning of that line.
fn end_of<'l>(name: &str, line: &'l str) -> Option<(&'l str, Verdict, &'l str)> {
    ENDS.iter().find_map(|(mark, verdict)| {
        let (before, rest) = line.rsplit_once(mark)?;
        let after = rest.strip_prefix(name).filter(|after| after.starts_with([' ', ',']))?;
        Some((before, *verdict, after))
    })
}
