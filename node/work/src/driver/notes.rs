//! Notes: what a frontend has found out to plan a step, filed in the memo like a second key of its result.

use std::collections::BTreeMap;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::relocation::NOTE;
use mesh_protocol::thunk::Reduction;
use mesh_store::Store;
use tokio::sync::oneshot;

use super::second_keys::file_beside;

/// Callers that wait for other members' notes. Dropping a sender ends its wait.
#[derive(Default)]
pub(super) struct Awaited(BTreeMap<ThunkName, Vec<oneshot::Sender<()>>>);

impl Awaited {
    pub(super) fn add(&mut self, key: ThunkName, caller: oneshot::Sender<()>) {
        self.0.entry(key).or_default().push(caller);
    }

    pub(super) fn end(&mut self, key: ThunkName) {
        self.0.remove(&key);
    }
}

/// Files a note with the result of a step. Returns `None` if there is no result, or the memo has failed.
pub(super) fn file(
    store: &Store,
    step: ThunkName,
    (key, note): (ThunkName, ValueName),
    may_leave: bool,
) -> Option<()> {
    let mut result = store.find_recorded(step).ok()??;
    if !may_leave {
        Reduction::PRIVATE.clone_into(&mut result.executor);
    }
    file_beside(store, &result, key, (NOTE, note)).ok()
}
