//! `mesh run`

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use mesh_events::Event;
use mesh_frontend::{
    CommandError, CommandLine, FileSource, Files, Frontends, LocalReason, PlannedCommand,
    ReadError, Settings, StoreFiles, UndeclaredPath, regular_file,
};
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{OutputRef, Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Thunk, is_cut};
use mesh_recorder::Uncacheable;
use mesh_runner::Session;
use mesh_sandbox::{Excess, Exit, Outcome};
use mesh_store::{Store, privacy};
use mesh_supervisor::{is_interposer, placeholder};
use parking_lot::Mutex;
use rustix::fs::FileType;
use serde_json::{Map, Value, json};

use super::output_streams::{self, OutputStreams};
use super::output_writer::OutputWriter;
use super::run_result::{RunResult, status};
use super::{devices, image, recorded_run, run_guards, runtime, session, withheld};
use crate::args::{RunArgs, SandboxArgs};
use crate::config::BuildSettings;
use crate::error::CliError;
use crate::output::{print_bytes, print_line, print_to_stderr};
use crate::store::with_store;
use crate::ui::BuildConsole;
use crate::{environment, exit, stderr};

/// Result of the command, from this run or from the memo.
struct CommandResult {
    run: RunResult,
    outputs: BTreeMap<Tag, OutputObject>,
    reused: bool,
}

pub(crate) fn run(args: &RunArgs) -> Result<u8, CliError> {
    let umask = read_umask();
    with_store(|store| run_in(store, args, umask))
}

fn run_in(store: &Store, args: &RunArgs, umask: u32) -> Result<u8, CliError> {
    if !args.is_planned() {
        return recorded_run::run(store, args).map_err(|error| match error.code() {
            // The plan says exactly what is wrong with the program.
            exit::NO_COMMAND | exit::NOT_EXECUTABLE => {
                plan(&args.declared, &args.command, store).err().unwrap_or(error)
            }
            _ => error,
        });
    }
    let mut settings = BuildSettings::here(args)?;
    settings.send.obey();
    let console = session::console(&args.work, &settings, Some(&args.command))?;
    let events = console.events();
    let (planning, started) = (events.planning(), SystemTime::now());
    let (planned, uncacheable) = plan(&args.declared, &args.command, store)?;
    let thunk = put(store, &planned, |note| console.note(note))?;
    if !settings.local.value
        && let Some(reason) = withheld::of_sandbox(store, (thunk, &planned), &settings.send)?
    {
        console.note(format_args!("the command runs on this machine: {reason}"));
        settings.local.value = true;
    }
    drop(planning);
    events.emit(&Event::Planned(thunk, planned.description.clone()));
    if args.no_cache {
        store.copies().set_aside(thunk)?;
    }
    let runtime = runtime::start()?;
    let reliance = super::reliance::Reliance::begin(settings.send.audience());
    let result = runtime.block_on(execute(&settings, store, &console, thunk, &planned));
    console.finish();
    let code = result.as_ref().map_or_else(CliError::code, |it| status(it.run.exit));
    let summary = console.account().finish(store, code)?;
    let result = result?;
    // A failure always comes from a trusted member. A withdrawn result is no longer in the memo.
    let is_unconfirmed = store.trust().accepts_unconfirmed()
        && result.run.exit == Exit::Code(0)
        && store.find_recorded(thunk)?.is_none_or(|it| it.unconfirmed_by().is_some());
    let owners = store.steps().owners_of_step(thunk, None);
    for output in &planned.outputs {
        result
            .outputs
            .get(&output.tag)
            .iter()
            .for_each(|it| store.steps().own_output(it, &output.path, &owners));
    }
    let written =
        write_outputs(&OutputWriter::new(store, &planned.thunk, umask), &planned, &result, started);
    let is_cut = [result.run.stdout, result.run.stderr].into_iter().any(is_cut);
    let code = match status(result.run.exit) {
        exit::SUCCESS if is_cut => exit::TOO_LARGE,
        code => code,
    };
    if args.json {
        print_json(store, thunk, &planned, &result, code)?;
    } else {
        show(store, result.run.stdout, result.run.stderr)?;
    }
    if args.json && result.run.exit == Exit::TooLarge(Excess::Undeclared) {
        // Only its last line names the file.
        let messages = output_streams::read(store, result.run.stderr)?.bytes;
        String::from_utf8_lossy(&messages).lines().last().into_iter().for_each(stderr::write_line);
    }
    console.sum_up(&summary, code);
    if let Some(reason) = uncacheable.filter(|_| code == exit::SUCCESS && !settings.quiet.value) {
        recorded_run::note_uncacheable(&reason);
    }
    if args.declared.stdin.is_none() && has_input() {
        console.note("the command did not get the standard input; pass it on with --stdin -");
    }
    written?;
    if is_unconfirmed {
        reliance.check(true)?;
    }
    finish(&settings, store, &planned, &result, code)
}

