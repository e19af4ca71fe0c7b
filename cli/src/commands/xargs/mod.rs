//! `mesh xargs`: runs one command for many items, several at a time.

mod braces;
mod items;
mod records;
mod shell;
mod template;

use std::collections::{BTreeMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use mesh_protocol::disclosure::Rule;
use mesh_protocol::name::Digest;
use mesh_recorder::{ItemStreams, RecordOptions, RecordedCommand, Role, occurrence_of};
use mesh_runner::{Deferred, Finished, Items, Need, Runner, Stage, Task};
use mesh_store::Store;

use self::items::AllItems;
use self::records::{JobLog, write_results};
use self::shell::Surroundings;
use self::template::{Syntax, Template, left_alone, quoted};
use super::{counted, print_bytes, print_line, runtime};
use crate::args::{Halt, XargsArgs};
use crate::error::CliError;
use crate::exit;
use crate::ui::{JobLine, Verbosity, stderr};

/// Maximum number of results that wait for earlier ones to be printed.
const WAITING_MAX: usize = 10_000;

/// Maximum exit code that counts failures, as in GNU parallel.
const FAILURES_MAX: u64 = 101;

/// Place of a command among all, and number of its attempt. Both begin with 1.
struct Turn {
    number: u64,
    attempt: u32,
}

/// One command that has ended.
type Job = Finished<Turn>;

fn has_failed(job: &Job) -> bool {
    !job.end.as_ref().is_ok_and(|end| end.code == 0)
}

pub(crate) fn run(store: &Store, args: &XargsArgs, stage: &mut Stage) -> Result<u8, CliError> {
    let template = template_of(args)?;
    let (all, submitted) = match stage {
        Stage::Resume(commands, printed) => {
            print_bytes(printed)?;
            let all = Vec::from_iter(commands.iter().map(|it| Ok(it.items.clone())));
            (Box::new(all.into_iter()) as AllItems, std::mem::take(commands))
        }
        _ => (items::of(args)?, Vec::new()),
    };
    // The first command of a job has run when it was submitted.
    let done = u64::from(!submitted.is_empty());
    if args.dry_run {
        for (number, items) in (1..).zip(all) {
            print_line(line_of(&template.words(&items?, number)))?;
        }
        return Ok(exit::SUCCESS);
    }
    let log = args
        .joblog
        .as_deref()
        .map(|path| JobLog::open(path, args.resume || done > 0))
        .transpose()?;
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let (all, total) = match args.eta {
        true => {
            let all: Vec<_> = all.collect();
            let total = done + all.len() as u64;
            (Box::new(all.into_iter()) as AllItems, Some(total))
        }
        false => (all, None),
    };
    let runtime = runtime::start()?;
    let (options, journal) = super::pool::options(&directory, &args.pool)?;
    let mut run = Run {
        pool: runtime.block_on(Runner::open(store, options))?,
        typed: args.command.iter().collect(),
        rule: super::pool::rule_of(&args.pool)?,
        template,
        directory,
        args,
        log,
        counts: Counts::default(),
        line: JobLine::new(if args.quiet { Verbosity::Quiet } else { Verbosity::Normal }),
        results: BTreeMap::new(),
        submitted: submitted.into_iter(),
        occurrences: BTreeMap::new(),
        started: done,
        printed: done,
        total,
        begin: Instant::now(),
    };
    let ended = match stage {
        Stage::Submit(commands) => runtime.block_on(run.submit(all, commands)),
        _ => runtime.block_on(run.all(all)),
    };
    run.line.close();
    journal.write_report(store, args.pool.report.as_deref()).and(ended)?;
    if !args.quiet {
        let seconds = run.begin.elapsed().as_secs_f64();
        stderr::write_line(format_args!("mesh: {}, {seconds:.1} s", run.counts));
        journal.explain_returns();
    }
    let code = match (args.halt, run.counts.first_failure) {
        (Halt::Soon(1) | Halt::Now(1), Some(code)) => code,
        _ => u8::try_from(run.counts.failed.min(FAILURES_MAX)).unwrap_or(u8::MAX),
    };
    Ok(run.pool.signalled.unwrap_or(code))
}

fn template_of(args: &XargsArgs) -> Result<Template, CliError> {
    let (command, _) = items::split(args)?;
    let syntax = match args.replaced.as_deref() {
        None => Syntax::Parallel(items::width(args)),
        Some("") => return Err(CliError::new(exit::USAGE, "the text of -I is empty")),
        // xargs ignores one of the two, and GNU parallel neither.
        Some(_) if args.items > 1 => {
            return Err(CliError::new(exit::USAGE, "with -I, each command gets one item")
                .hint("remove -n and -L, or use {} without -I"));
        }
        Some(replaced) => {
            if let Some(text) = left_alone(command, replaced).filter(|_| !args.quiet) {
                stderr::write_line(format_args!(
                    "mesh: -I replaces only {replaced}, so {text} stays as it is"
                ));
            }
            Syntax::Xargs(replaced)
        }
    };
    Template::new(command, syntax, &Surroundings::of(std::env::vars_os()))
}

/// Formats a command for a shell.
pub(super) fn line_of(words: &[impl AsRef<OsStr>]) -> String {
    let words = words.iter().map(|word| quoted(word.as_ref()).to_string_lossy().into_owned());
    words.collect::<Vec<_>>().join(" ")
}

#[derive(Default)]
struct Counts {
    run: u64,
    reused: u64,
    failed: u64,
    /// Exit status of the first command that failed.
    first_failure: Option<u8>,
    /// Commands that other members ran.
    remote: u64,
}

impl Counts {
    fn add(&mut self, job: &Job) {
        match &job.end {
            Ok(end) if end.is_reused => self.reused += 1,
            _ => {
                self.run += 1;
                self.remote += u64::from(job.member.is_some());
            }
        }
        if has_failed(job) {
            self.failed += 1;
            self.first_failure
                .get_or_insert(job.end.as_ref().map_or(exit::NO_COMMAND, |end| end.code));
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { run, reused, failed, remote, .. } = self;
        write!(f, "{}, {run} run, {reused} reused", counted(run + reused, "command"))?;
        if *remote > 0 {
            write!(f, ", {remote} by other members")?;
        }
        if *failed > 0 { write!(f, ", {failed} failed") } else { Ok(()) }
    }
}

struct Run<'a> {
    pool: Runner<Turn>,
    /// Words of the command line. Other items come from a list.
    typed: HashSet<&'a OsString>,
    rule: Rule,
    template: Template,
    directory: PathBuf,
    args: &'a XargsArgs,
    log: Option<JobLog>,
    counts: Counts,
    line: JobLine,
    /// Results that have not been printed, by the number of the command; none if it was left out.
    results: BTreeMap<u64, Option<Job>>,
    /// The next commands, if a submitted job has run them.
    submitted: std::vec::IntoIter<Deferred>,
    /// Number of times that each command has occurred, by the digest of its words.
    occurrences: BTreeMap<Digest, u64>,
    /// Numbers of the last command that started, of the last one that was printed, and of the last one of all.
    started: u64,
    printed: u64,
    total: Option<u64>,
    begin: Instant,
}

impl Run<'_> {
    async fn all(&mut self, mut all: AllItems) -> Result<(), CliError> {
        // Read ahead, so that a burst knows how much work there is.
        let (sender, mut items) = tokio::sync::mpsc::channel(WAITING_MAX);
        std::thread::spawn(move || all.all(|items| sender.blocking_send(items).is_ok()));
        let (mut is_over, mut read) = (false, Ok(()));
        loop {
            while !is_over && self.results.len() < WAITING_MAX && self.pool.has_room() {
                match items.recv().await {
                    Some(Ok(items)) => self.start(items).await?,
                    // The commands that have started end regularly.
                    Some(Err(error)) => (is_over, read) = (true, Err(error)),
                    None => is_over = true,
                }
            }
            if self.pool.is_idle() && (is_over || self.pool.is_halted()) {
                break;
            }
            self.pool.report_backlog(|| items.len());
            if let Some(job) = self.pool.next(is_over).await? {
                self.on_end(job).await?;
            }
        }
        // After an interruption, some numbers are missing.
        for job in std::mem::take(&mut self.results).into_values().flatten() {
            self.line.hide_for(|| print(self.args, job))?;
        }
        read
    }

    /// Runs the first command, and adds the others to a job.
    async fn submit(
        &mut self,
        mut all: AllItems,
        commands: &mut Vec<Deferred>,
    ) -> Result<(), CliError> {
        let Some(first) = all.next().transpose()? else { return Ok(()) };
        let first = self.next_task(first, 0);
        let Some(mut job) = self.pool.learn_from(first).await? else { return Ok(()) };
        job.task.tag.attempt = self.args.retries;
        self.on_end(job).await?;
        if self.counts.failed > 0 {
            return Ok(());
        }
        for items in all {
            let task = self.next_task(items?, 0);
            let items = task.items.clone();
            commands.push(self.pool.defer(task, items)?);
        }
        Ok(())
    }

    async fn start(&mut self, items: Items) -> Result<(), CliError> {
        let submitted = self.submitted.next();
        // Only the job knows whether its first command, which has ended long ago, was an equal one.
        let thunk = submitted.as_ref().and_then(|it| it.thunk.as_deref());
        let task = self.next_task(items, thunk.map_or(0, occurrence_of));
        if self.args.resume && self.log.as_ref().is_some_and(|log| log.contains(self.started)) {
            return self.print_in_order(self.started, None);
        }
        match submitted {
            Some(submitted) => match self.pool.adopt(task, submitted)? {
                Ok(job) => self.on_end(job).await?,
                Err(task) => self.pool.submit(task, Need::Anywhere),
            },
            None => self.pool.submit(task, Need::Anywhere),
        }
        Ok(())
    }

    /// Returns the next command, before which at least `equal` commands had the same words.
    fn next_task(&mut self, items: Items, equal: u64) -> Task<Turn> {
        self.started += 1;
        let number = self.started;
        let words = self.template.words(&items, number);
        let digest = Digest::of(words.join(OsStr::new("\0")).as_bytes());
        let count = self.occurrences.entry(digest).or_default();
        let occurrence = equal.max(*count);
        *count = occurrence + 1;
        let mut command = RecordedCommand::new(words, self.directory.clone());
        command.compares_times = self.args.times;
        let is_listed = |item: &&OsString| !item.is_empty() && !self.typed.contains(item);
        command.listed = items.iter().filter(is_listed).cloned().collect();
        self.rule.prepare(&mut command.environment);
        let options = RecordOptions {
            role: Role::Item(ItemStreams::default()),
            has_network: self.args.pool.network,
            is_new: self.args.no_memo,
            occurrence,
            timeout: self.args.timeout.map(Duration::from),
            remembers_failure: self.args.remember_failures,
            ..RecordOptions::default()
        };
        Task { tag: Turn { number, attempt: 1 }, command, options, items }
    }

    async fn on_end(&mut self, mut job: Job) -> Result<(), CliError> {
        if has_failed(&job) && job.task.tag.attempt < self.args.retries && !self.pool.is_halted() {
            job.task.tag.attempt += 1;
            self.pool.submit(job.task, Need::Here);
            return Ok(());
        }
        self.counts.add(&job);
        // A command that was interrupted has to run again after `--resume`.
        if let Some(log) =
            self.log.as_mut().filter(|_| !(self.pool.is_stopped() && has_failed(&job)))
        {
            log.add(&job)?;
        }
        match self.args.halt {
            Halt::Soon(failures) if self.counts.failed >= failures => self.pool.halt(),
            Halt::Now(failures) if self.counts.failed >= failures => self.pool.stop().await,
            _ => {}
        }
        let running = self.pool.running() as u64;
        let left = self.total.map_or_else(String::new, |total| {
            let each = self.begin.elapsed().as_secs_f64() / self.counts.run.max(1) as f64;
            let left = total - self.started + running;
            format!(", {left} left, about {:.0} s", each * left as f64)
        });
        self.line.draw(format_args!("{}, {running} running{left}", self.counts));
        self.print_in_order(job.task.tag.number, Some(job))
    }

    /// Adds a result, and prints those that are next in order.
    fn print_in_order(&mut self, number: u64, job: Option<Job>) -> Result<(), CliError> {
        self.results.insert(if self.args.unordered { self.printed + 1 } else { number }, job);
        while let Some(job) = self.results.remove(&(self.printed + 1)) {
            self.printed += 1;
            job.map_or(Ok(()), |job| self.line.hide_for(|| print(self.args, job)))?;
        }
        Ok(())
    }
}

