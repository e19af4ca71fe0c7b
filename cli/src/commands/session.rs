//! The session of a command that forces thunks, from its arguments and settings.

use std::ffi::OsString;
use std::sync::Arc;

use mesh_protocol::sched::force::ForcePolicy;
use mesh_runner::SessionOptions;
use mesh_store::Store;
use mesh_watch::process::signal::end_by;
use mesh_watch::process::state::ignores;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::WorkArgs;
use crate::config::BuildSettings;
use crate::error::CliError;
use crate::journal::{Setting, Unit};
use crate::ui::{BuildConsole, Verbosity};
use crate::views::Account;
use crate::{exit, home};

/// Begins the account of the session, and returns its console. `command` is that of its only thunk.
pub(super) fn console(
    work: &WorkArgs,
    settings: &BuildSettings,
    command: Option<&[OsString]>,
) -> Result<BuildConsole, CliError> {
    let setting = Setting::here(Unit::Thunks, settings.resources().slots);
    let account = Account::open(work, command.map_or(setting, |it| setting.of_command(it)))?;
    Ok(BuildConsole::new(Verbosity::of(settings.quiet.value), account))
}

/// Starts the engine, and reports one that is weaker than sandboxes.
pub(super) fn options(
    store: &Store,
    settings: &BuildSettings,
    console: &BuildConsole,
) -> Result<SessionOptions, CliError> {
    let engine = settings.start_engine(store)?;
    engine.fallback_note().iter().for_each(|note| console.note(note));
    finish_on_signals(store, console)?;
    let policy = ForcePolicy { keep_going: settings.keep_going.value, ..ForcePolicy::default() };
    let resources = settings.resources();
    Ok(SessionOptions {
        audience: settings.send.audience(),
        thunks: Some(resources.for_thunks(Arc::new(engine), policy, resources.slots)),
        ..SessionOptions::new(home::directory()?, Arc::default(), console.events())
    })
}

/// Completes the account before SIGINT or SIGTERM ends this process.
fn finish_on_signals(store: &Store, console: &BuildConsole) -> Result<(), CliError> {
    for number in
        [Signal::INT, Signal::TERM].into_iter().filter(|it| !ignores(std::process::id(), *it))
    {
        let mut signals = signal(SignalKind::from_raw(number.as_raw()))
            .map_err(CliError::io("listening to signals"))?;
        let store = store.clone();
        let account = console.account().clone();
        tokio::spawn(async move {
            if signals.recv().await.is_some() {
                // The signal is the error that the caller sees.
                let _ = account
                    .is_open()
                    .then(|| account.finish(&store, exit::SIGNALLED + number.as_raw() as u8));
                end_by(number);
            }
        });
    }
    Ok(())
}
