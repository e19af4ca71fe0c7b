//! Divides the tests of a suite into shards: the tests of one command.
//!
//! Long tests come first, and shards get smaller towards the end, so that all cores finish together (guided
//! self-scheduling: Polychronopoulos and Kuck, 1987). Tests that share a fixture stay together.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::kind::Test;

/// Minimum duration of a shard, in starts of its program, unless a core would be idle otherwise.
const STARTS: u32 = 10;

/// Longest start of a program that is assumed, apart from loading a file of tests.
const START_MAX: Duration = Duration::from_millis(500);

/// Duration above which a shard is not made longer. A failure is shown when its shard ends.
const LONG: Duration = Duration::from_secs(2);

/// Duration that is assumed until a test of the suite has run.
const UNKNOWN: Duration = Duration::from_millis(50);

/// Maximum size of the names in a shard. They may be one argument, of which Linux allows 128 KiB.
const NAME_BYTES_MAX: usize = 64 * 1024;

/// Tests that only run together, by their positions in the suite.
struct Unit {
    tests: Vec<usize>,
    /// Duration of their last run.
    time: Option<Duration>,
    name_bytes: usize,
}

/// Tests that wait.
#[derive(Default)]
pub(super) struct Shards {
    units: VecDeque<Unit>,
    /// Shards that run again as they are.
    pub(super) fixed: VecDeque<Vec<usize>>,
    /// Time that the program needs to start; none if each test needs a command of its own.
    start: Option<Duration>,
    /// Number and total duration of the tests that have run.
    measured: (u32, Duration),
}

/// Splits positions of tests wherever a test is not tied to the previous one.
pub(super) fn units<'p>(
    tests: &[Test],
    positions: &'p [usize],
) -> impl Iterator<Item = &'p [usize]> {
    positions.chunk_by(|one, next| one < next && tests[one + 1..=*next].iter().all(|it| it.is_tied))
}

/// Estimates how long a shard takes before its first test. The listing loads all files of tests, and a shard at least one.
pub(super) fn start_of(tests: &[Test], listing: Duration) -> Duration {
    let files = BTreeSet::from_iter(tests.iter().filter_map(|test| test.file.as_ref())).len();
    let file = listing.checked_div(u32::try_from(files).unwrap_or(u32::MAX));
    listing.min(START_MAX).max(file.unwrap_or_default())
}

impl Shards {
    /// Queues the tests at these positions. `time_of` returns the last duration of a test.
    pub(super) fn new(
        tests: &[Test],
        positions: &[usize],
        start: Option<Duration>,
        time_of: impl Fn(&Test) -> Option<Duration>,
    ) -> Self {
        let time = |group: &[usize]| -> Option<Duration> {
            group.iter().map(|at| time_of(&tests[*at])).sum()
        };
        let is_same_file = |one: &usize, next: &usize| {
            tests[*one].file.is_some() && tests[*one].file == tests[*next].file
        };
        let mut files: Vec<&[usize]> = positions.chunk_by(is_same_file).collect();
        // A new test may be long, and is likely to fail.
        files.sort_by_cached_key(|file| Reverse(time(file).unwrap_or(Duration::MAX)));
        let units = files.into_iter().flat_map(|file| units(tests, file)).map(|unit| Unit {
            tests: unit.to_vec(),
            time: time(unit),
            name_bytes: unit.iter().map(|at| tests[*at].name.len() + 1).sum(),
        });
        Self { units: units.collect(), start, ..Self::default() }
    }

    /// Adds the duration of a test to the estimate for those that have never run.
    pub(super) fn measure(&mut self, time: Duration) {
        self.measured = (self.measured.0 + 1, self.measured.1 + time);
    }

    fn estimate(&self, unit: &Unit) -> Duration {
        let (count, time) = self.measured;
        unit.time
            .unwrap_or_else(|| ((time + UNKNOWN) / (count + 1)).mul_f64(unit.tests.len() as f64))
    }

    fn time_left(&self) -> Duration {
        self.units.iter().map(|unit| self.estimate(unit)).sum()
    }

    /// Returns the rank of the next shard among those of other suites, or nothing if no test waits.
    pub(super) fn urgency(&self) -> Option<Duration> {
        let fixed = self.fixed.front().map(|_| Duration::MAX);
        fixed.or_else(|| Some(self.estimate(self.units.front()?)))
    }