/// Prints the output of a command, and how it failed.
fn print(args: &XargsArgs, job: Job) -> Result<(), CliError> {
    let has_failed = has_failed(&job);
    let Job { task: Task { command, items, .. }, end, .. } = job;
    let line = line_of(&command.words);
    let end = match end {
        Ok(end) => end,
        Err(error) => {
            stderr::write_line(format_args!("mesh: {line}: {}", CliError::from(error)));
            return Ok(());
        }
    };
    let how = end.status();
    if let Some([mut stdout, mut stderr]) = end.output {
        if let Some(directory) = &args.results {
            write_results(directory, &items, [&mut stdout, &mut stderr])?;
        }
        let tag = args.tag.then(|| items.join(std::ffi::OsStr::new(" ")));
        let failed = || CliError::io("standard output");
        copy(&mut stderr, &mut io::stderr(), tag.as_deref()).map_err(failed())?;
        copy(&mut stdout, &mut io::stdout(), tag.as_deref()).map_err(failed())?;
    }
    if has_failed {
        stderr::write_line(format_args!("mesh: {line}: {how}"));
    }
    Ok(())
}

/// Copies output, with the tag and a tabulator at the beginning of each line.
fn copy(
    from: &mut (impl Read + Seek),
    to: &mut impl Write,
    tag: Option<&std::ffi::OsStr>,
) -> io::Result<()> {
    from.rewind()?;
    let Some(tag) = tag else {
        io::copy(from, to)?;
        return to.flush();
    };
    let (mut from, mut line) = (BufReader::new(from), Vec::new());
    while from.read_until(b'\n', &mut line)? > 0 {
        to.write_all(&[tag.as_bytes(), b"\t", &line].concat())?;
        line.clear();
    }
    to.flush()
}
