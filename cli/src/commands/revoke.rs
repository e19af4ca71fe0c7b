//! `mesh revoke`

use mesh_node::control::{MemberInfo, Request};
use mesh_node::net::membership::{Membership, now_s};
use mesh_protocol::limits;
use mesh_protocol::membership::Holders;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Cohort, Roles, Ticket, TicketId};

use crate::args::RevokeArgs;
use crate::error::CliError;
use crate::node::{members, request_node, valid_tickets};
use crate::{exit, home, stderr};

pub(crate) fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let found = members::find_known(&args.peer);
    if let Some(ticket) = ticket_meant_by(&args.peer).filter(|_| found.is_err()) {
        return revoke_ticket(ticket);
    }
    let (revoked, name) = found?;
    revoke_member(revoked, &name)
}

fn revoke_ticket(ticket: Cohort) -> Result<(), CliError> {
    let membership = Membership::open(&home::directory()?)?;
    let own = membership.as_ref().and_then(|it| it.certificate());
    if own.is_some_and(|own| own.member.grant.known_ticket() == Some(ticket)) {
        let error = CliError::new(exit::USAGE, "this machine has joined with that ticket");
        return Err(error.hint("revoke it on another admin"));
    }
    // The revocation removes them from the list of members.
    let holders = membership.map_or_default(|it| Holders::of(&it, ticket, now_s()));
    request_node(&Request::Revoke(ticket.as_peer()))?;
    stderr::note!(
        "revoked the ticket {:08x}, the machines that have joined with it, and their results",
        ticket.0
    );
    holders.known.iter().try_for_each(|(peer, name)| revoke_member(*peer, name))?;
    for (peer, name) in &holders.unknown {
        stderr::note!("{name} ({peer}) stays a member, because its certificate names no ticket");
    }
    if !holders.unknown.is_empty() {
        stderr::hint!(
            "if one of them has joined with this ticket, run `mesh revoke` with its name"
        );
    }
    Ok(())
}

fn revoke_member(revoked: PeerId, admin: &str) -> Result<(), CliError> {
    let roles = members::find(&revoked.to_string()).ok().map(|it| it.roles);
    let before = members::peers()?.members;
    request_node(&Request::Revoke(revoked))?;
    stderr::note!("revoked {admin} ({revoked})");
    if roles == Some(Roles::VOLUNTEER) {
        stderr::hint!(
            "the ticket of a volunteer stays valid for others; `mesh withdraw` closes it"
        );
    }
    if !roles.is_some_and(|it| it.include(Roles::ADMIN)) {
        return Ok(());
    }
    // The node has removed exactly those that the admin had admitted or last renewed.
    let after = members::names()?;
    let membership = Membership::open(&home::directory()?)?;
    let mut excluded = before;
    excluded.retain(|it| it.peer != revoked && !after.contains_key(&it.peer));
    excluded.retain(|MemberInfo { peer, name, is_ephemeral, .. }| {
        let is_admitted = *is_ephemeral || membership.as_ref().is_none_or(|it| it.annex().has_sponsor(*peer, revoked));
        if !is_admitted {
            stderr::note!("{name} ({peer}) is away until it meets an admin, because {admin} had renewed its certificate");
        }
        is_admitted
    });
    for MemberInfo { peer, name, .. } in &excluded {
        stderr::note!("also excluded {name} ({peer}), which {admin} had admitted");
    }
    if !excluded.is_empty() {
        stderr::hint!("to admit such a machine again, follow the advice of `mesh status` there");
    }
    Ok(())
}

/// Returns the ticket that a text is, or whose id it is. One that is closed or has expired needs its whole id,
/// or the name of its jobs.
fn ticket_meant_by(text: &str) -> Option<Cohort> {
    if let Ok(ticket) = Ticket::from_pasted(text) {
        return Some(Cohort::of_ticket(ticket.secret.id()));
    }
    let id = text.to_ascii_lowercase();
    let is_whole =
        id.len() == 2 * size_of::<TicketId>() && id.bytes().all(|it| it.is_ascii_hexdigit());
    let is_open = || {
        valid_tickets().is_ok_and(|all| all.iter().any(|it| it.ticket.to_string().starts_with(&id)))
    };
    let named = id
        .strip_prefix("ci@")
        .or(id.get(..limits::ID_DIGITS_MIN).filter(|_| is_whole || is_open()));
    Cohort::in_name(&format!("@{}", named?))
}
