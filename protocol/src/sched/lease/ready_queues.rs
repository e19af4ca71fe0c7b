//! Queues of ready thunks without a lease, sorted by the placement policy; and their inputs.

use std::collections::{BTreeMap, BTreeSet};

use super::own_slots::SessionId;
use crate::limits;
use crate::name::ValueName;
use crate::sched::force::RunId;
use crate::thunk::{InputMode, Source, Thunk};
use crate::wire::claim::Capabilities;
use crate::wire::offer::ResourceClass;

/// Position of a thunk in the queue of its class.
pub(super) type QueuePosition = (u64, u64, RunId);

/// Queues by resource class.
#[derive(Debug, Default)]
pub(super) struct ReadyQueues {
    queues: Queues,
    /// The part of `queues` that volunteers may lease. They neither search the rest nor learn its size.
    public: Queues,
    /// The same thunks by session, so that those without a slot on this machine hide no others from it.
    by_session: BTreeMap<Option<SessionId>, Queues>,
    len: usize,
}

/// Maximum number of thunks of a class that a search examines. Unwanted ones are rare: they failed on that machine
/// before, or wait for a second run.
const SEARCHED_MAX: usize = 4 * limits::LEASE_CHOICE;

type Queues = BTreeMap<ResourceClass, BTreeSet<QueuePosition>>;

/// Removes a thunk, and returns true if it was queued.
fn remove(queues: &mut Queues, class: ResourceClass, position: QueuePosition) -> bool {
    let Some(queue) = queues.get_mut(&class) else { return false };
    let was_queued = queue.remove(&position);
    if queue.is_empty() {
        queues.remove(&class);
    }
    was_queued
}

fn counts(queues: &Queues) -> BTreeMap<ResourceClass, u32> {
    let count = |queue: &BTreeSet<QueuePosition>| u32::try_from(queue.len()).unwrap_or(u32::MAX);
    let counts = queues.iter().map(|(class, queue)| (*class, count(queue)));
    counts.take(limits::OFFER_CLASSES).collect()
}

impl ReadyQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn contains(&self, class: ResourceClass, position: QueuePosition) -> bool {
        self.queues.get(&class).is_some_and(|queue| queue.contains(&position))
    }

    pub(super) fn public_len(&self) -> usize {
        self.public.values().map(BTreeSet::len).sum()
    }

    pub(super) fn insert(
        &mut self,
        class: ResourceClass,
        position: QueuePosition,
        session: Option<SessionId>,
        is_public: bool,
    ) {
        self.by_session.entry(session).or_default().entry(class).or_default().insert(position);
        if is_public {
            self.public.entry(class).or_default().insert(position);
        }
        self.len += usize::from(self.queues.entry(class).or_default().insert(position));
    }

    pub(super) fn remove(
        &mut self,
        class: ResourceClass,
        position: QueuePosition,
        session: Option<SessionId>,
    ) {
        if let Some(queues) = self.by_session.get_mut(&session)
            && remove(queues, class, position)
            && queues.is_empty()
        {
            self.by_session.remove(&session);
        }
        self.len -= usize::from(remove(&mut self.queues, class, position));
        self.make_private(class, position);
    }

    /// Hides a thunk from volunteers.
    pub(super) fn make_private(&mut self, class: ResourceClass, position: QueuePosition) {
        remove(&mut self.public, class, position);
    }

    /// Returns the number of thunks in each of the first [`limits::OFFER_CLASSES`] classes.
    pub(super) fn counts(&self) -> BTreeMap<ResourceClass, u32> {
        counts(&self.queues)
    }

    /// Like [`Self::counts`], for the thunks that volunteers may lease.
    pub(super) fn public_counts(&self) -> BTreeMap<ResourceClass, u32> {
        counts(&self.public)
    }

    /// Returns the first thunk of each class, in the order of the classes.
    pub(super) fn heads(&self) -> impl Iterator<Item = RunId> {
        self.queues.values().filter_map(|queue| queue.first()).map(|(_, _, run)| *run)
    }

    /// Returns at most `max` thunks: the first of each class, then the second of each, and so on.
    pub(super) fn first(&self, max: usize) -> impl Iterator<Item = RunId> {
        let ranked =
            self.queues.values().take(max).flat_map(|queue| queue.iter().take(max).enumerate());
        BTreeSet::from_iter(ranked).into_iter().take(max).map(|(_, (_, _, run))| *run)
    }

    /// Returns some thunks of each class, the least urgent first: of all, or of those that volunteers may lease.
    pub(super) fn last(&self, is_public: bool) -> impl Iterator<Item = RunId> {
        let queues = if is_public { &self.public } else { &self.queues };
        queues
            .values()
            .flat_map(|queue| queue.iter().rev().take(SEARCHED_MAX))
            .map(|(_, _, run)| *run)
    }

    /// Returns all thunks that a search for a volunteer may examine.
    pub(super) fn searched_for_volunteers(&self) -> impl Iterator<Item = RunId> {
        let first = self.public.values().flat_map(|queue| queue.iter().take(SEARCHED_MAX));
        self.last(true).chain(first.map(|(_, _, run)| *run))
    }

    /// Returns the first [`limits::LEASE_CHOICE`] thunks that the machine can run and that `wanted`
    /// accepts, in the order of the policy. A volunteer that finds none gets the last ones: the second runs that its
    /// ticket may not take can fill the head of a queue.
    pub(super) fn first_for(
        &self,
        machine: &Capabilities,
        is_volunteer: bool,
        wanted: impl Fn(RunId) -> bool,
    ) -> Vec<QueuePosition> {
        let queues = if is_volunteer { &self.public } else { &self.queues };
        let first = search(queues.iter().map(from_head), machine, &wanted);
        if !first.is_empty() || !is_volunteer {
            return first;
        }
        let long = queues.iter().filter(|(_, queue)| queue.len() > SEARCHED_MAX);
        search(long.map(|(class, queue)| (class, queue.iter().rev())), machine, wanted)
    }

    /// Like [`Self::first_for`], for this machine. Searches only the sessions that have a free slot.
    pub(super) fn first_for_own(
        &self,
        machine: &Capabilities,
        has_slot: impl Fn(Option<SessionId>) -> bool,
        wanted: impl Fn(RunId) -> bool,
    ) -> Vec<QueuePosition> {
        let open = self.by_session.iter().filter(|(session, _)| has_slot(**session));
        search(open.flat_map(|(_, queues)| queues).map(from_head), machine, wanted)
    }
}

