//! `mesh pause`, `mesh resume`

use mesh_node::control::{Reply, Request, ask};
use mesh_protocol::time::Span;

use super::{no_node_error, request_node};
use crate::config::home;
use crate::error::CliError;
use crate::exit;

/// Pauses for a time, or without an end.
pub(crate) fn pause(time: Option<Span>) -> Result<(), CliError> {
    let Some(time) = time else { return request_node(&Request::Pause(true)).map(drop) };
    match ask(&home::directory()?, &Request::PauseFor(time))?.ok_or_else(no_node_error)? {
        Reply::Done => Ok(()),
        Reply::Full(reason) => Err(CliError::full(reason)),
        _ => Err(CliError::new(exit::UNAVAILABLE, "this machine's node cannot pause for a time")
            .hint("restart it after an update of mesh, or use `mesh pause` without a time")),
    }
}

pub(crate) fn resume() -> Result<(), CliError> {
    request_node(&Request::Pause(false)).map(drop)
}
