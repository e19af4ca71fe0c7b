//! `mesh run` without inputs and outputs: mesh learns what the command depends on.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mesh_recorder::{ItemStreams, RecordOptions, RecordedCommand, Role, Uncacheable};
use mesh_runner::{Command, Inline, Need, Ran, Runner, Session, SessionOptions, Task};
use mesh_store::Store;

use super::{pool, runtime};
use crate::args::{PoolArgs, RunArgs};
use crate::config::BuildSettings;
use crate::error::CliError;
use crate::journal::{Setting, Summary, Unit};
use crate::text::counted;
use crate::views::{Account, summary_text};
use crate::{exit, home, stderr};

pub(crate) fn run(store: &Store, args: &RunArgs) -> Result<u8, CliError> {
    let settings = BuildSettings::here(args)?;
    settings.send.obey();
    super::input::absorb("-".as_ref());
    let directory = std::env::current_dir().unwrap_or_else(|_| ".".into());
    let mut command = RecordedCommand::new(args.command.clone(), directory);
    command.compares_times = args.times;
    let rule = Arc::new(match args.network {
        true => settings.send.rule(&args.variables())?,
        false => settings.send.watched_rule(&args.variables(), settings.local.value)?,
    });
    pool::prepare(&rule, &mut command, &args.command)?;
    let withheld = pool::withheld_note(&rule);
    let options = RecordOptions {
        is_new: args.no_cache,
        is_repeatable: args.declared.repeatable,
        has_network: args.network,
        remembers_failure: args.cache_failures,
        timeout: args.declared.timeout.map(Duration::from),
        ..RecordOptions::default()
    };
    let has_no_slot = settings.slots.value == 0 && !settings.local.value && !args.network;
    let mut task = Task { tag: (), command, options, items: Vec::new() };
    let (account, ran) = if args.work.remote_only || has_no_slot {
        task.options.role = Role::Item(ItemStreams::own());
        let place = PoolArgs {
            work: args.work.clone(),
            share: args.share.clone(),
            variables: args.variables(),
            ..PoolArgs::default()
        };
        let (options, account) =
            pool::options(&task.command.directory, &place, Unit::Commands, &args.command)?;
        (account, runtime::start()?.block_on(run_elsewhere(store, options, task)))
    } else {
        let account =
            Account::open(&args.work, Setting::here(Unit::Commands, 1).of_command(&args.command))?;
        let options = SessionOptions::new(home::directory()?, rule, account.events());
        (account, runtime::start_without_threads()?.block_on(run_here(store, options, task)))
    };
    let summary = account.finish(store, ran.as_ref().map_or_else(CliError::code, |it| it.0.code));
    let (end, member) = ran?;
    let summary = summary?;
    if !settings.quiet.value {
        // The reason why the next call runs it again follows.
        let uncacheable = Default::default();
        pool::note_all(
            Summary { disturbed: 0, uncacheable, ..summary.clone() }
                .notes()
                .into_iter()
                .chain(withheld),
        );
        let (place, counts) = match member {
            _ if end.is_reused => ("cached".to_owned(), "0 run, 1 reused".to_owned()),
            Some(member) => {
                let requests = counted(u64::from(end.queries), "request");
                (
                    format!("ran on {member}"),
                    format!("1 run by {member}, 0 reused, {requests} for files"),
                )
            }
            None => ("ran here".to_owned(), "1 run, 0 reused".to_owned()),
        };
        let seconds = summary.elapsed.as_secs_f64();
        stderr::write_line(match summary_text::is_for_people() {
            true => format!("mesh: 1 command in {seconds:.1} s: {place}"),
            false => format!("mesh: 1 command, {counts}, {seconds:.1} s"),
        });
        end.not_shared.iter().for_each(|reason| stderr::note!("{reason}"));
        end.uncacheable.iter().for_each(note_uncacheable);
    }
    if end.is_timed_out {
        stderr::note!("the command exceeded its time limit");
        return Ok(exit::TIMED_OUT);
    }
    Ok(end.code)
}

pub(super) fn note_uncacheable(reason: &Uncacheable) {
    stderr::note!("not cached, so mesh runs it again next time: {reason}");
}

/// Runs a command with the streams and the signals of this process.
async fn run_here(store: &Store, places: SessionOptions, task: Task<()>) -> Result<Ran, CliError> {
    let recorder = mesh_runner::recorder(store, &places.home, &places.rule);
    let Task { command, options, items, .. } = task;
    let work = Command { command, options, need: Need::Apart, items, recorder, caller: Inline };
    let attempts = Session::open(store, places).await.submit(work).await?;
    Ok(attempts.end.expect("a command on the core of its caller is never dropped")?)
}

/// Runs a command on another member if that is possible, and prints its output.
async fn run_elsewhere(
    store: &Store,
    options: SessionOptions,
    task: Task<()>,
) -> Result<Ran, CliError> {
    let mut pool = Runner::open(store, options).await?;
    pool.submit(task, Need::Anywhere);
    while !pool.is_idle() {
        let Some(finished) = pool.next(true).await? else { continue };
        let mut end = finished.end?;
        if let Some([stdout, stderr]) = &mut end.output {
            io::copy(stderr, &mut io::stderr()).map_err(CliError::io("standard error"))?;
            io::copy(stdout, &mut io::stdout()).map_err(CliError::io("standard output"))?;
        }
        return Ok((end, finished.member));
    }
    Err(CliError::new(pool.signalled.unwrap_or(exit::INTERNAL), "the command was interrupted"))
}
