//! Removes forgotten results and those of revoked builders, with all that was made from them.

use std::collections::{BTreeSet, VecDeque};

use mesh_node_net::membership::Membership;
use mesh_node_net::swarm::SwarmHandle;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::admission::Cohort;
use mesh_store::{Builder, SWEPT_REVOCATIONS, Store, StoreError, Topic, Withdrawals, files};

/// Revokes the results of these thunks, and of all that name their outputs. Returns their number.
pub fn forget_with_users(store: &Store, thunks: Vec<ThunkName>) -> Result<usize, StoreError> {
    let (mut queue, mut seen, mut order) = (VecDeque::from(thunks), BTreeSet::new(), Vec::new());
    while let Some(next) = queue.pop_front() {
        if seen.insert(next) {
            order.push(next);
            queue.extend(Topic::Input(next).thunks_in(store)?);
        }
    }
    // The users first, so that another attempt finds them again after a kill.
    order.iter().rev().try_for_each(|thunk| store.forget(*thunk))?;
    Ok(order.len())
}

/// Removes the results of revoked members and tickets, now and after each revocation. Runs until it is dropped.
pub async fn follow_revocations(store: Store, swarm: SwarmHandle) {
    let mut changes = swarm.exclusions();
    loop {
        let (store, swarm) = (store.clone(), swarm.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || sweep(&store, &swarm)).await {
            tracing::error!(%error, "cannot remove the results of revoked members");
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns true if one of these members or tickets has run or built a result.
fn is_revoked(revoked: &BTreeSet<PeerId>, result: &Reduction, builder: Option<&Builder>) -> bool {
    let of_builder = builder.map(|it| [Some(it.peer), it.admin, it.ticket.map(Cohort::as_peer)]);
    let mut all = of_builder.into_iter().flatten().chain([result.worker()]);
    all.any(|it| it.is_some_and(|it| revoked.contains(&it)))
}

/// The check of results that enter a store without its node, from an archive.
pub struct Imports {
    revoked: BTreeSet<PeerId>,
    withdrawals: Withdrawals,
}

impl Imports {
    /// Returns the check with what a store and its member know. The next node looks at all results again, because it may
    /// know more.
    pub fn begin(store: &Store, member: Option<&Membership>) -> Result<Self, StoreError> {
        // It is usually missing.
        let _ = std::fs::remove_file(store.root().join(SWEPT_REVOCATIONS));
        let revoked = member.into_iter().flat_map(|it| it.revocations()).map(|it| it.peer);
        Ok(Self { revoked: revoked.collect(), withdrawals: store.copies().withdrawals()? })
    }

    /// Returns false if a result was withdrawn, or if its builder was revoked.
    pub fn admits(&self, result: &Reduction, builder: Option<&Builder>) -> bool {
        !self.withdrawals.has(result) && !is_revoked(&self.revoked, result, builder)
    }
}

fn sweep(store: &Store, swarm: &SwarmHandle) -> Result<(), StoreError> {
    let (mut revoked, own) = (swarm.revoked_peers(), swarm.own());
    revoked.remove(&own);
    let hash = Digest::of(Vec::from_iter(revoked.iter().map(|it| it.0)).as_flattened()).hex();
    let path = store.root().join(SWEPT_REVOCATIONS);
    if revoked.is_empty() || files::read(&path, 64).is_ok_and(|it| it == hash.as_bytes()) {
        return Ok(());
    }
    let mut void = Vec::new();
    store.for_each_reduction(&mut |it| {
        // In doubt, the step runs again.
        let builder = store.copies().builder_of(&it);
        if builder.map_or(true, |builder| is_revoked(&revoked, &it, builder.as_ref())) {
            void.push(it.thunk);
        }
    })?;
    if !void.is_empty() {
        let count = forget_with_users(store, void)?;
        tracing::info!(count, "removed the results of revoked members");
    }
    store
        .copies()
        .retain(|it| !swarm.excludes(&it.builder) && !is_revoked(&revoked, &it.reduction, None))?;
    store.flush()?;
    // Without it, the next start does the same.
    let _ = std::fs::write(path, hash);
    Ok(())
}
