//! `mesh revoke`

use mesh_node::control::{MemberInfo, Request};
use mesh_node::net::membership::Membership;
use mesh_protocol::wire::admission::Roles;

use super::{members, request_node};
use crate::args::RevokeArgs;
use crate::config::home;
use crate::error::CliError;
use crate::ui::stderr;

pub(crate) fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let (revoked, admin) = members::find_known(&args.peer)?;
    let roles = members::find(&revoked.to_string()).ok().map(|it| it.roles);
    let before = members::peers()?.members;
    request_node(&Request::Revoke(revoked))?;
    stderr::write_line(format_args!("mesh: revoked {admin} ({revoked})"));
    if roles == Some(Roles::VOLUNTEER) {
        stderr::write_line(
            "hint: the ticket of a volunteer stays valid for others; `mesh withdraw` closes it",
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
        let is_admitted = *is_ephemeral || membership.as_ref().is_none_or(|it| it.has_sponsor(*peer, revoked));
        if !is_admitted {
            stderr::write_line(format_args!(
                "mesh: {name} ({peer}) is away until it meets an admin, because {admin} had renewed its certificate"
            ));
        }
        is_admitted
    });
    for MemberInfo { peer, name, .. } in &excluded {
        stderr::write_line(format_args!(
            "mesh: also excluded {name} ({peer}), which {admin} had admitted"
        ));
    }
    if !excluded.is_empty() {
        stderr::write_line(format_args!(
            "hint: to admit such a machine again, follow the advice of `mesh status` there"
        ));
    }
    Ok(())
}
