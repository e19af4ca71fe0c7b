//! The environment of this process.

use std::ffi::OsString;
use std::time::{Duration, UNIX_EPOCH};

/// Variable with a ticket.
pub(crate) const TICKET_VARIABLE: &str = "MESH_TICKET";

/// Returns the value of a variable. An empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Like [`variable`], for a value in UTF-8.
pub(crate) fn text(name: &str) -> Option<String> {
    variable(name)?.into_string().ok()
}

pub(crate) fn is_set(name: &str) -> bool {
    variable(name).is_some()
}

/// Returns the variables whose names and values are UTF-8.
pub(crate) fn texts() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
}

/// Returns the time since 1970.
pub(crate) fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
