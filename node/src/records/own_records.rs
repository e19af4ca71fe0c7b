//! Records of this node, created from its store when they are needed.

use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::records::{Fact, Record, RecordKey, Statement};
use mesh_store::{Store, StoreError};

use super::RecordsState;
use crate::net::membership::now_s;

/// Returns the keys to publish for a reduction: its own, and those of its thunk and outputs.
pub(super) fn keys(store: &Store, reduction: &Reduction) -> Vec<RecordKey> {
    let thunk = reduction.thunk.digest();
    let thunk = Some(thunk).filter(|thunk| has(store, *thunk));
    let objects = reduction.values().map(|name| name.digest()).chain(thunk);
    std::iter::once(RecordKey::Reduction(reduction.thunk)).chain(providers(objects)).collect()
}

/// Returns the provider keys of objects, except the empty one, which every node has.
pub(super) fn providers(names: impl Iterator<Item = Digest>) -> impl Iterator<Item = RecordKey> {
    names.filter(|digest| digest.length > 0).map(RecordKey::Provider)
}

/// Size of the end of the log whose reductions a node publishes at its start, in bytes: some hundreds. Copies lead to
/// the others, and the members that a look-up asks answer from their whole memo.
const PUBLISHED_LOG_BYTES: u64 = 64 * 1024;

/// Returns the keys to publish at the start: objects that people put into the store, then the latest reductions. Leaves
/// out inputs of builds, because leases name their sources.
pub(super) fn all_keys(store: &Store) -> Result<Vec<RecordKey>, StoreError> {
    let put = store.puts()?.into_iter().chain(store.pins()?.into_keys());
    let mut all: Vec<RecordKey> = providers(put.filter(|digest| has(store, *digest))).collect();
    for thunk in store.last_reduced_thunks(PUBLISHED_LOG_BYTES)? {
        if let Some(reduction) = shared_reduction(store, thunk)? {
            all.extend(keys(store, &reduction));
        }
    }
    Ok(all)
}

/// Returns the result of a thunk, unless it has to stay on this machine.
fn shared_reduction(store: &Store, thunk: ThunkName) -> Result<Option<Arc<Reduction>>, StoreError> {
    Ok(store.find_reduction(thunk)?.filter(|it| store.readers_of(it).is_some()))
}

/// Returns true if the store has the object. Unlike [`Store::contains`], this does not count as a
/// use, because queries of other members are no reason to retain an object.
pub(super) fn has(store: &Store, digest: Digest) -> bool {
    let path = store.root().join(Store::relative_blob_path(digest));
    std::fs::metadata(path).is_ok_and(|metadata| metadata.len() == digest.length)
}

impl RecordsState {
    /// Returns the result of a thunk in the memo, as other members may see it.
    pub(super) fn own_reduction(&self, thunk: ThunkName) -> Option<Reduction> {
        let mut reduction = (*shared_reduction(&self.store, thunk).ok()??).clone();
        if reduction.executor == Reduction::LOCAL {
            // The thunk ran before this node was a member, or in another process.
            reduction.executor = self.own.to_string();
        }
        Some(reduction)
    }

    /// Returns a signed record for a key of this node. Returns `None` if the store does not have
    /// it, if the record would be too large, or if this node's role does not allow it.
    pub(super) fn own_record(&self, key: RecordKey) -> Option<Record> {
        self.registry.may_publish(self.own, &key).ok()?;
        let fact = match key {
            RecordKey::Reduction(thunk) => {
                // Only its attestation names the ticket, whose revocation has to find the result everywhere.
                let is_of_ticket = |it: &Reduction| {
                    let builder = self.store.copies().builder_of(it);
                    let other = builder.map(|it| it.filter(|it| it.peer != self.own));
                    other.map_or(true, |it| it.is_some_and(|it| it.is_job))
                };
                Fact::Reduced(Box::new(self.own_reduction(thunk).filter(|it| !is_of_ticket(it))?))
            }
            RecordKey::Provider(digest) => Fact::Provides(digest),
        };
        if matches!(fact, Fact::Provides(digest) if !has(&self.store, digest) || !self.store.privacy().may_announce(digest))
        {
            return None;
        }
        let made_s = now_s();
        let expires_s = made_s + limits::RECORD_LIFE.s();
        let statement = Statement { publisher: self.own, made_s, expires_s, fact };
        let record = statement.signed(|bytes| self.signer.sign(bytes)).ok()?;
        // The signature may make the record too large.
        record.encode().is_ok().then_some(record)
    }
}
