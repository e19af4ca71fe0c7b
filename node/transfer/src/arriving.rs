//! Large objects that are still arriving, whose pieces this node already passes on.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};

use mesh_protocol::name::ValueName;
use mesh_protocol::outboard::NodeHash;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The arriving objects of a node.
#[derive(Default)]
pub(super) struct Arrivals {
    objects: Mutex<BTreeMap<ValueName, Weak<Arriving>>>,
    changes: watch::Sender<()>,
}

/// A file that a fetch fills. It is served for as long as the fetch retains this.
pub(super) struct Arriving {
    file: File,
    /// Proofs of the pieces that are written, by their offsets.
    proofs: Mutex<BTreeMap<u64, Vec<NodeHash>>>,
    changes: watch::Sender<()>,
}

impl Arrivals {
    /// Registers the file of an object, unless the object has one already.
    pub(super) fn begin(&self, name: ValueName, file: File) -> Option<Arc<Arriving>> {
        let mut objects = self.objects.lock();
        objects.retain(|_, object| object.strong_count() > 0);
        if objects.contains_key(&name) {
            return None;
        }
        let changes = self.changes.clone();
        let arriving = Arc::new(Arriving { file, proofs: Mutex::default(), changes });
        objects.insert(name, Arc::downgrade(&arriving));
        Some(arriving)
    }

    /// Reads a piece with its proof, if it has arrived. Blocks.
    pub(super) fn read(
        &self,
        name: ValueName,
        start: u64,
        length: u64,
    ) -> Option<(Vec<u8>, Vec<NodeHash>)> {
        let arriving = self.objects.lock().get(&name)?.upgrade()?;
        let proof = arriving.proofs.lock().get(&start)?.clone();
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        arriving.file.read_exact_at(&mut bytes, start).ok()?;
        Some((bytes, proof))
    }

    /// Wakes the requests that wait for objects or pieces.
    pub(super) fn notify(&self) {
        self.changes.send_replace(());
    }

    /// Returns a channel that changes whenever something has arrived, or a fetch has ended.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}

impl Arriving {
    /// Records that a piece is written.
    pub(super) fn add(&self, start: u64, proof: &[NodeHash]) {
        self.proofs.lock().insert(start, proof.to_vec());
        self.changes.send_replace(());
    }
}
