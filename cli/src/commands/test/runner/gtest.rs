//! Programs with GoogleTest. Their text output is parsed, because they write reports only if they do not crash.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use super::{Case, Runner, Test, Transcript, Verdict, followed_by, is_whole};
use crate::error::CliError;
use crate::exit;

const BEGIN: &str = "[ RUN      ] ";
const ENDS: [(&str, Verdict); 3] = [
    ("[       OK ] ", Verdict::Passed),
    ("[  SKIPPED ] ", Verdict::Skipped),
    ("[  FAILED  ] ", Verdict::Failed),
];

/// Flags of GoogleTest that apply to a whole run, and the options of mesh that take their place.
const REPLACED: [(&str, &str); 3] = [
    ("gtest_repeat", "--repeat N"),
    ("gtest_output", "--junit FILE"),
    ("gtest_list_tests", "--list"),
];

/// Variable that would hide verdicts.
pub(super) const BRIEF_VARIABLE: &str = "GTEST_BRIEF";

/// Beginning of the text that a program prints instead of running its tests if a flag is wrong. It then succeeds.
const HELP: &str = "This program contains tests written using Google Test";

/// The program and the arguments of the user.
pub(super) struct Gtest(Vec<OsString>);

impl Gtest {
    pub(super) fn new(program: PathBuf, arguments: &[OsString]) -> Result<Self, CliError> {
        for (flag, option) in REPLACED {
            let sets =
                |word: &OsString| word.to_string_lossy().trim_start_matches('-').starts_with(flag);
            let variable = flag.to_uppercase();
            if arguments.iter().any(sets)
                || std::env::var_os(&variable).is_some_and(|it| !it.is_empty())
            {
                let text = format!("--{flag} and {variable} do not work under mesh test");
                return Err(
                    CliError::new(exit::USAGE, text).hint(format!("use mesh test {option}"))
                );
            }
        }
        // That option would hide verdicts.
        let hides = |word: &&OsString| word.as_encoded_bytes().starts_with(b"--gtest_brief");
        Ok(Self(followed_by(&[program.into()], arguments.iter().filter(|word| !hides(word)))))
    }
}

impl Runner for Gtest {
    fn list(&self) -> Vec<OsString> {
        followed_by(&self.0, ["--gtest_list_tests"])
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
            return self.0.clone();
        }
        // In a filter, `:` separates patterns and `-` negates them. `?` matches any character.
        let patterns: Vec<String> =
            tests.iter().map(|it| it.name.replace([':', '-'], "?")).collect();
        let filter = format!("--gtest_filter={}", patterns.join(":"));
        followed_by(
            &self.0,
            ["--gtest_color=no", "--gtest_print_time=1", "--gtest_repeat=1", &filter],
        )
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
        let runs_disabled = self.0.iter().any(|word| word == "--gtest_also_run_disabled_tests");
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
        self.0.iter().any(|word| word == "--gtest_fail_fast")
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
