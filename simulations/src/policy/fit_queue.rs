//! Queue that finds the first or last item for given memory and cores, in O(log n) for each number of cores in it.
//!
//! A plain queue is scanned in full for every free host that is too small, at every event. Backfilling
//! stores run times in place of memory.

use std::collections::BTreeMap;

use crate::workload::TaskId;

/// Memory and cores that an item needs, or that a host has free.
pub(super) type Size = (u64, u32);

/// Size into which every item fits.
pub(super) const ANY: Size = (u64::MAX, u32::MAX);
/// Size of an empty position. Sizes in the queue and in searches are limited to less memory.
const EMPTY: Size = (u64::MAX, u32::MAX);

/// End of a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum QueueEnd {
    First,
    Last,
}

/// Position of an item: its lane, and its place there. It is valid until the next push.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position(usize, usize);

/// Items in the order of their insertion.
#[derive(Debug)]
pub(super) struct FitQueue<T = TaskId> {
    /// Items with their numbers in that order, by their cores. In one tree, the least memory and the fewest cores of a
    /// range could belong to different items, and a search would visit ranges in which nothing fits. Items without
    /// memory cause no such ranges, and share lane 0.
    lanes: Vec<(u32, Lane<(u64, T)>)>,
    pushed: u64,
}

impl<T> Default for FitQueue<T> {
    fn default() -> Self {
        Self { lanes: Vec::new(), pushed: 0 }
    }
}

impl<T: Copy> FitQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.least().is_none()
    }

    /// Returns the least memory and the fewest cores that items need.
    pub(super) fn least(&self) -> Option<Size> {
        self.lanes.iter().filter_map(|(_, lane)| lane.least()).reduce(least_of)
    }

    /// Returns the items in order.
    pub(super) fn into_items(self) -> impl Iterator<Item = T> {
        let all = self.lanes.iter().flat_map(|(_, lane)| lane.iter().map(|(item, _)| item));
        BTreeMap::from_iter(all).into_values()
    }

    pub(super) fn push(&mut self, item: T, (memory, cores): Size) {
        let key = if memory == 0 { 0 } else { cores };
        let at = self.lanes.partition_point(|(other, _)| *other < key);
        if self.lanes.get(at).is_none_or(|(other, _)| *other != key) {
            self.lanes.insert(at, (key, Lane { items: Vec::new(), least: Vec::new() }));
        }
        self.lanes[at].1.push((self.pushed, item), limited((memory, cores)));
        self.pushed += 1;
    }

    /// Returns the position of the item nearest to an end that fits into `free` and that `accepts` accepts.
    pub(super) fn position(
        &self,
        end: QueueEnd,
        free: Size,
        accepts: impl Fn(T) -> bool,
    ) -> Option<Position> {
        let lanes = self.lanes.iter().take_while(|(cores, _)| *cores <= free.1);
        let found = lanes.enumerate().filter_map(|(number, (_, lane))| {
            let place = lane.find(1, end, limited(free), &|(_, item)| accepts(item))?;
            Some((lane.items[place].0, Position(number, place)))
        });
        let nearest = match end {
            QueueEnd::First => found.min_by_key(|(order, _)| *order),
            QueueEnd::Last => found.max_by_key(|(order, _)| *order),
        };
        nearest.map(|(_, position)| position)
    }

    pub(super) fn at(&mut self, Position(lane, place): Position) -> &mut T {
        &mut self.lanes[lane].1.items[place].1
    }

    /// Gives an item a larger size.
    pub(super) fn grow(&mut self, Position(lane, place): Position, size: Size) {
        self.lanes[lane].1.set(place, limited(size));
    }

    pub(super) fn remove(&mut self, position: Position) -> T {
        self.lanes[position.0].1.set(position.1, EMPTY);
        *self.at(position)
    }

    /// Returns the first item that fits into `free` and that `accepts` accepts.
    pub(super) fn first(&self, free: Size, accepts: impl Fn(T) -> bool) -> Option<T> {
        let Position(lane, place) = self.position(QueueEnd::First, free, accepts)?;
        Some(self.lanes[lane].1.items[place].1)
    }

    /// Removes the item nearest to an end that fits into `free` and that `accepts` accepts.
    pub(super) fn take(
        &mut self,
        end: QueueEnd,
        free: Size,
        accepts: impl Fn(T) -> bool,
    ) -> Option<T> {
        Some(self.remove(self.position(end, free, accepts)?))
    }
}

