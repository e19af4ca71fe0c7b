//! The workers that this machine's node knows. Each function asks the node, and blocks.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_node::control::{Peers, Reply, Request, ask};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::offload::Slots;

/// Returns the number of slots of the workers that are connected, or that connect on demand.
pub fn slots(home: &Path) -> u32 {
    u32::try_from(width(home).total).unwrap_or(u32::MAX)
}

/// Returns those slots.
pub(crate) fn width(home: &Path) -> Slots {
    match ask(home, &Request::Width) {
        Ok(Some(Reply::Width(slots))) => slots,
        // A node of release 0.1.0 does not know the question.
        _ => peers(home).map(|peers| peers.width(&BTreeMap::new())).unwrap_or_default(),
    }
}

/// Returns the names of all members.
pub(crate) fn names(home: &Path) -> BTreeMap<PeerId, String> {
    peers(home).into_iter().flat_map(|it| it.members).map(|it| (it.peer, it.name)).collect()
}

fn peers(home: &Path) -> Option<Peers> {
    match ask(home, &Request::Peers) {
        Ok(Some(Reply::Peers(peers))) => Some(peers),
        _ => None,
    }
}
