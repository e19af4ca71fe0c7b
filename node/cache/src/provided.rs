//! The objects and results for which this node publishes provider records.

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::records::RecordKey;
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreError};

use crate::copies::has;
use crate::{Request, State, TeamCache};

/// Size of the end of the log whose reductions a node publishes at its start, in bytes: some hundreds. Copies lead to
/// the others, and the members that a look-up asks answer from their whole memo.
const PUBLISHED_LOG_BYTES: u64 = 64 * 1024;

impl TeamCache {
    /// Publishes in the background that this node has an object.
    pub fn publish_provider(&self, name: Digest) {
        self.state.tell_routing(Request::Publish(providers([name]).collect()));
    }

    /// Publishes in the background that this node has a result and its outputs.
    pub fn publish_reduction(&self, reduction: &Reduction) {
        self.state.tell_routing(Request::Publish(keys(&self.state.store, reduction)));
    }

    /// Publishes objects that a person has put into the store, and so expects other members to find. Waits for space in
    /// the queue.
    pub async fn publish_put(&self, names: Vec<Cleared<Digest>>) {
        self.publish_all(providers(names.into_iter().map(Cleared::into_inner)).collect()).await;
    }

    /// Publishes the objects that people put into the store, and the memo's latest reductions.
    pub async fn publish_store(&self) -> Result<(), StoreError> {
        let store = self.state.store.clone();
        let Ok(keys) = tokio::task::spawn_blocking(move || all_keys(&store)).await else {
            return Ok(());
        };
        self.publish_all(keys?).await;
        Ok(())
    }

    async fn publish_all(&self, keys: Vec<RecordKey>) {
        for some in keys.chunks(limits::RECORDS_SWEEP) {
            if self.requests.send(Request::Publish(some.to_vec())).await.is_err() {
                break;
            }
        }
    }
}

impl State {
    /// Returns true if this node has what a key names, and may say so. Blocks.
    pub(crate) fn provides(&self, key: RecordKey) -> bool {
        match key {
            RecordKey::Reduction(name) => {
                self.members.is_worker(self.own) && self.shared_result(name).is_some()
            }
            RecordKey::Provider(name) => {
                has(&self.store, name)
                    && self.members.is_trusted(self.own)
                    && self.store.privacy().check_object(name).is_some()
            }
        }
    }
}

/// Returns the keys to publish for a reduction: its own, and those of its thunk and outputs.
fn keys(store: &Store, reduction: &Reduction) -> Vec<RecordKey> {
    if store.steps().readers_of(reduction).is_none() {
        return Vec::new();
    }
    let thunk = Some(reduction.thunk.digest()).filter(|thunk| has(store, *thunk));
    let objects = reduction.values().map(|name| name.digest()).chain(thunk);
    std::iter::once(RecordKey::Reduction(reduction.thunk)).chain(providers(objects)).collect()
}

/// Returns the provider keys of objects, except the empty one, which every node has.
fn providers(names: impl IntoIterator<Item = Digest>) -> impl Iterator<Item = RecordKey> {
    names.into_iter().filter(|digest| digest.length > 0).map(RecordKey::Provider)
}

/// Returns the keys to publish at the start: objects that people put into the store, then the latest reductions. Leaves
/// out inputs of builds, because leases name their sources.
fn all_keys(store: &Store) -> Result<Vec<RecordKey>, StoreError> {
    let put = store.puts()?.into_iter().chain(store.pins()?.into_keys());
    let mut all: Vec<RecordKey> = providers(put.filter(|digest| has(store, *digest))).collect();
    for thunk in store.last_reduced_thunks(PUBLISHED_LOG_BYTES)? {
        all.extend(store.find_reduction(thunk)?.iter().flat_map(|it| keys(store, it)));
    }
    Ok(all)
}
