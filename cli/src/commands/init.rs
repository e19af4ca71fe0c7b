//! `mesh init`

use mesh_node::control::with_home_locked;
use mesh_node::net::membership::{Membership, now_s};

use super::print_line;
use crate::args::InitArgs;
use crate::config::{self, Config, home};
use crate::error::CliError;
use crate::ui::stderr;

pub(crate) fn run(args: &InitArgs) -> Result<(), CliError> {
    let home = home::directory()?;
    let name = config::name(&Config::of_home()?, args.name.as_ref()).value;
    let is_restored = Membership::has_key_file(&home);
    let membership = with_home_locked(&home, || Membership::found(&home, &name, now_s()))?;
    print_line(membership.mesh())?;
    if is_restored {
        let name = membership.name();
        stderr::write_line(format_args!(
            "mesh: restored the mesh of identity/mesh.key; this machine is its founder, named {name}"
        ));
        stderr::write_line(
            "hint: run `mesh join` at the address of the lost founder, or give one member a new \
             ticket; then `mesh revoke` the lost founder",
        );
        return Ok(());
    }
    stderr::write_line(format_args!(
        "mesh: created a mesh; this machine is its first member, named {}",
        membership.name()
    ));
    stderr::write_line(
        "hint: `mesh join` starts its node; then `mesh invite` prints tickets for others",
    );
    Ok(())
}
