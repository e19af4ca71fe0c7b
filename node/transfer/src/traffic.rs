//! Traffic: bytes received from each peer, and sent to it.

use std::collections::BTreeMap;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use parking_lot::Mutex;

/// Bytes of objects exchanged with a peer, uncompressed unless noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Bytes received from the peer.
    pub received_bytes: u64,
    /// Bytes sent to the peer.
    pub sent_bytes: u64,
    /// Bytes sent to the peer, as compressed for the stream.
    pub sent_wire_bytes: u64,
    /// Bytes received inside leases and receipts, which are not counted above.
    pub inline_received_bytes: u64,
    /// Bytes sent inside leases and receipts, which are not counted above.
    pub inline_sent_bytes: u64,
}

impl Traffic {
    /// Returns the bytes received from the peer in any way.
    pub fn all_received_bytes(&self) -> u64 {
        self.received_bytes + self.inline_received_bytes
    }

    /// Returns the bytes sent to the peer in any way.
    pub fn all_sent_bytes(&self) -> u64 {
        self.sent_bytes + self.inline_sent_bytes
    }
}

/// Traffic of the first [`limits::SCORES_KEPT`] peers. Later ones are not counted.
#[derive(Default)]
pub(super) struct Ledger(Mutex<BTreeMap<PeerId, Traffic>>);

impl Ledger {
    pub(super) fn received(&self, peer: PeerId, bytes: u64) {
        self.count(peer, |traffic| traffic.received_bytes += bytes);
    }

    pub(super) fn sent(&self, peer: PeerId, bytes: u64, on_the_wire: u64) {
        self.count(peer, |traffic| {
            traffic.sent_bytes += bytes;
            traffic.sent_wire_bytes += on_the_wire;
        });
    }

    pub(super) fn inline(&self, peer: PeerId, received: u64, sent: u64) {
        self.count(peer, |traffic| {
            traffic.inline_received_bytes += received;
            traffic.inline_sent_bytes += sent;
        });
    }

    fn count(&self, peer: PeerId, add: impl FnOnce(&mut Traffic)) {
        let mut peers = self.0.lock();
        if peers.len() < limits::SCORES_KEPT || peers.contains_key(&peer) {
            add(peers.entry(peer).or_default());
        }
    }

    pub(super) fn list(&self) -> Vec<(PeerId, Traffic)> {
        let peers = self.0.lock();
        peers.iter().map(|(peer, traffic)| (*peer, *traffic)).collect()
    }
}
