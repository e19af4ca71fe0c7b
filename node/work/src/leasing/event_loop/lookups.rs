//! Look-ups: asks other members for the results of thunks that builds need, in the background.
//!
//! Goals: if a build needs very many results at once, all are looked up in order, a bounded number
//! at a time; when a build ends, its waiting look-ups are dropped; a thunk whose result the mesh knows does not run.
//! A ready thunk therefore waits for its look-up, for at most [`limits::RECALL_WAIT`], and for at most
//! [`limits::RECALL_FETCH_WAIT`] more while the outputs are fetched. After a look-up that was
//! late, or too many that found nothing ([`Patience`]), those of that build do not wait until one succeeds again.
//! Behind a slow line, neither does a thunk that reads a new output. A build whose outputs stay on workers does not
//! fetch a result that a worker has, but leases the thunk to that worker.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_node_cache::{Acceptance, TeamCache};
use mesh_node_net::in_place::in_place;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::is_second_key;
use mesh_protocol::sched::lease::Ready;
use mesh_protocol::time::Time;
use mesh_store::Store;

use super::LeasingLoop;
use crate::leasing::client::{ClientId, LeasingEvent};
use crate::leasing::tasks::{Found, TaskResult};
use crate::stored::origin_in;

/// Number of thunks in a row that may wait in vain in any build.
const MISSES_MAX: u32 = 8;

/// Decides whether the thunks of one build wait for their look-ups. Each result that was found allows one more miss in a
/// row: a build that the mesh mostly knows has series of new steps too, such as a directory that is path-bound.
#[derive(Default)]
pub(super) struct Patience {
    hits: u32,
    /// Thunks that have waited in vain since the last hit.
    misses: u32,
}

impl Patience {
    /// Number of misses that a late look-up counts as.
    pub(super) const LATE: u32 = u32::MAX;

    fn is_left(&self) -> bool {
        self.misses < MISSES_MAX.saturating_add(self.hits)
    }

    fn hit(&mut self) {
        *self = Self { hits: self.hits.saturating_add(1), misses: 0 };
    }

    fn miss(&mut self, count: u32) {
        self.misses = self.misses.saturating_add(count);
    }
}

/// Look-ups of builds for results of other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecallCounts {
    /// Look-ups that wait for their turn.
    pub waiting: u64,
    /// Look-ups dropped for lack of space since the node started.
    pub dropped: u64,
}

/// A look-up that has not ended.
#[derive(Default)]
struct Lookup {
    /// Member to ask before the others.
    first: Option<PeerId>,
    second_key: Option<ThunkName>,
    /// The run that waits for it.
    ready: Option<Ready>,
    /// Set by its task when only the outputs are missing.
    is_found: Arc<AtomicBool>,
    /// Time when its task began.
    since: Option<Time>,
}

/// Running and waiting look-ups.
#[derive(Default)]
pub(super) struct ResultLookups {
    running: usize,
    waiting: VecDeque<(ClientId, ThunkName)>,
    held: BTreeMap<(ClientId, ThunkName), Lookup>,
    patience: BTreeMap<ClientId, Patience>,
    dropped: u64,
    /// True if the last look-up that found nothing took as long as on a slow line.
    is_slow: bool,
}

impl ResultLookups {
    fn push(&mut self, client: ClientId, name: ThunkName, first: Option<PeerId>) {
        match self.waiting.len() < limits::RECALLS_WAITING {
            true => {
                self.waiting.push_back((client, name));
                self.held.entry((client, name)).or_default().first = first;
                self.patience.entry(client).or_default();
            }
            false => self.dropped += 1,
        }
    }

    /// Returns the next look-up if it may start. The caller must call [`Self::finished`] when it
    /// ends.
    fn next(&mut self) -> Option<(ClientId, ThunkName)> {
        if self.running >= limits::RECALLS {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.running += 1;
        Some(next)
    }

    fn finished(&mut self) {
        self.running -= 1;
    }

    /// Drops the waiting look-ups of a driver that ended. Running ones continue.
    pub(super) fn leave(&mut self, client: ClientId) {
        self.waiting.retain(|(of, _)| *of != client);
        self.held.retain(|(of, _), _| *of != client);
        self.patience.remove(&client);
    }

    pub(super) fn counts(&self) -> RecallCounts {
        RecallCounts { waiting: self.waiting.len() as u64, dropped: self.dropped }
    }
}

impl LeasingLoop {
    pub(super) fn look_up(
        &mut self,
        client: ClientId,
        name: ThunkName,
        first: Option<PeerId>,
        second_key: Option<ThunkName>,
    ) {
        let has_copies = || self.executor.cache.as_ref().is_some_and(TeamCache::has_copies);
        if (!self.members.is_empty() || has_copies()) && self.keeper_of(client, name).is_none() {
            self.lookups.push(client, name, first);
            self.lookups.held.entry((client, name)).and_modify(|it| it.second_key = second_key);
            self.start_next();
        } else {
            self.release(client, name, 0, None);
        }
    }

