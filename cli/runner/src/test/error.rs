//! Errors of a run of tests.

use mesh_recorder::BuildError;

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
