//! Room in the store for the work of other members: the objects that must stay, and the wait of a lease whose inputs do
//! not fit under the owner's cap yet.
//!
//! Goals: the inputs of a lease stay until it ends, and its outputs until they have been sent; all else can be
//! released while the node works; no input is fetched that would take the store beyond the cap.
//! Non-goal: limiting the owner's own builds, whose objects count but are never refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Thunk;
use mesh_store::Store;
use mesh_store::gc::RELEASE_TIMEOUT;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{FetchError, blocking};

/// Time after which an output stops waiting for its next request. A requester that has the object never sends one.
const UNSENT_PATIENCE: Duration = Duration::from_secs(60);

/// Time between two attempts to make room. Each lists the store.
const TRY_EVERY: Duration = Duration::from_secs(1);

/// Time for which a lease waits for room that no other lease occupies.
const PATIENCE_ALONE: Duration = Duration::from_secs(12);

/// Time for which a job that has started, and so cannot be handed back, waits for other leases to end.
const PATIENCE: Duration = Duration::from_secs(60);

/// Time for which a node accepts no leases after one has found no room.
const REST: Duration = Duration::from_secs(10);

/// Work that needs objects of the store.
pub trait Needs: Send + Sync {
    /// Returns the objects, without those that they reach.
    fn roots(&self) -> Vec<Digest>;
}

impl Needs for Thunk {
    fn roots(&self) -> Vec<Digest> {
        self.values().into_iter().map(Digest::from).collect()
    }
}

impl Needs for Mutex<BTreeSet<ValueName>> {
    fn roots(&self) -> Vec<Digest> {
        self.lock().iter().map(|name| name.digest()).collect()
    }
}

/// Objects that are being fetched. Their room is reserved until this is dropped.
pub(super) type Reservation = Arc<BTreeSet<ValueName>>;

/// The room in one node's store.
pub struct Room {
    store: Store,
    /// The owner's cap. Without one, no lease waits.
    cap_bytes: Mutex<Option<u64>>,
    /// Lets one lease at a time try to make room, in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    holders: Vec<Weak<dyn Needs>>,
    reservations: Vec<Weak<BTreeSet<ValueName>>>,
    /// Outputs that their requesters have yet to fetch, with the bytes left and the time of the last progress.
    unsent: BTreeMap<Digest, (u64, Instant)>,
    rests_until: Option<Instant>,
}

impl State {
    fn prune(&mut self) {
        self.holders.retain(|holder| holder.strong_count() > 0);
        self.reservations.retain(|reservation| reservation.strong_count() > 0);
        self.unsent.retain(|_, (_, progress)| progress.elapsed() < UNSENT_PATIENCE);
    }
}

impl Room {
    /// Returns the room of a store, with this cap.
    pub fn new(store: Store, cap_bytes: Option<u64>) -> Self {
        let cap_bytes = Mutex::new(cap_bytes);
        Self { store, cap_bytes, turn: tokio::sync::Mutex::default(), state: Mutex::default() }
    }

    /// Sets the size beyond which no input is fetched.
    pub fn set_cap(&self, cap_bytes: Option<u64>) {
        *self.cap_bytes.lock() = cap_bytes;
    }

    /// Returns the cap, or the quota of the store if that is less.
    fn cap_bytes(&self) -> Option<u64> {
        self.cap_bytes.lock().map(|bytes| bytes.min(self.store.space().quota_bytes()))
    }

