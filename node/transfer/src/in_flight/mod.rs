//! Objects that are being fetched. Callers that need the same object follow the running fetch
//! instead of starting another one.
//!
//! A fetch has no task of its own. Its leader fetches the object inside the caller's future. When
//! that is dropped, a follower leads a new fetch, with the sources that it knows.
//!
//! A follower with a source that the leader does not know waits only for [`PATIENCE`], and then
//! leads a fetch itself, because the leader's source may trickle for minutes, even on purpose. Each
//! new fetch knows all earlier sources, too, so an object is fetched no more often than it has
//! sources.

mod large;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use self::large::Interrupted;
use super::arriving::Arrivals;

/// Time for which a follower with another source waits before it leads a fetch itself.
pub(super) const PATIENCE: Span = limits::TRANSFER_BRIEF;

#[derive(Default)]
pub(super) struct InFlightFetches {
    fetches: Mutex<BTreeMap<ValueName, InFlightFetch>>,
    /// Pieces of these objects, for members that wait for them.
    pub(super) arrivals: Arrivals,
    /// Files of large objects whose fetches have ended early.
    pub(super) interrupted: Arc<Interrupted>,
}

struct InFlightFetch {
    end: watch::Receiver<()>,
    /// Sources that any leader so far knows.
    sources: BTreeSet<PeerId>,
}

/// Objects that a caller has to fetch, and those that others are fetching.
pub(super) struct JoinedFetches {
    pub(super) leads: Leads,
    pub(super) follows: Vec<Follow>,
}

/// Objects that the caller fetches. Nobody else fetches them until this is dropped.
pub(super) struct Leads {
    fetches: Arc<InFlightFetches>,
    held: BTreeMap<ValueName, watch::Sender<()>>,
}

/// An object that another caller fetches.
pub(super) struct Follow {
    name: ValueName,
    end: watch::Receiver<()>,
    /// True if the follower knows a source that the running fetch does not have.
    knows_more: bool,
}

/// A fetch that has taken too long.
pub(super) struct Late(Follow);

impl InFlightFetches {
    /// Leads the fetches of objects that nobody fetches or whose fetch is `late`, and follows the
    /// others.
    pub(super) fn join(
        self: &Arc<Self>,
        names: BTreeSet<ValueName>,
        sources: &BTreeSet<PeerId>,
        late: &[Late],
    ) -> JoinedFetches {
        let mut held = BTreeMap::new();
        let mut follows = Vec::new();
        let mut fetches = self.fetches.lock();
        for name in names {
            let fetch = fetches.get(&name);
            // Another follower may have replaced the late fetch already.
            let is_late = |fetch: &InFlightFetch| {
                late.iter().any(|Late(late)| late.end.same_channel(&fetch.end))
            };
            if let Some(fetch) = fetch.filter(|fetch| !is_late(fetch)) {
                let knows_more = !sources.is_subset(&fetch.sources);
                follows.push(Follow { name, end: fetch.end.clone(), knows_more });
                continue;
            }
            let mut all = sources.clone();
            all.extend(fetch.into_iter().flat_map(|fetch| &fetch.sources));
            let (sender, end) = watch::channel(());
            fetches.insert(name, InFlightFetch { end, sources: all });
            held.insert(name, sender);
        }
        JoinedFetches { leads: Leads { fetches: Arc::clone(self), held }, follows }
    }

    /// Removes a fetch unless a newer one has replaced it.
    fn end(&self, name: ValueName, sender: &watch::Sender<()>) {
        let mut fetches = self.fetches.lock();
        let own = sender.subscribe();
        if fetches.get(&name).is_some_and(|fetch| fetch.end.same_channel(&own)) {
            fetches.remove(&name);
        }
        self.arrivals.notify();
    }

    /// Returns true if a caller is fetching this object.
    pub(super) fn contains(&self, name: ValueName) -> bool {
        self.fetches.lock().contains_key(&name)
    }
}

impl Leads {
    pub(super) fn names(&self) -> impl Iterator<Item = ValueName> {
        self.held.keys().copied()
    }

    /// Ends the fetch of an object, successful or not. Its followers check the store again.
    pub(super) fn complete(&mut self, name: ValueName) {
        if let Some(sender) = self.held.remove(&name) {
            self.fetches.end(name, &sender);
        }
    }

    /// Takes back the objects of leads that were split off.
    pub(super) fn merge(&mut self, mut other: Self) {
        self.held.append(&mut other.held);
    }

    /// Moves some of the objects to separate leads.
    pub(super) fn split(&mut self, apart: impl Fn(ValueName) -> bool) -> Self {
        let (apart, rest) =
            std::mem::take(&mut self.held).into_iter().partition(|(n, _)| apart(*n));
        self.held = rest;
        Self { fetches: Arc::clone(&self.fetches), held: apart }
    }
}

impl Drop for Leads {
    fn drop(&mut self) {
        for (name, sender) in &self.held {
            self.fetches.end(*name, sender);
        }
    }
}

impl Follow {
    /// Waits until the fetch ends, with or without success. Returns it if it is late.
    pub(super) async fn wait(mut self, deadline: Instant) -> Option<Late> {
        let ended = async { while self.end.changed().await.is_ok() {} };
        match self.knows_more {
            false => ended.await,
            true => {
                if tokio::time::timeout_at(deadline, ended).await.is_err() {
                    tracing::debug!(name = %self.name, "a fetch is slow; trying another source");
                    return Some(Late(self));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn followers_take_over_when_the_leader_is_dropped() {
        let fetches = Arc::new(InFlightFetches::default());
        let name = ValueName::of(b"x");
        let both = || BTreeSet::from([name, ValueName::of(b"y")]);
        let join = |names| fetches.join(names, &BTreeSet::new(), &[]);
        let mut first = join(both());
        assert_eq!((first.leads.names().count(), first.follows.len()), (2, 0));
        let mut second = join(both());
        assert_eq!((second.leads.names().count(), second.follows.len()), (0, 2));
        first.leads.complete(name);
        let again = join(both());
        assert_eq!(again.leads.names().collect::<Vec<_>>(), [name], "it ended");
        let large = first.leads.split(|_| true);
        drop(first);
        assert_eq!(join(both()).follows.len(), 2);
        drop((large, again));
        for follow in second.follows.drain(..) {
            assert!(follow.wait(Instant::now() + PATIENCE.into()).await.is_none());
        }
        assert!(fetches.fetches.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_with_another_source_replaces_a_late_fetch() {
        let fetches = Arc::new(InFlightFetches::default());
        let name = BTreeSet::from([ValueName::of(b"x")]);
        let [slow, other] = [1, 2].map(|number| BTreeSet::from([PeerId([number; 32])]));
        let join = |sources, late: &[Late]| fetches.join(name.clone(), sources, late);
        let first = join(&slow, &[]);
        let mut follows = [0; 2].map(|_| join(&other, &[]).follows.remove(0)).into_iter();
        let until = Instant::now() + PATIENCE.into();
        let late = follows.next().unwrap().wait(until).await.unwrap();
        let second = join(&other, &[late]);
        assert_eq!(second.leads.names().count(), 1);
        // The fetch is late for the second follower, too, but it has been replaced.
        let late = follows.next().unwrap().wait(until).await.unwrap();
        assert_eq!(join(&other, &[late]).leads.names().count(), 0);
        drop(first);
        assert_eq!(fetches.fetches.lock().len(), 1, "it has another leader");
        assert!(!join(&(&slow | &other), &[]).follows[0].knows_more);
        drop(second);
        assert!(fetches.fetches.lock().is_empty());
    }
}
