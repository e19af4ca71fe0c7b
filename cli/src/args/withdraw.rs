//! Arguments of `mesh withdraw`.

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct WithdrawArgs {
    /// Ticket, or its id as `mesh tickets` prints it; the first 4 digits are enough
    #[arg(required = true)]
    pub(crate) ticket: Vec<String>,
}
