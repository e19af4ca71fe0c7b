//! Decides which shards may run at the same time, and numbers those that do. The machine is pure.

use std::collections::{BTreeMap, BTreeSet};

use super::kind::Test;

/// Needs of a shard while it runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    pub(super) cores: usize,
    is_alone: bool,
    locks: BTreeSet<String>,
    /// Maximum number of the shards with a limit that run at the same time.
    limit: Option<usize>,
}

impl Demand {
    /// Returns the needs of these tests, for which at most `cores_max` cores are reserved.
    pub(super) fn of(tests: &[&Test], limit: Option<usize>, cores_max: usize) -> Self {
        let cores = tests.iter().map(|test| test.cores).max().unwrap_or_default();
        Self {
            cores: cores.min(cores_max).min(limit.unwrap_or(usize::MAX)).max(1),
            is_alone: tests.iter().any(|test| test.is_alone),
            locks: tests.iter().flat_map(|test| test.locks.iter().cloned()).collect(),
            limit,
        }
    }
}

/// Demands of the shards that run, by the numbers of their seats.
#[derive(Default)]
pub(super) struct Seats(BTreeMap<usize, Demand>);

impl Seats {
    /// Returns true if a shard may start. `width` commands can run at the same time.
    pub(super) fn admits(&self, new: &Demand, width: usize) -> bool {
        let all = || self.0.values().chain([new]);
        let limits = || all().filter_map(|it| it.limit);
        let count = limits().count();
        // Without wide shards, the runner decides. It sends some commands ahead.
        let is_crowded =
            all().any(|it| it.cores > 1) && all().map(|it| it.cores).sum::<usize>() > width;
        self.0.is_empty()
            || !is_crowded
                && !all().any(|it| it.is_alone)
                && limits().all(|limit| count <= limit)
                && self.0.values().all(|it| it.locks.is_disjoint(&new.locks))
    }

    /// Adds a shard, and returns the lowest free number.
    pub(super) fn enter(&mut self, demand: Demand) -> usize {
        let number = self.0.keys().zip(0..).take_while(|(taken, nth)| *taken == nth).count();
        assert!(self.0.insert(number, demand).is_none(), "a seat is taken twice");
        number
    }

    pub(super) fn leave(&mut self, number: usize) {
        assert!(self.0.remove(&number).is_some(), "a seat is left twice");
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {

        #[test]
        fn shards_that_exclude_each_other_never_run_together(
            shards in prop::collection::vec((0..4_usize, 0..8_u8, prop::option::of("[ab]"), any::<usize>()), 0..40),
            (limit, width) in (prop::option::of(1..4_usize), 3..8_usize),
        ) {
            let mut seats = Seats::default();
            for (cores, rarely, lock, ending) in shards {
                let test = Test { cores, is_alone: rarely == 0, locks: Vec::from_iter(lock), ..Test::default() };
                let demand = Demand::of(&[&test], limit, width);
                while seats.0.len() == width || !seats.admits(&demand, width) {
                    let number = *seats.0.keys().nth(ending % seats.0.len()).unwrap();
                    seats.leave(number);
                }
                prop_assert!(seats.enter(demand) < width);
                let running = Vec::from_iter(seats.0.values());
                let locks = Vec::from_iter(running.iter().flat_map(|it| &it.locks));
                prop_assert_eq!(BTreeSet::from_iter(&locks).len(), locks.len());
                prop_assert!(running.len() == 1 || running.iter().all(|it| !it.is_alone));
                prop_assert!(running.len() <= limit.unwrap_or(width));
                prop_assert!(running.iter().map(|it| it.cores).sum::<usize>() <= width);
            }
        }
    }
}
