//! Arguments of `mesh join` for the addresses that a node announces, and for its work as a relay.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::Args;
use mesh_node::net::swarm::can_announce;
use mesh_protocol::limits;
use mesh_protocol::typed::units::{self, UnitError};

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
    #[arg(long, value_name = "RATE")]
    pub(crate) relay_rate: Option<RelayRate>,
}

fn up_to(most: u64) -> clap::builder::RangedU64ValueParser<u32> {
    clap::builder::RangedU64ValueParser::new().range(0..=most)
}

fn parse_announced(text: &str) -> Result<String, &'static str> {
    Some(multiaddress(text)).filter(|address| can_announce(address)).ok_or(ADDRESS_FORMS)
}

/// Rate of a relay, in bytes per second; `None` if it has no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RelayRate(pub(crate) Option<u64>);

impl FromStr for RelayRate {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        if text == "unlimited" {
            return Ok(Self(None));
        }
        match units::bytes_per_second(text)? {
            rate if rate >= RATE_MIN => Ok(Self(Some(rate as u64))),
            _ => Err(UnitError::Meaning("a relay needs at least 100 kbit/s".to_owned())),
        }
    }
}

impl fmt::Display for RelayRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("unlimited"),
            Some(rate) => write!(f, "{rate} B/s"),
        }
    }
}
