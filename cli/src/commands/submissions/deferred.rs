//! `mesh xargs` and `mesh test` as submitted jobs.
//!
//! ```text
//!   mesh submit:  the first command runs here ──▶ the others become thunks with the predicted files ──▶ job
//!   mesh result:  the same command line again, which adopts each result that still holds, and runs the rest
//! ```

use std::ffi::OsString;
use std::io::{self, Read, Seek, Write};
use std::ops::ControlFlow;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_node::submissions::{JobVariables, SubmissionResult};
use mesh_protocol::codec::{Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, OutputRef};
use mesh_protocol::wire::submission::{Submission, SubmissionId};
use mesh_recorder::{OnlyHere, RecordedCommand, Recorder, RemoteResult, command_of};
use mesh_runner::{Deferred, Stage};
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use super::migrate;
use crate::args::{Command, ResultArgs};
use crate::commands::output_writer::{changed_meanwhile, has_changed};
use crate::commands::{test, xargs};
use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::output::print_bytes;
use crate::text::counted;
use crate::{exit, home, stderr};

/// Note in a job of tests that one of those that ran before the submission has failed.
const FAILED_HERE: &[u8] = b"a test failed before the submission";

/// Advice for a file that has changed since the submission.
pub(super) const OVERWRITE_HINT: &str = "move it away, or add --overwrite";

/// Everything that `mesh result` needs to finish a job.
#[derive(Serialize, Deserialize)]
struct Continuation {
    words: Vec<OsString>,
    directory: PathBuf,
    /// Empty, except for [`migrate::variables`].
    environment: Vec<(OsString, OsString)>,
    commands: Vec<Deferred>,
    /// Standard output of the first command. Tests are reported again from their records, so for them it is
    /// [`FAILED_HERE`] or empty.
    printed: Vec<u8>,
}

impl Message for Continuation {
    const FORMAT: Format =
        Format { magic: *b"\x89MCONTI\x01", bytes_max: limits::SUBMISSION_BYTES };
}

pub(super) fn time_of(submission: &Submission) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(submission.submitted_us)
}

/// Returns true if the program of a command is mesh itself.
pub(super) fn is_own_command(words: &[OsString]) -> bool {
    words.first().is_some_and(|program| Path::new(program).ends_with("mesh"))
}

fn is_test(words: &[OsString]) -> bool {
    crate::args::parse(words).is_ok_and(|it| matches!(it.command, Command::Test(_)))
}

/// Outputs that are left to force, the encoded continuation, and the variables.
type Rest = (Vec<OutputRef>, Vec<u8>, JobVariables);

/// Starts a command line of mesh. Breaks with its exit code if nothing is left for a job.
pub(super) fn begin(store: &Store, words: &[OsString]) -> Result<ControlFlow<u8, Rest>, CliError> {
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let mut stage = Stage::Submit(Vec::new());
    let (code, printed) =
        capturing(|| run(store, words, &mut stage)).map_err(CliError::io("standard output"))?;
    let commands = match stage {
        Stage::Submit(commands) if code.is_ok() && !commands.is_empty() => commands,
        _ => {
            print_bytes(&printed)?;
            let code = code?;
            stderr::note!("no job was submitted");
            return Ok(ControlFlow::Break(code));
        }
    };
    let is_test = is_test(words);
    let printed = match code {
        _ if !is_test => printed,
        Ok(exit::SUCCESS) => Vec::new(),
        _ => FAILED_HERE.to_vec(),
    };
    // With the ticket, `mesh result` would start a visit.
    let environment = std::env::vars_os().filter(|it| it.0 != TICKET_VARIABLE).collect();
    let words = words.to_vec();
    let outputs = commands.iter().map(|it| it.output.clone()).collect();
    let mut variables = JobVariables { own: environment, ..JobVariables::default() };
    let environments = commands.iter().map(|it| &it.environment);
    variables.commands.extend(environments.map(|it| (Digest::of(it), it.clone())));
    let continuation =
        Continuation { words, directory, environment: Vec::new(), commands, printed };
    Ok(ControlFlow::Continue((outputs, continuation.encode().map_err(invalid)?, variables)))
}

/// Returns what some work prints on standard output, where only the id of the job belongs.
fn capturing<T>(work: impl FnOnce() -> T) -> io::Result<(T, Vec<u8>)> {
    let (mut file, real) =
        (tempfile::tempfile()?, rustix::io::fcntl_dupfd_cloexec(io::stdout(), 0)?);
    rustix::stdio::dup2_stdout(&file)?;
    let (result, flushed) = (work(), io::stdout().flush());
    rustix::stdio::dup2_stdout(real)?;
    let mut printed = Vec::new();
    flushed.and(file.rewind()).and(file.read_to_end(&mut printed))?;
    Ok((result, printed))
}

/// Replaces this process with a `mesh result` that has the directory and the environment of the submission.
pub(super) fn enter(
    id: SubmissionId,
    submission: &Submission,
    args: &ResultArgs,
) -> Result<u8, CliError> {
    let Continuation { directory, environment, .. } =
        Continuation::decode(&submission.continuation).map_err(invalid)?;
    let saved = JobVariables::read(&home::jobs_directory()?, id)?
        .or_else(|| migrate::variables(environment));
    let environment = saved.ok_or_else(|| invalid("the file with its variables is missing"))?.own;
    let mut command =
        std::process::Command::new(std::env::current_exe().map_err(CliError::io("mesh"))?);
    command.args(["result", "--entered", &id.to_string()]);
    command.args(args.keep.then_some("--keep")).args(args.overwrite.then_some("--overwrite"));
    Err(CliError::io(&directory)(
        command.env_clear().envs(environment).current_dir(&directory).exec(),
    ))
}

