//! Additions to the thunk of a command in a sandbox, where nobody watches what it does.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use mesh_frontend::{CommandLine, PlannedCommand, Tool};
use mesh_protocol::thunk::{NONCE_VARIABLE, Thunk, ThunkSpec};
use mesh_recorder::{Uncacheable, check_sandboxed, is_repeatable_call};
use mesh_store::Store;

use crate::error::CliError;
use crate::exit;
use crate::output::print_line;

/// Directories that are writable in every sandbox.
const SCRATCH: [&str; 2] = ["/tmp", "/dev/shm"];

/// Returns the reason why the result of a command needs a declaration. The user has named `more` repeatable programs.
pub(super) fn uncacheable(
    store: &Store,
    (planned, line): (&PlannedCommand, &CommandLine),
    more: &[String],
) -> Option<Uncacheable> {
    let name = line.words.first()?.rsplit('/').next()?.to_owned();
    if line.image.is_some() {
        // No package manager of this machine has installed its programs.
        return (!more.contains(&name)).then(|| Uncacheable::Undeclared(vec![name]));
    }
    // The model has made the same step as for a build.
    let is_modelled = Tool::of(&name).is_some() && planned.unmodelled.is_none();
    (!is_modelled).then(|| check_sandboxed(store, &planned.thunk, more).err())?
}

/// `mesh repeatable`: prints for each command line that a Python call has started whether it needs no declaration.
pub(crate) fn print_repeatable() -> Result<(), CliError> {
    let lines: Vec<Vec<String>> = serde_json::from_reader(std::io::stdin().lock())
        .map_err(|error| CliError::new(exit::DATA, error))?;
    let more = super::pool::repeatable_tools()?;
    print_line(serde_json::Value::from_iter(lines.iter().map(|it| is_repeatable_call(it, &more))))
}

/// Returns a thunk that does not drop the command's only files, and that no other call has unless it `is_reusable`.
pub(super) fn add(
    planned: &PlannedCommand,
    line: &CommandLine,
    is_reusable: bool,
) -> Result<Thunk, CliError> {
    let mut spec = planned.thunk.spec().clone();
    if !is_reusable {
        let nonce = RandomState::new().hash_one(());
        spec.function.environment.insert(NONCE_VARIABLE.to_owned(), nonce.to_string());
    }
    if planned.outputs.is_empty() {
        refuse_files(&mut spec, line)?;
    }
    Thunk::try_from(spec).map_err(|error| CliError::new(exit::DATA, error))
}

/// Makes a command without outputs fail if it leaves a file.
fn refuse_files(spec: &mut ThunkSpec, line: &CommandLine) -> Result<(), CliError> {
    let directory = spec.function.working_directory.to_string();
    if !line.inputs.is_empty() {
        // Elsewhere the inputs are read-only, so that the command itself gets an error.
        if !SCRATCH.iter().any(|scratch| Path::new(&directory).starts_with(scratch)) {
            return Ok(());
        }
        // The directory of the thunk's unused output is searched too. Who names inputs may leave files in `/tmp`.
        let unused = format!("{directory}/.mesh-no-output");
        for output in spec.outputs.values_mut() {
            output.path = unused.parse().map_err(|error| CliError::new(exit::DATA, error))?;
        }
    }
    spec.limits.only_outputs = true;
    // Python would leave its cache beside the modules that it imports.
    let is_python = |word: &String| word.contains("python") || word.contains(".py");
    if line.words.iter().chain(&line.inputs).chain(&spec.function.arguments).any(is_python) {
        spec.function.environment.insert("PYTHONDONTWRITEBYTECODE".to_owned(), "1".to_owned());
    }
    Ok(())
}
