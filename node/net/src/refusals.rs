//! Counts refused connections, and logs each reason once per peer.
//!
//! The reasons for a refusal are decided by [`mesh_protocol::wire::admission`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Refusal;
use tokio::sync::watch;

/// A refused peer: its id if it has proved one, else its address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RefusedPeer {
    Peer(PeerId),
    Origin(IpAddr),
}

/// All refusals so far.
#[derive(Clone)]
pub(super) struct Refusals(watch::Sender<RefusalCounts>);

/// Number of refusals, and those that were logged.
#[derive(Debug, Default)]
pub(super) struct RefusalCounts {
    pub(super) by_reason: BTreeMap<Refusal, u64>,
    /// Number of lines written to the log.
    pub(super) logged: u64,
    logged_reasons: BTreeSet<(RefusedPeer, Refusal)>,
}

impl Default for Refusals {
    fn default() -> Self {
        Self(watch::Sender::new(RefusalCounts::default()))
    }
}

impl Refusals {
    /// Counts a refusal, and logs it if it is the first one of this peer for this reason.
    pub(super) fn note(&self, who: RefusedPeer, refusal: Refusal) {
        self.0.send_modify(|counts| {
            *counts.by_reason.entry(refusal).or_default() += 1;
            if counts.logged_reasons.len() >= limits::REFUSALS_KEPT {
                counts.logged_reasons.clear();
            }
            if counts.logged_reasons.insert((who, refusal)) {
                counts.logged += 1;
                match who {
                    RefusedPeer::Peer(peer) => {
                        tracing::warn!("no connection with {peer}: {refusal}")
                    }
                    RefusedPeer::Origin(ip) => tracing::warn!("no connection from {ip}: {refusal}"),
                }
            }
        });
    }

    /// Returns the number of refusals by reason, and the number of lines logged.
    pub(super) fn counts(&self) -> (BTreeMap<Refusal, u64>, u64) {
        let counts = self.0.borrow();
        (counts.by_reason.clone(), counts.logged)
    }

    /// Waits until that many connections were refused for this reason.
    pub(super) async fn reach(&self, refusal: Refusal, count: u64) {
        let reached =
            |counts: &RefusalCounts| counts.by_reason.get(&refusal).copied().unwrap_or(0) >= count;
        // This cannot fail, because `self` has the sender.
        let _ = self.0.subscribe().wait_for(reached).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_logged_once_for_each_peer_and_reason() {
        let refusals = Refusals::default();
        let who = |number| RefusedPeer::Peer(PeerId([number; 32]));
        for number in [1, 1, 2, 1] {
            refusals.note(who(number), Refusal::Expired);
        }
        refusals.note(who(1), Refusal::Revoked);
        let (by_reason, logged) = refusals.counts();
        assert_eq!(by_reason, BTreeMap::from([(Refusal::Expired, 4), (Refusal::Revoked, 1)]));
        assert_eq!(logged, 3);
    }
}