    /// Estimates how many shards the waiting tests will make.
    pub(super) fn estimated_count(&self) -> usize {
        let shards =
            |start: Duration| self.time_left().div_duration_f64(LONG.max(start * STARTS)).ceil();
        let count = self.start.map_or(usize::MAX, |start| shards(start) as usize);
        self.fixed.len() + count.min(self.units.len())
    }

    /// Removes these tests, which are sorted, if all of them wait and none is tied to another one.
    pub(super) fn remove(&mut self, shard: &[usize]) -> bool {
        let is_inside = |unit: &Unit| unit.tests.iter().all(|at| shard.binary_search(at).is_ok());
        let count: usize =
            self.units.iter().filter(|unit| is_inside(unit)).map(|unit| unit.tests.len()).sum();
        self.units.retain(|unit| count < shard.len() || !is_inside(unit));
        count == shard.len()
    }

    /// Removes the test that would run last, with those that it is tied to.
    pub(super) fn take_shortest(&mut self) -> Option<Vec<usize>> {
        Some(self.units.pop_back()?.tests)
    }

    /// Removes the next shard. `width` commands can run at the same time.
    pub(super) fn take(&mut self, width: usize) -> Option<Vec<usize>> {
        if let Some(shard) = self.fixed.pop_front() {
            return Some(shard);
        }
        let Some(start) = self.start else { return Some(self.units.pop_front()?.tests) };
        let share = self.time_left().div_f64(width as f64);
        let wanted = (share / 2).min(LONG).max(start * STARTS).min(share.max(start * 2));
        let (mut shard, mut time, mut bytes) = (Vec::new(), Duration::ZERO, 0);
        while let Some(unit) = self.units.front() {
            (time, bytes) = (time + self.estimate(unit), bytes + unit.name_bytes);
            if !shard.is_empty() && (time > wanted || bytes > NAME_BYTES_MAX) {
                break;
            }
            shard.extend(self.units.pop_front()?.tests);
        }
        shard.sort_unstable();
        Some(shard).filter(|shard| !shard.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns all shards of tests whose names are their durations in ms.
    fn shards_of(tests: &[Test], start_ms: u64, width: usize) -> Vec<Vec<usize>> {
        let time_of = |test: &Test| test.name.parse().ok().map(Duration::from_millis);
        let start = Some(Duration::from_millis(start_ms));
        let mut shards = Shards::new(tests, &Vec::from_iter(0..tests.len()), start, time_of);
        std::iter::from_fn(|| shards.take(width)).collect()
    }

    #[test]
    fn long_tests_come_first_and_short_ones_share_a_start() {
        let mut tests = vec![Test::named("10"); 10_000];
        tests[7] = Test::named("60000");
        let shards = shards_of(&tests, 300, 4);
        assert_eq!((&shards[0], shards[1].len()), (&vec![7], 300));
        assert!(shards.last().unwrap().len() <= 60 && shards.len() < 45, "{}", shards.len());
    }

    #[test]
    fn a_large_file_makes_a_long_start() {
        let start = |files: usize| {
            let test = |nth| Test { file: Some(format!("{nth}.py")), ..Test::named("") };
            start_of(&Vec::from_iter((0..files).map(test)), Duration::from_secs(4)).as_millis()
        };
        assert_eq!([0, 1, 2, 100].map(start), [500, 4000, 2000, 500]);
    }

    proptest! {
        #[test]
        fn each_test_runs_once_and_with_those_that_it_is_tied_to(
            tests in prop::collection::vec(("[0-9]{0,3}", any::<bool>()), 0..60),
            start_ms in 0..200_u64,
            width in 1..9_usize,
        ) {
            let file = Some("file".to_owned());
            let tests: Vec<_> = tests.into_iter().map(|(name, is_tied)| Test { name, file: file.clone(), is_tied }).collect();
            let shards = shards_of(&tests, start_ms, width);
            prop_assert_eq!(shards.concat(), Vec::from_iter(0..tests.len()));
            prop_assert!(shards.iter().skip(1).all(|shard| !tests[shard[0]].is_tied));
        }
    }
}
