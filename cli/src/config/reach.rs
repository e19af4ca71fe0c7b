//! Settings of the addresses that a node announces, and of its work as a relay.

use mesh_node::net::swarm::RelayLimits;
use serde_json::json;

use super::file::JoinKeys;
use super::setting::{Row, Setting};
use crate::args::{ReachArgs, RelayRate};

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
    pub(super) fn of(keys: &JoinKeys, args: &ReachArgs, is_lent: bool) -> Self {
        let default = RelayLimits::default();
        let announce = Some(args.announce.clone()).filter(|it| !it.is_empty());
        Self {
            announce: Setting::pick(announce, &keys.announce, Vec::new),
            relay: Setting::pick(args.no_relay.map(|no_relay| !no_relay), &keys.relay, || !is_lent),
            members: Setting::pick(args.relay_members, &keys.relay_members, || default.members),
            circuits: Setting::pick(args.relay_circuits, &keys.relay_circuits, || default.circuits),
            rate: Setting::pick(args.relay_rate, &keys.relay_rate, || {
                RelayRate(default.bytes_per_s)
            }),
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
