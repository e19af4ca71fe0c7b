//! Composes a lease just before it is sent: adds the encoded thunk, and the small inputs that this
//! stream has not carried yet and that no other worker can forward. It also adds the new directories of
//! trees, because a worker would need a round trip for each level of them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_node_transfer::{Readable, Transfers};
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::tree::TreeEntry;
use mesh_protocol::wire::claim::{InlineObject, Lease, LeaseId, Terms};
use mesh_store::Store;

/// Lease without encoded thunk and inputs.
pub(super) struct LeaseDraft {
    pub(super) lease: LeaseId,
    pub(super) name: ThunkName,
    pub(super) thunk: Arc<Thunk>,
    pub(super) sources: Vec<PeerId>,
}

/// Composes the leases of one stream, and remembers the inputs that it has carried.
pub(super) struct Composer {
    store: Store,
    transfers: Transfers,
    worker: PeerId,
    /// Set if the worker is a volunteer.
    readable: Option<Readable>,
    sent: BTreeSet<ValueName>,
    /// Inputs of the next lease that the worker gets from other workers.
    placed: BTreeSet<ValueName>,
}

impl Composer {
    pub(super) fn new(
        store: Store,
        transfers: Transfers,
        worker: PeerId,
        readable: Option<Readable>,
    ) -> Self {
        Self { store, transfers, worker, readable, sent: BTreeSet::new(), placed: BTreeSet::new() }
    }

    /// Sets the terms of the next lease.
    pub(super) fn set_terms(&mut self, terms: &Terms) {
        self.placed = terms.places.values().flatten().copied().collect();
    }

    /// Returns the complete lease. Fails if the thunk cannot be encoded or stored, or if the node
    /// is shutting down.
    pub(super) async fn compose(mut self, draft: LeaseDraft) -> Result<(Self, Lease), String> {
        let work = tokio::task::spawn_blocking(move || {
            let lease = self.fill(draft)?;
            Ok((self, lease))
        });
        work.await.map_err(|_| "the node is shutting down".to_owned())?
    }

    fn fill(&mut self, draft: LeaseDraft) -> Result<Lease, String> {
        let LeaseDraft { lease, name, thunk, sources } = draft;
        let (_, encoded) = thunk.encode().map_err(|error| error.to_string())?;
        let bytes = if encoded.len() <= limits::CLAIM_INLINE_BYTES {
            Some(encoded)
        } else {
            // Too long to inline: the worker fetches it as an object.
            self.store.put_bytes(&encoded).map_err(|error| error.to_string())?;
            None
        };
        if self.sent.len() > limits::CLAIMANT_HOLDS {
            self.sent.clear();
        }
        let placed = std::mem::take(&mut self.placed);
        let new =
            files(&thunk).into_iter().filter(|it| !self.sent.contains(it) && !placed.contains(it));
        let small = fitting(new, limits::LEASE_INLINE_BYTES);
        self.sent.extend(&small);
        let mut directories = self.new_directories(&thunk, &small);
        let mut carried = match &self.readable {
            // A volunteer neither has forwarders nor is one.
            Some(readable) => readable.add(&self.store, name, &thunk).map(|()| small)?,
            None => self.transfers.to_inline(self.worker, small),
        };
        // Only many directories repay the round trips to a forwarder.
        if self.readable.is_none() && bytes_of(&directories) > limits::LEASE_INLINE_BYTES {
            directories = self.transfers.to_inline(self.worker, directories);
        }
        carried.extend(directories);
        let objects = inline(&self.store, carried, limits::LEASE_INLINE_BYTES);
        let rerun = self.store.is_forgotten(name).map_err(|error| error.to_string())?;
        Ok(Lease { lease, thunk: name, bytes, sources, objects, rerun })
    }

    /// Returns the directories of a thunk's trees that this stream has not carried, as far as they fit into a lease
    /// beside `files`, the outer ones first.
    fn new_directories(&mut self, thunk: &Thunk, files: &[ValueName]) -> Vec<ValueName> {
        // A worker announces a toolchain only if it has fetched the top directory itself.
        let trees =
            thunk.files_and_trees().1.into_iter().filter(|it| Some(*it) != thunk.toolchain());
        let (mut open, mut new) = (VecDeque::from_iter(trees), Vec::new());
        let mut bytes_left = (limits::CLAIM_INLINE_BYTES as u64).saturating_sub(bytes_of(files));
        while files.len() + new.len() < limits::CLAIM_INLINE_OBJECTS
            && let Some(name) = open.pop_front()
        {
            let length = name.digest().length;
            if length > bytes_left.min(limits::LEASE_INLINE_BYTES) || !self.sent.insert(name) {
                continue;
            }
            // The worker tries to fetch it, and gets the reason.
            let Ok(tree) = self.store.trees().read_tree(name) else { continue };
            bytes_left -= length;
            new.push(name);
            open.extend(tree.entries().filter_map(|(_, entry)| match entry {
                TreeEntry::Directory(name) => Some(*name),
                TreeEntry::File { .. } | TreeEntry::Symlink(_) => None,
            }));
        }
        new
    }
}

fn bytes_of(names: &[ValueName]) -> u64 {
    names.iter().map(|name| name.digest().length).sum()
}

fn files(thunk: &Thunk) -> BTreeSet<ValueName> {
    thunk.files_and_trees().0
}

/// Returns as many of these objects as may be inlined, the shortest first, and none longer than
/// `each`. Skips objects that cannot be read: the peer tries to fetch them, and gets the reason.
pub(super) fn inline(
    store: &Store,
    names: impl IntoIterator<Item = ValueName>,
    each: u64,
) -> Vec<InlineObject> {
    let read =
        |name: ValueName| Some(InlineObject { name, bytes: store.read(name.digest(), each).ok()? });
    fitting(names, each).into_iter().filter_map(read).collect()
}

/// Returns the objects that [`inline`] reads.
fn fitting(names: impl IntoIterator<Item = ValueName>, each: u64) -> Vec<ValueName> {
    let mut short: Vec<ValueName> =
        names.into_iter().filter(|name| name.digest().length <= each).collect();
    short.sort_unstable_by_key(|name| (name.digest().length, *name));
    short.truncate(limits::CLAIM_INLINE_OBJECTS);
    let mut total = 0;
    short.retain(|name| {
        total += name.digest().length;
        total <= limits::CLAIM_INLINE_BYTES as u64
    });
    short
}
