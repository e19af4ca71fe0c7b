//! `mesh revoke`

use mesh_node::control::Request;
use mesh_protocol::wire::admission::Roles;

use super::{members, request_node};
use crate::args::RevokeArgs;
use crate::error::CliError;
use crate::ui::stderr;

pub(crate) fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let member = members::find(&args.peer)?;
    let before = members::names()?;
    request_node(&Request::Revoke(member.peer))?;
    stderr::write_line(format_args!("mesh: revoked {} ({})", member.name, member.peer));
    if !member.roles.include(Roles::ADMIN) {
        return Ok(());
    }
    // The node has removed exactly those whose certificates the admin had signed.
    let after = members::names()?;
    let mut excluded = before;
    excluded.retain(|peer, _| *peer != member.peer && !after.contains_key(peer));
    for (peer, name) in &excluded {
        stderr::write_line(format_args!(
            "mesh: also excluded {name} ({peer}), which {} had admitted",
            member.name
        ));
    }
    if !excluded.is_empty() {
        stderr::write_line(format_args!(
            "hint: to admit such a machine again, run `mesh leave` there, and join with a new ticket"
        ));
    }
    Ok(())
}
