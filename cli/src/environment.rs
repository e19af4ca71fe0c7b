//! The environment of this process.

/// Variable with a ticket.
pub(crate) const TICKET_VARIABLE: &str = "MESH_TICKET";
