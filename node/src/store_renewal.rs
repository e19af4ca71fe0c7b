//! Renews the store session of a node every hour, and when a collection finds too many objects in
//! use. Otherwise, a long-running node would keep everything that it ever used from garbage
//! collection.
//!
//! A renewal releases the objects last used before the previous renewal, except those that leases still
//! [need](crate::transfer::Room). Builds of this home are separate processes with their own sessions, and retain what
//! they need. The jobs that the node leads have only this session.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mesh_protocol::limits;
use mesh_protocol::time::Span;
use mesh_store::{Store, StoreError};
use tokio::time::Instant;

use crate::node::Node;
use crate::transfer::Room;

/// Time between renewals while no collection needs space. An object is retained for at least this
/// time after its last use, and for at most twice this time.
const EVERY: Duration = Duration::from_secs(60 * 60);

/// Time between checks whether a collection needs space. A check costs one `stat`.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Minimum time between renewals while the node serves builds, whose intermediates no lease holds.
const EVERY_BUILDING: Span = limits::FETCH_TIMEOUT;

/// Time between renewals that free too little. After each one, the inputs of leases are verified again.
const EVERY_IN_VAIN: Duration = Duration::from_secs(8);

/// Reason for a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Why {
    /// [`EVERY`] has passed.
    Due,
    /// A collection found too many objects in use.
    SpaceNeeded,
}

/// Renews the session of a node's store until it is dropped.
pub(crate) async fn serve(node: Node) {
    let is_building = || async { node.leasing().status().await.builds > 0 };
    let (store, room) = (node.store().clone(), node.transfers().room());
    let blocking = store.clone();
    let marked =
        tokio::task::spawn_blocking(move || blocking.space().mark_session_renewable()).await;
    if let Ok(Err(error)) = marked {
        tracing::warn!(%error, "cannot declare that this node renews its store session");
    }
    let requested_at = || store.space().space_requested_at();
    repeat(is_building, requested_at, |why| renew(store.clone(), Arc::clone(room), why)).await;
}

/// Returns false if space was needed, and the store still exceeds its quota.
async fn renew(store: Store, room: Arc<Room>, why: Why) -> bool {
    let renewed = tokio::task::spawn_blocking(move || {
        let renew = || {
            store.closures().mark_used(room.held()).and_then(|()| store.renew(SystemTime::now()))
        };
        renew()?;
        if why == Why::Due {
            return Ok(true);
        }
        // The second renewal releases the objects last used before the first.
        renew()?;
        store.space().reduce_to(store.space().quota_bytes())
    });
    let renewed: Result<bool, StoreError> = renewed.await.unwrap_or(Ok(false));
    renewed.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot release objects that this node no longer uses");
        false
    })
}

