//! Limits the number of streams that this node serves at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::peer::PeerId;
use parking_lot::Mutex;

/// Streams that are open, counted by peer.
#[derive(Clone)]
pub struct ServedStreams {
    open: Arc<Mutex<BTreeMap<PeerId, usize>>>,
    max_per_peer: usize,
    max: usize,
}

/// Open stream of a peer. Dropping it allows another one.
pub struct StreamSlot {
    streams: ServedStreams,
    peer: PeerId,
}

impl ServedStreams {
    /// Allows these numbers of streams from one peer, and from all.
    pub fn new(max_per_peer: usize, max: usize) -> Self {
        Self { open: Arc::default(), max_per_peer, max }
    }

    /// Returns `None` if this peer, or all peers together, have too many streams.
    pub fn acquire(&self, peer: PeerId) -> Option<StreamSlot> {
        let mut open = self.open.lock();
        let all: usize = open.values().sum();
        let own = open.get(&peer).copied().unwrap_or(0);
        if own >= self.max_per_peer || all >= self.max {
            return None;
        }
        open.insert(peer, own + 1);
        Some(StreamSlot { streams: self.clone(), peer })
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut open = self.streams.open.lock();
        match open.get_mut(&self.peer) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.peer)),
        }
    }
}
