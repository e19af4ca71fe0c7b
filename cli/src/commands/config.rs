//! `mesh config`

use std::collections::BTreeMap;
use std::ffi::OsString;

use mesh_node::control::NodeProcess;
use serde_json::{Value, json};

use crate::args::{self, Command, ConfigCheckArgs, JoinArgs};
use crate::config::running::{InUse, RESTART};
use crate::config::{
    BuildFlags, BuildSettings, Config, JoinSettings, Origin, Row, log_filter, store,
    warn_of_tiny_sizes,
};
use crate::error::CliError;
use crate::output::print_line;
use crate::{exit, home, stderr};

pub(crate) fn check(args: &ConfigCheckArgs) -> Result<(), CliError> {
    let config = match &args.file {
        Some(file) => Config::read(file)?,
        None => Config::of_project()?,
    };
    let command = command(&args.command)?;
    // `--ephemeral` stands for the engine "auto".
    let is_ephemeral = matches!(&command, Some(Command::Join(join)) if join.ephemeral);
    let mut rows = rows(config.clone(), command)?;
    warn_of_tiny_sizes(&rows);
    let is_own = args.file.is_none() && args.command.is_empty();
    let running = if is_own { differences_of_node(&rows) } else { BTreeMap::new() };
    // Like the default number of slots, the default engine depends on the machine.
    let is_default = |row: &&mut Row| row.key == "engine" && row.origin == Origin::Default;
    if let Some(row) = rows.iter_mut().find(is_default).filter(|_| !is_ephemeral)
        && let Some(isolation) = mesh_sandbox::engine::best_isolation()
    {
        row.value = json!(isolation);
    }
    if args.json {
        let mut settings = settings(&rows);
        running.into_iter().for_each(|(key, value)| settings[key]["running"] = value);
        return print_line(
            json!({ "file": config.path.as_ref().map(|it| it.to_string_lossy()), "settings": settings }),
        );
    }
    print_line(match &config.path {
        Some(path) => format!("# {}", path.display()),
        None => format!("# {} does not exist", home::config_file()?.display()),
    })?;
    let lines = Vec::from_iter(rows.iter().map(|row| format!("{} = {}", row.key, row.value)));
    let width = lines.iter().map(|line| line.chars().count()).max().unwrap_or(0);
    for (line, Row { key, origin, .. }) in lines.iter().zip(&rows) {
        let other = running.get(key).map(|value| format!("; the running node uses {value}"));
        print_line(format_args!("{line:width$}  # {origin}{}", other.unwrap_or_default()))?;
    }
    if !running.is_empty() {
        print_line(format_args!("# {RESTART} restarts the node with the values on the left"))?;
    }
    Ok(())
}

/// Returns the values that the running node uses instead of these. Warns if it cannot tell.
fn differences_of_node(rows: &[Row]) -> BTreeMap<&'static str, Value> {
    let Ok(home) = home::directory() else { return BTreeMap::new() };
    let Some(in_use) = InUse::ask(&home) else {
        if NodeProcess::of(&home).is_some() {
            stderr::note!(
                "warning: the running node keeps the settings of its start; {RESTART} restarts it"
            );
        }
        return BTreeMap::new();
    };
    if let Some(problem) = &in_use.problem {
        stderr::note!("warning: the running node keeps its limits: {problem}");
    }
    rows.iter().filter_map(|row| Some((row.key, in_use.other_than(row)?.clone()))).collect()
}

/// Parses the command after `--`, for its flags.
fn command(words: &[OsString]) -> Result<Option<Command>, CliError> {
    if words.is_empty() {
        return Ok(None);
    }
    let words = std::iter::once("mesh".into()).chain(words.iter().cloned());
    match args::parse(&Vec::from_iter(words)) {
        Ok(args) => Ok(Some(args.command)),
        Err(error) => {
            let text = error.to_string();
            // The first paragraph has the error and, on further lines, the allowed values.
            let message =
                text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            let message = message.lines().map(str::trim).collect::<Vec<_>>().join(" ");
            Err(CliError::new(exit::USAGE, message)
                .hint("after --, write a command with its flags: join --slots 2"))
        }
    }
}

fn rows(config: Config, command: Option<Command>) -> Result<Vec<Row>, CliError> {
    let (mut join, mut build, mut quota_bytes) = (JoinArgs::default(), BuildFlags::default(), None);
    match command {
        Some(Command::Join(args)) => join = args,
        Some(Command::Build(args)) => build = (&args).into(),
        Some(Command::Infer(args)) => build = (&args).into(),
        Some(Command::Force(args)) => build = (&args).into(),
        Some(Command::Run(args)) => build = (&args).into(),
        Some(Command::Xargs(args)) => build = (&args.pool.work).into(),
        Some(Command::Test(args)) => build = (&args.pool.work).into(),
        Some(Command::Gc(args)) => quota_bytes = args.quota,
        Some(Command::Init(args)) => join.name = args.name,
        Some(Command::Make(_)) | None => {}
        Some(_) => {
            return Err(CliError::new(
                exit::USAGE,
                "that command uses no settings of the configuration file",
            )
            .hint(
                "these commands do: join, init, build, make, infer, force, run, xargs, test, gc",
            ));
        }
    }
    let config = &config.with_choices(&join)?;
    let settings = JoinSettings::of(config, &join);
    settings.check_hours()?;
    if let Some(warning) = settings.warning_of_hours() {
        stderr::note!("{warning}");
    }
    log_filter(config)?;
    let rows = [settings.machine.rows(), settings.rows()].concat();
    let build = BuildSettings::of(config, build);
    let store = store(config, quota_bytes);
    Ok([rows, build.rows(), build.send.rows(), build.send.project.rows(), store.rows()].concat())
}

fn settings(rows: &[Row]) -> Value {
    let setting = |row: &Row| {
        let mut setting = json!({ "value": row.value, "from": row.origin.word() });
        match row.origin {
            Origin::File(line) | Origin::Project(line) => setting["line"] = json!(line),
            Origin::Environment(variable) => setting["variable"] = json!(variable),
            Origin::Default | Origin::Remembered | Origin::Flag => {}
        }
        (row.key, setting)
    };
    rows.iter().map(setting).collect()
}
