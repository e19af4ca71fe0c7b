//! Queue of future events.

use std::cmp::Reverse;

use dary_heap::QuaternaryHeap;

use super::time::SimTime;

/// Bits of an event's order number that hold its slot. The other bits count events.
const SLOT_BITS: u32 = 26;
/// Maximum number of pending events, 67 million: a few per host and per running task at the largest
/// scale that [`crate::limits`] admits.
const PENDING_MAX: usize = 1 << SLOT_BITS;

/// Identifies a scheduled event for [`EventQueue::cancel`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventId(u64);

/// Events ordered by time. Events of the same time keep the order in which they were scheduled.
///
/// The heap holds 16-byte keys (time, count, slot); the events themselves are in a slab. Cancelling
/// an event frees its slot and leaves its key, which the queue skips later, or removes once
/// cancelled keys outnumber pending events.
#[derive(Debug)]
pub struct EventQueue<E> {
    now: SimTime,
    heap: MinHeap,
    slots: Vec<Slot<E>>,
    free: Vec<u32>,
    scheduled: u64,
    fired: u64,
}

#[derive(Debug)]
struct Slot<E> {
    /// Order number of the event in this slot. A heap key with another order number belongs to a
    /// cancelled event.
    order: u64,
    event: Option<E>,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self {
            now: SimTime::ZERO,
            heap: MinHeap::default(),
            slots: Vec::new(),
            free: Vec::new(),
            scheduled: 0,
            fired: 0,
        }
    }
}

impl<E> EventQueue<E> {
    /// Returns the time of the event that was popped last.
    pub fn now(&self) -> SimTime {
        self.now
    }

    /// Returns the number of events popped so far.
    pub fn fired(&self) -> u64 {
        self.fired
    }

    /// Returns the number of pending events.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns whether no event is pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Schedules `event` at `at`, or now if `at` is in the past.
    ///
    /// # Panics
    /// Panics if more than 67 million events are pending, which the limits on scenarios rule out.
    pub fn schedule(&mut self, at: SimTime, event: E) -> EventId {
        let at = at.max(self.now);
        let slot = self.free.pop().unwrap_or_else(|| {
            assert!(self.slots.len() < PENDING_MAX, "more than {PENDING_MAX} pending events");
            self.slots.push(Slot { order: 0, event: None });
            (self.slots.len() - 1) as u32
        });
        self.scheduled += 1;
        let order = (self.scheduled << SLOT_BITS) | u64::from(slot);
        self.slots[slot as usize] = Slot { order, event: Some(event) };
        self.heap.push((u128::from(at.ns()) << 64) | u128::from(order));
        EventId(order)
    }

    /// Cancels an event. Returns `None` if it was popped or cancelled before.
    pub fn cancel(&mut self, id: EventId) -> Option<E> {
        let event = self.remove(id.0)?;
        if self.heap.len() > 64 && self.heap.len() > 2 * self.len() {
            let slots = &self.slots;
            self.heap.settled().retain(|Reverse(key)| is_pending(slots, *key as u64));
        }
        Some(event)
    }

    /// Cancels the event that `timer` identifies, if any, and schedules `next` in its place.
    pub fn replace(&mut self, timer: &mut Option<EventId>, next: Option<(SimTime, E)>) {
        let next = next.map(|(at, event)| self.schedule(at, event));
        if let Some(earlier) = std::mem::replace(timer, next) {
            self.cancel(earlier);
        }
    }

    /// Returns the time of the next event.
    pub fn next_time(&mut self) -> Option<SimTime> {
        loop {
            let key = self.heap.settled().peek()?.0;
            if is_pending(&self.slots, key as u64) {
                return Some(SimTime::from_ns((key >> 64) as u64));
            }
            self.heap.pop();
        }
    }

    /// Removes the next event and advances `now` to its time.
    pub fn pop(&mut self) -> Option<(SimTime, E)> {
        loop {
            let key = self.heap.pop()?;
            if let Some(event) = self.remove(key as u64) {
                self.now = SimTime::from_ns((key >> 64) as u64);
                self.fired += 1;
                return Some((self.now, event));
            }
        }
    }

