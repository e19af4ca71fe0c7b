//! Arguments of `mesh leave`.

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct LeaveArgs {
    /// Leave even if this machine has the key of the mesh, and delete the key
    ///
    /// `mesh init` created the key on this machine. Without it, nobody can appoint admins any more.
    #[arg(long)]
    pub(crate) force: bool,
    /// Keep the store, although it has inputs and results of other members
    ///
    /// Otherwise, a machine that has worked for others keeps only the objects that you have put or pinned.
    #[arg(long)]
    pub(crate) keep_store: bool,
}
