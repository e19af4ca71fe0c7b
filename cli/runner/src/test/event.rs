//! Events and errors of a run of tests.

use std::fmt;

use mesh_recorder::BuildError;
use serde::Serialize;

use super::kind::Verdict;

/// Something that has happened in a run of tests.
#[derive(Debug)]
pub enum TestEvent<'a> {
    /// The name of a selected test. The options ask only for these.
    Listed(&'a str),
    /// This many more tests will get a result, unless they are cancelled.
    Expected(usize),
    /// The options select no test.
    NoneSelected,
    /// Some tests have to run.
    Due {
        /// Name of their suite.
        suite: &'a str,
        /// The reason that they have in common.
        reason: &'a Reason,
        /// Their names.
        tests: &'a [&'a str],
    },
    /// One command on this machine runs the selected tests of a suite.
    InOnePiece {
        /// Name of the suite.
        suite: &'a str,
        /// All its tests are selected.
        is_complete: bool,
        /// The explanation of its kind.
        reason: &'a str,
    },
    /// Reports that such a command has printed for people.
    Summary {
        /// The reports.
        text: &'a str,
        /// They are also in the output of a result that follows.
        is_in_result: bool,
    },
    /// This many commands run.
    Running(usize),
    /// A test does not run again.
    Concluded(TestResult),
    /// Other members do not get the verdicts of a suite, although the project has a team.
    Unshared {
        /// Name of the suite.
        suite: &'a str,
        /// The reason.
        reason: &'a str,
    },
    /// No more results follow.
    Ended,
}

/// Reason why a test has to run.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// The options ask for it.
    Asked,
    /// It has no verdict yet.
    New,
    /// Its last run failed.
    Failed,
    /// Another test of its file failed.
    BesideFailure,
    /// An input has changed in this way.
    Changed(String),
    /// Its last verdict cannot be reused, because of this doubt.
    Doubt(String),
    /// It has no verdict here, and this sentence says why that of another member does not apply.
    Team(String),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Asked => "the command line asks for it",
            Self::New => "no earlier run is known",
            Self::Failed => "the last run failed",
            Self::BesideFailure => "a test of the same file failed",
            Self::Changed(text) | Self::Doubt(text) | Self::Team(text) => text,
        })
    }
}

/// Final result of a test. docs/reference/test.md describes the keys.
#[derive(Debug, Serialize)]
pub struct TestResult {
    /// Name of its suite.
    pub suite: String,
    /// Its name.
    pub name: String,
    /// Its verdict.
    pub verdict: Verdict,
    /// True if it did not run.
    pub cached: bool,
    /// Number of its runs in this call.
    pub runs: u32,
    /// Number of those that failed.
    pub failures: u32,
    /// Duration of its last run.
    pub seconds: f64,
    /// Name of the other member that ran it.
    pub worker: Option<String>,
    /// Output of the last run that failed.
    pub output: String,
}

impl TestResult {
    /// Returns true if only some of its runs failed.
    pub fn is_flaky(&self) -> bool {
        (1..self.runs).contains(&self.failures)
    }
}

/// Reason why a run has ended early.
#[derive(Debug)]
pub enum TestError {
    /// The options are wrong, or mesh itself has failed.
    Build(BuildError),
    /// The tests of a suite cannot be built or listed.
    Suite {
        /// Exit status of the program that tried.
        code: u8,
        /// Description of the failure.
        text: String,
        /// Output of that program, unless the user has seen it.
        output: String,
    },
    /// The observer wants no more events.
    Abandoned,
}

impl From<BuildError> for TestError {
    fn from(error: BuildError) -> Self {
        Self::Build(error)
    }
}
