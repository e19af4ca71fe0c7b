//! Examples in the documentation of a Rust library. rustdoc splits its filters at blanks, which the names of these
//! tests contain, so one command always runs all of them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use mesh_protocol::disclosure::Environment;

use super::libtest::{FAILED, threads_of};
use super::{Case, Kind, Test, Transcript, Verdict, followed_by, is_whole};

/// Options of rustdoc, each with a value, by which Cargo passes on its stand-in for test programs, and `--quiet`.
const OF_CARGO: [&str; 5] =
    ["--test-runtool", "--test-runtool-arg", "--runtool", "--runtool-arg", "--test-args"];

/// Arguments of the user that would hide verdicts.
const HIDING: [&str; 4] = ["-q", "--quiet", "--nocapture", "--no-capture"];

/// Notes that follow the name of a test while it runs.
const MODES: [&str; 3] = [" - compile fail", " - compile", " - should panic"];

/// The call of rustdoc.
pub(super) struct Doctests(Vec<OsString>);

impl Doctests {
    pub(super) fn new(rustdoc: PathBuf, of_cargo: &[OsString], arguments: &[OsString]) -> Self {
        let (mut words, mut rest) = (vec![rustdoc.into()], of_cargo.iter());
        while let Some(word) = rest.next() {
            match OF_CARGO.iter().any(|it| word == it) {
                true => drop(rest.next()),
                false => words.push(word.clone()),
            }
        }
        for argument in arguments.iter().filter(|word| !HIDING.iter().any(|it| word == it)) {
            words.extend(["--test-args".into(), argument.clone()]);
        }
        Self(words)
    }
}

impl Kind for Doctests {
    fn list(&self) -> Vec<OsString> {
        followed_by(&self.0, ["--test-args", "--list"])
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let names = output.lines().filter_map(|line| line.strip_suffix(": test"));
        names.map(|name| Test { is_tied: true, ..Test::named(name) }).collect()
    }

    fn run(&self, _: &[&Test]) -> Vec<OsString> {
        self.0.clone()
    }

    fn is_progress(&self, line: &str) -> bool {
        super::libtest::is_progress(line)
    }

    fn transcript(&self, tests: &[&Test], output: &str, code: Option<u8>) -> Transcript {
        if is_whole(tests) {
            return Transcript::of_whole(output, code);
        }
        // Each group of tests ends with the names of those that have failed.
        let lists = output.split("\nfailures:\n").skip(1);
        let failed = lists.flat_map(|list| list.lines().map_while(|it| it.strip_prefix("    ")));
        let failed = BTreeSet::from_iter(failed);
        let cases = output.lines().filter_map(|line| {
            let (name, rest) = line.strip_prefix("test ")?.split_once(" ... ")?;
            let name = MODES.iter().find_map(|mode| name.strip_suffix(mode)).unwrap_or(name);
            let verdict = match rest {
                _ if !name.contains("(line ") => return None,
                _ if rest == "FAILED" || failed.contains(name) => Some(Verdict::Failed),
                _ if rest.starts_with("ignored") => Some(Verdict::Skipped),
                _ => (rest == "ok" || code.is_some()).then_some(Verdict::Passed),
            };
            let output = note_of(name, output).to_owned();
            Some(Case { name: name.to_owned(), verdict, output, ..Case::default() })
        });
        Transcript { cases: cases.collect(), has_stray_failure: false }
    }

    fn without_list(&self) -> Option<Test> {
        Some(Test::whole())
    }

    fn limit(&self, environment: &Environment) -> Option<usize> {
        threads_of(&self.0, environment)
    }

    fn is_divisible(&self) -> bool {
        false
    }

    fn failure_code(&self) -> u8 {
        FAILED
    }
}

/// Returns what rustdoc has captured of a test that failed.
fn note_of<'o>(name: &str, output: &'o str) -> &'o str {
    let Some((_, rest)) = output.split_once(&format!("---- {name} stdout ----\n")) else {
        return "";
    };
    let end = ["\n---- ", "\nfailures:\n"].iter().filter_map(|mark| rest.find(mark)).min();
    &rest[..end.unwrap_or(rest.len())]
}
