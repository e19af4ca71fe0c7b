//! Reads the jobs that earlier releases have stored.

use std::ffi::OsString;

use mesh_node::submissions::JobVariables;

/// Converts the environment of a job that has it in its continuation, and no file of variables.
pub(super) fn variables(environment: Vec<(OsString, OsString)>) -> Option<JobVariables> {
    (!environment.is_empty())
        .then(|| JobVariables { own: environment.into_iter().collect(), ..JobVariables::default() })
}
