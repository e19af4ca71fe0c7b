//! Queue of tasks that finds the first or last one for a given amount of memory in O(log n).
//!
//! A plain queue is scanned in full for every free host that is too small, at every event. Backfilling
//! stores run times in place of memory.

use crate::workload::TaskId;

/// Memory of an empty position.
const EMPTY: u64 = u64::MAX;

/// End of a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum QueueEnd {
    First,
    Last,
}

/// Tasks in the order of their insertion.
#[derive(Debug, Default)]
pub(super) struct FitQueue {
    /// Tasks by position, including removed ones.
    tasks: Vec<TaskId>,
    /// Complete binary tree, from index 1, of the least memory in each range of positions.
    least: Vec<u64>,
}

impl FitQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.least_memory().is_none()
    }

    /// Returns the least memory that a task of the queue needs.
    pub(super) fn least_memory(&self) -> Option<u64> {
        self.least.get(1).copied().filter(|least| *least != EMPTY)
    }

    fn capacity(&self) -> usize {
        self.least.len() / 2
    }

    /// Appends a task that needs this much memory.
    pub(super) fn push(&mut self, task: TaskId, memory: u64) {
        if self.tasks.len() == self.capacity() {
            self.rebuild();
        }
        self.tasks.push(task);
        self.set(self.tasks.len() - 1, memory.min(EMPTY - 1));
    }

    /// Drops the empty positions, and leaves at least as many free ones as there are tasks.
    fn rebuild(&mut self) {
        let memories = self.least[self.capacity()..].iter().copied();
        let kept = self.tasks.iter().copied().zip(memories).filter(|(_, memory)| *memory != EMPTY);
        let (tasks, memories): (Vec<TaskId>, Vec<u64>) = kept.unzip();
        let capacity = (2 * tasks.len()).next_power_of_two();
        let mut least = vec![EMPTY; 2 * capacity];
        least[capacity..][..memories.len()].copy_from_slice(&memories);
        for node in (1..capacity).rev() {
            least[node] = least[2 * node].min(least[2 * node + 1]);
        }
        *self = Self { tasks, least };
    }

    fn set(&mut self, position: usize, memory: u64) {
        let mut node = self.capacity() + position;
        self.least[node] = memory;
        while node > 1 {
            node /= 2;
            self.least[node] = self.least[2 * node].min(self.least[2 * node + 1]);
        }
    }

    /// Returns the first task that needs at most `memory` and that `accepts` accepts.
    pub(super) fn first(&self, memory: u64, accepts: impl Fn(TaskId) -> bool) -> Option<TaskId> {
        Some(self.tasks[self.find(1, QueueEnd::First, memory.min(EMPTY - 1), &accepts)?])
    }

    /// Removes the task nearest to an end that needs at most `memory` and that `accepts` accepts.
    pub(super) fn take(
        &mut self,
        end: QueueEnd,
        memory: u64,
        accepts: impl Fn(TaskId) -> bool,
    ) -> Option<TaskId> {
        let position = self.find(1, end, memory.min(EMPTY - 1), &accepts)?;
        self.set(position, EMPTY);
        Some(self.tasks[position])
    }

    fn find(
        &self,
        node: usize,
        end: QueueEnd,
        memory: u64,
        accepts: &impl Fn(TaskId) -> bool,
    ) -> Option<usize> {
        if *self.least.get(node)? > memory {
            return None;
        }
        if let Some(position) = node.checked_sub(self.capacity()) {
            return accepts(self.tasks[position]).then_some(position);
        }
        let near = 2 * node + usize::from(end == QueueEnd::Last);
        self.find(near, end, memory, accepts).or_else(|| self.find(near ^ 1, end, memory, accepts))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_queue_agrees_with_a_scan(steps in prop::collection::vec((0_u8..5, 0_u64..6), 1..200)) {
            let (mut queue, mut plain) = (FitQueue::default(), Vec::new());
            for (number, (action, memory)) in (0..).zip(steps) {
                if action > 1 {
                    queue.push(TaskId(number), memory);
                    plain.push((TaskId(number), memory));
                    continue;
                }
                let accepts = |task: TaskId| task.0 % 7 != number % 7;
                let fits = |(task, needed): &(TaskId, u64)| *needed <= memory && accepts(*task);
                let (end, at) = match action {
                    0 => (QueueEnd::First, plain.iter().position(fits)),
                    _ => (QueueEnd::Last, plain.iter().rposition(fits)),
                };
                prop_assert_eq!(queue.take(end, memory, accepts), at.map(|at| plain.remove(at).0));
                prop_assert_eq!(queue.least_memory(), plain.iter().map(|(_, it)| *it).min());
            }
        }
    }
}
