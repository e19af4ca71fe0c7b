//! Files with one shell command on each line.

use std::ffi::OsString;
use std::path::PathBuf;

use super::{Kind, Test, Transcript, Verdict, followed_by};

/// Exit status of a test that is skipped, as in Automake and Meson.
pub const SKIPPED: u8 = 77;

pub(super) struct Lines {
    file: PathBuf,
    /// Arguments of the user: `"$@"` in the commands.
    arguments: Vec<OsString>,
}

impl Lines {
    pub(super) fn new(file: PathBuf, arguments: &[OsString]) -> Self {
        Self { file, arguments: arguments.to_vec() }
    }
}

impl Kind for Lines {
    fn list(&self) -> Vec<OsString> {
        // The arguments are part of it, because this command identifies the suite.
        let words = ["sh".into(), "-c".into(), r#"exec cat "$0""#.into(), self.file.clone().into()];
        followed_by(&words, &self.arguments)
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let lines = output.lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(Test::named).collect()
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        followed_by(&["sh", "-c", &tests[0].name, "sh"].map(OsString::from), &self.arguments)
    }

    fn transcript(&self, tests: &[&Test], output: &str, code: Option<u8>) -> Transcript {
        let verdict = code.map(|code| match code {
            0 => Verdict::Passed,
            SKIPPED => Verdict::Skipped,
            _ => Verdict::Failed,
        });
        Transcript::of_one(tests[0], verdict, output)
    }

    fn runs_several(&self) -> bool {
        false
    }
}
