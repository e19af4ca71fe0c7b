//! `mesh test`: passes the arguments to [`mesh_runner::test`], and renders its events.

mod junit;
mod report;

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::time::Duration;

use mesh_events::Event;
use mesh_runner::test::{self, TestError, TestOptions};
use mesh_runner::{Reach, Stage};
use mesh_store::Store;

use self::report::Report;
use super::runtime;
use crate::args::TestArgs;
use crate::error::CliError;
use crate::journal::Unit;
use crate::views::Ending;
use crate::{exit, stderr};

/// Exit status of a program that SIGPIPE has ended.
const BROKEN_PIPE: u8 = exit::SIGNALLED + 13;

pub(crate) fn run(store: &Store, args: &TestArgs, stage: &mut Stage) -> Result<u8, CliError> {
    let mut report = Report::new(args)?;
    let end = match run_suites(store, args, stage, &mut report) {
        // The reader of the output is gone, perhaps at the first failure. Not all tests have passed.
        Err(error) if error.code() == exit::SUCCESS && !args.list => Ok(BROKEN_PIPE),
        end => end,
    };
    // For a job, `mesh result` writes the file.
    let is_submitted = matches!(stage, Stage::Submit(commands) if !commands.is_empty());
    let written = if is_submitted && end.is_ok() { Ok(()) } else { report.finish(&end) };
    end.and_then(|code| written.map(|()| code))
}

fn run_suites(
    store: &Store,
    args: &TestArgs,
    stage: &mut Stage,
    report: &mut Report<'_>,
) -> Result<u8, CliError> {
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    // Lists of tests become words of commands.
    args.paths.iter().for_each(|path| super::input::absorb(path));
    let (places, account) =
        super::pool::options(&directory, &args.pool, Unit::Tests, (&directory, &args.paths))?;
    account.list_in(places.home.clone());
    let (options, mut printed) = (options_of(args).with_runner_options(&args.for_runner)?, Ok(()));
    let (is_fixed, mut have_passed) = (places.rule.team.is_some(), true);
    let withheld = super::pool::withheld_note(&places.rule);
    let (mut environment, mut ran_elsewhere) = (std::env::vars_os().collect(), false);
    places.rule.prepare(&mut environment);
    let mut secrets = places.rule.secret_names(&environment);
    secrets.retain(|name| !mesh_protocol::disclosure::is_of_session(name));
    let secrets = super::pool::listed(secrets);
    let builder = builder(args, places.policy.reach == Reach::Here);
    let ended = runtime::start()?.block_on(test::build_and_execute(
        store,
        &options,
        &builder,
        places,
        stage,
        &mut |event| {
            if let Event::TestConcluded(result) = &event {
                have_passed &= result.verdict == test::Verdict::Passed;
                ran_elsewhere |= result.worker.is_some();
            }
            printed = report.render(event);
            if printed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        },
    ));
    let summary = account.close(Some(store), &directory);
    if report.is_closed && !args.quiet {
        report.print_end(&summary);
        let secrets = secrets.filter(|_| ran_elsewhere).map(|names| {
            format!("other members ran tests without {names}; --env NAME sends a variable")
        });
        super::pool::note_all(summary.notes().into_iter().chain(withheld).chain(secrets));
        // A test may have been skipped, or have failed, for lack of a variable.
        if is_fixed && !have_passed {
            stderr::note!("{}", super::pool::FIXED_ENVIRONMENT);
        }
    }
    account.publish(&summary, Ending::of(ended.as_ref().copied().unwrap_or(exit::FOUND_WRONG)))?;
    match ended {
        Ok(code) => Ok(code),
        Err(TestError::Build(error)) => Err(error.into()),
        Err(TestError::Suite { code, text, output }) => {
            report.show_details(output);
            Err(CliError::new(code, text))
        }
        Err(TestError::Abandoned) => printed.map(|()| BROKEN_PIPE),
    }
}

/// Returns the words that make a command a build under mesh, within the limits of the tests.
fn builder(args: &TestArgs, is_local: bool) -> Vec<OsString> {
    let Ok(own) = std::env::current_exe() else { return Vec::new() };
    // `--remote-only` is about the tests.
    let slots = args.pool.work.slots().filter(|it| *it > 0).map(|it| format!("--slots={it}"));
    let options = ["build", "--quiet", "--eager"].into_iter().chain(is_local.then_some("--local"));
    let words = options.chain(slots.as_deref()).chain(["--"]).map(OsString::from);
    [own.into()].into_iter().chain(words).collect()
}

fn options_of(args: &TestArgs) -> TestOptions {
    TestOptions {
        paths: args.paths.clone(),
        arguments: args.arguments.clone(),
        cargo: args.cargo.clone(),
        filter: args.filter.clone(),
        shard: args.shard,
        list: args.list,
        fail_fast: args.fail_fast,
        retries: args.retries,
        repeat: args.repeat,
        timeout: args.timeout.map(Duration::from),
        no_cache: args.no_cache,
        cache_failures: args.cache_failures,
        has_network: args.pool.network,
        quiet: args.quiet,
    }
}
