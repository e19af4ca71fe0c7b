//! Options of a run of tests.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The suites, the selection of their tests, and the way to run them.
#[derive(Clone, Debug, Default)]
pub struct TestOptions {
    /// The kind of suite, if necessary; then programs, directories or files.
    pub paths: Vec<PathBuf>,
    /// Arguments for the test programs.
    pub arguments: Vec<OsString>,
    /// Arguments for `cargo test`.
    pub cargo: Vec<OsString>,
    /// Texts of which the name of a selected test contains one, if there are any.
    pub filter: Vec<String>,
    /// The selected part, from 1, and the number of parts.
    pub shard: Option<(usize, usize)>,
    /// The selected tests are only listed.
    pub list: bool,
    /// The first failure ends the run.
    pub fail_fast: bool,
    /// Maximum number of further runs of a test that fails.
    pub retries: u32,
    /// Number of runs of each test.
    pub repeat: Option<u32>,
    /// Time limit of each test.
    pub timeout: Option<Duration>,
    /// Tests run even if their verdicts are known.
    pub no_cache: bool,
    /// Failures count as known verdicts.
    pub cache_failures: bool,
    /// The tests use the network, so nobody follows their system calls.
    pub has_network: bool,
    /// Cargo prints no progress.
    pub quiet: bool,
}
