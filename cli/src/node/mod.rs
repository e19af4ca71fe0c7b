//! Requests to this machine's node.

pub(crate) mod members;

use mesh_node::control::{NodeStatus, ObjectLocations, Reply, Request, TicketInfo, ask};
use mesh_protocol::wire::records::RecordKey;

use crate::error::CliError;
use crate::text::counted;
use crate::{exit, home};

/// Like [`try_node`], and returns the content of the one kind of reply that fits the request.
macro_rules! query {
    ($request:expr => $kind:ident) => {
        $crate::node::try_node(&$request).and_then(|reply| match reply {
            Some(mesh_node::control::Reply::$kind(content)) => Ok(Some(content)),
            Some(_) => Err($crate::node::unexpected_reply()),
            None => Ok(None),
        })
    };
}
pub(crate) use query;

/// Sends a request to this machine's node. Fails if no node runs or if it refuses.
pub(crate) fn request_node(request: &Request) -> Result<Reply, CliError> {
    try_node(request)?.ok_or_else(no_node_error)
}

/// Returns the error for a home without a running node.
pub(crate) fn no_node_error() -> CliError {
    CliError::new(exit::UNAVAILABLE, "no node runs on this machine")
        .hint("start one with `mesh join --detach`; the first time, `mesh init --invite` creates a mesh, and `mesh join TICKET` joins one")
}

/// Sends a request to this machine's node. Returns `None` if no node runs.
pub(crate) fn try_node(request: &Request) -> Result<Option<Reply>, CliError> {
    match ask(&home::directory()?, request)? {
        Some(Reply::Failed(reason)) => Err(CliError::new(exit::FOUND_WRONG, reason)),
        Some(Reply::Full(reason)) => Err(CliError::full(reason)),
        reply => Ok(reply),
    }
}

/// Returns the status of this machine's node, or `None` if no node runs.
pub(crate) fn node_status() -> Result<Option<NodeStatus>, CliError> {
    Ok(query!(Request::Status => Status)?.map(|status| *status))
}

/// Returns the error for a reply that does not fit its request.
pub(crate) fn unexpected_reply() -> CliError {
    CliError::new(exit::INTERNAL, "the node sent an unexpected reply")
}

/// Has this machine's node fetch an object or a reduction. Returns false if no node runs.
pub(crate) fn fetch_by_node(key: RecordKey) -> Result<bool, CliError> {
    match ask(&home::directory()?, &Request::Bring(key))? {
        Some(Reply::Failed(reason)) => Err(CliError::new(exit::NOT_FOUND, reason)),
        reply => Ok(reply.is_some()),
    }
}

/// Returns the tickets that are still valid.
pub(crate) fn valid_tickets() -> Result<Vec<TicketInfo>, CliError> {
    query!(Request::Tickets => Tickets)?.ok_or_else(no_node_error)
}

/// Asks this machine's node where something is. Returns `None` if no node runs.
pub(crate) fn find_by_node(key: RecordKey) -> Result<Option<ObjectLocations>, CliError> {
    query!(Request::Find(key) => Whereabouts)
}

/// Returns the only one of the members, jobs or tickets that a text matches. `none` is the message if there is none.
pub(crate) fn only<T>(
    found: impl IntoIterator<Item = T>,
    (noun, meant): (&str, &str),
    none: String,
) -> Result<T, CliError> {
    let text = match <[T; 1]>::try_from(Vec::from_iter(found)) {
        Ok([one]) => return Ok(one),
        Err(all) if all.is_empty() => none,
        Err(all) => format!("{} match {meant:?}", counted(all.len(), noun)),
    };
    Err(CliError::new(exit::NOT_FOUND, text))
}
