//! `mesh result` and `mesh attach`

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use mesh_node::control::Request;
use mesh_node::submissions::{
    SubmissionFailure, SubmissionInfo, SubmissionResult, read_submission,
};
use mesh_protocol::name::{OutputRef, ValueName};
use mesh_protocol::thunk::OutputObject;
use mesh_protocol::wire::submission::{Destination, Submission, SubmissionId};
use mesh_store::{Store, files};
use mesh_supervisor::placeholder;

use super::{JobList, deferred};
use crate::args::ResultArgs;
use crate::commands::force::fill_placeholder;
use crate::commands::output_writer::OutputWriter;
use crate::commands::run_result::status;
use crate::commands::{output_streams, run};
use crate::error::CliError;
use crate::node::request_node;
use crate::output::{print_line, print_to_stderr};
use crate::store::with_store;
use crate::text::one_line;
use crate::ui::{JobLine, Verbosity};
use crate::{exit, home, stderr};

/// Time between two requests for the progress of a job.
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn result(args: &ResultArgs) -> Result<u8, CliError> {
    let _alone = args.entered.then(wait_for_other_results).transpose()?;
    let list = JobList::of_node()?;
    let job = own_job(&list, args)?;
    let id = job.saved.id;
    let result = end_of(job)?.ok_or_else(|| {
        CliError::new(exit::NOT_YET, format_args!("job {id} has not ended: {}", list.progress(job)))
            .hint(format!("`mesh attach {id}` waits for it"))
    })?;
    deliver(id, result, args)
}

pub(crate) fn attach(args: &ResultArgs) -> Result<u8, CliError> {
    let id = own_job(&JobList::of_node()?, args)?.saved.id;
    let mut line = JobLine::new(Verbosity::Normal);
    let result = wait(id, &mut line);
    line.close();
    deliver(id, result?, args)
}

/// Returns a lock, so that two calls do not both run the remaining commands of a job.
fn wait_for_other_results() -> Result<File, CliError> {
    let path = home::directory()?.join("result.lock");
    files::open_lock(&path).and_then(|file| file.lock().map(|()| file)).map_err(CliError::io(&path))
}

fn own_job<'a>(list: &'a JobList, args: &ResultArgs) -> Result<&'a SubmissionInfo, CliError> {
    let Some(digits) = &args.job else {
        return list.jobs.iter().rfind(|job| list.is_own(job)).ok_or_else(|| {
            CliError::new(exit::NOT_FOUND, "this machine has no submitted job")
                .hint("`mesh submit` creates one")
        });
    };
    let job = list.find(digits)?;
    // Another member must not choose the paths that are written here.
    if !list.is_own(job) {
        let text = format!("job {} belongs to {}", job.saved.id, list.name(job.saved.group.owner));
        return Err(CliError::new(exit::USAGE, text).hint("get its result on that machine"));
    }
    Ok(job)
}

/// Returns the result of a job if it has one, and an error if it never will.
fn end_of(job: &SubmissionInfo) -> Result<Option<ValueName>, CliError> {
    let id = job.saved.id;
    match job.is_lost {
        true => Err(CliError::new(
            exit::UNAVAILABLE,
            format_args!("the keepers of job {id} have dropped it"),
        )
        .hint(format!("remove it with `mesh cancel {id}`, and submit it again"))),
        false => Ok(job.saved.vote.committed),
    }
}

fn wait(id: SubmissionId, line: &mut JobLine) -> Result<ValueName, CliError> {
    loop {
        let list = JobList::of_node()?;
        let job = list.find(&id.to_string())?;
        if let Some(result) = end_of(job)? {
            return Ok(result);
        }
        line.draw(format_args!("mesh: {}", list.progress(job)));
        std::thread::sleep(POLL);
    }
}