    /// Notes that a driver starts a thunk, whose result other members should keep.
    pub(super) fn share(&self, client: ClientId, name: ThunkName) {
        let readers = self.overseer.audience(client).map_or_default(|it| it.readers());
        self.executor.cache.iter().for_each(|cache| cache.expect(name, readers.clone()));
    }

    /// Passes a ready thunk on to the lease machine, now or after its look-up.
    pub(super) fn on_ready(&mut self, client: ClientId, ready: Ready) {
        let name = ready.name;
        let is_promising = self.lookups.patience.get(&client).is_none_or(Patience::is_left);
        let is_new =
            || self.member.leases().is_some_and(|it| it.reads_new_output(self.now(), &ready.thunk));
        let is_promising = is_promising && !(self.lookups.is_slow && is_new());
        let may_wait = |it: &&mut Lookup| it.ready.is_none() && is_promising;
        let Some(lookup) = self.lookups.held.get_mut(&(client, name)).filter(may_wait) else {
            return self.lease_ready(client, ready, None);
        };
        lookup.ready = Some(ready);
        let is_found = Arc::clone(&lookup.is_found);
        self.tasks.spawn(TaskResult::Waited(client, name), async move {
            tokio::time::sleep(limits::RECALL_WAIT.into()).await;
            if is_found.load(Ordering::Relaxed) {
                tokio::time::sleep(limits::RECALL_FETCH_WAIT.into()).await;
            }
            TaskResult::Waited(client, name)
        });
    }

    /// Ends the wait of a thunk, which runs unless its driver has stopped it. That counts as this number of misses.
    pub(super) fn release(
        &mut self,
        client: ClientId,
        name: ThunkName,
        misses: u32,
        known_at: Option<PeerId>,
    ) {
        if is_second_key(name) {
            self.requester.runs.send_event(client, LeasingEvent::LookedUp(name));
        }
        if let Some(ready) =
            self.lookups.held.remove(&(client, name)).and_then(|lookup| lookup.ready)
            && self.requester.runs.name(ready.run).is_some()
        {
            self.lookups.patience.entry(client).or_default().miss(misses);
            self.lease_ready(client, ready, known_at);
        }
    }

    fn start_next(&mut self) {
        let Some(cache) = self.executor.cache.clone() else { return };
        while let Some((client, name)) = self.lookups.next() {
            let cache = cache.clone();
            let (keepers, now) = (self.keepers_for(client), self.now());
            self.lookups.held.entry((client, name)).and_modify(|it| it.since = Some(now));
            let held = self.lookups.held.get(&(client, name));
            let first = held.and_then(|lookup| lookup.first);
            let second_key = held.and_then(|lookup| lookup.second_key);
            let store = self.executor.store.clone();
            let is_found = held.map_or_default(|lookup| Arc::clone(&lookup.is_found));
            let rule = self.overseer.acceptance(client);
            self.tasks.spawn(TaskResult::LookedUp(client, name, Found::Nothing), async move {
                let Some(found) = cache.find_reduction(name, first, &rule).await else {
                    let found = find_by_key(&cache, &store, second_key, &rule, &is_found).await;
                    return TaskResult::LookedUp(client, name, found.unwrap_or(Found::Nothing));
                };
                let publisher = found.holder;
                if keepers.contains(&publisher)
                    && found.result.reduction.worker() == Some(publisher)
                {
                    return TaskResult::LookedUp(client, name, Found::At(publisher));
                }
                is_found.store(true, Ordering::Relaxed);
                let known = cache.adopt_reduction(found).await;
                let found = known.map_or(Found::Nothing, Found::Adopted);
                TaskResult::LookedUp(client, name, found)
            });
        }
    }

