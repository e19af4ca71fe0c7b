//! Queues of ready thunks without a lease. Sessions take turns, and the placement policy sorts the thunks of each.
//!
//! The session that has had the least work goes first, as in start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM
//! 1996). A session that has had no thunk ready gains only a bounded head start, as [on a worker](crate::sched::claim).
//!
//! Equal shares would let several batches all end late, so a batch gets a smaller share while a shorter one waits.

use std::collections::{BTreeMap, BTreeSet};

use super::own_slots::SessionId;
use super::tuning::BATCH_FACTOR;
use crate::limits;
use crate::sched::force::RunId;
use crate::time::Span;
use crate::wire::claim::Capabilities;
use crate::wire::offer::ResourceClass;

/// Position of a thunk in the queue of its class.
pub(super) type QueuePosition = (u64, u64, RunId);

/// Maximum number of thunks of a class that a search examines. Unwanted ones are rare: they failed on that machine
/// before, or wait for a second run.
const SEARCHED_MAX: usize = 4 * limits::LEASE_CHOICE;

type ByClass = BTreeMap<ResourceClass, BTreeSet<QueuePosition>>;

#[derive(Debug, Default)]
struct Queues {
    all: ByClass,
    /// The part of `all` that volunteers may lease. They neither search the rest nor learn its size.
    public: ByClass,
}

impl Queues {
    fn len(&self) -> usize {
        self.all.values().map(BTreeSet::len).sum()
    }

    fn seen_by(&self, is_volunteer: bool) -> &ByClass {
        if is_volunteer { &self.public } else { &self.all }
    }

    fn insert(&mut self, class: ResourceClass, position: QueuePosition, is_public: bool) {
        self.all.entry(class).or_default().insert(position);
        if is_public {
            self.public.entry(class).or_default().insert(position);
        }
    }
}

fn remove(queues: &mut ByClass, class: ResourceClass, position: QueuePosition) {
    if queues.get_mut(&class).is_some_and(|queue| queue.remove(&position) && queue.is_empty()) {
        queues.remove(&class);
    }
}

fn counts(queues: &ByClass) -> BTreeMap<ResourceClass, u32> {
    let count = |queue: &BTreeSet<QueuePosition>| u32::try_from(queue.len()).unwrap_or(u32::MAX);
    let counts = queues.iter().map(|(class, queue)| (*class, count(queue)));
    counts.take(limits::OFFER_CLASSES).collect()
}

#[derive(Debug, Default)]
struct Session {
    queues: Queues,
    /// Expected core time of its leases so far, on the scale of [`ReadyQueues::floor`].
    served: Span,
    /// True if its queue has been much longer than the mesh is wide. Make and `xargs` queue only what can start soon,
    /// so the length of a shorter queue does not show how much work is left.
    is_batch: bool,
}

impl Session {
    fn is_waiting(&self) -> bool {
        !self.queues.all.is_empty()
    }
}

/// Queues by resource class: of all sessions together, and of each.
#[derive(Debug, Default)]
pub(super) struct ReadyQueues {
    total: Queues,
    /// The sessions that have a thunk here, or have had more than `floor`.
    sessions: BTreeMap<Option<SessionId>, Session>,
    /// Service with which a session begins to wait.
    floor: Span,
}

