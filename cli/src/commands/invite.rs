//! `mesh invite`

use std::io::{self, IsTerminal as _};

use jiff::Timestamp;
use mesh_node::control::Request;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket};

use crate::args::InviteArgs;
use crate::error::CliError;
use crate::node::{no_node_error, query, unexpected_reply};
use crate::output::print_line;
use crate::text::{counted, time_until};
use crate::{exit, stderr};

pub(crate) fn run(args: &InviteArgs) -> Result<(), CliError> {
    let ticket = ticket(args)?;
    print_line(&ticket)?;
    // Where standard output is captured, this must not put the secret into a log.
    let shown = if io::stdout().is_terminal() { ticket.to_string() } else { "TICKET".to_owned() };
    let lends = if ticket.roles == Roles::VOLUNTEER { " --volunteer" } else { "" };
    let (admitted, advice) = match ticket.uses {
        Ticket::UNLIMITED => {
            ("jobs".to_owned(), "store it as their secret variable MESH_TICKET".to_owned())
        }
        uses => {
            (counted(uses, "machine"), format!("there, type:\n  mesh join --detach{lends} {shown}"))
        }
    };
    stderr::note!(
        "the ticket admits {admitted} until {} ({}); {advice}",
        Timestamp::from_second(ticket.expires_s.cast_signed())
            .unwrap_or(Timestamp::MAX)
            .strftime("%a, %d %b %Y %T GMT"),
        time_until(ticket.expires_s.saturating_add(59))
    );
    Ok(())
}

pub(super) fn worker_ticket(
    uses: u32,
    expires: Span,
    address: Option<&String>,
) -> Result<Ticket, CliError> {
    ticket(&InviteArgs { role: Roles::WORKER, uses, expires, address: address.cloned() })
}

fn ticket(args: &InviteArgs) -> Result<Ticket, CliError> {
    if args.uses == Ticket::UNLIMITED && !Ticket::is_for_jobs(args.role, args.uses) {
        return Err(CliError::new(
            exit::USAGE,
            "an unlimited ticket needs the role member or submitter",
        ));
    }
    let request = Request::Invite { roles: args.role, uses: args.uses, life_s: args.expires.s() };
    let text = query!(request => Ticket)?.ok_or_else(no_node_error)?;
    let mut ticket: Ticket = text.parse().map_err(|_| unexpected_reply())?;
    args.address.iter().for_each(|it| ticket.set_address(it.clone()));
    Ok(ticket)
}