/// Delivers the result of a job, and returns the exit code. The job stays if that fails or is interrupted.
fn deliver(id: SubmissionId, result: ValueName, args: &ResultArgs) -> Result<u8, CliError> {
    let submission = with_store(|store| Ok(read_submission(store, id)?))?;
    if submission.continuation.is_empty() {
        return write_outputs(id, &submission, result, args).map(|()| exit::SUCCESS);
    }
    if !args.entered {
        return deferred::enter(id, &submission, args);
    }
    let code = with_store(|store| {
        deferred::resume(store, &submission, SubmissionResult::read(store, result)?, args.overwrite)
    })?;
    if !args.keep && code < exit::SIGNALLED {
        request_node(&Request::RemoveSubmission(id))?;
    }
    Ok(code)
}

/// Writes the outputs and streams of a job.
fn write_outputs(
    id: SubmissionId,
    submission: &Submission,
    result: ValueName,
    args: &ResultArgs,
) -> Result<(), CliError> {
    let umask = run::read_umask();
    let mut is_cut = false;
    let failure = with_store(|store| {
        let result = SubmissionResult::read(store, result)?;
        let targets = || submission.targets.iter().zip(&result.outputs);
        for ((output, destination), object) in targets().filter(|_| !args.overwrite) {
            if let (Destination::Path { path, .. }, Some(object)) = (destination, object) {
                OutputWriter::new(store, &store.read_thunk(output.thunk)?, umask)
                    .check_unchanged(object, path.as_ref(), deferred::time_of(submission))
                    .map_err(|error| error.hint(deferred::OVERWRITE_HINT))?;
            }
        }
        for ((output, destination), object) in targets() {
            match (destination, object) {
                (Destination::Placeholder(path), _) => {
                    replace_placeholder(store, path.as_ref(), output, object.as_ref())?
                }
                (Destination::Name, Some(object)) if !args.json => print_line(object.object())?,
                (Destination::Path { path, .. }, Some(object)) => {
                    let thunk = store.read_thunk(output.thunk)?;
                    OutputWriter::new(store, &thunk, umask).output(object, path.as_ref())?;
                }
                _ => {}
            }
        }
        let is_command = matches!(
            submission.targets[..],
            [(_, Destination::Path { .. } | Destination::Nowhere), ..]
        );
        if args.json && !is_command {
            let names = result.outputs.iter().map(|it| it.as_ref().map(OutputObject::object));
            print_line(serde_json::json!(Vec::from_iter(names)))?;
        }
        for (_, [stdout, messages]) in result.streams {
            match is_command {
                true => is_cut |= !run::show(store, stdout, messages)?,
                false => print_to_stderr(&output_streams::messages(store, messages)?)?,
            }
        }
        Ok(result.failure)
    })?;
    if !args.keep {
        request_node(&Request::RemoveSubmission(id))?;
    }
    let Some(SubmissionFailure { reason, exit }) = failure else {
        let text = format!("the output of job {id} is incomplete");
        return if is_cut { Err(CliError::new(exit::TOO_LARGE, text)) } else { Ok(()) };
    };
    let code = exit.map_or(exit::FOUND_WRONG, status).max(exit::FOUND_WRONG);
    Err(CliError::new(code, format_args!("job {id} failed: {}", one_line(&reason))))
}

/// Replaces a placeholder with its value. Without one, removes it, so that the next build makes the file again.
fn replace_placeholder(
    store: &Store,
    path: &Path,
    output: &OutputRef,
    object: Option<&OutputObject>,
) -> Result<(), CliError> {
    let is_there = path.is_file()
        && placeholder::read(path).map_err(CliError::io(path))?.as_ref() == Some(output);
    match object {
        Some(object) if is_there => fill_placeholder(store, path, output, object)?,
        None if is_there => std::fs::remove_file(path).map_err(CliError::io(path))?,
        Some(object) if !store.name_file(path).is_ok_and(|file| file.name == object.object()) => {
            let (path, name) = (path.display(), object.object());
            stderr::note!(
                "{path} has changed since the submission, and stays as it is; the job made {name}"
            );
        }
        _ => {}
    }
    Ok(())
}
