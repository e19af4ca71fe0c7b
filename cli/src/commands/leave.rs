//! `mesh leave`

use mesh_node::control::{ServeError, with_home_locked};
use mesh_node::net::membership::Membership;
use mesh_node::net::swarm;

use super::runtime;
use crate::args::LeaveArgs;
use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

pub(crate) fn run(args: &LeaveArgs) -> Result<(), CliError> {
    let home = home::directory()?;
    let Some(membership) = Membership::open(&home)? else {
        return Err(ServeError::NoMember.into());
    };
    if membership.has_mesh_key() && !args.force {
        return Err(CliError::new(exit::USAGE, "this machine has the key of the mesh")
            .hint("`mesh leave --force` leaves anyway; nobody can appoint admins any more"));
    }
    super::stop::end(&home)?;
    let mesh = membership.mesh();
    let (notified, is_shared) = with_home_locked(&home, || {
        // Read again, because the node may have saved changes before it ended.
        let last = Membership::open(&home)?;
        let is_shared = last.as_ref().is_some_and(|it| it.may_be_shared(it.place()));
        // A farewell would end the membership of the other machine too.
        let notified = last.filter(|_| !is_shared).map_or(0, notify_members);
        Membership::leave(&home)?;
        if is_shared {
            Membership::discard_key(&home)?;
        }
        Ok((notified, is_shared))
    })?;
    stderr::write_line(format_args!("mesh: left {mesh}"));
    if is_shared {
        stderr::write_line(
            "mesh: this home was cloned or moved, so its key is discarded; a machine with the same key stays a member",
        );
    } else if notified == 0 && membership.members().next().is_some() {
        stderr::write_line(
            "mesh: no member could be notified; they list this machine as away for 30 days",
        );
    }
    Ok(())
}

/// Returns the number of members that were notified. The others notice by the absence.
fn notify_members(membership: Membership) -> usize {
    let notified =
        runtime::start().ok().map(|runtime| runtime.block_on(swarm::say_farewell(membership)));
    notified.and_then(Result::ok).unwrap_or(0)
}
