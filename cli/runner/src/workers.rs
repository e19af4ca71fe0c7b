//! The workers that this machine's node knows. Each function asks the node, and blocks.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_node::control::{Peers, Reply, Request, ask};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::peer::PeerId;

/// Returns the number of slots of a project's workers that are connected, or that connect on demand.
pub fn slots(home: &Path, audience: &Audience) -> u32 {
    match ask(home, &Request::Width(Box::new(audience.clone()))) {
        Ok(Some(Reply::Width(slots))) => slots,
        _ => 0,
    }
}

/// Returns the slots of all trusted workers.
pub(crate) fn width(home: &Path) -> usize {
    slots(home, &Audience::default()) as usize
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
