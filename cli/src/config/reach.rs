//! Settings of the addresses that a node announces, and of its work as a relay.

use mesh_node::net::swarm::{RelayLimits, can_announce};
use mesh_simulations::config::{ConfigError, Section};
use serde_json::json;

use super::file::{Key, flag, keep, number};
use super::setting::{Row, Setting};
use crate::args::{ANNOUNCED, CIRCUITS, RELAYED_MEMBERS, ReachArgs, RelayRate};

/// Those keys of the section `[join]`.
#[derive(Clone, Default, Debug)]
pub(super) struct ReachKeys {
    announce: Key<Vec<String>>,
    relay: Key<bool>,
    members: Key<u32>,
    circuits: Key<u32>,
    rate: Key<RelayRate>,
}

impl ReachKeys {
    pub(super) fn read(table: &Section<'_>) -> Result<Self, ConfigError> {
        let rates = "\"unlimited\", or a rate such as \"20 Mbit/s\"";
        Ok(Self {
            announce: announce(table)?,
            relay: flag(table, "relay")?,
            members: number(table, "relay-members", RELAYED_MEMBERS)?,
            circuits: number(table, "relay-circuits", CIRCUITS)?,
            rate: keep(table, "relay-rate", table.quantity("relay-rate", rates, str::parse)?),
        })
    }
}

fn announce(table: &Section<'_>) -> Result<Key<Vec<String>>, ConfigError> {
    let allowed = "an array of at most 4 multiaddresses, such as [\"/dns/example.org/tcp/6374\"]";
    let Some(addresses) = table.texts("announce", 0..=ANNOUNCED, allowed)? else {
        return Ok(None);
    };
    if let Some(bad) = addresses.iter().find(|address| !can_announce(address)) {
        return Err(table.wrong("announce", format_args!("{bad:?} cannot be dialled"), allowed));
    }
    Ok(keep(table, "announce", Some(addresses.into_iter().map(str::to_owned).collect())))
}

/// Those settings of `mesh join`.
#[derive(Clone, Debug)]
pub(crate) struct ReachSettings {
    pub(super) announce: Setting<Vec<String>>,
    relay: Setting<bool>,
    members: Setting<u32>,
    circuits: Setting<u32>,
    rate: Setting<RelayRate>,
}

impl ReachSettings {
    pub(super) fn of(keys: &ReachKeys, args: &ReachArgs) -> Self {
        let default = RelayLimits::default();
        let announce = Some(args.announce.clone()).filter(|it| !it.is_empty());
        Self {
            announce: Setting::pick(announce, &keys.announce, Vec::new),
            relay: Setting::pick(args.no_relay.map(|no_relay| !no_relay), &keys.relay, || true),
            members: Setting::pick(args.relay_members, &keys.members, || default.members),
            circuits: Setting::pick(args.relay_circuits, &keys.circuits, || default.circuits),
            rate: Setting::pick(args.relay_rate, &keys.rate, || RelayRate(default.bytes_per_s)),
        }
    }

    /// Returns the limits of the relay; `None` if the node does not relay.
    pub(super) fn relay(&self) -> Option<RelayLimits> {
        let (members, circuits) = (self.members.value, self.circuits.value);
        let limits = RelayLimits { members, circuits, bytes_per_s: self.rate.value.0 };
        (self.relay.value && members > 0 && circuits > 0).then_some(limits)
    }

    pub(super) fn rows(&self) -> [Row; 5] {
        [
            self.announce.row("join.announce", |addresses| json!(addresses)),
            self.relay.row("join.relay", |relay| json!(relay)),
            self.members.row("join.relay-members", |count| json!(count)),
            self.circuits.row("join.relay-circuits", |count| json!(count)),
            self.rate.row("join.relay-rate", |rate| json!(rate.to_string())),
        ]
    }
}
