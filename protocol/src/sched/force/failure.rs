//! Failures of runs and demands, and the policy for retries.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::graph::FailureCause;
use crate::name::ThunkName;
pub use crate::wire::claim::FailureClass;

/// Failure of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Class of the failure, which decides whether another attempt can help.
    pub class: FailureClass,
    /// Description for people, in one line.
    #[serde(with = "crate::shared")]
    pub reason: Arc<str>,
}

impl Failure {
    /// Returns a failure of the machine: another attempt may succeed.
    pub fn of_machine(reason: impl Into<Arc<str>>) -> Self {
        Self { class: FailureClass::Machine, reason: reason.into() }
    }

    /// Returns a failure of the thunk: every attempt would fail.
    pub fn of_program(reason: impl Into<Arc<str>>) -> Self {
        Self { class: FailureClass::Program, reason: reason.into() }
    }
}

/// Error of a demand.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}{}", path_text(path))]
pub struct ForceError {
    /// Reason of the original failure.
    pub reason: Arc<str>,
    /// Path from the demanded thunk to the one that caused the failure.
    pub path: Vec<ThunkName>,
    /// Kind of the failure.
    pub cause: FailureCause,
}

impl ForceError {
    /// Returns true if the demanded thunk succeeded, but did not produce that output.
    pub fn is_absence(&self) -> bool {
        self.cause == FailureCause::NoOutput && self.path.len() == 1
    }
}

fn path_text(path: &[ThunkName]) -> String {
    const SHOWN: usize = 8;
    let names: Vec<String> = path.iter().take(SHOWN).map(|name| format!("{name:?}")).collect();
    let more = if path.len() > SHOWN { " -> …" } else { "" };
    if path.len() < 2 { String::new() } else { format!(" (by {}{more})", names.join(" -> ")) }
}

/// Number of attempts, and reaction to failures.
#[derive(Debug, Clone, Copy)]
pub struct ForcePolicy {
    /// Maximum number of runs of one thunk that end in [`FailureClass::Machine`].
    pub machine_attempts: u32,
    /// Maximum number of runs of one thunk that end in [`FailureClass::Program`].
    pub program_attempts: u32,
    /// True to continue with thunks that do not depend on a failed one.
    pub keep_going: bool,
}

impl Default for ForcePolicy {
    fn default() -> Self {
        Self { machine_attempts: 3, program_attempts: 1, keep_going: false }
    }
}
