//! Runs one command for many items, as GNU parallel and xargs do.
//!
//! ```text
//!   lists ──▶ records ─┬─▶ batches ──▶ template ──▶ Runner ──▶ job log, results ──▶ waiting ──▶ printer
//!   a stream ─▶ blocks ┘   (a thread reads ahead)                                  (in order)
//! ```
//!
//! Goal: memory does not grow with the number of items. Everything that has to be kept for each goes to a [`spool`].

mod blocks;
mod braces;
mod items;
mod job;
mod occurrences;
mod records;
mod run;
mod shell;
mod spool;
mod template;
mod waiting;

use std::collections::HashSet;
use std::ffi::OsString;
use std::io::{BufRead, Read};
use std::path::PathBuf;

use mesh_recorder::{BuildError, ErrorKind, InputBlock, RecordOptions};

pub use self::blocks::Blocks;
pub use self::items::{List, ListContent, Lists};
use self::items::{Oddities, Records, Size};
pub use self::job::Started;
pub use self::records::JobLog;
use self::shell::Surroundings;
pub use self::template::{Joining, left_alone, line_of};
use self::template::{Numbers, Syntax, Template};
use crate::item::Items;

/// A file or a pipe that is read as its content is needed.
pub struct Stream {
    /// Its name in messages.
    pub name: PathBuf,
    /// Its content.
    pub reader: Box<dyn BufRead + Send>,
}

/// Origin of the work.
pub enum Source {
    /// Items, which become arguments.
    Lists(Lists),
    /// Parts of a stream, which become standard input.
    Blocks(Blocks),
}

/// Reaction to failures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Halt {
    /// Runs all commands.
    Never,
    /// Starts no more commands after this number of failures.
    Soon(u64),
    /// Also ends those that run.
    Now(u64),
}

/// Commands of the job log that do not run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Skip {
    /// None.
    Nothing,
    /// Those that have succeeded.
    Succeeded,
    /// All.
    Ended,
}

/// Description of a series of commands.
pub struct XargsOptions {
    /// The command, with replacement strings. If it is empty, each item is a command for a shell.
    pub command: Vec<OsString>,
    /// The only replacement string, as with `xargs -I`. It is not empty.
    pub replaced: Option<String>,
    /// Treatment of a word that has text around several items.
    pub joining: Joining,
    /// Origin of the work.
    pub source: Source,
    /// Treatment of the commands.
    pub policy: XargsPolicy,
}

/// Treatment of the commands and their results.
pub struct XargsPolicy {
    /// The way to run each command. Its role and its occurrence are ignored.
    pub record: RecordOptions,
    /// True if results depend on modification times.
    pub compares_times: bool,
    /// Maximum number of attempts for a command that fails.
    pub attempts: u32,
    /// Reaction to failures.
    pub halt: Halt,
    /// Output is emitted in the order of the ends, instead of that of the items.
    pub is_unordered: bool,
    /// All items are read before the first command starts, so that their number is known.
    pub counts_first: bool,
    /// Directory that receives the output of each command.
    pub results: Option<PathBuf>,
}

/// Totals of the commands that have ended.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    /// Number of those that ran.
    pub run: u64,
    /// Number of those whose result was repeated.
    pub reused: u64,
    /// Number of those that other members ran.
    pub remote: u64,
    /// Number of those that failed.
    pub failed: u64,
    /// Exit status of the first one that failed.
    pub first_failure: Option<u8>,
}

/// The side that shows the results of the commands.
pub trait Printer {
    /// Error that ends the series.
    type Error: From<BuildError>;

    /// Prints the result of the command whose turn it is.
    fn print(&mut self, output: Output) -> Result<(), Self::Error>;

    /// Updates the display after a command has ended. `left` have not ended, if that is known.
    fn refresh(
        &mut self,
        counts: Counts,
        running: usize,
        left: Option<u64>,
    ) -> Result<(), Self::Error>;
}

