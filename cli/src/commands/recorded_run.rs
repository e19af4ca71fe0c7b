//! `mesh run` without inputs and outputs: mesh learns what the command depends on.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_recorder::{ItemStreams, RecordOptions, RecordedCommand, RecordedEnd, Role};
use mesh_runner::{Event, Need, Runner, Task};
use mesh_store::Store;

use super::{counted, runtime};
use crate::args::{PoolArgs, RunArgs};
use crate::config::{BuildSettings, Config, home};
use crate::error::CliError;
use crate::exit;
use crate::ui::journal::Journal;
use crate::ui::stderr;

pub(crate) fn run(store: &Store, args: &RunArgs) -> Result<u8, CliError> {
    let settings = BuildSettings::of(&Config::of_project()?, args.into());
    let directory = std::env::current_dir().unwrap_or_else(|_| ".".into());
    let mut command = RecordedCommand::new(args.command.clone(), directory);
    command.compares_times = args.times;
    let rule = Arc::new(match args.network {
        true => settings.send.rule(&args.variables())?,
        false => settings.send.watched_rule(&args.variables(), settings.local.value)?,
    });
    super::pool::prepare(&rule, &mut command.environment, &command.words);
    let options = RecordOptions {
        is_new: args.no_memo,
        has_network: args.network,
        remembers_failure: args.remember_failures,
        timeout: args.declared.timeout.map(Duration::from),
        ..RecordOptions::default()
    };
    let started = Instant::now();
    let has_no_slot = settings.slots.value == 0 && !settings.local.value && !args.network;
    let (end, member) = if args.remote_only || has_no_slot {
        let options = RecordOptions { role: Role::Item(ItemStreams::own()), ..options };
        let task = Task { tag: (), command, options, items: Vec::new() };
        runtime::start()?.block_on(run_elsewhere(store, task, args, settings.quiet.value))?
    } else {
        let (recorder, journal) =
            (mesh_runner::recorder(store, &home::directory()?, &rule), Journal::new(false));
        let end =
            runtime::start_without_threads()?.block_on(recorder.run(command.clone(), options))?;
        let time = started.elapsed();
        journal.observer()(Event::Ended {
            command: &command,
            options,
            end: &end,
            member: None,
            time,
        });
        journal.finish(store, args.report.as_deref())?;
        (end, None)
    };
    if !settings.quiet.value {
        let counts = match member {
            _ if end.is_reused => "0 run, 1 reused".to_owned(),
            Some(member) => format!(
                "1 run by {member}, 0 reused, {} for files",
                counted(u64::from(end.queries), "request")
            ),
            None => "1 run, 0 reused".to_owned(),
        };
        let seconds = started.elapsed().as_secs_f64();
        stderr::write_line(format_args!("mesh: 1 command, {counts}, {seconds:.1} s"));
        end.unshared.iter().for_each(|reason| stderr::write_line(format_args!("mesh: {reason}")));
        if let Some(doubt) = end.doubt {
            stderr::write_line(format_args!("mesh: the next call runs it again: {doubt}"));
        }
    }
    if end.is_timed_out {
        stderr::write_line("mesh: the command exceeded its time limit");
        return Ok(exit::TIMED_OUT);
    }
    Ok(end.code)
}

/// Runs a command on another member if that is possible, and prints its output. Also returns the name of the member.
async fn run_elsewhere(
    store: &Store,
    task: Task<()>,
    args: &RunArgs,
    is_quiet: bool,
) -> Result<(RecordedEnd, Option<String>), CliError> {
    let place = PoolArgs {
        remote_only: args.remote_only,
        share: args.share.clone(),
        variables: args.variables(),
        report: args.report.clone(),
        ..PoolArgs::default()
    };
    let (options, journal) = super::pool::options(&task.command.directory, &place)?;
    let mut pool = Runner::open(store, options).await?;
    pool.submit(task, Need::Anywhere);
    while !pool.is_idle() {
        let Some(finished) = pool.next(true).await? else { continue };
        journal.finish(store, args.report.as_deref())?;
        let mut end = finished.end?;
        if let Some([stdout, stderr]) = &mut end.output {
            io::copy(stderr, &mut io::stderr()).map_err(CliError::io("standard error"))?;
            io::copy(stdout, &mut io::stdout()).map_err(CliError::io("standard output"))?;
        }
        if !is_quiet {
            journal.explain_returns();
        }
        return Ok((end, finished.member));
    }
    Err(CliError::new(pool.signalled.unwrap_or(exit::INTERNAL), "the command was interrupted"))
}
