//! Arguments of `mesh revoke`.

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct RevokeArgs {
    /// Name or id of the member, as `mesh peers` prints them; 8 digits of an id are enough. Or a ticket, or its id, for all machines that have joined with it
    #[arg(value_name = "MEMBER")]
    pub(crate) peer: String,
}
