//! The session of a command that forces thunks, from its arguments and settings.

use std::sync::Arc;

use mesh_protocol::sched::force::ForcePolicy;
use mesh_runner::SessionOptions;
use mesh_sandbox::BestEngine;
use mesh_store::Store;

use crate::args::WorkArgs;
use crate::config::{BuildSettings, home};
use crate::error::CliError;
use crate::exit;
use crate::record::{Setting, Unit};
use crate::ui::{BuildConsole, Verbosity};
use crate::views::Account;

/// Begins the account of the session, and returns its console.
pub(super) fn console(work: &WorkArgs, settings: &BuildSettings) -> Result<BuildConsole, CliError> {
    let account = Account::open(work, Setting::here(Unit::Thunks, settings.resources().slots))?;
    Ok(BuildConsole::new(Verbosity::of(settings.quiet.value), account))
}

/// Starts the best engine that the settings allow, and reports one that is weaker than sandboxes.
pub(super) fn options(
    store: &Store,
    settings: &BuildSettings,
    console: &BuildConsole,
) -> Result<SessionOptions, CliError> {
    let engine = BestEngine::start(store.clone(), settings.sandbox()).map_err(|error| {
        CliError::new(exit::UNAVAILABLE, error).hint("`mesh doctor` shows the cause")
    })?;
    engine.fallback_note().iter().for_each(|note| console.note(note));
    let policy = ForcePolicy { keep_going: settings.keep_going.value, ..ForcePolicy::default() };
    let resources = settings.resources();
    Ok(SessionOptions {
        audience: settings.send.audience(),
        thunks: Some(resources.for_thunks(Arc::new(engine), policy, resources.slots)),
        ..SessionOptions::new(home::directory()?, Arc::default(), console.events())
    })
}