fn limited((memory, cores): Size) -> Size {
    (memory.min(EMPTY.0 - 1), cores)
}

#[derive(Debug)]
struct Lane<T> {
    /// Items by position, including removed ones.
    items: Vec<T>,
    /// Complete binary tree, from index 1, of the least memory and the fewest cores in each range of positions.
    least: Vec<Size>,
}

fn least_of(a: Size, b: Size) -> Size {
    (a.0.min(b.0), a.1.min(b.1))
}

impl<T: Copy> Lane<T> {
    fn least(&self) -> Option<Size> {
        self.least.get(1).copied().filter(|least| *least != EMPTY)
    }

    fn capacity(&self) -> usize {
        self.least.len() / 2
    }

    /// Returns the items in order, with their sizes.
    fn iter(&self) -> impl Iterator<Item = (T, Size)> {
        let sizes = self.least[self.capacity()..].iter().copied();
        self.items.iter().copied().zip(sizes).filter(|(_, size)| *size != EMPTY)
    }

    fn push(&mut self, item: T, size: Size) {
        if self.items.len() == self.capacity() {
            self.rebuild();
        }
        self.items.push(item);
        self.set(self.items.len() - 1, size);
    }

    /// Drops the empty positions, and leaves at least as many free ones as there are items.
    fn rebuild(&mut self) {
        let (items, sizes): (Vec<T>, Vec<Size>) = self.iter().unzip();
        let capacity = (2 * items.len()).next_power_of_two();
        let mut least = vec![EMPTY; 2 * capacity];
        least[capacity..][..sizes.len()].copy_from_slice(&sizes);
        for node in (1..capacity).rev() {
            least[node] = least_of(least[2 * node], least[2 * node + 1]);
        }
        *self = Self { items, least };
    }

    fn set(&mut self, position: usize, size: Size) {
        let mut node = self.capacity() + position;
        self.least[node] = size;
        while node > 1 {
            node /= 2;
            self.least[node] = least_of(self.least[2 * node], self.least[2 * node + 1]);
        }
    }

    fn find(
        &self,
        node: usize,
        end: QueueEnd,
        free: Size,
        accepts: &impl Fn(T) -> bool,
    ) -> Option<usize> {
        self.least.get(node).filter(|least| least.0 <= free.0 && least.1 <= free.1)?;
        if let Some(position) = node.checked_sub(self.capacity()) {
            return accepts(self.items[position]).then_some(position);
        }
        let near = 2 * node + usize::from(end == QueueEnd::Last);
        self.find(near, end, free, accepts).or_else(|| self.find(near ^ 1, end, free, accepts))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_search_visits_no_range_in_which_one_item_has_the_memory_and_another_the_cores() {
        let mut queue = FitQueue::default();
        (0..1000).for_each(|number| queue.push(number, [(1, 4), (8, 1)][number % 2]));
        let may_fit = |(memory, cores): Size| memory <= 4 && cores <= 2;
        assert!(!queue.lanes.iter().filter_map(|(_, lane)| lane.least()).any(may_fit));
        assert!(queue.into_items().eq(0..1000));
    }

    proptest! {
        #[test]
        fn the_queue_agrees_with_a_scan(steps in prop::collection::vec((0_u8..5, (0_u64..6, 1_u32..4)), 1..200)) {
            let (mut queue, mut plain) = (FitQueue::default(), Vec::new());
            for (number, (action, size)) in (0..).zip(steps) {
                if action > 1 {
                    queue.push(TaskId(number), size);
                    plain.push((TaskId(number), size));
                    continue;
                }
                let accepts = |task: TaskId| task.0 % 7 != number % 7;
                let fits = |(task, needed): &(TaskId, Size)| needed.0 <= size.0 && needed.1 <= size.1 && accepts(*task);
                let (end, at) = match action {
                    0 => (QueueEnd::First, plain.iter().position(fits)),
                    _ => (QueueEnd::Last, plain.iter().rposition(fits)),
                };
                prop_assert_eq!(queue.take(end, size, accepts), at.map(|at| plain.remove(at).0));
                prop_assert_eq!(queue.least(), plain.iter().map(|(_, it)| *it).reduce(least_of));
            }
        }
    }
}