    fn remove(&mut self, order: u64) -> Option<E> {
        let slot = slot_of(order);
        let entry = self.slots.get_mut(slot)?;
        if entry.order != order {
            return None;
        }
        let event = entry.event.take()?;
        self.free.push(slot as u32);
        Some(event)
    }
}

/// Min-heap whose root stays vacant after a removal, until the next operation.
///
/// A typical event schedules its successor. Filling the vacant root with it costs one sift down; a
/// removal followed by an insertion would cost two passes.
#[derive(Debug, Default)]
struct MinHeap {
    keys: QuaternaryHeap<Reverse<u128>>,
    is_vacant: bool,
}

impl MinHeap {
    fn len(&self) -> usize {
        self.keys.len() - usize::from(self.is_vacant)
    }

    fn push(&mut self, key: u128) {
        if !std::mem::take(&mut self.is_vacant) {
            self.keys.push(Reverse(key));
        } else if let Some(mut root) = self.keys.peek_mut() {
            *root = Reverse(key);
        }
    }

    fn pop(&mut self) -> Option<u128> {
        let Reverse(least) = *self.settled().peek()?;
        self.is_vacant = true;
        Some(least)
    }

    /// Returns the keys, without a vacant root.
    fn settled(&mut self) -> &mut QuaternaryHeap<Reverse<u128>> {
        if std::mem::take(&mut self.is_vacant) {
            self.keys.pop();
        }
        &mut self.keys
    }
}

fn slot_of(order: u64) -> usize {
    (order & ((1 << SLOT_BITS) - 1)) as usize
}

fn is_pending<E>(slots: &[Slot<E>], order: u64) -> bool {
    slots.get(slot_of(order)).is_some_and(|slot| slot.order == order && slot.event.is_some())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Action {
        Schedule(u64),
        Cancel(usize),
        Pop,
        Peek,
    }

    fn action() -> impl Strategy<Value = Action> {
        prop_oneof![
            4 => (0_u64..50).prop_map(Action::Schedule),
            2 => any::<usize>().prop_map(Action::Cancel),
            3 => Just(Action::Pop),
            1 => Just(Action::Peek),
        ]
    }

    proptest! {
        /// Compares the queue with a sorted map.
        #[test]
        fn behaves_as_a_sorted_map(actions in prop::collection::vec(action(), 0..600)) {
            let mut queue = EventQueue::default();
            let mut model = BTreeMap::new();
            let mut ids = Vec::new();
            for (n, action) in actions.into_iter().enumerate() {
                match action {
                    Action::Schedule(delay) => {
                        let at = SimTime::from_ns(queue.now().ns() + delay);
                        ids.push((queue.schedule(at, n), (at, n)));
                        model.insert((at, n), n);
                    }
                    Action::Cancel(which) if !ids.is_empty() => {
                        let (id, key) = ids[which % ids.len()];
                        prop_assert_eq!(queue.cancel(id), model.remove(&key));
                    }
                    Action::Cancel(_) => {}
                    Action::Pop => {
                        let expected = model.pop_first().map(|((at, _), n)| (at, n));
                        prop_assert_eq!(queue.pop(), expected);
                    }
                    Action::Peek => {
                        let expected = model.first_key_value().map(|((at, _), _)| *at);
                        prop_assert_eq!(queue.next_time(), expected);
                    }
                }
                prop_assert_eq!(queue.len(), model.len());
            }
            while let Some((at, n)) = queue.pop() {
                prop_assert_eq!(model.pop_first().map(|((at, _), n)| (at, n)), Some((at, n)));
            }
            prop_assert!(model.is_empty());
        }
    }

    #[test]
    fn cancelled_keys_are_removed() {
        let mut queue = EventQueue::default();
        for n in 0..100_000_u64 {
            let id = queue.schedule(SimTime::from_ns(n + 1_000_000), n);
            queue.cancel(id);
        }
        assert!(queue.heap.len() <= 65, "{}", queue.heap.len());
        assert_eq!(queue.slots.len(), 1);
        assert!(queue.pop().is_none());
    }

    #[test]
    fn an_event_in_the_past_fires_now() {
        let mut queue = EventQueue::default();
        queue.schedule(SimTime::from_ns(10), 'a');
        queue.pop();
        queue.schedule(SimTime::from_ns(3), 'b');
        assert_eq!(queue.pop(), Some((SimTime::from_ns(10), 'b')));
    }
}