/// Returns whether standard input has unread data.
fn has_input() -> bool {
    let stdin = io::stdin();
    let Ok(found) = rustix::fs::fstat(&stdin) else { return false };
    match FileType::from_raw_mode(found.st_mode) {
        FileType::Fifo | FileType::Socket => {
            rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes > 0)
        }
        FileType::RegularFile => rustix::fs::tell(&stdin).is_ok_and(|at| at < found.st_size as u64),
        _ => false,
    }
}

/// Returns the umask. It can only be read by changing it, so no other thread may create files yet.
pub(super) fn read_umask() -> u32 {
    use rustix::fs::Mode;
    use rustix::process::umask;
    let mask = umask(Mode::RWXG | Mode::RWXO);
    umask(mask);
    mask.bits()
}

/// Stores the thunk of a command, and reports the variables that name files outside its sandbox.
pub(super) fn put(
    store: &Store,
    planned: &PlannedCommand,
    note: impl Fn(String),
) -> Result<ThunkName, CliError> {
    let (thunk, bytes) = planned.thunk.encode().map_err(|e| CliError::new(exit::DATA, e))?;
    store.put_bytes(&bytes)?;
    let mut inquiry = store.privacy().inquiry();
    let owners = inquiry.of_process();
    store.steps().own_step(&mut inquiry, (thunk, &planned.thunk), owners);
    for UndeclaredPath { variable, path } in &planned.undeclared_paths {
        note(format!(
            "{variable} names {path}, which the command cannot see; add it with -i {path}"
        ));
    }
    Ok(thunk)
}

/// Turns a command with named inputs and outputs into a thunk. Also returns the reason if no later call may reuse it.
pub(super) fn plan(
    args: &SandboxArgs,
    words: &[OsString],
    store: &Store,
) -> Result<(PlannedCommand, Option<Uncacheable>), CliError> {
    args.inputs.iter().for_each(|path| super::input::name_input(path));
    words.iter().for_each(|word| privacy::name(word.as_ref(), privacy::Naming::Mention));
    let line = command_line(args, words, store)?;
    let hidden_directories = interposers(line.environment.get("PATH"));
    let frontends = Frontends::new(Settings { hidden_directories, ..Settings::default() });
    let files = RealFiles(StoreFiles::new(store.clone()));
    let mut planned = frontends.plan_command(&line, &files).map_err(|error| {
        let code = match &error {
            CommandError::Reason(LocalReason::DiskFull(_)) => return CliError::full(error),
            CommandError::NotFound { .. } => exit::NO_COMMAND,
            CommandError::NotExecutable { .. } => exit::NOT_EXECUTABLE,
            CommandError::NeedsContent(_)
            | CommandError::Reason(LocalReason::Missing(_) | LocalReason::Toolchain(_)) => {
                exit::NOT_FOUND
            }
            CommandError::Reason(LocalReason::Failed(_)) => exit::IO,
            CommandError::Input { .. } | CommandError::Reason(_) => exit::DATA,
        };
        CliError::new(code, error)
    })?;
    line.image.iter().try_for_each(|root| image::check_links(store, root, &planned.thunk))?;
    let uncacheable = match args.repeatable {
        true => None,
        false => {
            run_guards::uncacheable(store, (&planned, &line), &super::pool::repeatable_tools()?)
        }
    };
    planned.thunk = run_guards::add(&planned, &line, uncacheable.is_none())?;
    Ok((planned, uncacheable))
}

