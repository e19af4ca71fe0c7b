//! `mesh xargs`: turns arguments into the options of [`Xargs`], and prints its results.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_recorder::{RecordOptions, RecordedCommand};
use mesh_runner::xargs::{
    Blocks, Halt, JobLog, Joining, List, ListContent, Lists, Output, Printer, Skip, Source, Stream,
    Xargs, XargsOptions, XargsPolicy, left_alone,
};
use mesh_runner::{Reach, Runner, Stage};
use mesh_store::Store;

use super::{input, runtime};
use crate::args::XargsArgs;
use crate::error::CliError;
use crate::journal::summary::{Counts, Unit};
use crate::output::print_bytes;
use crate::text::{escaped, line_of};
use crate::ui::{JobLine, Verbosity};
use crate::views::summary_text;
use crate::{exit, output, stderr};

/// Maximum exit code that counts failures, as in GNU parallel.
const FAILURES_MAX: u64 = 101;

/// Default size of a block, as in GNU parallel.
const BLOCK_BYTES: u64 = 1 << 20;

/// Size of the first read of a list. A command may overwrite a shorter one.
const LIST_BYTES: usize = 256 << 10;

/// Number of characters of the progress bar.
const BAR_WIDTH: u64 = 20;

pub(crate) fn run(store: &Store, args: &XargsArgs, stage: &mut Stage) -> Result<u8, CliError> {
    // Any message may quote an item.
    run_all(store, args, stage).map_err(CliError::escaped)
}

fn run_all(store: &Store, args: &XargsArgs, stage: &mut Stage) -> Result<u8, CliError> {
    let is_resumed = matches!(stage, Stage::Resume(..));
    let xargs = Xargs::new(options_of(args, is_resumed)?)?;
    let doubts = xargs.doubts().filter(|_| !args.quiet && !is_resumed);
    super::pool::note_all(doubts.map(|it| format!("warning: {}", escaped(it))));
    let warnings = xargs.warnings();
    let warn = || {
        let shown = warnings().into_iter().filter(|_| !args.quiet);
        super::pool::note_all(shown.map(|it| escaped(&it)));
    };
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let template = args.command.split(|word| separator(word).is_some()).next();
    let (mut options, account) =
        super::pool::options(&directory, &args.pool, Unit::Commands, template)?;
    if args.dry_run {
        for words in xargs.commands(options.policy.jobs) {
            print_bytes(&[mesh_runner::xargs::line_of(&words?).as_bytes(), b"\n"].concat())?;
        }
        warn();
        return Ok(exit::SUCCESS);
    }
    account.list_in(options.home.clone());
    if xargs.has_slots() && options.policy.reach == Reach::Overflow {
        // A slot stands for something of this machine, such as a port or a GPU.
        options.policy.reach = Reach::Here;
    }
    if let Stage::Resume(_, printed) = stage {
        print_bytes(printed)?;
    }
    let log = args.joblog.as_deref().map(|path| job_log(path, args, is_resumed)).transpose()?;
    let mut model = RecordedCommand::new(Vec::new(), directory);
    super::pool::prepare(&options.rule, &mut model, &args.command)?;
    let withheld = super::pool::withheld_note(&options.rule);
    let runtime = runtime::start()?;
    let mut runner = runtime.block_on(Runner::open(store, options))?;
    let verbosity = Verbosity::of(args.quiet && !args.bar);
    let mut view =
        View { args, line: JobLine::new(verbosity), begin: Instant::now(), percent: None };
    let ended = runtime.block_on(xargs.execute((&mut runner, stage), model, log, &mut view));
    view.line.close();
    for path in args.results.iter().chain(&args.joblog) {
        store.privacy().inquiry().mark(path, &store.privacy().used());
    }
    warn();
    let code = ended.map(|counts| {
        runner.signalled.unwrap_or(match (args.halt, counts.first_failure) {
            (Halt::Soon(1) | Halt::Now(1), Some(code)) => code,
            _ => u8::try_from(counts.failed.min(FAILURES_MAX)).unwrap_or(u8::MAX),
        })
    });
    let summary = account.finish(store, code.as_ref().map_or_else(CliError::code, |code| *code))?;
    if !args.quiet && code.is_ok() {
        let lines = summary_text::of_commands(&summary, code.as_ref().ok().copied());
        super::pool::note_all(lines.into_iter().chain(withheld));
    }
    code
}

