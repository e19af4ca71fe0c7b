//! Programs with GoogleTest. Their text output is parsed, because they write reports only if they do not crash.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use super::{Case, Runner, Test, Transcript, Verdict, followed_by};

const BEGIN: &str = "[ RUN      ] ";
const ENDS: [(&str, Verdict); 3] = [
    ("[       OK ] ", Verdict::Passed),
    ("[  SKIPPED ] ", Verdict::Skipped),
    ("[  FAILED  ] ", Verdict::Failed),
];

/// The program and the arguments of the user.
pub(super) struct Gtest(Vec<OsString>);

impl Gtest {
    pub(super) fn new(program: PathBuf, arguments: &[OsString]) -> Self {
        // That option would hide verdicts.
        let hides = |word: &&OsString| word.as_encoded_bytes().starts_with(b"--gtest_brief");
        Self(followed_by(&[program.into()], arguments.iter().filter(|word| !hides(word))))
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
        tests
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        // In a filter, `:` separates patterns and `-` negates them. `?` matches any character.
        let patterns: Vec<String> =
            tests.iter().map(|it| it.name.replace([':', '-'], "?")).collect();
        let filter = format!("--gtest_filter={}", patterns.join(":"));
        followed_by(
            &self.0,
            ["--gtest_color=no", "--gtest_print_time=1", "--gtest_repeat=1", &filter],
        )
    }

    fn transcript(&self, tests: &[&Test], output: &str, _: Option<u8>) -> Transcript {
        let (mut found, mut current) = (Transcript::default(), None::<Case>);
        for line in output.split_inclusive('\n') {
            let Some(case) = &mut current else {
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
        found.cases.extend(current);
        if !self.0.iter().any(|word| word == "--gtest_also_run_disabled_tests") {
            let is_disabled =
                |name: &str| name.split(['.', '/']).any(|it| it.starts_with("DISABLED_"));
            let disabled =
                tests.iter().map(|test| test.name.clone()).filter(|name| is_disabled(name));
            let (verdict, time) = (Some(Verdict::Skipped), Some(Duration::ZERO));
            found.cases.extend(disabled.map(|name| Case {
                name,
                verdict,
                time,
                ..Case::default()
            }));
        }
        found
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