/// Files of the host. Reading a placeholder is an error.
struct RealFiles(StoreFiles);

impl Files for RealFiles {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        let Some(metadata) = regular_file(path)? else { return Ok(None) };
        let lengths = placeholder::BYTES_MIN..=placeholder::BYTES_MAX;
        if lengths.contains(&metadata.len()) && placeholder::read(path)?.is_some() {
            return Err(io::Error::other(
                "a placeholder: `mesh force FILE` replaces it with the real file",
            ));
        }
        self.0.source_of(path, &metadata).map(Some)
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        self.0.read(path)
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        self.0.put(bytes)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.0.thunk(name)
    }
}

fn command_line(
    args: &SandboxArgs,
    words: &[OsString],
    store: &Store,
) -> Result<CommandLine, CliError> {
    let texts = |paths: &[PathBuf]| -> Result<Vec<String>, CliError> {
        paths.iter().map(|path| text(path.as_os_str())).collect()
    };
    let mut passed = BTreeMap::new();
    for variable in &args.env {
        let (name, value) = variable_of(variable)?;
        passed.extend(value.map(|value| (name, value)));
    }
    // A thunk can only name UTF-8, and models need only a few variables.
    let mut environment = BTreeMap::from_iter(environment::texts());
    environment.extend(passed.clone());
    let colour = io::stderr().is_terminal()
        && environment.get("TERM").is_some_and(|term| term != "dumb")
        && environment.get("GCC_COLORS").is_none_or(|colours| !colours.is_empty());
    let words: Vec<String> = words.iter().map(|word| text(word)).collect::<Result<_, _>>()?;
    let image = args.image.as_ref().zip(words.first());
    let image = image
        .map(|(name, program)| image::root_for(store, name, program, &mut passed))
        .transpose()?;
    let devices = devices::add_drivers(store, args.devices.iter().cloned().collect());
    Ok(CommandLine {
        words,
        working_directory: std::env::current_dir().map_err(CliError::io("."))?,
        environment,
        passed,
        inputs: texts(&args.inputs)?,
        outputs: texts(&args.outputs)?,
        stdin: args.stdin.as_deref().map(|path| stdin(store, path)).transpose()?,
        colour,
        timeout: args.timeout,
        memory_bytes: args.memory,
        isolation: args.isolation,
        devices: devices.map_err(|reason| CliError::new(exit::UNAVAILABLE, reason))?,
        image,
    })
}

pub(super) fn text(word: &OsStr) -> Result<String, CliError> {
    let problem = || {
        let problem = format!("{} is not UTF-8", word.to_string_lossy());
        CliError::new(exit::DATA, problem).hint("arguments, paths and variables must be UTF-8")
    };
    word.to_str().map(str::to_owned).ok_or_else(problem)
}

/// Parses `NAME=VALUE`, or `NAME`, which takes the current value if the variable is set.
pub(super) fn variable_of(word: &OsStr) -> Result<(String, Option<String>), CliError> {
    let word = text(word)?;
    let (name, value) = match word.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => {
            let value = std::env::var_os(&word).map(|value| text(&value)).transpose()?;
            (word, value)
        }
    };
    if name.is_empty() {
        return Err(CliError::new(exit::USAGE, "--env needs NAME or NAME=VALUE"));
    }
    Ok((name, value))
}

fn stdin(store: &Store, path: &Path) -> Result<ValueName, CliError> {
    if super::input::is_stdin(path) {
        return super::input::store_stdin(store);
    }
    super::input::absorb(path);
    Ok(store.name_file(path)?.name)
}