/// Converts the arguments, and opens the files that they name. A job that `is_resumed` has its items already.
fn options_of(args: &XargsArgs, is_resumed: bool) -> Result<XargsOptions, CliError> {
    let end = args.command.iter().position(|word| separator(word).is_some());
    let (command, rest) = args.command.split_at(end.unwrap_or(args.command.len()));
    let is_typed =
        rest.is_empty() && args.files.is_empty() && !is_resumed && io::stdin().is_terminal();
    if command.is_empty() && (is_typed || args.pipe || args.replaced.is_some()) {
        return Err(CliError::new(exit::USAGE, "the command is missing")
            .hint("mesh xargs CMD ::: ITEM…; or, for a file of commands: mesh xargs < FILE"));
    }
    let count = args.items.or(args.replace_args).map(|count| count as usize);
    let source = match args.pipe {
        true => Source::Blocks(blocks_of(args, rest, count)?),
        false => Source::Lists(Lists {
            lists: lists_of(args, rest, is_resumed)?,
            delimiter: delimiter_of(args),
            unquotes: args.replaced.is_some(),
            skips_blank: args.no_run_if_empty,
            separator: args.colsep.clone(),
            has_header: args.header.as_ref().is_some_and(|it| !it.as_str().is_empty()),
            count: count.or(args.lines.map(|count| count as usize)),
            fills: args.context || args.multiple,
        }),
    };
    match (args.replaced.as_deref(), &source) {
        (None, _) => {}
        (Some(""), _) => return Err(CliError::new(exit::USAGE, "the text of -I is empty")),
        // xargs ignores one of the two, and GNU parallel neither.
        (_, Source::Lists(Lists { count: Some(2..), fills: false, .. }))
            if args.replace_args.is_none() =>
        {
            return Err(CliError::new(exit::USAGE, "with -I, each command gets one item")
                .hint("remove -n and -L, or use {} without -I"));
        }
        (Some(replaced), _) => {
            if let Some(text) = left_alone(command, replaced).filter(|_| !args.quiet) {
                let replaced = escaped(replaced);
                stderr::note!("-I replaces only {replaced}, so {text} stays as it is");
            }
        }
    }
    let joining = match (args.multiple, args.context || args.replace_args.is_some()) {
        (true, _) => Joining::Spread,
        (false, true) => Joining::Repeated,
        (false, false) => Joining::InWord,
    };
    let policy = XargsPolicy {
        record: RecordOptions {
            has_network: args.pool.network,
            is_new: args.no_cache,
            is_repeatable: args.repeatable,
            timeout: args.timeout.map(Duration::from),
            remembers_failure: args.cache_failures,
            ..RecordOptions::default()
        },
        compares_times: args.times,
        attempts: args.retries,
        halt: args.halt,
        is_unordered: args.unordered,
        counts_first: args.eta || args.bar,
        results: args.results.clone(),
    };
    Ok(XargsOptions {
        command: command.to_vec(),
        replaced: args.replaced.clone(),
        joining,
        source,
        policy,
    })
}

fn delimiter_of(args: &XargsArgs) -> Option<u8> {
    if args.null { Some(0) } else { args.delimiter }
}

/// Returns for a separator whether files follow, and whether their items are linked to the previous ones.
fn separator(word: &OsStr) -> Option<(bool, bool)> {
    match word.to_str()? {
        ":::" => Some((false, false)),
        ":::+" => Some((false, true)),
        "::::" => Some((true, false)),
        "::::+" => Some((true, true)),
        _ => None,
    }
}

