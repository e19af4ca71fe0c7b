//! Arguments of `mesh join` for the addresses that a node announces, and for its work as a relay.

use std::ops::RangeInclusive;

use clap::Args;
use mesh_node::net::swarm::can_announce;
use mesh_protocol::limits;
use mesh_protocol::typed::units::UnitError;

use super::owner::Cap;
use super::values::{ADDRESS_FORMS, multiaddress};

/// Maximum number of announced addresses. Circuits need the other places in a roster.
pub(crate) const ANNOUNCED: usize = limits::ADDRESSES / 2;

/// Numbers of members that a relay can serve.
pub(crate) const RELAYED_MEMBERS: RangeInclusive<u64> = 0..=limits::CONNECTIONS as u64;

/// Numbers of circuits that a relay can serve.
pub(crate) const CIRCUITS: RangeInclusive<u64> = 0..=1_000_000;

/// Lowest rate of a relay, in bytes per second. Below it, admissions and probes would time out.
const RATE_MIN: f64 = 12_500.0;

#[derive(Args, Default, Debug)]
pub(crate) struct ReachArgs {
    /// Further address at which members reach this machine: a forwarded port or a DNS name, such as
    /// example.org:6374
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_announced)]
    pub(crate) announce: Vec<String>,
    /// Do not forward traffic between members that cannot connect to each other
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) no_relay: Option<bool>,
    /// Maximum number of members that are reached through this machine [default: 512]
    #[arg(long, value_name = "N", value_parser = up_to(*RELAYED_MEMBERS.end()))]
    pub(crate) relay_members: Option<u32>,
    /// Maximum number of connections that this machine forwards [default: 8192]
    #[arg(long, value_name = "N", value_parser = up_to(*CIRCUITS.end()))]
    pub(crate) relay_circuits: Option<u32>,
    /// Maximum rate of all forwarded traffic, such as 20Mbit/s [default: unlimited]
    #[arg(long, value_name = "RATE", value_parser = parse_relay_cap)]
    pub(crate) relay_rate: Option<Cap>,
}

fn up_to(most: u64) -> clap::builder::RangedU64ValueParser<u32> {
    clap::builder::RangedU64ValueParser::new().range(0..=most)
}

fn parse_announced(text: &str) -> Result<String, &'static str> {
    Some(multiaddress(text)).filter(|address| can_announce(address)).ok_or(ADDRESS_FORMS)
}

/// Parses `unlimited` or the rate of a relay.
pub(crate) fn parse_relay_cap(text: &str) -> Result<Cap, UnitError> {
    Cap::of_rate(text, RATE_MIN, "a relay needs at least 100 kbit/s")
}
