//! `mesh make`, `mesh build`, `mesh infer`

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_frontend::PathMapping;
use mesh_node::driver::Offload;
use mesh_protocol::disclosure::Rule;
use mesh_store::Store;
use mesh_supervisor::{BuildEnd, BuildOptions, ExecutionMode, ExecutionResources};

use super::explain::Misses;
use super::reliance::{self, Reliance};
use super::runtime;
use crate::args::{BuildArgs, InferArgs, MakeArgs, ServeCallsArgs, VariableArgs, WorkArgs};
use crate::config::{self, BuildFlags, BuildSettings, Config};
use crate::error::CliError;
use crate::journal::idle::{self, Circumstances, IdleCause};
use crate::journal::{Setting, Summary, Unit};
use crate::node::members;
use crate::store::{open_store, with_store};
use crate::text::counted;
use crate::ui::{BuildConsole, Verbosity};
use crate::views::report::{Ahead, BuildFacts};
use crate::views::{Account, Ending, summary_text};
use crate::{call_service, exit, history, home, stderr};

/// Maximum number of times that a build begins again because results were withdrawn.
const REPEATS_MAX: u32 = 3;

pub(crate) fn make(args: &MakeArgs) -> Result<u8, CliError> {
    let command =
        Vec::from_iter(std::iter::once("make".into()).chain(args.arguments.iter().cloned()));
    let settings = BuildSettings::of(&config_of(&command)?, BuildFlags::default());
    run(options(command, &settings)?, &settings, &WorkArgs::default())
}

pub(crate) fn build(args: &BuildArgs) -> Result<u8, CliError> {
    let targets = Some(&args.targets_only).filter(|targets| !targets.is_empty());
    let mut settings = BuildSettings::of(&config_of(&args.command)?, args.into());
    settings.prefer.value = args.prefer.clone().or(settings.prefer.value);
    settings.watch.value.extend_from_slice(&args.watch);
    // The setting `build.keep-going` is that of `mesh force`, and does not change a build command.
    let command = args.command.clone();
    let command = if args.keep_going == Some(true) { keeping_going(command) } else { command };
    let default = options(command, &settings)?;
    let mode = if targets.is_some() { ExecutionMode::OnUse } else { default.mode };
    let root = checked_root(args.root.clone().or(default.root))?;
    let variables = VariableArgs { env: args.env.clone(), env_only: args.env_only };
    let rule = Arc::new(settings.send.watched_rule(&variables, settings.local.value)?);
    let rerun = default.rerun || args.no_cache;
    let options = BuildOptions { targets: targets.cloned(), mode, root, rule, rerun, ..default };
    run(options, &settings, &args.work)
}

pub(crate) fn infer(args: &InferArgs) -> Result<u8, CliError> {
    let settings = BuildSettings::of(&config_of(&args.command)?, args.into());
    let default = options(args.command.clone(), &settings)?;
    let (mode, root) = (ExecutionMode::OnUse, checked_root(args.root.clone().or(default.root))?);
    let options = BuildOptions { targets: Some(Vec::new()), mode, root, ..default };
    run(options, &settings, &WorkArgs::default())
}

/// Reads the settings of the project around the working directory, or else of the one that a command builds. The
/// restrictions of both apply.
fn config_of(command: &[OsString]) -> Result<Config, CliError> {
    let config = Config::of_project()?;
    let directory = mesh_supervisor::directory_of(command);
    mesh_store::privacy::absorb(&directory);
    let config = match config::sources_beside(&directory) {
        Some(sources) if !config.has_project() => config.with_project(&sources)?,
        _ => config,
    };
    Ok(if directory == Path::new(".") { config } else { config.restricted_by(&directory) })
}

fn checked_root(root: Option<PathBuf>) -> Result<Option<PathBuf>, CliError> {
    if let Some(root) = root.as_ref().filter(|root| !root.is_dir()) {
        let text = format!("the root {} is not a directory", root.display());
        return Err(CliError::new(exit::USAGE, text).hint("name the root directory of the project"));
    }
    Ok(root)
}