/// Returns the lists of `-a` and those of the words after the command, or else standard input.
fn lists_of(args: &XargsArgs, rest: &[OsString], is_resumed: bool) -> Result<Vec<List>, CliError> {
    let file = |path: &Path, is_linked| -> Result<List, CliError> {
        let content =
            if is_resumed { ListContent::Words(Vec::new()) } else { list_in(path, args)? };
        Ok(List { content, is_linked })
    };
    let mut lists: Vec<List> =
        args.files.iter().map(|path| file(path, false)).collect::<Result<_, _>>()?;
    for group in rest.chunk_by(|_, next| separator(next).is_none()) {
        let (are_files, is_linked) = separator(&group[0]).unwrap_or_default();
        if !are_files {
            lists.push(List { content: ListContent::Words(group[1..].to_vec()), is_linked });
            continue;
        }
        for (nth, path) in group[1..].iter().enumerate() {
            lists.push(file(Path::new(path), is_linked && nth == 0)?);
        }
    }
    if lists.is_empty() {
        lists.push(file(Path::new("-"), false)?);
    }
    Ok(lists)
}

/// Opens a list. Only a file can be a text that an editor has saved: the items in a pipe come from a program such as
/// `find`, and a carriage return in them is part of a name.
fn list_in(path: &Path, args: &XargsArgs) -> Result<ListContent, CliError> {
    Ok(match stream_of(path)? {
        (Stream { name, reader }, true) if delimiter_of(args).is_none() => {
            ListContent::Text(Stream { name, reader: Box::new(input::text(reader)) })
        }
        (stream, _) => ListContent::Bytes(stream),
    })
}

/// Opens a file or a pipe. Also returns true if it is a file.
fn stream_of(path: &Path) -> Result<(Stream, bool), CliError> {
    let mut file = input::open(path)?;
    let found = file.metadata().map_err(input::failed(path))?;
    // Files in /proc claim to be empty. Commands may feed the standard input of their caller.
    let source: Box<dyn Read + Send> =
        match found.is_file() && found.len() > 0 && !input::is_stdin(path) {
            true => {
                let left = found
                    .len()
                    .saturating_sub(file.stream_position().map_err(input::failed(path))?);
                Box::new(Unchanged { file: file.take(left), length: found.len() })
            }
            false => Box::new(file),
        };
    let reader = Box::new(BufReader::with_capacity(LIST_BYTES, source));
    Ok((Stream { name: input::name(path).to_owned(), reader }, found.is_file()))
}

/// A file without what the commands append to it.
struct Unchanged {
    file: io::Take<File>,
    length: u64,
}

impl Read for Unchanged {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.file.limit() > 0 && self.file.get_ref().metadata()?.len() < self.length {
            return Err(io::Error::other("it has become shorter while mesh read it"));
        }
        self.file.read(buffer)
    }
}

fn blocks_of(
    args: &XargsArgs,
    rest: &[OsString],
    records: Option<usize>,
) -> Result<Blocks, CliError> {
    let path = match (&args.files[..], rest) {
        ([], []) => Path::new("-"),
        ([path], []) => path,
        ([], [word, path]) if word == "::::" => Path::new(path),
        _ => {
            return Err(CliError::new(
                exit::USAGE,
                "--pipe reads standard input or one file, and no items",
            ));
        }
    };
    if records == Some(0) {
        return Err(CliError::new(exit::USAGE, "with --pipe, -N is at least 1"));
    }
    let usual = if args.recstart.is_some() {
        Vec::new()
    } else {
        vec![delimiter_of(args).unwrap_or(b'\n')]
    };
    Ok(Blocks {
        stream: stream_of(path)?.0,
        bytes: args.block.unwrap_or(BLOCK_BYTES),
        records,
        lines: args.lines.map_or(1, |count| count as usize),
        end: args.recend.clone().map_or(usual, OsString::into_vec),
        start: args.recstart.clone().unwrap_or_default().into_vec(),
        header: args.header.clone(),
    })
}