/// Returns the directories of `PATH` in which interposers replace compilers (`mesh build`).
fn interposers(path: Option<&String>) -> Vec<PathBuf> {
    let is_one =
        |path: &Path| std::fs::metadata(path).is_ok_and(|found| is_interposer(path, &found));
    let directories = path.map_or_default(String::as_str).split(':').map(PathBuf::from);
    directories
        .filter(|directory| ["cc", "gcc", "ld"].iter().any(|n| is_one(&directory.join(n))))
        .collect()
}

async fn execute(
    settings: &BuildSettings,
    store: &Store,
    console: &BuildConsole,
    name: ThunkName,
    planned: &PlannedCommand,
) -> Result<CommandResult, CliError> {
    let mut options = session::options(store, settings, console)?;
    let outcome = Arc::new(Mutex::new(None));
    let last = Arc::clone(&outcome);
    options.events = options.events.and(move |event| {
        if let Event::Ended(_, Ok(finished)) = event {
            *last.lock() = Some(finished.clone());
        }
    });
    let session = Session::open(store, options).await;
    let Some(tag) = planned.thunk.spec().outputs.keys().next() else {
        return Err(CliError::new(exit::INTERNAL, "the step has no outputs"));
    };
    // Not an error yet: an optional output may be missing, and the outcome has the exit status.
    let answer = session.submit(OutputRef { thunk: name, tag: tag.clone() }).await;
    let finished: Option<Outcome> = outcome.lock().take();
    if let Some(finished) = finished {
        let run = RunResult::from(&finished);
        return Ok(CommandResult { run, outputs: finished.outputs, reused: false });
    }
    match (store.find_reduction(name)?, answer) {
        (Some(known), _) => Ok(CommandResult {
            run: RunResult::from(&*known),
            outputs: known.outputs.clone(),
            reused: true,
        }),
        (None, Err(error)) if error.cause == FailureCause::DiskFull => Err(CliError::full(error)),
        (None, Err(error)) => {
            // Nothing ran, so the thunk itself is at fault.
            let is_data = matches!(error.cause, FailureCause::Program | FailureCause::Graph);
            let code = if is_data { exit::DATA } else { exit::UNAVAILABLE };
            Err(CliError::new(code, error))
        }
        (None, Ok(_)) => {
            Err(CliError::new(exit::INTERNAL, "the result disappeared from the store at once"))
        }
    }
}

/// Prints the output of the command, and then a notice if some of it was cut off. Returns true if it is complete.
pub(super) fn show(store: &Store, stdout: ValueName, stderr: ValueName) -> Result<bool, CliError> {
    let streams = OutputStreams::read(store, stdout, stderr)?;
    print_to_stderr(&streams.stderr.bytes)?;
    let printed = print_bytes(&streams.stdout.bytes);
    streams.notice().into_iter().for_each(stderr::write);
    printed.map(|()| streams.check().is_ok())
}

/// Writes the outputs to their places, also after a failure, as the command itself would have done. One that
/// has changed since the start stays.
fn write_outputs(
    writer: &OutputWriter<'_>,
    planned: &PlannedCommand,
    result: &CommandResult,
    started: SystemTime,
) -> Result<(), CliError> {
    let mut refusal = Ok(());
    for output in &planned.outputs {
        if let Some(object) = result.outputs.get(&output.tag) {
            let hint = format!("`mesh get {} PATH` writes the output elsewhere", object.object());
            match writer.check_unchanged(object, &output.path, started) {
                Ok(()) => writer.output(object, &output.path)?,
                Err(error) => refusal = refusal.and(Err(error.hint(hint))),
            }
        }
    }
    refusal
}

/// Returns the required outputs that the command did not write.
fn missing<'p>(planned: &'p PlannedCommand, result: &CommandResult) -> Vec<&'p Path> {
    let outputs = planned.outputs.iter().filter(|output| output.required);
    let missing = outputs.filter(|output| !result.outputs.contains_key(&output.tag));
    missing.map(|output| output.path.as_path()).collect()
}

