//! Arguments of `mesh xargs`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use mesh_protocol::time::Span;

use super::values::parse_seconds;
use super::{PoolArgs, StartArgs};

#[derive(Args, Debug)]
pub(crate) struct XargsArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Read the items from this file instead of standard input, one per line; several files give all
    /// combinations
    #[arg(short = 'a', long = "arg-file", value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Items end with a zero byte, as `find -print0` writes them
    #[arg(short = '0', long, conflicts_with = "delimiter")]
    pub(crate) null: bool,
    /// Items end with this character (default: LF or CRLF, after a byte order mark if there is one)
    #[arg(short, long, value_name = "CHAR", value_parser = parse_delimiter)]
    pub(crate) delimiter: Option<u8>,
    /// Number of items per command
    #[arg(short = 'n', long = "max-args", visible_short_alias = 'L', value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) items: u32,
    /// Leave out items that are empty or blank
    #[arg(short = 'r', long)]
    pub(crate) no_run_if_empty: bool,
    #[command(flatten)]
    pub(crate) pool: PoolArgs,
    /// Print the output in the order of the items; this is the default
    #[arg(short, long, conflicts_with = "unordered")]
    pub(crate) keep_order: bool,
    /// Print the output of a command as soon as it has ended
    #[arg(short, long)]
    pub(crate) unordered: bool,
    /// Replace only this text with the item, and read the items as xargs -I does: without blank lines, leading blanks
    /// and quotes
    #[arg(short = 'I', long = "replace", value_name = "TEXT")]
    pub(crate) replaced: Option<String>,
    /// Begin each line of output with the item
    #[arg(long)]
    pub(crate) tag: bool,
    /// Write a line for each command to this file, in the format of GNU parallel; +FILE appends
    #[arg(long, value_name = "FILE")]
    pub(crate) joblog: Option<PathBuf>,
    /// Leave out commands that the job log already contains
    #[arg(long, requires = "joblog")]
    pub(crate) resume: bool,
    /// Maximum number of attempts for a command that fails
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) retries: u32,
    /// Stop after failures: never, soon,fail=N (start no more commands), or now,fail=N (also end those that run)
    #[arg(long, value_name = "WHEN", default_value = "never", value_parser = parse_halt)]
    pub(crate) halt: Halt,
    /// Time limit of each command: seconds, or such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pub(crate) timeout: Option<Span>,
    /// Also write the output of each command to files below this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) results: Option<PathBuf>,
    /// Print the commands, and run none
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Run every command, even if its result is known
    #[arg(long)]
    pub(crate) no_memo: bool,
    /// Run commands again if an input has another modification time
    #[arg(long)]
    pub(crate) times: bool,
    /// Also remember and repeat the result of a command that exits with an error, such as grep without a match
    #[arg(long, conflicts_with = "retries")]
    pub(crate) remember_failures: bool,
    /// Read all items first, and show on a terminal how long the rest will take
    #[arg(long)]
    pub(crate) eta: bool,
    /// Print only errors, and the output of the commands
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Command with its arguments, and then perhaps ::: ITEM…
    #[arg(required = true, trailing_var_arg = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// Reaction to failures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Halt {
    Never,
    /// Starts no more commands after this number of failures.
    Soon(u64),
    /// Also ends those that run.
    Now(u64),
}

fn parse_halt(text: &str) -> Result<Halt, String> {
    let failures = |text: &str| text.strip_prefix("fail=").and_then(|text| text.parse().ok());
    let halt = match text.split_once(',') {
        None if text == "never" => Some(Halt::Never),
        Some(("soon", condition)) => failures(condition).map(Halt::Soon),
        Some(("now", condition)) => failures(condition).map(Halt::Now),
        _ => None,
    };
    halt.ok_or_else(|| "expected never, soon,fail=N or now,fail=N".to_owned())
}

fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [byte] => Ok(*byte),
        b"\\n" => Ok(b'\n'),
        b"\\t" => Ok(b'\t'),
        b"\\0" => Ok(0),
        _ => Err("expected one character, \\n, \\t or \\0".to_owned()),
    }
}