/// Result of one command.
pub struct Output {
    /// Its items.
    pub items: Items,
    /// Its standard output and its standard error.
    pub streams: [Box<dyn Read>; 2],
    /// Its words and the way in which it ended, if it failed.
    pub failure: Option<(Vec<OsString>, String)>,
}

/// Everything in which one command differs from the others.
#[derive(Default)]
struct Batch {
    items: Items,
    block: Option<InputBlock>,
}

/// Batches of all commands, read when they are needed.
type Batches = Box<dyn Iterator<Item = Result<Batch, BuildError>> + Send>;

/// A source whose header has been read.
enum Feed {
    Records(Records, Size),
    Blocks(Blocks),
}

impl Feed {
    /// Returns the batches for `width` commands at a time.
    fn batches(self, template: &Template, width: usize) -> Batches {
        match self {
            Self::Records(records, size) => {
                let all = size.group(records, template, width);
                Box::new(all.map(|items| Ok(Batch { items: items?, block: None })))
            }
            Self::Blocks(blocks) => Box::new(
                blocks.cut().map(|block| Ok(Batch { items: Items::new(), block: Some(block?) })),
            ),
        }
    }
}

/// A series of commands that is ready to run.
pub struct Xargs {
    template: Template,
    feed: Feed,
    /// Names of the columns.
    names: Items,
    /// Words of the command line. Other items come from a list.
    typed: HashSet<OsString>,
    oddities: Oddities,
    policy: XargsPolicy,
}

impl Xargs {
    /// Reads the header of the source, and parses the command. Fails if its meaning is not certain.
    pub fn new(options: XargsOptions) -> Result<Self, BuildError> {
        let XargsOptions { command, replaced, joining, source, policy } = options;
        let mut typed = HashSet::from_iter(command.iter().cloned());
        let oddities = Oddities::default();
        let (feed, names, width) = match source {
            Source::Blocks(blocks) => (Feed::Blocks(blocks), Items::new(), 0),
            Source::Lists(lists) => {
                typed.extend(lists.words().cloned());
                let (size, columns) = (lists.size(), lists.columns());
                let (names, records) = lists.open(&oddities)?;
                let columns = if names.is_empty() { columns } else { names.len() };
                (Feed::Records(records, size), names, columns.saturating_mul(size.most()))
            }
        };
        let syntax = replaced.as_deref().map_or(Syntax::Parallel(width, &names), Syntax::Xargs);
        let surroundings = Surroundings::of(std::env::vars_os());
        let template = Template::new(&command, syntax, joining, surroundings)?;
        Ok(Self { template, feed, names, typed, oddities, policy })
    }

    /// Returns a function that describes the suspicious rows among those that have been read by then.
    #[doc(hidden)]
    pub fn warnings(&self) -> impl Fn() -> Vec<String> + use<> {
        let oddities = self.oddities.clone();
        move || oddities.messages()
    }

    /// Returns messages about braces in the command that may be meant in another way.
    #[doc(hidden)]
    pub fn doubts(&self) -> impl Iterator<Item = &String> {
        self.template.doubts.iter()
    }

    /// Returns true if the command has `{%}`.
    pub fn has_slots(&self) -> bool {
        self.template.has_slots()
    }

    /// Returns the words of all commands, as if `width` of them ran at a time.
    pub fn commands(self, width: usize) -> impl Iterator<Item = Result<Vec<OsString>, BuildError>> {
        let Self { template, feed, .. } = self;
        (1..).zip(feed.batches(&template, width)).map(move |(command, batch)| {
            let slot = (command - 1) % width as u64 + 1;
            Ok(template.words(&batch?.items, Numbers { command, slot }))
        })
    }
}

fn refused(kind: ErrorKind, text: impl std::fmt::Display, hint: &'static str) -> BuildError {
    BuildError::Other { kind, text: text.to_string(), hint: Some(hint) }
}