/// Answers the calls of [`crate::tool_call`].
pub(crate) fn serve_calls(args: &ServeCallsArgs) -> Result<u8, CliError> {
    let Some((service, lock)) = call_service::claim(&args.root)? else { return Ok(exit::SUCCESS) };
    // Fails only for the leader of a session, which already has its own.
    let _ = mesh_watch::process::create_session();
    let visit = super::visit::Visit::attend_for_calls();
    let config = Config::of_home()?.with_project(&args.root)?;
    let flags = BuildFlags { quiet: Some(true), ..BuildFlags::default() };
    let mut settings = BuildSettings::of(&config, flags);
    // Callers could not show the error, and wait for this process.
    settings.prefer.value = settings.prefer.value.filter(|name| members::find(name).is_ok());
    let default = options(Vec::new(), &settings)?;
    let options = BuildOptions {
        mode: ExecutionMode::Eager,
        bind: false,
        root: Some(mesh_recorder::root_of(&args.root)),
        service: Some(service),
        offers_watched_calls: false,
        // The environment of this process is only that of the first call.
        rule: Arc::new(Rule { inherited: None, ..(*default.rule).clone() }),
        ..default
    };
    let ended = run(options, &settings, &WorkArgs::default());
    // A new call need not wait for the handover.
    drop(lock);
    visit.into_iter().for_each(super::visit::Visit::end);
    ended
}

fn options(command: Vec<OsString>, settings: &BuildSettings) -> Result<BuildOptions, CliError> {
    settings.send.obey();
    let prefer = members::preferred_in(settings)?;
    if let Some(path) =
        settings.watch.value.iter().find(|name| name.is_empty() || name.contains('/'))
    {
        let error = CliError::new(exit::USAGE, format!("cannot watch {path:?}"));
        return Err(error.hint("give the name by which the build finds the tool in PATH"));
    }
    Ok(BuildOptions {
        watched: settings.watch.value.clone(),
        offers_watched_calls: true,
        rule: Arc::new(settings.send.rule(&VariableArgs::default())?),
        root: settings.root_for(&mesh_supervisor::directory_of(&command)),
        command,
        mode: if settings.eager.value { ExecutionMode::Eager } else { ExecutionMode::Lazy },
        targets: None,
        resources: ExecutionResources { prefer, ..settings.resources() },
        bind: settings.bind.value,
        rerun: config::must_rerun(),
        service: None,
        sandbox: settings.sandbox(),
        has_workers: members::has_isolating_worker,
        remote_slots: members::remote_slots,
    })
}

/// Adds the option with which make or ninja continues after a failure. The build command decides
/// which steps run, so mesh cannot continue in its place.
fn keeping_going(mut command: Vec<OsString>) -> Vec<OsString> {
    let name = command.first().and_then(|program| Path::new(program).file_name()?.to_str());
    match name {
        Some("make" | "gmake") => command.insert(1, "-k".into()),
        Some("ninja") => command.insert(1, "-k0".into()),
        _ => stderr::note!(
            "--keep-going applies to make and ninja; give this command its own option"
        ),
    }
    command
}

/// Runs a build, and runs it again if results of a volunteer that it has used are withdrawn.
fn run(
    mut options: BuildOptions,
    settings: &BuildSettings,
    work: &WorkArgs,
) -> Result<u8, CliError> {
    let is_repeatable =
        options.mode != ExecutionMode::OnUse && reliance::is_incremental(&options.command);
    let mut repeats = if is_repeatable { REPEATS_MAX } else { 0 };
    loop {
        if let Some(code) = run_once(&options, settings, work, repeats > 0)? {
            return Ok(code);
        }
        repeats -= 1;
        // That volunteer may have been the only worker.
        options.resources.elsewhere = Offload::Overflow;
    }
}