    /// Retains the objects of some work until its last reference is dropped. Must be called before they are looked up.
    pub fn hold<T: Needs + 'static>(&self, work: &Arc<T>) {
        let mut state = self.state.lock();
        state.prune();
        let work: Weak<T> = Arc::downgrade(work);
        state.holders.push(work);
    }

    /// Retains outputs until they have been sent.
    pub fn hold_until_sent(&self, outputs: impl IntoIterator<Item = Digest>) {
        let now = Instant::now();
        let outputs = outputs.into_iter().filter(|output| output.length > 0);
        self.state.lock().unsent.extend(outputs.map(|output| (output, (output.length, now))));
    }

    /// Counts bytes of an object that a member has received.
    pub(super) fn note_sent(&self, object: Digest, bytes: u64) {
        let unsent = &mut self.state.lock().unsent;
        match unsent.get_mut(&object) {
            Some(output) if output.0 > bytes => *output = (output.0 - bytes, Instant::now()),
            Some(_) => drop(unsent.remove(&object)),
            None => {}
        }
    }

    /// Returns the objects that must stay, without those that they reach.
    pub fn held(&self) -> Vec<Digest> {
        let mut state = self.state.lock();
        state.prune();
        let inputs = state.holders.iter().filter_map(Weak::upgrade).flat_map(|it| it.roots());
        inputs.chain(state.unsent.keys().copied()).collect()
    }

    /// Returns true if a lease has recently found no room. The node then hands back those that have not started.
    pub fn is_full(&self) -> bool {
        self.state.lock().rests_until.is_some_and(|until| Instant::now() < until)
    }

    /// Waits until the store has room for those of the objects that it lacks.
    pub(super) async fn reserve(
        self: &Arc<Self>,
        names: impl IntoIterator<Item = &ValueName>,
    ) -> Result<Option<Reservation>, FetchError> {
        let Some(cap_bytes) = self.cap_bytes() else { return Ok(None) };
        let wanted: Reservation = Arc::new(names.into_iter().copied().collect());
        let (mut turn, mut since) = (None, Instant::now());
        loop {
            let (room, names) = (Arc::clone(self), Arc::clone(&wanted));
            let missing = blocking(move || room.try_reserve(&names, cap_bytes)).await??;
            let Some(missing_bytes) = missing else { return Ok(Some(wanted)) };
            if turn.is_none() {
                turn = Some(self.turn.lock().await);
                continue;
            }
            let store = self.store.clone();
            let left_bytes = cap_bytes.checked_sub(missing_bytes);
            let collect =
                move || left_bytes.map_or(Ok(false), |left| store.space().reduce_to(left));
            if blocking(collect).await?? {
                continue;
            }
            if !self.may_wait(&mut since) {
                return Err(FetchError::OverDiskCap(cap_bytes));
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
    }

    /// Reserves room if there is enough. Otherwise, returns the bytes that all reservations would still add. Blocks.
    fn try_reserve(&self, wanted: &Reservation, cap_bytes: u64) -> Result<Option<u64>, FetchError> {
        // First, so that of two leases that try at once, at least one sees the other.
        let reserved: Vec<Reservation> = {
            let reservations = &mut self.state.lock().reservations;
            reservations.push(Arc::downgrade(wanted));
            reservations.iter().filter_map(Weak::upgrade).collect()
        };
        let mut objects: BTreeSet<Digest> =
            reserved.iter().flat_map(|names| names.iter().map(|name| name.digest())).collect();
        let sum = |objects: &BTreeSet<Digest>| {
            objects.iter().fold(0, |sum, object| object.length.saturating_add(sum))
        };
        let fits = |bytes: u64| {
            let used = self.store.space().used_bytes()?;
            Ok::<_, FetchError>(used.is_some_and(|used| used.saturating_add(bytes) <= cap_bytes))
        };
        if fits(sum(&objects))? {
            return Ok(None);
        }
        objects.retain(|object| !self.store.contains(*object));
        if fits(sum(&objects))? {
            return Ok(None);
        }
        self.state.lock().reservations.retain(|it| it.as_ptr() != Arc::as_ptr(wanted));
        Ok(Some(sum(&objects)))
    }

    /// Returns false if a lease that has found no room `since` then has to fail.
    fn may_wait(&self, since: &mut Instant) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.prune();
        if !state.reservations.is_empty() {
            // A rest would also hand back the lease whose inputs are arriving.
            *since = now;
        }
        let is_alone = state.holders.len() <= 1 && state.unsent.is_empty();
        let may_wait = now - *since < if is_alone { PATIENCE_ALONE } else { PATIENCE };
        if !may_wait || !is_alone && now - *since >= RELEASE_TIMEOUT {
            state.rests_until = Some(now + REST);
        }
        may_wait
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use mesh_store::StoreOptions;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn room() -> (tempfile::TempDir, Arc<Room>) {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path()).quota_bytes(10 * MIB)).unwrap();
        (home, Arc::new(Room::new(store, Some(10 * MIB))))
    }

    fn content(byte: u8) -> Vec<u8> {
        vec![byte; 6 * MIB as usize]
    }

    fn work(byte: u8) -> Arc<Mutex<BTreeSet<ValueName>>> {
        Arc::new(Mutex::new([ValueName::of(&content(byte))].into()))
    }

    #[tokio::test(start_paused = true)]
    async fn outputs_stay_until_they_are_sent_or_not_wanted() {
        let (_home, room) = room();
        let [sent, slow, unwanted] = [b"ab", b"cd", b"ef"].map(|bytes| Digest::of(bytes));
        room.hold_until_sent([sent, slow, unwanted]);
        tokio::time::sleep(UNSENT_PATIENCE / 2).await;
        room.note_sent(sent, 2);
        room.note_sent(slow, 1);
        assert_eq!(BTreeSet::from_iter(room.held()), [slow, unwanted].into());
        tokio::time::sleep(UNSENT_PATIENCE / 2).await;
        assert_eq!(room.held(), [slow]);
    }

    #[tokio::test(start_paused = true)]
    async fn leases_share_the_cap_and_count_a_common_input_once() {
        let (_home, room) = room();
        let [one, other] = [1, 2].map(|byte| [ValueName::of(&content(byte))]);
        let both = [room.reserve(&one).await.unwrap(), room.reserve(&one).await.unwrap()];
        assert!(tokio::time::timeout(2 * PATIENCE, room.reserve(&other)).await.is_err());
        assert!(!room.is_full(), "inputs are arriving");
        drop(both);
        assert!(room.reserve(&other).await.unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_without_room_rests_and_a_release_makes_room() {
        let (_home, room) = room();
        let (running, waiting) = (work(1), work(2));
        room.hold(&running);
        room.hold(&waiting);
        let input = room.store.put_bytes(&content(1)).unwrap();
        let wanted = waiting.lock().clone();
        assert!(tokio::time::timeout(PATIENCE / 2, room.reserve(&wanted)).await.is_err());
        assert!(room.is_full() && room.store.contains(input));
        drop(running);
        assert_eq!(room.held(), waiting.roots());
        // The session still counts the object as used.
        std::assert_matches!(room.reserve(&wanted).await, Err(FetchError::OverDiskCap(_)));
        let later = SystemTime::now() + Duration::from_secs(60);
        (0..2).for_each(|_| room.store.renew(later).unwrap());
        room.reserve(&wanted).await.unwrap();
        assert!(!room.store.contains(input));
    }
}
