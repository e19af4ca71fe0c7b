//! `mesh result` and `mesh attach`

use std::path::Path;
use std::time::Duration;

use mesh_node::control::Request;
use mesh_node::submissions::{
    SubmissionFailure, SubmissionInfo, SubmissionResult, read_submission,
};
use mesh_protocol::name::{OutputRef, ValueName};
use mesh_protocol::thunk::OutputObject;
use mesh_protocol::wire::submission::{Destination, SubmissionId};
use mesh_store::Store;
use mesh_supervisor::placeholder;

use super::JobList;
use crate::args::ResultArgs;
use crate::commands::force::fill_placeholder;
use crate::commands::output_writer::OutputWriter;
use crate::commands::run_result::status;
use crate::commands::{print_line, request_node, run};
use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::ui::{JobLine, Verbosity, stderr};

/// Time between two requests for the progress of a job.
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn result(args: &ResultArgs) -> Result<(), CliError> {
    let list = JobList::of_node()?;
    let job = own_job(&list, args)?;
    let id = job.saved.id;
    let result = job.saved.vote.committed.ok_or_else(|| {
        CliError::new(exit::NOT_YET, format_args!("job {id} has not ended: {}", list.progress(job)))
            .hint(format!("`mesh attach {id}` waits for it"))
    })?;
    deliver(id, result, args)
}

pub(crate) fn attach(args: &ResultArgs) -> Result<(), CliError> {
    let id = own_job(&JobList::of_node()?, args)?.saved.id;
    let mut line = JobLine::new(Verbosity::Normal);
    let result = wait(id, &mut line);
    line.close();
    deliver(id, result?, args)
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

fn wait(id: SubmissionId, line: &mut JobLine) -> Result<ValueName, CliError> {
    loop {
        let list = JobList::of_node()?;
        let job = list.find(&id.to_string())?;
        if let Some(result) = job.saved.vote.committed {
            return Ok(result);
        }
        line.draw(format_args!("mesh: {}", list.progress(job)));
        std::thread::sleep(POLL);
    }
}

/// Writes the outputs and streams of a job. The job stays if that fails.
fn deliver(id: SubmissionId, result: ValueName, args: &ResultArgs) -> Result<(), CliError> {
    let umask = run::read_umask();
    let failure = home::with_store(|store| {
        let (targets, result) =
            (read_submission(store, id)?.targets, SubmissionResult::read(store, result)?);
        let prints_names = targets.iter().any(|(_, it)| *it == Destination::Name);
        for ((output, destination), object) in targets.iter().zip(&result.outputs) {
            if let Some(object) = object {
                write(store, output, destination, object, umask)?;
            }
        }
        if let Some([stdout, stderr]) = result.streams {
            let stdout = if prints_names { ValueName(store.put_bytes(b"")?) } else { stdout };
            run::show(store, stdout, stderr)?;
        }
        Ok(result.failure)
    })?;
    if !args.keep {
        request_node(&Request::RemoveSubmission(id))?;
    }
    let Some(SubmissionFailure { reason, exit }) = failure else { return Ok(()) };
    let code = exit.map_or(exit::FOUND_WRONG, status).max(exit::FOUND_WRONG);
    Err(CliError::new(
        code,
        format_args!("job {id} failed: {}", reason.replace(char::is_control, " ")),
    ))
}

fn write(
    store: &Store,
    output: &OutputRef,
    destination: &Destination,
    object: &OutputObject,
    umask: u32,
) -> Result<(), CliError> {
    match destination {
        Destination::Nowhere => Ok(()),
        Destination::Name => print_line(object.object()),
        Destination::Path { path, .. } => {
            OutputWriter::new(store, &store.read_thunk(output.thunk)?, umask)
                .output(object, Path::new(path))
        }
        Destination::Placeholder(path) => {
            let path = Path::new(path);
            if path.is_file()
                && placeholder::read(path).map_err(CliError::io(path))?.as_ref() == Some(output)
            {
                return fill_placeholder(store, path, output, object);
            }
            let name = object.object();
            if !store.name_file(path).is_ok_and(|file| file.name == name) {
                stderr::write_line(format_args!(
                    "mesh: {} has changed since the submission, and stays as it is; the job made {name}",
                    path.display()
                ));
            }
            Ok(())
        }
    }
}