/// Returns the exit code; `None` if the build must run again, which `may_repeat` allows.
fn run_once(
    options: &BuildOptions,
    settings: &BuildSettings,
    work: &WorkArgs,
    may_repeat: bool,
) -> Result<Option<u8>, CliError> {
    let jobs =
        mesh_supervisor::jobs_limit(&options.command, std::env::var_os("MAKEFLAGS").as_deref());
    let account = Account::open(
        work,
        Setting { jobs, ..Setting::here(Unit::Thunks, options.resources.slots) },
    )?;
    let console = BuildConsole::new(Verbosity::of(settings.quiet.value), account.clone());
    let misses = options.resources.mesh.then(|| meet_team(options, &console)).flatten();
    if let Some(warning) = members::unknown_in(&options.rule.audience) {
        console.note(warning);
    }
    let reliance = Reliance::begin(options.rule.audience.clone());
    if console.is_live() && options.resources.mesh {
        // Without the names, ids appear.
        console.name_members(members::names().unwrap_or_default());
    }
    // Without a store, the build runs as if mesh were absent.
    let limits = mesh_supervisor::check_limits().map_err(CliError::from);
    let store = limits.and_then(|()| match home::is_plain() {
        true => Err(CliError::new(exit::UNAVAILABLE, "mesh lacks permissions here")),
        false => open_store(),
    });
    if let (Ok(home), Ok(_)) = (home::directory(), &store) {
        match options.root.as_ref().filter(|_| options.service.is_some()) {
            Some(root) => account.list_calls_in(home, root),
            None => account.list_in(home),
        }
    }
    let ended = supervise(options, settings.map_paths.value, store.as_ref(), &console);
    console.finish();
    store.iter().for_each(|store| super::withheld::note_refusals(store, &console));
    let root = ended.as_ref().ok().and_then(|it| it.root.clone()).unwrap_or_default();
    let summary = account.close(store.as_ref().ok(), &root);
    // Threads of an interrupted build may still use the store.
    let is_interrupted = ended.as_ref().is_ok_and(|ended| ended.signal.is_some());
    if let (Some(misses), Ok(store), Ok(ended)) =
        (misses.filter(|_| !is_interrupted), &store, &ended)
    {
        misses.finish(store, &ended.steps, &summary).iter().for_each(|line| console.note(line));
    }
    let closed = match &store {
        Ok(store) if is_interrupted => {
            store.close_quickly();
            Ok(())
        }
        Ok(store) => store.close(),
        Err(_) => Ok(()),
    };
    let mut ended = ended?;
    let has_reused = store.as_ref().is_ok_and(|it| it.trust().has_found_unconfirmed());
    // A single call cannot know if the build around it is about to replace earlier outputs.
    let whole = ended.root.as_deref().filter(|_| options.service.is_none());
    let note = |note: String| console.note(note);
    let settlement = reliance.settle(has_reused, (!is_interrupted).then_some(&note));
    let repeat = settlement.removed().zip(whole).filter(|_| may_repeat && !is_interrupted);
    let repeat = repeat.map(|(volunteer, _)| volunteer);
    if let Err(withdrawal) = reliance.check_build(&settlement, whole) {
        // The outputs of this build may be false.
        if repeat.is_none() {
            console.note(format_args!("error: {withdrawal}"));
        }
        ended.code = ended.code.map(|code| if code == exit::SUCCESS { exit::DATA } else { code });
    }
    let is_shown = !settings.quiet.value || work.report.is_some();
    let idle = is_shown.then(|| idle_cause(options, jobs, &summary, &ended)).flatten();
    // Scripts read the summary line from the end of the output.
    if let Some(cause) = &idle {
        console.note(format_args!("hint: {cause}"));
    }
    let mut lines = summary_text::lines(&summary, ended.code, &summary);
    if options.mode == ExecutionMode::OnUse
        && summary.unfinished > 0
        && ended.code == Some(exit::SUCCESS)
    {
        let noun = if summary_text::is_for_people() { "step" } else { "thunk" };
        let steps = counted(summary.unfinished, noun);
        lines.insert(
            1,
            format!("planned {steps} for later; `mesh force FILE` runs those that a file needs"),
        );
    }
    lines.iter().for_each(|line| console.note(line));
    if repeat.is_some() {
        with_store(|it| reliance.remove_outputs(&settlement, (&root, &ended.steps), it))?;
    }
    // The build itself is complete.
    let causes = history::record(&root, ended.steps, &summary).unwrap_or_default();
    let ahead = Ahead { taken_back: ended.rolled_back, ended_because: ended.early_commit_reason };
    let build = Some(BuildFacts { infer: ended.infer, bytes: ended.bytes, ahead, idle });
    // A service has published its calls when they ended.
    if options.service.is_none() || summary.thunks + summary.local + summary.watched > 0 {
        account.publish(&summary, Ending { code: ended.code, build, causes })?;
    }
    closed?;
    if let Some(signal) = ended.signal {
        mesh_watch::process::signal::end_by(signal);
    }
    if let Some(volunteer) = repeat {
        console.note(format_args!(
            "the results of the volunteer {volunteer} were withdrawn; removed the outputs that may be false, and \
             building again"
        ));
        return Ok(None);
    }
    Ok(Some(ended.code.unwrap_or(exit::INTERNAL)))
}

