//! Environment variables that override settings. An empty one counts as unset.

use mesh_protocol::disclosure::Names;
use mesh_protocol::sched::policy_name;

use super::setting::{Key, Origin, Setting};
use crate::environment::is_set;
use crate::error::CliError;
use crate::{environment, exit};

/// Environment variable that has the effect of `--no-bind`, with any value but the empty one.
pub(super) const NO_BIND: &str = "MESH_NO_BIND";

/// Environment variable with which thunks run only on other members, as with `--slots 0`.
pub(super) const REMOTE_ONLY: &str = "MESH_REMOTE_ONLY";

/// Environment variable with the name of the member that gets thunks first.
pub(super) const PREFER: &str = "MESH_PREFER";

/// Environment variable with which everything runs again, and replaces the stored results.
const RECACHE: &str = "MESH_RECACHE";

/// Variables that change how single calls of tools run.
pub(crate) const CALL_VARIABLES: [&str; 3] = [RECACHE, REMOTE_ONLY, PREFER];

/// Environment variable that selects the isolation of thunks on this machine.
pub(crate) const ENGINE_VARIABLE: &str = "MESH_ENGINE";

/// Variable that overrides the setting `join.guest-priority`.
pub(super) const PRIORITY: &str = "MESH_GUEST_PRIORITY";

/// Environment variable with an exact list of variables, separated by commas.
const SEND_ENV: &str = "MESH_SEND_ENV";

/// Returns true if everything has to run again, whatever the memo has.
pub(crate) fn must_rerun() -> bool {
    is_set(RECACHE)
}

/// Returns true if `MESH_REMOTE_ONLY` is set.
pub(crate) fn is_remote_only() -> bool {
    is_set(REMOTE_ONLY)
}

/// Returns the value that a variable implies, if it is set.
pub(super) fn implied<T>(name: &'static str, value: T) -> Key<T> {
    is_set(name).then_some(Setting { value, origin: Origin::Environment(name) })
}

/// Returns the text of a variable, if it is set.
pub(super) fn text<T: From<String>>(name: &'static str) -> Key<T> {
    implied(name, environment::text(name)?.into())
}

/// Returns the choice that a variable makes, if it is set.
pub(super) fn choice<T: Copy>(
    name: &'static str,
    choices: &[(&'static str, T)],
) -> Result<Key<T>, CliError> {
    let Some(word) = environment::variable(name) else { return Ok(None) };
    let value = policy_name::find(choices, &word.to_string_lossy())
        .map_err(|error| CliError::new(exit::DATA, format_args!("{name}: {error}")))?;
    Ok(Some(Setting { value, origin: Origin::Environment(name) }))
}

/// Returns the exact list of the variables that travel, if one is set.
pub(super) fn exact_list() -> Result<Key<Vec<String>>, CliError> {
    let Some(list) = environment::variable(SEND_ENV) else {
        return Ok(None);
    };
    let value = Vec::from_iter(list.to_string_lossy().split(',').map(|it| it.trim().to_owned()));
    if let Some(bad) = value.iter().find(|name| !Names::is_valid(name)) {
        let text = format!("{SEND_ENV}: {bad:?} is not the name of a variable");
        return Err(CliError::new(exit::DATA, text).hint("separate the names with commas"));
    }
    Ok(implied(SEND_ENV, value))
}