fn finish(
    settings: &BuildSettings,
    store: &Store,
    planned: &PlannedCommand,
    result: &CommandResult,
    code: u8,
) -> Result<u8, CliError> {
    match result.run.exit {
        Exit::TimedOut => stderr::note!("the command exceeded its time limit"),
        Exit::OutOfMemory => stderr::note!("the command exceeded its memory limit"),
        Exit::TooLarge(excess) => {
            stderr::note!("the command failed: {excess}")
        }
        Exit::Code(_) | Exit::Signal(_) => {}
    }
    if !settings.quiet.value {
        // Also after success, because the command may have continued without a missing file.
        hints(planned, code == exit::NO_COMMAND || has_printed(store, result, NO_PROGRAM));
        if result.run.exit == Exit::TooLarge(Excess::Undeclared)
            || has_printed(store, result, &["Read-only file system"])
        {
            stderr::hint!("the command ran in a sandbox; name its outputs with -o");
        }
        if has_printed(store, result, NO_NETWORK) {
            stderr::hint!("a sandbox has no network; use `mesh run --network` without -i and -o");
        }
    }
    let missing = missing(planned, result);
    if result.run.exit != Exit::Code(0) || missing.is_empty() {
        return Ok(code);
    }
    let paths: Vec<String> = missing.iter().map(|p| p.display().to_string()).collect();
    let text = format!("the command did not write {}", paths.join(", "));
    Err(CliError::new(exit::FOUND_WRONG, text)
        .hint("an output is a file or a directory; for a symbolic link, name its directory"))
}

/// Messages of shells about a missing program. The exit status does not show it for a pipeline.
const NO_PROGRAM: &[&str] = &[": not found\n", ": command not found\n"];

/// Messages of libc and curl about a missing network.
const NO_NETWORK: &[&str] = &[
    "Network is unreachable",
    "failure in name resolution",
    "Could not resolve",
    "Failed to connect",
];

/// Returns true if the standard error of a command contains one of these texts.
fn has_printed(store: &Store, result: &CommandResult, texts: &[&str]) -> bool {
    let Ok(stderr) = output_streams::read(store, result.run.stderr) else { return false };
    let stderr = String::from_utf8_lossy(&stderr.bytes);
    texts.iter().any(|text| stderr.contains(text))
}

/// Prints hints on why the result may differ from that without mesh.
pub(super) fn hints(planned: &PlannedCommand, misses_programs: bool) {
    for word in &planned.undeclared_inputs {
        stderr::hint!("{word} was not given with -i");
    }
    if let Some(reason) = &planned.unmodelled {
        stderr::hint!("the command had only the files that -i names: {reason}");
    }
    if misses_programs {
        stderr::hint!("programs that the command starts need -i: -i \"$(command -v NAME)\"");
    }
}

fn print_json(
    store: &Store,
    thunk: ThunkName,
    planned: &PlannedCommand,
    result: &CommandResult,
    code: u8,
) -> Result<(), CliError> {
    let mut outputs = Map::new();
    for output in &planned.outputs {
        let path = output.path.to_string_lossy().into_owned();
        outputs.extend(result.outputs.get(&output.tag).map(|object| (path, json!(object))));
    }
    let mut object = Value::Object(result.run.to_json(store)?);
    object["thunk"] = json!(thunk);
    object["reused"] = json!(result.reused);
    object["outputs"] = Value::Object(outputs);
    object["status"] = json!(code);
    print_line(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_has_the_given_or_the_current_value() {
        let variable = |word: &str| variable_of(word.as_ref()).unwrap();
        assert_eq!(variable("A=b=c"), ("A".to_owned(), Some("b=c".to_owned())));
        assert_eq!(variable("A="), ("A".to_owned(), Some(String::new())));
        assert_eq!(variable("MESH_TEST_UNSET"), ("MESH_TEST_UNSET".to_owned(), None));
        assert!(variable_of("=x".as_ref()).is_err());
    }
}