/// Says why a build runs without the other members. If it has any, begins the comparison with their steps.
fn meet_team(options: &BuildOptions, console: &BuildConsole) -> Option<Misses> {
    let without_workers = (options.resources.elsewhere == Offload::All)
        .then(members::warning_without_workers)
        .flatten();
    without_workers.iter().for_each(|warning| console.note(warning));
    let membership = members::saved_membership();
    if let Some(warning) = membership.as_ref().and_then(members::revocation_warning) {
        console.note(warning);
        return None;
    }
    let known = members::peers();
    if let Some(reason) = membership.and_then(|it| members::why_alone(&it, &known))
        && without_workers.is_none()
    {
        console.note(format_args!("building alone: {reason}"));
    }
    known.ok().filter(|_| options.mode != ExecutionMode::OnUse && options.service.is_none())?;
    let root = options.root.as_ref().and_then(|root| root.canonicalize().ok());
    let root = root.unwrap_or_else(|| mesh_recorder::root_of(Path::new(".")));
    Misses::begin(&root, &options.rule.audience)
}

fn supervise(
    options: &BuildOptions,
    mapping: PathMapping,
    store: Result<&Store, &CliError>,
    console: &BuildConsole,
) -> Result<BuildEnd, CliError> {
    let runtime = runtime::start()?;
    let ended = match store {
        Ok(store) => {
            let console: Arc<dyn mesh_supervisor::Presenter> = Arc::new(console.clone());
            mesh_supervisor::supervise_with(
                options,
                mapping,
                &home::directory()?,
                store,
                &console,
                runtime,
            )
        }
        Err(error) => runtime.block_on(mesh_supervisor::plain(options, console, error)),
    };
    Ok(ended?)
}

/// Returns the reason why a successful build left slots of the mesh idle.
fn idle_cause(
    options: &BuildOptions,
    jobs: Option<u32>,
    summary: &Summary,
    ended: &BuildEnd,
) -> Option<IdleCause> {
    let is_complete = ended.code == Some(exit::SUCCESS) && summary.unfinished == 0;
    if !options.resources.mesh || !is_complete || summary.elapsed < idle::ELAPSED_MIN.into() {
        return None;
    }
    let facts = Circumstances {
        own_slots: if options.resources.elsewhere == Offload::Overflow {
            options.resources.slots
        } else {
            0
        },
        other_slots: members::remote_slots(),
        has_engine: members::has_isolating_worker(),
        jobs,
        ended_because: ended.early_commit_reason.clone(),
        names: members::saved_names(),
    };
    idle::cause(summary, &facts)
}
