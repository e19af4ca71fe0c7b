//! Parts of the events of tests.

use std::fmt;

use serde::{Deserialize, Serialize};

/// End of a test.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It has passed.
    Passed,
    /// It did not apply, or has failed as expected.
    Skipped,
    /// It has failed.
    Failed,
}

/// Reason why a test has to run.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum DueReason {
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

impl fmt::Display for DueReason {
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
#[derive(Clone, Debug, Serialize, Deserialize)]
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
