//! `mesh invite`

use mesh_node::control::{Reply, Request};

use super::{print_line, request_node};
use crate::args::InviteArgs;
use crate::error::CliError;

pub(crate) fn run(args: &InviteArgs) -> Result<(), CliError> {
    let InviteArgs { role: roles, uses, expires } = *args;
    match request_node(&Request::Invite { roles, uses, life_s: expires.s() })? {
        Reply::Ticket(ticket) => print_line(ticket),
        _ => Err(super::unexpected_reply()),
    }
}
