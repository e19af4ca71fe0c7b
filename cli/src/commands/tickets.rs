//! `mesh tickets` and `mesh withdraw`

use mesh_node::control::{Request, TicketInfo};
use mesh_protocol::wire::admission::{Ticket, TicketError};

use crate::args::{JsonArgs, WithdrawArgs};
use crate::error::CliError;
use crate::node::{self, request_node, valid_tickets};
use crate::output::print_line;
use crate::text::time_until;
use crate::{exit, stderr};

/// Minimum number of digits of a ticket's id.
const DIGITS_MIN: usize = 4;

pub(crate) fn list(args: &JsonArgs) -> Result<(), CliError> {
    let tickets = valid_tickets()?;
    if args.json {
        return print_line(serde_json::Value::from_iter(tickets.iter().map(json)));
    }
    if tickets.is_empty() {
        stderr::note!("this node has no valid tickets; `mesh invite` creates one");
    }
    tickets.iter().try_for_each(|ticket| print_line(line(ticket)))
}

pub(crate) fn withdraw(args: &WithdrawArgs) -> Result<(), CliError> {
    let text = args.ticket.join(" ");
    let meant = match Ticket::from_pasted(&text) {
        Ok(ticket) => ticket.secret.id().to_string(),
        Err(error @ TicketError::Several) => return Err(CliError::new(exit::DATA, error)),
        Err(_) => text.trim().to_ascii_lowercase(),
    };
    let tickets = valid_tickets()?;
    let is_meant = |ticket: &&TicketInfo| {
        meant.len() >= DIGITS_MIN && ticket.ticket.to_string().starts_with(&meant)
    };
    let none = format!("this node has no valid ticket {text:?}");
    let ticket =
        node::only(tickets.iter().filter(is_meant), ("ticket", &text), none).map_err(|it| {
            it.hint("`mesh tickets` lists the tickets; the first 4 digits of an id are enough")
        })?;
    request_node(&Request::Withdraw(ticket.ticket))?;
    stderr::note!("ticket {} is no longer valid", ticket.ticket);
    Ok(())
}

fn line(ticket: &TicketInfo) -> String {
    let left = time_until(ticket.expires_s);
    let TicketInfo { ticket, roles, uses_left, redeemed, .. } = ticket;
    let uses = if *uses_left == Ticket::UNLIMITED {
        "unlimited".to_owned()
    } else {
        format!("{uses_left} left")
    };
    let mut line = format!("{ticket}  {roles}  {uses}, expires in {left}");
    if !redeemed.is_empty() {
        // All jobs of a ticket have one name.
        let mut seen = std::collections::BTreeSet::new();
        let names = redeemed.iter().map(String::as_str).filter(|it| seen.insert(*it));
        line += &format!("  used by: {}", Vec::from_iter(names).join(", "));
    }
    line
}

fn json(ticket: &TicketInfo) -> serde_json::Value {
    serde_json::json!({
        "ticket": ticket.ticket.to_string(),
        "role": ticket.roles.to_string(),
        "uses_left": ticket.uses_left,
        "expires_s": ticket.expires_s,
        "redeemed": ticket.redeemed,
    })
}
