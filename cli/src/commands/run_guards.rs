//! Additions to the thunk of a command in a sandbox, where nobody watches what it does.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use mesh_frontend::{CommandLine, PlannedCommand};
use mesh_protocol::thunk::{Thunk, ThunkSpec};
use mesh_recorder::names_nondeterminism;

use crate::error::CliError;
use crate::exit;

/// Variable whose random value makes a thunk differ from all others.
const NONCE_VARIABLE: &str = "MESH_NONCE";

/// Directories that are writable in every sandbox.
const SCRATCH: [&str; 2] = ["/tmp", "/dev/shm"];

/// Returns a thunk that neither drops the command's only files, nor repeats what the command line leaves to chance.
pub(super) fn add(planned: &PlannedCommand, line: &CommandLine) -> Result<Thunk, CliError> {
    let mut spec = planned.thunk.spec().clone();
    if names_nondeterminism(&line.words) {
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