impl ReadyQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.total.all.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.total.len()
    }

    pub(super) fn contains(&self, class: ResourceClass, position: QueuePosition) -> bool {
        self.total.all.get(&class).is_some_and(|queue| queue.contains(&position))
    }

    pub(super) fn public_len(&self) -> usize {
        self.total.public.values().map(BTreeSet::len).sum()
    }

    pub(super) fn insert(
        &mut self,
        class: ResourceClass,
        position: QueuePosition,
        session: Option<SessionId>,
        is_public: bool,
    ) {
        let session = self.sessions.entry(session).or_default();
        if !session.is_waiting() {
            session.served = session.served.max(self.floor);
        }
        session.queues.insert(class, position, is_public);
        self.total.insert(class, position, is_public);
    }

    pub(super) fn remove(
        &mut self,
        class: ResourceClass,
        position: QueuePosition,
        session: Option<SessionId>,
    ) {
        self.make_private(class, position, session);
        remove(&mut self.total.all, class, position);
        if let Some(it) = self.sessions.get_mut(&session) {
            remove(&mut it.queues.all, class, position);
            if !it.is_waiting() && it.served <= self.floor {
                self.sessions.remove(&session);
            }
        }
    }

    /// Hides a thunk from volunteers.
    pub(super) fn make_private(
        &mut self,
        class: ResourceClass,
        position: QueuePosition,
        session: Option<SessionId>,
    ) {
        remove(&mut self.total.public, class, position);
        if let Some(session) = self.sessions.get_mut(&session) {
            remove(&mut session.queues.public, class, position);
        }
    }

    /// Adds the work of a lease to the service of its session. The number of `leases` stands for the size of the mesh.
    pub(super) fn charge(&mut self, session: Option<SessionId>, work: Span, leases: usize) {
        let waiting = || self.sessions.values().filter(|it| it.is_waiting());
        let shortest = waiting().filter(|it| it.is_batch).map(|it| it.queues.len()).min();
        let waiting = waiting().count() as u64;
        let floor = self.floor;
        let session = self.sessions.entry(session).or_default();
        if !session.is_waiting() {
            session.served = session.served.max(floor);
        }
        let least = session.served - limits::HEAD_START.saturating_mul(leases as u64);
        session.is_batch |= session.queues.len() > limits::LEASE_CHOICE + 2 * leases;
        let yields = session.is_batch && shortest.is_some_and(|it| it < session.queues.len());
        session.served += work.saturating_mul(if yields { BATCH_FACTOR } else { 1 });
        // The floor rises with each lease, so that ever new sessions cannot keep an old one waiting.
        self.floor = (floor + work / (waiting + 1)).max(least);
        self.sessions.retain(|_, it| it.is_waiting() || it.served > self.floor);
    }

    /// Returns the number of thunks in each of the first [`limits::OFFER_CLASSES`] classes.
    pub(super) fn counts(&self) -> BTreeMap<ResourceClass, u32> {
        counts(&self.total.all)
    }

    /// Like [`Self::counts`], for the thunks that volunteers may lease.
    pub(super) fn public_counts(&self) -> BTreeMap<ResourceClass, u32> {
        counts(&self.total.public)
    }

    /// Returns the first thunk of each class, in the order of the classes.
    pub(super) fn heads(&self) -> impl Iterator<Item = RunId> {
        self.total.all.values().filter_map(|queue| queue.first()).map(|(_, _, run)| *run)
    }

    /// Returns at most `max` thunks: the first of each class, then the second of each, and so on.
    pub(super) fn first(&self, max: usize) -> impl Iterator<Item = RunId> {
        let ranked =
            self.total.all.values().take(max).flat_map(|queue| queue.iter().take(max).enumerate());
        BTreeSet::from_iter(ranked).into_iter().take(max).map(|(_, (_, _, run))| *run)
    }

    /// Returns some thunks of each class, the least urgent first: of all, or of those that volunteers may lease.
    pub(super) fn last(&self, is_public: bool) -> impl Iterator<Item = RunId> {
        let queues = self.total.seen_by(is_public).values();
        queues.flat_map(|queue| queue.iter().rev().take(SEARCHED_MAX)).map(|(_, _, run)| *run)
    }

    /// Returns all thunks that a search for a volunteer may examine.
    pub(super) fn searched_for_volunteers(&self) -> impl Iterator<Item = RunId> {
        let queues = self.sessions.values().flat_map(|it| it.queues.public.values());
        let first = queues.flat_map(|queue| queue.iter().take(SEARCHED_MAX));
        self.last(true).chain(first.map(|(_, _, run)| *run))
    }

    /// Returns the first [`limits::LEASE_CHOICE`] thunks that the machine can run and that `wanted` accepts, of the
    /// sessions that `is_open` accepts. A volunteer that finds none gets the last ones: the second runs that its ticket
    /// may not take can fill the head of a queue.
    pub(super) fn first_for(
        &self,
        machine: &Capabilities,
        is_volunteer: bool,
        is_open: impl Fn(Option<SessionId>) -> bool,
        wanted: impl Fn(RunId) -> bool,
    ) -> Vec<RunId> {
        let open = self.sessions.iter().filter(|(id, it)| it.is_waiting() && is_open(**id));
        let mut open = Vec::from_iter(open.map(|(_, session)| session));
        open.sort_by_key(|it| it.served);
        let heads = open.into_iter().flat_map(|it| {
            let queues = it.queues.seen_by(is_volunteer).iter();
            search(queues.map(|(class, queue)| (class, queue.iter())), machine, &wanted)
        });
        let first = Vec::from_iter(heads.take(limits::LEASE_CHOICE));
        if !first.is_empty() || !is_volunteer {
            return first;
        }
        let long = self.total.public.iter().filter(|(_, queue)| queue.len() > SEARCHED_MAX);
        search(long.map(|(class, queue)| (class, queue.iter().rev())), machine, &wanted)
    }
}

/// Returns the first wanted thunks of some queues, in the order of the policy.
fn search<'a>(
    queues: impl Iterator<Item = (&'a ResourceClass, impl Iterator<Item = &'a QueuePosition>)>,
    machine: &Capabilities,
    wanted: impl Fn(RunId) -> bool,
) -> Vec<RunId> {
    let mut found: Vec<QueuePosition> = Vec::new();
    for (_, queue) in queues.filter(|(class, _)| class.fits(machine)) {
        let wanted = queue.take(SEARCHED_MAX).filter(|(_, _, run)| wanted(*run));
        found.extend(wanted.take(limits::LEASE_CHOICE));
    }
    found.sort_unstable();
    found.into_iter().take(limits::LEASE_CHOICE).map(|(_, _, run)| run).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::thunk::Platform;

    #[test]
    fn a_volunteer_finds_work_behind_any_number_of_runs_that_it_may_not_take() {
        let machine = Capabilities::new(Platform::X86_64Linux, 4, 1 << 20);
        let (class, mut queues) =
            (ResourceClass::for_platform(Platform::X86_64Linux), ReadyQueues::default());
        (0..1000).for_each(|run| queues.insert(class, (0, run, RunId(run)), None, true));
        for (barred, first) in [(10, Some(10)), (999, Some(999)), (1000, None)] {
            let found = queues.first_for(&machine, true, |_| true, |run| run.0 >= barred);
            assert_eq!(found.first().map(|run| run.0), first);
            assert_eq!(
                queues.searched_for_volunteers().any(|run| run.0 >= barred),
                first.is_some()
            );
        }
    }
}
