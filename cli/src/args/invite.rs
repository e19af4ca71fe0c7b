//! Arguments of `mesh invite`.

use clap::Parser;
use mesh_protocol::limits;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket};

use super::values::{parse_address, parse_span};

#[derive(Parser, Debug)]
pub(crate) struct InviteArgs {
    /// Role of the new member: worker (runs steps), submitter (sends steps), member (both), admin (both,
    /// and may invite and revoke) or volunteer (a stranger that runs steps of projects that opt in)
    ///
    /// Only the machine that ran `mesh init` can invite admins. The role volunteer is for machines that you
    /// do not trust; `mesh join --volunteer` only sets gentle limits, and changes no role.
    #[arg(long, default_value = "member")]
    pub(crate) role: Roles,
    /// Number of machines that may join with the ticket; or unlimited, for a ticket that admits only jobs of CI
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_uses)]
    pub(crate) uses: u32,
    /// Time until the ticket expires, such as 30m or 7d
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_span)]
    pub(crate) expires: Span,
    /// Address at which the new member reaches this node, if not where it listens
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    pub(crate) address: Option<String>,
}

fn parse_uses(text: &str) -> Result<u32, String> {
    let number = text.parse().ok().filter(|it| (1..=limits::TICKET_USES).contains(it));
    let uses = number.or((text == "unlimited").then_some(Ticket::UNLIMITED));
    uses.ok_or_else(|| format!("it is not in 1..={}, nor unlimited", limits::TICKET_USES))
}

impl Default for InviteArgs {
    fn default() -> Self {
        Self::parse_from(["invite"])
    }
}