/// Describes the commands of a job that have failed or are still to run, if there are any. The thunk of a command
/// also succeeds if it only reports that a file was missing.
pub(super) fn shortfall(
    store: &Store,
    submission: &Submission,
    result: &SubmissionResult,
    is_own: bool,
) -> Result<Option<String>, CliError> {
    let Continuation { words, commands, printed, .. } =
        Continuation::decode(&submission.continuation).map_err(invalid)?;
    let is_test = is_test(&words);
    let recorder = Recorder::new(store.clone(), &home::directory()?);
    let submitted = is_own.then(|| time_of(submission));
    let (mut reasons, mut failed) = (Vec::new(), usize::from(printed == FAILED_HERE));
    let code_in = |report, command: &Deferred| {
        let code = recorder.code_in(report, submitted)?;
        // Only the machine of the submission knows which changes it accepts.
        if let Some(thunk) = is_own.then(|| store.read_thunk(command.output.thunk).ok()).flatten() {
            let words = command_of(&thunk).iter().map(OsString::from).collect();
            let recorded = RecordedCommand::new(
                words,
                thunk.spec().function.working_directory.as_str().into(),
            );
            recorder.check_changes_in(report, (&recorded, is_test), &command.written)?;
        }
        Ok::<_, OnlyHere>(code)
    };
    for (report, command) in result.outputs.iter().zip(&commands) {
        match report.as_ref().map(|report| code_in(report, command)) {
            Some(Ok(exit::SUCCESS | mesh_runner::test::SKIPPED)) => {}
            Some(Ok(_)) => failed += 1,
            Some(Err(reason)) => reasons.push(reason.to_string()),
            None => reasons.push("it failed".to_owned()),
        }
    }
    let left = reasons.first().map(|reason| {
        let all = counted(result.outputs.len(), "command");
        format!("{} of {all} left for `mesh result` to run: {reason}", reasons.len())
    });
    Ok(left.or((failed > 0).then(|| format!("tests failed in {}", counted(failed, "command")))))
}

/// Finishes the command line of a job, and returns its exit code.
pub(super) fn resume(
    store: &Store,
    submission: &Submission,
    result: SubmissionResult,
    overwrites: bool,
) -> Result<u8, CliError> {
    let Continuation { words, mut commands, printed, .. } =
        Continuation::decode(&submission.continuation).map_err(invalid)?;
    let streams = std::collections::BTreeMap::from_iter(result.streams);
    for (command, report) in commands.iter_mut().zip(result.outputs) {
        let streams = streams.get(&command.output.thunk).copied();
        command.result =
            report.zip(streams).map(|(report, streams)| RemoteResult { report, streams });
        command.date = mesh_recorder::RunDate(submission.submitted_us / 1_000_000);
        command.thunk = store.read_thunk(command.output.thunk).ok().map(Into::into);
    }
    // The files of tests stay on their workers.
    if !overwrites && !is_test(&words) {
        check_unchanged(store, &commands, time_of(submission))?;
    }
    run(store, &words, &mut Stage::Resume(commands, printed))
}

/// Fails if a command would replace a file that has changed since a time, with its result or by another run.
fn check_unchanged(store: &Store, all: &[Deferred], since: SystemTime) -> Result<(), CliError> {
    let recorder = Recorder::new(store.clone(), &home::directory()?);
    for command in all {
        let report = command.result.as_ref().map(|it| &it.report);
        for (path, content) in recorder.files_in(report, &command.written) {
            // The first command, or an earlier `mesh result`, may have written it.
            let is_of_mesh = || {
                store.name_file(&path).is_ok_and(|it| Some(it.name.digest()) == content)
                    || recorder
                        .maker_of(&path)
                        .is_some_and(|it| recorder.assessment(&it, &path, &[]).has_made_content)
            };
            if has_changed(&path, since) && !is_of_mesh() {
                return Err(changed_meanwhile(&path).hint(OVERWRITE_HINT));
            }
        }
    }
    Ok(())
}

fn run(store: &Store, words: &[OsString], stage: &mut Stage) -> Result<u8, CliError> {
    let args = crate::args::parse(words)
        .map_err(|error| CliError::new(exit::USAGE, error.to_string().trim()))?;
    crate::change_directory(&args)?;
    match args.command {
        Command::Xargs(args) => xargs::run(store, &args, stage),
        Command::Test(args) => test::run(store, &args, stage),
        _ => Err(CliError::new(
            exit::USAGE,
            "of the commands of mesh, only xargs and test can be submitted",
        )
        .hint("one command: mesh submit -i IN -o OUT -- CMD; a build: mesh infer -- make && mesh submit .")),
    }
}

fn invalid(error: impl std::fmt::Display) -> CliError {
    CliError::new(exit::DATA, format_args!("the list of the job's commands: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_release_0_1_submitted_is_read() {
        let released = include_bytes!("../../../../tests/released/formats/submission");
        let submission = Submission::decode(released).unwrap();
        let Continuation { words, directory, commands, printed, .. } =
            Continuation::decode(&submission.continuation).unwrap();
        assert_eq!(words, ["mesh", "xargs", "./greet", ":::", "a", "b"]);
        assert_eq!((directory, printed), ("/mnt/p".into(), b"hello\n".to_vec()));
        assert_eq!(commands[0].items, ["b"]);
        assert_eq!(commands[0].output, submission.targets[0].0);
    }
}