    pub(super) fn on_looked_up(&mut self, client: ClientId, name: ThunkName, found: Found) {
        self.lookups.finished();
        // A late look-up finds what this very run has made. Its receipt follows, and the step has not been reused.
        let is_own = |maker| self.requester.runs.has_started_on(client, name, maker);
        if let Found::Adopted(reduction) = &found
            && reduction.worker().is_some_and(is_own)
        {
            self.release(client, name, 0, None);
            return self.start_next();
        }
        if !matches!(found, Found::Nothing) {
            self.lookups.patience.get_mut(&client).into_iter().for_each(Patience::hit);
        }
        let lookup = self.lookups.held.get(&(client, name));
        let learned = if let Found::ByKey(key, _) = found { key } else { name };
        match found {
            Found::Adopted(reduction) | Found::ByKey(_, reduction) => {
                let by = reduction.worker();
                let outputs = Arc::new(reduction.outputs.clone());
                self.requester.runs.send_event(client, LeasingEvent::Learned(learned, outputs, by));
                // The driver stops a run that waits.
                if let Some(Lookup { ready: None, .. }) = lookup {
                    self.release(client, name, 0, None);
                }
            }
            Found::At(worker) => self.release(client, name, 0, Some(worker)),
            Found::Nothing => {
                if let Some(Lookup { since: Some(since), second_key, .. }) = lookup {
                    let trips = if second_key.is_some() { 4 } else { 2 };
                    self.lookups.is_slow =
                        self.now() - *since >= limits::NEAR_ROUND_TRIP.saturating_mul(trips);
                }
                self.release(client, name, 1, None);
            }
        }
        self.start_next();
    }
}

/// Copies a second key into the memo, and the result that it stands for.
async fn find_by_key(
    cache: &TeamCache,
    store: &Store,
    key: Option<ThunkName>,
    rule: &Acceptance,
    is_found: &AtomicBool,
) -> Option<Found> {
    let adopt = async |name| {
        let found = cache.find_reduction(name, None, rule).await?;
        is_found.store(true, Ordering::Relaxed);
        cache.adopt_reduction(found).await
    };
    let filed = adopt(key?).await?;
    let exact = in_place(|| origin_in(store, &filed))?.thunk();
    let result = match in_place(|| (store.find_reduction(exact), store.is_forgotten(exact))) {
        (Ok(Some(known)), _) => known,
        (_, Ok(false)) => adopt(exact).await?,
        _ => return None,
    };
    Some(Found::ByKey(key?, result))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> ThunkName {
        ThunkName::of(&number.to_le_bytes())
    }

    #[test]
    fn results_that_were_found_allow_longer_series_of_misses() {
        let waits = |patience: &mut Patience| {
            std::iter::from_fn(|| patience.is_left().then(|| patience.miss(1))).count()
        };
        let mut patience = Patience::default();
        assert_eq!(waits(&mut patience), 8);
        (0..100).for_each(|_| patience.hit());
        assert_eq!(waits(&mut patience), 108);
        patience.hit();
        patience.miss(Patience::LATE);
        assert_eq!(waits(&mut patience), 0);
    }

    #[test]
    fn look_ups_wait_in_order_when_too_many_run() {
        let mut lookups = ResultLookups::default();
        let all = limits::RECALLS + limits::RECALLS_WAITING;
        let mut started: Vec<_> = (0..all + 3)
            .filter_map(|number| {
                lookups.push(ClientId(1), name(number), None);
                lookups.next()
            })
            .collect();
        assert_eq!(started.len(), limits::RECALLS);
        let waiting = limits::RECALLS_WAITING as u64;
        assert_eq!(lookups.counts(), RecallCounts { waiting, dropped: 3 });
        while started.len() < all {
            lookups.finished();
            started.extend(lookups.next());
            assert_eq!(lookups.next(), None, "one starts for each that ended");
        }
        let in_order = (0..all).map(|number| (ClientId(1), name(number)));
        assert!(started.into_iter().eq(in_order));
        assert_eq!(lookups.counts(), RecallCounts { waiting: 0, dropped: 3 });
    }

    #[test]
    fn the_waiting_look_ups_of_a_driver_are_dropped_when_it_ends() {
        let mut lookups = ResultLookups { running: limits::RECALLS, ..ResultLookups::default() };
        for number in 0..6 {
            lookups.push(ClientId(number % 2), name(number as usize), None);
        }
        lookups.leave(ClientId(0));
        assert_eq!(lookups.counts().waiting, 3);
        lookups.finished();
        assert_eq!(lookups.next(), Some((ClientId(1), name(1))));
    }
}
