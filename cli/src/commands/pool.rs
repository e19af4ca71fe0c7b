//! The places at which `mesh run`, `mesh xargs` and `mesh test` run commands, from arguments and settings.

use std::path::Path;
use std::sync::Arc;

use mesh_runner::{DispatchOptions, OffloadPolicy, Reach};

use super::members;
use crate::args::{Jobs, PoolArgs};
use crate::config::{BuildSettings, Config, home};
use crate::error::CliError;
use crate::ui::journal::Journal;
use crate::ui::report::check_destinations;
use crate::ui::stderr;

/// Returns the options of a runner for commands in `directory`, and the journal that receives its events.
pub(super) fn options(
    directory: &Path,
    args: &PoolArgs,
) -> Result<(DispatchOptions, Journal), CliError> {
    check_destinations([args.report.as_deref(), args.trace.as_deref()])?;
    let settings = BuildSettings::of(&Config::of_project()?, args.into());
    let (is_local, is_remote_only) = (settings.keeps_commands(args), settings.slots.value == 0);
    if is_local && is_remote_only {
        stderr::write_line(
            "mesh: everything runs here, because of --local or the setting send.local",
        );
    }
    let reach = match is_remote_only {
        // With one job, each command may depend on the previous one.
        _ if is_local || args.network || args.jobs == Some(Jobs::Exactly(1)) => Reach::Here,
        true => Reach::All,
        false => Reach::Rest,
    };
    let jobs = args.jobs.map_or(settings.resources().slots as usize, Jobs::here);
    let rule = match args.network {
        true => settings.send.rule(&args.variables)?,
        false => settings.send.watched_rule(&args.variables, is_local)?,
    };
    let journal = Journal::new(args.report.is_some());
    args.trace.iter().for_each(|path| journal.trace_to(path, jobs as u32));
    let options = DispatchOptions {
        home: home::directory()?,
        directory: directory.to_owned(),
        policy: OffloadPolicy { jobs, reach, has_own_cores: false },
        shared: args.share.clone(),
        rule: Arc::new(rule),
        prefer: if reach == Reach::Here { None } else { members::preferred_in(&settings)? },
        observer: journal.observer(),
    };
    Ok((options, journal))
}
