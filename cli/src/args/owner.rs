//! Arguments of `mesh join` with which an owner limits the guests of the machine, and those of `mesh pause`.

use clap::{Args, ValueEnum};
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::Hours;
use mesh_protocol::typed::units::{self, UnitError};

use super::values::{parse_size, parse_span};

/// Lowest rate, in bytes per second. Below it, transfers would time out.
const RATE_MIN: f64 = 125_000.0;

/// Smallest cap on the disk, in bytes. A smaller number has probably lost its unit.
const DISK_MIN: u64 = 1 << 20;

#[derive(Args, Default, Debug)]
#[command(next_help_heading = "Options of the owner")]
pub(crate) struct OwnerArgs {
    /// Choose the defaults for a machine that people use: --only-when-idle, half of the memory, and no relaying
    ///
    /// This protects the person at this machine. It is unrelated to `mesh invite --role volunteer`, which
    /// admits a machine that the mesh does not trust.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) volunteer: Option<bool>,
    /// Local times at which steps from other members may run, such as "mon-fri 18:00-08:00; sat-sun" [default: always]
    #[arg(long, value_name = "HOURS")]
    pub(crate) hours: Option<Hours>,
    /// Time for which steps from other members stay frozen before they move to another machine [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    pub(crate) freeze_grace: Option<Span>,
    /// Priority of steps from other members (default: idle; normal for a temporary worker, or with more
    /// slots than cores; always idle with --only-when-idle)
    #[arg(long, value_name = "PRIORITY")]
    pub(crate) guest_priority: Option<GuestPriority>,
    /// Maximum rate at which this machine receives data for other members, such as 20Mbit/s [default: unlimited]
    #[arg(long, value_name = "RATE", value_parser = parse_rate_cap)]
    pub(crate) download_rate: Option<Cap>,
    /// Maximum rate at which this machine sends data for other members [default: unlimited]
    #[arg(long, value_name = "RATE", value_parser = parse_rate_cap)]
    pub(crate) upload_rate: Option<Cap>,
    /// Maximum size of the cache, such as 5G; steps with larger inputs run elsewhere [default: unlimited, within store.quota]
    #[arg(long, value_name = "SIZE", value_parser = parse_disk_cap)]
    pub(crate) disk: Option<Cap>,
    /// Keep a copy of every result of the mesh, within --disk and the setting store.quota
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) keep_all: Option<bool>,
    /// Give up to four times as many cores to members that have recently worked for this machine
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) fair_share: Option<bool>,
}

#[derive(Args, Debug)]
pub(crate) struct PauseArgs {
    /// Length of the pause, such as 2h or 1h30m (default: until `mesh resume`)
    #[arg(value_parser = parse_span)]
    pub(crate) time: Option<Span>,
}

/// Priority of steps from other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum GuestPriority {
    /// They get the processors and disks that no other program needs
    Idle,
    /// That of the node, unless the machine is shared only when idle
    Normal,
}

impl GuestPriority {
    /// Values by their names.
    pub(crate) const ALL: [(&str, Self); 2] = [("idle", Self::Idle), ("normal", Self::Normal)];
}

/// Limit in bytes, or in bytes per second; `None` if there is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cap(pub(crate) Option<u64>);

impl Cap {
    /// Parses `unlimited` or a rate. `refusal` is the error for one below `least`.
    pub(super) fn of_rate(text: &str, least: f64, refusal: &str) -> Result<Self, UnitError> {
        match (text != "unlimited").then(|| units::bytes_per_second(text)).transpose()? {
            Some(rate) if rate < least => Err(UnitError::Meaning(refusal.to_owned())),
            rate => Ok(Self(rate.map(|rate| rate as u64))),
        }
    }
}

/// Parses `unlimited` or the rate of a node.
pub(crate) fn parse_rate_cap(text: &str) -> Result<Cap, UnitError> {
    Cap::of_rate(text, RATE_MIN, "a node needs at least 1 Mbit/s")
}

/// Parses `unlimited` or a size.
pub(crate) fn parse_disk_cap(text: &str) -> Result<Cap, UnitError> {
    match (text != "unlimited").then(|| parse_size(text)).transpose()? {
        Some(..DISK_MIN) => Err(UnitError::Meaning(
            "a node needs at least 1 MiB; a size without a unit counts bytes".to_owned(),
        )),
        bytes => Ok(Cap(bytes)),
    }
}
