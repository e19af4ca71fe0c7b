//! Arguments of `mesh xargs`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;
use mesh_protocol::time::Span;
use mesh_runner::xargs::Halt;
use regex::bytes::{Regex, RegexBuilder};

use super::values::{parse_seconds, parse_size};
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
    /// Number of items per command (default: 1); with --pipe, of records per block
    #[arg(short = 'n', long = "max-args", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) items: Option<u32>,
    /// The same as -n, but a word with {} is repeated for each item; with 0, commands get no item
    #[arg(short = 'N', long = "max-replace-args", value_name = "N", conflicts_with = "items")]
    pub(crate) replace_args: Option<u32>,
    /// The same as -n; with --pipe, the number of lines per record
    #[arg(short = 'L', value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) lines: Option<u32>,
    /// Give each command as many items as fit, and repeat a word with {} for each of them
    #[arg(short = 'X', conflicts_with = "multiple")]
    pub(crate) context: bool,
    /// Give each command as many items as fit
    #[arg(short = 'm')]
    pub(crate) multiple: bool,
    /// Split each item at this regular expression into the columns {1}, {2} …
    #[arg(long, alias = "col-sep", value_name = "REGEX", value_parser = parse_separator, allow_hyphen_values = true)]
    pub(crate) colsep: Option<Regex>,
    /// With ":", the first item names the columns, as in {name}. With --pipe, each block repeats the first line (:),
    /// this number of lines, or the text that this regular expression matches
    #[arg(long, value_name = "WHAT", value_parser = parse_header)]
    pub(crate) header: Option<Regex>,
    /// Cut the input into blocks of whole lines; each is the standard input of one command
    #[arg(long, conflicts_with_all = ["context", "multiple", "colsep"])]
    pub(crate) pipe: bool,
    /// Maximum size of a block (default: 1M)
    #[arg(long, alias = "block-size", value_name = "SIZE", requires = "pipe", value_parser = parse_block)]
    pub(crate) block: Option<u64>,
    /// Cut only after this text (default: a line feed, unless there is --recstart)
    #[arg(long, value_name = "TEXT", requires = "pipe", value_parser = parse_text, allow_hyphen_values = true)]
    pub(crate) recend: Option<OsString>,
    /// Cut only before this text
    #[arg(long, value_name = "TEXT", requires = "pipe", value_parser = parse_text, allow_hyphen_values = true)]
    pub(crate) recstart: Option<OsString>,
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
    /// Leave out commands that the file of --joblog already contains
    #[arg(long, requires = "joblog")]
    pub(crate) resume: bool,
    /// Leave out only those commands that have succeeded according to the file of --joblog
    #[arg(long, requires = "joblog")]
    pub(crate) resume_failed: bool,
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
    /// Run every command, even if its result is cached
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// Declare that the results may be reused, whatever the commands do with randomness and the clock
    #[arg(long, conflicts_with = "network")]
    pub(crate) repeatable: bool,
    /// Run commands again if an input has another modification time
    #[arg(long)]
    pub(crate) times: bool,
    /// Also cache the result of a command that exits with an error, such as grep without a match
    #[arg(long, conflicts_with = "retries")]
    pub(crate) cache_failures: bool,
    /// Read all items first, and show on a terminal how long the rest will take
    #[arg(long)]
    pub(crate) eta: bool,
    /// Like --eta, with a progress bar; without a terminal, write a line for each percent
    #[arg(long)]
    pub(crate) bar: bool,
    /// Print only errors, and the output of the commands
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Command with its arguments, and then perhaps ::: ITEM…; without a command, a shell runs each item
    #[arg(trailing_var_arg = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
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
    match parse_text(text)?.into_vec()[..] {
        [byte] => Ok(byte),
        _ => Err("expected one character, \\n, \\t or \\0".to_owned()),
    }
}

/// Replaces the escapes of printf that stand for the ends of items and records.
#[allow(clippy::unnecessary_wraps)] // clap needs a result
fn parse_text(text: &str) -> Result<OsString, String> {
    let escapes = [("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t"), ("\\0", "\0")];
    let parts = text.split("\\\\").map(|part| {
        escapes.iter().fold(part.to_owned(), |part, (escape, meant)| part.replace(escape, meant))
    });
    Ok(Vec::from_iter(parts).join("\\").into())
}

fn parse_regex(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).unicode(false).build().map_err(|error| error.to_string())
}

fn parse_separator(text: &str) -> Result<Regex, String> {
    let separator = Some(parse_regex(text)?).filter(|it| !it.is_match(b""));
    separator.ok_or_else(|| "it matches an empty text; for a vertical bar, write '\\|'".to_owned())
}

fn parse_header(text: &str) -> Result<Regex, String> {
    match (text, text.parse::<u16>()) {
        (":", _) => parse_regex(".*\n"),
        (_, Ok(0)) => parse_regex(""),
        (_, Ok(lines)) => parse_regex(&format!("(.*\n){{{lines}}}")),
        _ => parse_regex(text),
    }
}

fn parse_block(text: &str) -> Result<u64, String> {
    // In GNU parallel, small letters stand for powers of 1,000.
    let unit = if text.ends_with(['k', 'm', 'g']) { "B" } else { "" };
    match parse_size(&format!("{text}{unit}")).map_err(|error| error.to_string())? {
        0 => Err("a block has at least one byte".to_owned()),
        bytes => Ok(bytes),
    }
}
