//! Withdrawals: runs whose results no longer count, and the removal of these and of those of revoked builders.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::admission::Cohort;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::{Builder, Store, StoreError, Topic, files};

use crate::leasing::peer_of;
use crate::net::membership::{Membership, now_s};
use crate::net::swarm::SwarmHandle;

/// File in a store with the hash of the revocations whose results are gone from it.
const SWEPT: &str = "revocations";

/// The latest withdrawals, with their times in seconds since 1970.
pub(super) struct Withdrawals(BTreeMap<RunMark, u64>);

impl Withdrawals {
    pub(super) fn of(store: &Store) -> Result<Self, StoreError> {
        Ok(Self(store.copies().withdrawals()?.into_iter().collect()))
    }

    pub(super) fn all(&self) -> Vec<(RunMark, u64)> {
        self.0.iter().map(|(run, at_s)| (*run, *at_s)).take(limits::WITHDRAWN_KEPT).collect()
    }

    pub(super) fn has(&self, reduction: &Reduction) -> bool {
        !self.0.is_empty() && RunMark::of(reduction).is_some_and(|run| self.0.contains_key(&run))
    }

    /// Returns true if a withdrawal is unknown, and would be kept. Members would otherwise pass it around without end.
    pub(super) fn is_news(&self, run: RunMark, at_s: u64) -> bool {
        let now_s = now_s();
        let is_current = now_s.saturating_sub(limits::COPY_LIFE.s()) < at_s
            && at_s <= now_s + limits::RECORD_SKEW.s();
        is_current
            && !self.0.contains_key(&run)
            && self.displaced().is_none_or(|oldest| oldest < (at_s, run))
    }

    /// Returns the withdrawal that has to go for a new one.
    fn displaced(&self) -> Option<(u64, RunMark)> {
        let all = self.0.iter().map(|(run, at_s)| (*at_s, *run));
        (self.0.len() >= limits::WITHDRAWN_KEPT).then(|| all.min())?
    }

    /// Adds a withdrawal, and returns the one that it has displaced.
    pub(super) fn add(&mut self, run: RunMark, at_s: u64) -> Option<RunMark> {
        let oldest = self.displaced().map(|(_, oldest)| oldest);
        oldest.iter().for_each(|it| _ = self.0.remove(it));
        self.0.insert(run, at_s);
        oldest
    }
}

/// Revokes the results of these runs in a memo, under all their names.
pub fn forget_runs(store: &Store, runs: &BTreeSet<RunMark>) -> Result<(), StoreError> {
    for run in runs {
        Topic::Run(*run).thunks_in(store)?.into_iter().try_for_each(|thunk| store.forget(thunk))?;
    }
    Ok(())
}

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
pub(super) async fn follow_revocations(store: Store, swarm: SwarmHandle) {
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
    let mut all = of_builder.into_iter().flatten().chain([peer_of(&result.executor)]);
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
        let _ = std::fs::remove_file(store.root().join(SWEPT));
        let revoked = member.into_iter().flat_map(|it| it.revocations()).map(|it| it.peer);
        Ok(Self { revoked: revoked.collect(), withdrawals: Withdrawals::of(store)? })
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
    let path = store.root().join(SWEPT);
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
