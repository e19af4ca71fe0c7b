//! `mesh invite`

use mesh_node::control::{Reply, Request};
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket};

use super::{print_line, request_node, unexpected_reply};
use crate::args::InviteArgs;
use crate::error::CliError;

pub(crate) fn run(args: &InviteArgs) -> Result<(), CliError> {
    print_line(ticket(args)?)
}

pub(super) fn worker_ticket(
    uses: u32,
    expires: Span,
    address: Option<&String>,
) -> Result<Ticket, CliError> {
    ticket(&InviteArgs { role: Roles::WORKER, uses, expires, address: address.cloned() })
}

fn ticket(args: &InviteArgs) -> Result<Ticket, CliError> {
    let request = Request::Invite { roles: args.role, uses: args.uses, life_s: args.expires.s() };
    let Reply::Ticket(text) = request_node(&request)? else { return Err(unexpected_reply()) };
    let ticket: Ticket = text.parse().map_err(|_| unexpected_reply())?;
    Ok(Ticket { addresses: args.address.clone().map_or(ticket.addresses, |it| vec![it]), ..ticket })
}
