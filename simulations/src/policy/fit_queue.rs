//! Queue that finds the first or last item for given memory and cores in O(log n).
//!
//! A plain queue is scanned in full for every free host that is too small, at every event. Backfilling
//! stores run times in place of memory.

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

/// Items in the order of their insertion.
#[derive(Debug)]
pub(super) struct FitQueue<T = TaskId> {
    /// Items by position, including removed ones.
    items: Vec<T>,
    /// Complete binary tree, from index 1, of the least memory and the fewest cores in each range of positions.
    least: Vec<Size>,
}

impl<T> Default for FitQueue<T> {
    fn default() -> Self {
        Self { items: Vec::new(), least: Vec::new() }
    }
}

fn least_of(a: Size, b: Size) -> Size {
    (a.0.min(b.0), a.1.min(b.1))
}

impl<T: Copy> FitQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.least().is_none()
    }

    /// Returns the least memory and the fewest cores that items need.
    pub(super) fn least(&self) -> Option<Size> {
        self.least.get(1).copied().filter(|least| *least != EMPTY)
    }

    fn capacity(&self) -> usize {
        self.least.len() / 2
    }

    /// Returns the items in order, with their sizes.
    pub(super) fn iter(&self) -> impl Iterator<Item = (T, Size)> {
        let sizes = self.least[self.capacity()..].iter().copied();
        self.items.iter().copied().zip(sizes).filter(|(_, size)| *size != EMPTY)
    }

    pub(super) fn push(&mut self, item: T, (memory, cores): Size) {
        if self.items.len() == self.capacity() {
            self.rebuild();
        }
        self.items.push(item);
        self.set(self.items.len() - 1, (memory.min(EMPTY.0 - 1), cores));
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

    /// Returns the position of the item nearest to an end that fits into `free` and that `accepts` accepts.
    /// It is valid until the next push.
    pub(super) fn position(
        &self,
        end: QueueEnd,
        free: Size,
        accepts: impl Fn(T) -> bool,
    ) -> Option<usize> {
        self.find(1, end, (free.0.min(EMPTY.0 - 1), free.1), &accepts)
    }

    pub(super) fn at(&mut self, position: usize) -> &mut T {
        &mut self.items[position]
    }

    pub(super) fn remove(&mut self, position: usize) -> T {
        self.set(position, EMPTY);
        self.items[position]
    }

    /// Returns the first item that fits into `free` and that `accepts` accepts.
    pub(super) fn first(&self, free: Size, accepts: impl Fn(T) -> bool) -> Option<T> {
        Some(self.items[self.position(QueueEnd::First, free, accepts)?])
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