fn from_head<'a>(
    (class, queue): (&'a ResourceClass, &'a BTreeSet<QueuePosition>),
) -> (&'a ResourceClass, impl Iterator<Item = &'a QueuePosition>) {
    (class, queue.iter())
}

fn search<'a>(
    queues: impl Iterator<Item = (&'a ResourceClass, impl Iterator<Item = &'a QueuePosition>)>,
    machine: &Capabilities,
    wanted: impl Fn(RunId) -> bool,
) -> Vec<QueuePosition> {
    let mut found: Vec<QueuePosition> = Vec::new();
    for (class, queue) in queues {
        if class.fits(machine) {
            let seen = queue.take(SEARCHED_MAX);
            let wanted = seen.filter(|(_, _, run)| wanted(*run));
            found.extend(wanted.take(limits::LEASE_CHOICE));
        }
    }
    found.sort_unstable();
    found.truncate(limits::LEASE_CHOICE);
    found
}

/// Heavy inputs of unfinished thunks. Marks those that several thunks needed at the same time.
#[derive(Debug, Default)]
pub(super) struct SharedInputs(BTreeMap<ValueName, Uses>);

#[derive(Debug, Default)]
struct Uses {
    thunks: u32,
    is_shared: bool,
}

impl SharedInputs {
    pub(super) fn add_uses(&mut self, heavy: &[ValueName]) {
        for name in heavy {
            let uses = self.0.entry(*name).or_default();
            uses.thunks += 1;
            uses.is_shared |= uses.thunks > 1;
        }
    }

    pub(super) fn remove_uses(&mut self, heavy: &[ValueName]) {
        for name in heavy {
            let Some(uses) = self.0.get_mut(name) else { continue };
            uses.thunks -= 1;
            if uses.thunks == 0 {
                self.0.remove(name);
            }
        }
    }

    pub(super) fn is_shared(&self, name: &ValueName) -> bool {
        self.0.get(name).is_some_and(|uses| uses.is_shared)
    }
}

/// Returns the total size of the files that a thunk reads.
pub(super) fn input_bytes(thunk: &Thunk) -> u64 {
    let bytes = thunk.spec().inputs.values().map(|input| match (&input.source, input.mode) {
        (Source::Output(_), _) | (_, InputMode::Tree) => 0,
        (Source::Value(name), _) => name.digest().length,
    });
    bytes.fold(0, u64::saturating_add)
}

/// Returns the inputs that influence the placement of a thunk: its trees, and its largest files.
pub(super) fn heavy_inputs(thunk: &Thunk) -> Vec<ValueName> {
    let spec = thunk.spec();
    let values = spec.inputs.values().filter_map(|input| match &input.source {
        Source::Value(name) => Some((input.mode == InputMode::Tree, name.digest().length, *name)),
        Source::Output(_) => None,
    });
    let mut heavy: Vec<(bool, u64, ValueName)> =
        values.filter(|(tree, length, _)| *tree || *length >= limits::LOCALITY_BYTES_MIN).collect();
    heavy.sort_unstable_by(|a, b| b.cmp(a));
    heavy.dedup();
    heavy.truncate(limits::LOCALITY_INPUTS);
    heavy.into_iter().map(|(_, _, name)| name).collect()
}

/// Returns the trees among a thunk's inputs.
pub(super) fn trees(thunk: &Thunk) -> impl Iterator<Item = ValueName> {
    thunk.spec().inputs.values().filter_map(|input| match (&input.source, input.mode) {
        (Source::Value(name), InputMode::Tree) => Some(*name),
        _ => None,
    })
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
            let found = queues.first_for(&machine, true, |run| run.0 >= barred);
            assert_eq!(found.first().map(|(_, _, run)| run.0), first);
            assert_eq!(
                queues.searched_for_volunteers().any(|run| run.0 >= barred),
                first.is_some()
            );
        }
    }
}
