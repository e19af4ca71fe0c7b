//! Keeps the results that other members offer.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use mesh_node_net::membership::now_s;
use mesh_node_transfer::Sources;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::copies::{Attestation, Room};
use mesh_store::Store;
use mesh_store::gc::RELEASE_TIMEOUT;
use tokio::task::spawn_blocking;

use crate::State;

/// Share of the quota up to which a store takes results that are not [fresh](limits::COPY_FRESH), in percent.
const ROOMY_PERCENT: u64 = 80;

/// Number of parts of the quota of which one result may take one.
const PARTS: u64 = 8;

/// Fetches the outputs of the acceptable results, and returns for each whether it is here now.
pub(crate) async fn keep(
    state: Arc<State>,
    peer: PeerId,
    all: Vec<Attestation>,
) -> io::Result<Vec<bool>> {
    let (ids, selector) = (Vec::from_iter(all.iter().map(Attestation::id)), Arc::clone(&state));
    let wanted = spawn_blocking(move || selector.select(peer, all)).await?;
    let (mut files, mut trees) = (BTreeSet::new(), BTreeSet::new());
    for (more_files, more_trees) in wanted.iter().map(|it| it.reduction.files_and_trees()) {
        files.extend(more_files);
        trees.extend(more_trees);
    }
    if let Err(error) = state.transfers.fetch_both(files, trees, &Sources::only(peer)).await {
        tracing::debug!(%peer, %error, "cannot fetch the outputs of a copy");
    }
    let hold = move || {
        for copy in wanted.iter().filter(|it| state.store.closures().is_complete(&it.reduction)) {
            if !state.has_copy(copy.id()) {
                state.hold(copy);
                state.taken.lock().insert(copy.id().fingerprint(), ());
            }
        }
        ids.into_iter().map(|id| state.has_copy(id)).collect()
    };
    Ok(spawn_blocking(hold).await?)
}

impl State {
    /// Returns the results that this node may keep and has room for.
    fn select(&self, peer: PeerId, mut all: Vec<Attestation>) -> Vec<Attestation> {
        let store = &self.store;
        let is_open = self.room() != Room::None && self.members.is_worker(peer);
        let (own, name) = (self.own, self.own_name());
        all.retain(|copy| {
            is_open
                && copy.readers.admits(own, &name)
                && bytes_of(copy) <= store.space().quota_bytes() / PARTS
                && self.is_valid(copy)
        });
        let room = store.space().room_in(store.space().quota_bytes());
        let fits = |all: &[Attestation], percent| {
            let bytes = all.iter().map(bytes_of).sum::<u64>();
            let used = store.space().used_bytes().ok().flatten();
            used.is_some_and(|used| used + bytes <= room / 100 * percent)
        };
        if all.is_empty() || count(store) && fits(&all, ROOMY_PERCENT) {
            return all;
        }
        // One that had to go would now displace the newer ones for which it went.
        let was_here = |it: &Attestation| self.taken.lock().contains_key(&it.id().fingerprint());
        all.retain(|it| {
            now_s().saturating_sub(it.made_s) < limits::COPY_FRESH.s() && !was_here(it)
        });
        let left = room.checked_sub(all.iter().map(bytes_of).sum());
        let reduce = || left.is_some_and(|left| store.space().reduce_to(left).unwrap_or(false));
        // The session of this node protects the copies of the last hours, until it is asked for their space.
        let make_room = || {
            reduce() || store.space().wait_for_space(RELEASE_TIMEOUT).unwrap_or(false) && reduce()
        };
        if all.is_empty() || fits(&all, 100) || make_room() { all } else { Vec::new() }
    }
}

/// Lists a store whose size is unknown. Returns false if that fails.
fn count(store: &Store) -> bool {
    store.space().used_bytes().is_ok_and(|used| used.is_some())
        || store.space().reduce_to(store.space().quota_bytes()).is_ok()
}

/// Returns the size of the outputs, whatever the builder says of it.
fn bytes_of(copy: &Attestation) -> u64 {
    let lengths = copy.reduction.values().map(|it| it.digest().length);
    lengths.fold(0, u64::saturating_add).max(copy.bytes)
}
