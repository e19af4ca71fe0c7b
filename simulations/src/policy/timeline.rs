//! Plan of one core: its tasks by start, and an index that finds the first gap of a given length in
//! O(log n). Times are in seconds, and never negative.

use std::collections::BTreeMap;

use mesh_protocol::random::Random;

use crate::workload::TaskId;

/// Planned tasks of a core.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Tasks that were not placed, by the bits of their start and end, and the order of planning.
    waiting: BTreeMap<(u64, u64, u32), TaskId>,
    planned: u32,
    /// End of the last task that was placed.
    placed_until: f64,
    /// End of the last task.
    end: f64,
    /// Idle times before `end`: a treap by start.
    gaps: Vec<Gap>,
    root: Option<usize>,
}

#[derive(Debug)]
struct Gap {
    start: f64,
    end: f64,
    /// Length of the longest gap in this subtree.
    longest: f64,
    children: [Option<usize>; 2],
}

impl Timeline {
    /// Returns the next task to place.
    pub(super) fn first(&self) -> Option<TaskId> {
        self.waiting.values().next().copied()
    }

    /// Records that the next task was placed.
    pub(super) fn advance(&mut self) {
        if let Some(((_, end, _), _)) = self.waiting.pop_first() {
            self.placed_until = f64::from_bits(end);
        }
    }

    /// Returns the earliest start from `from` on of a gap of this duration, after the tasks that
    /// were placed already. Tasks can therefore always run in the planned order.
    pub(super) fn earliest(&self, from: f64, duration: f64) -> f64 {
        let from = from.max(self.placed_until);
        if duration == 0.0 {
            // Such a task also fits between two adjacent ones.
            let before = self.waiting.range(..(from.to_bits(), 0, 0)).next_back();
            return before.map_or(from, |((_, end, _), _)| from.max(f64::from_bits(*end)));
        }
        self.search(self.root, from, duration).unwrap_or(from.max(self.end))
    }

    fn search(&self, node: Option<usize>, from: f64, duration: f64) -> Option<f64> {
        let gap = &self.gaps[node?];
        // Lengths are rounded differently from the sum below, which decides.
        if gap.longest + 4.0 * f64::EPSILON * self.end < duration {
            return None;
        }
        let [earlier, later] = gap.children;
        let start = from.max(gap.start);
        self.search(earlier.filter(|_| from < gap.start), from, duration)
            .or_else(|| (start + duration <= gap.end).then_some(start))
            .or_else(|| self.search(later, from, duration))
    }

    /// Plans a task at a start that [`Self::earliest`] returned.
    pub(super) fn insert(&mut self, start: f64, end: f64, task: TaskId) {
        self.waiting.insert((start.to_bits(), end.to_bits(), self.planned), task);
        self.planned += 1;
        let idle = match start >= self.end {
            true => Some((std::mem::replace(&mut self.end, end), start)),
            false => self.cut(self.root, start).map(|until| (end, until)),
        };
        if let Some((start, end)) = idle.filter(|(start, end)| start < end) {
            self.gaps.push(Gap { start, end, longest: end - start, children: [None; 2] });
            self.root = Some(self.link(self.root, self.gaps.len() - 1));
        }
    }

    /// Ends the gap that contains `at` there, and returns its previous end.
    fn cut(&mut self, node: Option<usize>, at: f64) -> Option<f64> {
        let node = node?;
        let gap = &mut self.gaps[node];
        let until = if gap.start <= at && at < gap.end {
            Some(std::mem::replace(&mut gap.end, at))
        } else {
            let child = gap.children[usize::from(at >= gap.start)];
            self.cut(child, at)
        };
        self.update(node);
        until
    }

    /// Inserts a gap into a subtree, and returns the new root of the subtree.
    fn link(&mut self, node: Option<usize>, new: usize) -> usize {
        let Some(node) = node else { return new };
        let side = usize::from(self.gaps[new].start >= self.gaps[node].start);
        let child = self.link(self.gaps[node].children[side], new);
        let priority = |node: usize| Random::new(node as u64).bits();
        if priority(child) <= priority(node) {
            self.gaps[node].children[side] = Some(child);
            self.update(node);
            return node;
        }
        self.gaps[node].children[side] = self.gaps[child].children[1 - side].replace(node);
        self.update(node);
        self.update(child);
        child
    }

    fn update(&mut self, node: usize) {
        let gap = &self.gaps[node];
        let below = gap.children.iter().flatten().map(|child| self.gaps[*child].longest);
        self.gaps[node].longest = below.fold(gap.end - gap.start, f64::max);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_agrees_with_a_scan(tasks in prop::collection::vec((0_u32..300, 0_u32..9), 1..120)) {
            let (mut timeline, mut slots) = (Timeline::default(), Vec::<(f64, f64)>::new());
            for (from, duration) in tasks {
                let (from, duration) = (f64::from(from) / 10.0, f64::from(duration) / 10.0);
                let mut start = from;
                for &(begin, end) in slots.iter().filter(|slot| slot.1 > from) {
                    if start + duration <= begin {
                        break;
                    }
                    start = start.max(end);
                }
                prop_assert_eq!(timeline.earliest(from, duration), start);
                let slot = (start, start + duration);
                slots.insert(slots.partition_point(|other| *other <= slot), slot);
                timeline.insert(slot.0, slot.1, TaskId(0));
            }
        }
    }
}
