//! Arguments of `mesh test`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, value_parser};
use mesh_protocol::time::Span;

use super::values::parse_seconds;
use super::{PoolArgs, StartArgs};

#[derive(Args, Debug)]
pub(crate) struct TestArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Run only the tests whose names contain one of these texts
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) filter: Vec<String>,
    /// Run only part I of N parts of the tests, from 1/N to N/N
    #[arg(long, value_name = "I/N", value_parser = parse_shard)]
    pub(crate) shard: Option<(usize, usize)>,
    /// Print the names of the tests, and run none
    #[arg(long)]
    pub(crate) list: bool,
    /// Say why tests run
    #[arg(long)]
    pub(crate) explain: bool,
    /// End the run after the first failure
    #[arg(short = 'x', long)]
    pub(crate) fail_fast: bool,
    /// Run a test that fails up to N more times; if it then passes, it is flaky, and the run succeeds
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) retries: u32,
    /// Run each test N times; if only some runs pass, it is flaky, and the run fails
    #[arg(long, value_name = "N", conflicts_with = "retries", value_parser = value_parser!(u32).range(1..))]
    pub(crate) repeat: Option<u32>,
    /// Time limit of each test, including the start of its program: seconds, or such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pub(crate) timeout: Option<Span>,
    /// Run every test, even if its verdict is cached
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// Do not run a test again that has failed with the same inputs, but repeat its output
    #[arg(long, conflicts_with_all = ["retries", "repeat"])]
    pub(crate) cache_failures: bool,
    #[command(flatten)]
    pub(crate) pool: PoolArgs,
    /// Argument for `cargo test`, which builds the tests of a package, if mesh has an option of that name
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    pub(crate) cargo: Vec<OsString>,
    /// Set by [`super::spelling`] for each word of an option that mesh does not know
    #[arg(long, hide = true)]
    pub(crate) for_runner: Vec<OsString>,
    /// Write all verdicts to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Print one line of JSON for each test
    #[arg(long, conflicts_with_all = ["verbose", "list"])]
    pub(crate) json: bool,
    /// Print a line for each test, not only for those that fail
    #[arg(short, long, overrides_with = "verbose")]
    pub(crate) verbose: bool,
    /// Print only failures
    #[arg(short, long, conflicts_with = "verbose")]
    pub(crate) quiet: bool,
    /// The kind of suite, if necessary; then programs, directories or files (default: the working directory)
    #[arg(value_name = "KIND|PATH")]
    pub(crate) paths: Vec<PathBuf>,
    /// Arguments for the test programs or for pytest
    #[arg(last = true, value_name = "ARGS")]
    pub(crate) arguments: Vec<OsString>,
}

fn parse_shard(text: &str) -> Result<(usize, usize), String> {
    let numbers = text.split_once('/').and_then(|(i, n)| Some((i.parse().ok()?, n.parse().ok()?)));
    let shard = numbers.filter(|(part, parts)| (1..=*parts).contains(part));
    shard.ok_or_else(|| "expected I/N with I from 1 to N, such as 2/4".to_owned())
}
