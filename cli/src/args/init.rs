//! Arguments of `mesh init`.

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Name of this machine in the mesh (default: its host name)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Also start the node in the background, and print a ticket for one machine instead of the id of the mesh
    ///
    /// This does what `mesh join --detach` and `mesh invite` do without options.
    #[arg(long)]
    pub(crate) invite: bool,
}
