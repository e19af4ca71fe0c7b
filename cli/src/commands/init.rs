//! `mesh init`

use mesh_node::control::{ServeError, with_home_locked};
use mesh_node::net::membership::{Membership, MembershipError, now_s};

use super::{detach, invite, resume};
use crate::args::{InitArgs, InviteArgs};
use crate::config::{self, Config};
use crate::error::CliError;
use crate::output::print_line;
use crate::{home, stderr};

pub(crate) fn run(args: &InitArgs) -> Result<(), CliError> {
    let home = home::directory()?;
    let name = config::name(&Config::of_home()?, args.name.as_ref()).value;
    let is_restored = Membership::has_key_file(&home);
    let membership =
        with_home_locked(&home, || Membership::found(&home, &name, now_s())).map_err(explain)?;
    if !args.invite {
        print_line(membership.mesh())?;
    }
    let name = membership.name();
    if is_restored {
        stderr::note!(
            "restored the mesh of identity/mesh.key; this machine is its founder, named {name}"
        );
        stderr::hint!(
            "run `mesh join` at the address of the lost founder, or give one member a new \
             ticket; then `mesh revoke` the lost founder"
        );
    } else {
        stderr::note!("created a mesh; this machine is its first member, named {name}");
    }
    if args.invite {
        let again = "the mesh exists: continue with `mesh join --detach` and `mesh invite`";
        detach::start(&home, ["join".into(), "--detach".into()], &[], false)
            .inspect_err(|_| stderr::note!("{again}"))?;
        resume::arrange(&home);
        return invite::run(&InviteArgs::default());
    }
    if !is_restored {
        stderr::hint!(
            "`mesh join --detach` starts its node; then `mesh invite` prints tickets for others"
        );
    }
    Ok(())
}

/// Adds a hint for those who repeat the command, which mostly means that they want another ticket.
fn explain(error: ServeError) -> CliError {
    match error {
        ServeError::Running | ServeError::Membership(MembershipError::Already(_)) => CliError::from(error).hint(
            "`mesh invite` prints a ticket for another machine; for a new mesh, run `mesh leave` first",
        ),
        error => error.into(),
    }
}
