//! Requests to this machine's node.

pub(crate) mod members;

use mesh_node::control::{NodeStatus, Reply, Request, TicketInfo, ask};
use mesh_protocol::wire::records::RecordKey;

use crate::error::CliError;
use crate::{exit, home};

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
    match try_node(&Request::Status)? {
        Some(Reply::Status(status)) => Ok(Some(*status)),
        Some(_) => Err(unexpected_reply()),
        None => Ok(None),
    }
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
    match request_node(&Request::Tickets)? {
        Reply::Tickets(tickets) => Ok(tickets),
        _ => Err(unexpected_reply()),
    }
}