/// Opens the job log. It begins anew, unless it is resumed or `+` stands before its path.
fn job_log(path: &Path, args: &XargsArgs, is_resumed: bool) -> Result<JobLog, CliError> {
    let continued = path.as_os_str().as_bytes().strip_prefix(b"+").map(OsStr::from_bytes);
    let path = continued.map_or(path, Path::new);
    let skip = match (args.resume_failed, args.resume) {
        (true, _) => Skip::Succeeded,
        (false, true) => Skip::Ended,
        (false, false) => Skip::Nothing,
    };
    let appends = is_resumed || skip != Skip::Nothing || continued.is_some();
    let mut options = File::options();
    options.read(true).write(true).create(true).append(appends).truncate(!appends);
    let file = output::file::open(path, &options).map_err(CliError::io(path))?;
    Ok(JobLog::new(file, path, appends.then_some(skip))?)
}

/// Prints results and progress.
struct View<'a> {
    args: &'a XargsArgs,
    line: JobLine,
    begin: Instant,
    /// Progress that the last bar has shown.
    percent: Option<u64>,
}

impl Printer for View<'_> {
    type Error = CliError;

    fn print(&mut self, output: Output) -> Result<(), CliError> {
        self.line.hide_for(|| print(output, self.args.tag))
    }

    fn refresh(
        &mut self,
        ended: mesh_runner::xargs::Counts,
        running: usize,
        left: Option<u64>,
    ) -> Result<(), CliError> {
        // The record may be ahead of `left`.
        let mesh_runner::xargs::Counts { run, reused, remote, failed, .. } = ended;
        self.draw(Counts { run, elsewhere: remote, reused, failed }, running, left);
        Ok(())
    }
}

impl View<'_> {
    fn draw(&mut self, counts: Counts, running: usize, left: Option<u64>) {
        let state = format_args!("{counts}, {running} running");
        let Some(left) = left else { return self.line.draw(state) };
        let seconds = self.begin.elapsed().as_secs_f64() / counts.run.max(1) as f64 * left as f64;
        let state = format!("{state}, {left} left, about {seconds:.0} s");
        if !self.args.bar {
            return self.line.draw(state);
        }
        let done = counts.run + counts.reused;
        let percent = 100 * done / (done + left);
        let bar = "#".repeat((percent * BAR_WIDTH / 100) as usize);
        let state = format!("{percent:3}% [{bar:width$}] {state}", width = BAR_WIDTH as usize);
        if self.line.is_live() {
            self.line.draw(state);
        } else if self.percent.replace(percent) != Some(percent) {
            stderr::write_line(state);
        }
    }
}

/// Prints the output of a command, and how it failed.
fn print(
    Output { items, streams: [stdout, stderr], failure }: Output,
    is_tagged: bool,
) -> Result<(), CliError> {
    let tag = is_tagged.then(|| items.join(OsStr::new(" ")));
    let failed = || CliError::io("standard output");
    copy(stderr, &mut io::stderr(), tag.as_deref()).map_err(failed())?;
    copy(stdout, &mut io::stdout(), tag.as_deref()).map_err(failed())?;
    if let Some((words, how)) = failure {
        stderr::write_line(escaped(&format!("mesh: {}: {how}", line_of(&words))));
    }
    Ok(())
}

/// Copies output, with the tag and a tabulator at the beginning of each line.
fn copy(mut from: impl Read, to: &mut impl Write, tag: Option<&OsStr>) -> io::Result<()> {
    let Some(tag) = tag else {
        io::copy(&mut from, to)?;
        return to.flush();
    };
    let (mut from, mut line) = (BufReader::new(from), Vec::new());
    while from.read_until(b'\n', &mut line)? > 0 {
        to.write_all(&[tag.as_bytes(), b"\t", &line].concat())?;
        line.clear();
    }
    to.flush()
}