/// Renews once per [`EVERY`], and when space is needed: at once, or once per [`EVERY_BUILDING`] during builds.
async fn repeat<T, B, R>(
    is_building: impl Fn() -> B,
    requested_at: impl Fn() -> T,
    renew: impl Fn(Why) -> R,
) where
    T: PartialEq,
    B: Future<Output = bool>,
    R: Future<Output = bool>,
{
    let (mut served, mut last, mut failures) = (requested_at(), Instant::now(), 0);
    loop {
        // The first failure may be due to objects that were used within the last second.
        tokio::time::sleep(if failures > 1 { EVERY_IN_VAIN } else { CHECK_EVERY }).await;
        let wanted = requested_at();
        let since = last.elapsed();
        let is_requested = wanted != served;
        if !is_requested && since < EVERY {
            failures = 0;
            continue;
        }
        if is_requested && !is_building().await {
            failures = if renew(Why::SpaceNeeded).await { 0 } else { 2.min(failures + 1) };
            served = wanted;
        } else if since >= EVERY_BUILDING.into() {
            renew(Why::Due).await;
        } else {
            continue;
        }
        last = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeSet;
    use std::ops::Range;

    use mesh_protocol::name::ValueName;
    use mesh_protocol::tree::{Tree, TreeEntry};
    use mesh_store::StoreOptions;
    use mesh_store::gc::GcOptions;

    use super::*;

    /// Returns the minutes of the renewals within five hours, with their reasons. Builds last for
    /// the given range of minutes, and space is needed from the minute `wanted`.
    async fn renewals(building: Range<u64>, wanted: u64) -> Vec<(u64, Why)> {
        let began = Instant::now();
        let minutes = || began.elapsed().as_secs() / 60;
        let renewed = RefCell::new(Vec::new());
        let is_building = || async { building.contains(&minutes()) };
        let renew = |why| {
            renewed.borrow_mut().push((minutes(), why));
            async { true }
        };
        let repeats = repeat(is_building, || minutes() >= wanted, renew);
        let lasting = tokio::time::timeout(Duration::from_secs(5 * 60 * 60 - 1), repeats);
        assert!(lasting.await.is_err(), "renewals do not end");
        renewed.into_inner()
    }

    const NEVER: u64 = u64::MAX;

    fn due(minutes: &[u64]) -> Vec<(u64, Why)> {
        minutes.iter().map(|minute| (*minute, Why::Due)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_is_renewed_each_hour() {
        assert_eq!(renewals(0..0, NEVER).await, due(&[60, 120, 180, 240]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_is_renewed_although_the_node_always_builds() {
        assert_eq!(renewals(0..300, NEVER).await, due(&[60, 120, 180, 240]));
        // Space is needed from minute 100.
        let wanted = renewals(0..300, 100).await;
        assert_eq!(
            wanted,
            due(&std::iter::once(60).chain((100..300).step_by(10)).collect::<Vec<_>>())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_without_builds_frees_space_at_once() {
        let mut wanted = renewals(0..0, 10).await;
        assert_eq!(wanted.remove(0), (10, Why::SpaceNeeded));
        assert_eq!(wanted, due(&[70, 130, 190, 250]));
        let mut later = renewals(5..19, 10).await;
        // Once during the build, and again after its end.
        assert_eq!(later.drain(..2).collect::<Vec<_>>(), [(10, Why::Due), (19, Why::SpaceNeeded)]);
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_that_free_too_little_slow_down() {
        let count = Cell::new(0);
        let renew = |_| {
            count.set(count.get() + 1);
            async { false }
        };
        let repeats = repeat(|| async { false }, Instant::now, renew);
        assert!(tokio::time::timeout(10 * EVERY_IN_VAIN, repeats).await.is_err());
        assert_eq!(count.get(), 11);
    }

    #[tokio::test]
    async fn objects_of_a_lease_are_retained_until_it_ends() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        let room = Arc::new(Room::new(store.clone(), None));
        let [program, other] = [b"program", b"another"].map(|it| store.put_bytes(it).unwrap());
        let entry = TreeEntry::File { name: ValueName(program), executable: true };
        let tree =
            store.trees().put_tree_value(&Tree::new([("a".to_owned(), entry)].into()).unwrap());
        let tree = tree.unwrap();
        let needed = [
            store.trees().tree_directory(tree).unwrap(),
            store.executable_blob(program).unwrap(),
            mesh_store::relative_blob_path(program),
        ];
        let lease = Arc::new(parking_lot::Mutex::new(BTreeSet::from([tree])));
        room.hold(&lease);
        let exists = |path: &std::path::PathBuf| home.path().join(path).exists();
        let collect = async || {
            renew(store.clone(), Arc::clone(&room), Why::SpaceNeeded).await;
            store.space().gc(&GcOptions { quota_bytes: 0, dry_run: false }).unwrap()
        };
        while exists(&mesh_store::relative_blob_path(other)) {
            collect().await;
        }
        assert!(needed.iter().all(exists));
        drop(lease);
        while collect().await.kept > 0 {}
    }
}
