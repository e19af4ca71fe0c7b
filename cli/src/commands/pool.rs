//! The places at which `mesh run`, `mesh xargs` and `mesh test` run commands, from arguments and settings.

use std::ffi::OsString;
use std::hash::Hash;
use std::path::Path;
use std::sync::Arc;

use mesh_protocol::disclosure::Rule;
use mesh_recorder::RecordedCommand;
use mesh_runner::{OffloadPolicy, Reach, SessionOptions};

use crate::args::{Jobs, PoolArgs};
use crate::config::{BuildFlags, BuildSettings};
use crate::error::CliError;
use crate::journal::{Setting, Unit};
use crate::node::members;
use crate::text::escaped;
use crate::ui::news_of;
use crate::views::Account;
use crate::{exit, home, stderr};

/// Explanation for a user whose variables may be missing.
pub(super) const FIXED_ENVIRONMENT: &str =
    "[team] in .mesh.toml fixes the environment; team.env and --env NAME pass a variable on";

/// Maximum number of variables that a message names.
const NAMES_SHOWN: usize = 12;

/// Gives a command its environment and the user's repeatable tools. Warns if `words` use a variable that the project
/// withholds.
pub(super) fn prepare(
    rule: &Rule,
    command: &mut RecordedCommand,
    words: &[OsString],
) -> Result<(), CliError> {
    let environment = &mut command.environment;
    let names = Vec::from_iter(environment.keys().filter(|_| rule.team.is_some()).cloned());
    rule.prepare(environment);
    let used = words.iter().filter_map(|word| word.to_str()).flat_map(|it| it.split('$').skip(1));
    let is_of_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let mut used =
        used.filter_map(|it| it.trim_start_matches('{').split(|it| !is_of_name(it)).next());
    // Each shell sets `PWD` anew.
    let is_withheld = |name: &&str| {
        *name != "PWD" && names.iter().any(|it| it == name && !environment.contains_key(it))
    };
    if let Some(name) = used.find(is_withheld) {
        stderr::note!("the command gets no {name}: {FIXED_ENVIRONMENT}");
    }
    command.repeatable = repeatable_tools()?;
    Ok(())
}

/// Returns the programs that the settings add to the table of repeatable tools.
pub(super) fn repeatable_tools() -> Result<Vec<String>, CliError> {
    Ok(BuildSettings::here(BuildFlags::default())?.repeatable.value)
}

/// Returns a note that names the variables of this process which the project withholds from its commands.
pub(super) fn withheld_note(rule: &Rule) -> Option<String> {
    let mut environment = std::env::vars_os().collect();
    rule.prepare(&mut environment);
    let withheld = rule.withheld_by_team(&environment).into_keys();
    let names = listed(withheld.map(|name| name.to_string_lossy().into_owned()).collect())?;
    Some(format!("[team] in .mesh.toml withholds {names}; --env NAME passes a variable on"))
}

/// Returns names for a message, if there are any.
pub(super) fn listed(mut names: Vec<String>) -> Option<String> {
    let more = names.split_off(names.len().min(NAMES_SHOWN)).len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!names.is_empty()).then(|| escaped(&(names.join(", ") + &more)))
}

/// Returns the options of a session for commands in `directory`, and the account that receives its events. All commands
/// come from `line`.
pub(super) fn options(
    directory: &Path,
    args: &PoolArgs,
    unit: Unit,
    line: impl Hash,
) -> Result<(SessionOptions, Account), CliError> {
    let settings = BuildSettings::here(&args.work)?;
    settings.send.obey();
    let (is_local, is_remote_only) =
        (settings.keeps_commands(&args.work), settings.slots.value == 0);
    if is_local && is_remote_only {
        stderr::note!("everything runs here, because of --local or the setting send.local");
    }
    if args.work.slots() == Some(0) && args.jobs == Some(Jobs::Exactly(1)) {
        stderr::note!(
            "everything runs here, because with -j 1 each command may need the one before"
        );
    }
    let reach = match is_remote_only {
        // With one job, each command may depend on the previous one.
        _ if is_local || args.network || args.jobs == Some(Jobs::Exactly(1)) => Reach::Here,
        true => Reach::All,
        false => Reach::Overflow,
    };
    if reach == Reach::All && members::peers().is_err_and(|it| it.code() == exit::UNAVAILABLE) {
        stderr::note!(
            "no node runs on this machine, so everything runs here; start one with `mesh join`"
        );
    }
    let jobs = args.jobs.map_or(settings.resources().slots as usize, Jobs::here);
    let jobs =
        args.work.slots().filter(|slots| *slots > 0).map_or(jobs, |slots| jobs.min(slots as usize));
    let rule = match args.network {
        true => settings.send.rule(&args.variables)?,
        false => settings.send.watched_rule(&args.variables, is_local)?,
    };
    if let Some(warning) = members::unknown_in(&rule.audience) {
        stderr::note!("{warning}");
    }
    let account = Account::open(
        &args.work,
        Setting::here(unit, u32::try_from(jobs).unwrap_or(u32::MAX)).of_command(line),
    )?;
    let events = account.events().and(|event| note_all(news_of(event)));
    let options = SessionOptions {
        directory: directory.to_owned(),
        policy: OffloadPolicy { jobs, reach, has_own_cores: false },
        shared: args.share.clone(),
        prefer: if reach == Reach::Here { None } else { members::preferred_in(&settings)? },
        ..SessionOptions::new(home::directory()?, Arc::new(rule), events)
    };
    Ok((options, account))
}

/// Prints lines of mesh itself.
pub(super) fn note_all(lines: impl IntoIterator<Item = String>) {
    lines.into_iter().for_each(|line| stderr::note!("{line}"));
}
