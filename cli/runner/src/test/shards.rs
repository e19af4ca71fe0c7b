//! Divides the tests of a suite into shards: the tests of one command. The machine is pure.
//!
//! Long tests come first, and shards get smaller towards the end, so that all cores finish together (guided
//! self-scheduling: Polychronopoulos and Kuck, 1987). Tests that may share a state, such as those of a file of pytest, stay together.
//!
//! Nothing is known about a test before a shard has ended, and then it is too late to use the other cores. So a shard
//! gets no more than an equal part of the tests without an estimate, and returns those for which its time is up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::kind::Test;

/// Minimum duration of a shard, in starts of its program, unless a core would be idle otherwise.
const STARTS: u32 = 20;

/// Longest start of a program that is assumed, apart from loading files of tests.
const START_MAX: Duration = Duration::from_millis(500);

/// Duration above which a shard is not made longer. A failure is shown when its shard ends.
const LONG: Duration = Duration::from_secs(2);

/// Duration that is assumed until a test of the suite has run.
const UNKNOWN: Duration = Duration::from_millis(100);

/// Maximum size of the names in a shard. They may be one argument, of which Linux allows 128 KiB.
const NAME_BYTES_MAX: usize = 64 * 1024;

/// The same for tests in files, whose names are arguments of their own. Linux allows 2 MiB for all.
const ARGUMENT_BYTES_MAX: usize = 1024 * 1024;

/// Returns the space that a test takes among the arguments, with two pointers and the ends of two words.
fn bytes_of(test: &Test) -> usize {
    let file = test.file.as_ref().filter(|_| !test.is_tied).map_or(0, String::len);
    test.name.len() + file + if test.file.is_some() { 19 } else { 1 }
}

/// Tests that only run together, by their positions in the suite.
struct Unit {
    tests: Vec<usize>,
    /// Duration of their last run.
    time: Option<Duration>,
    has_file: bool,
    bytes: usize,
}

impl Unit {
    fn of(tests: &[Test], positions: &[usize], time: Option<Duration>) -> Self {
        let bytes = positions.iter().map(|at| bytes_of(&tests[*at])).sum();
        Self {
            tests: positions.to_vec(),
            time,
            has_file: tests[positions[0]].file.is_some(),
            bytes,
        }
    }
}

/// Number and total duration of some tests that have run.
#[derive(Clone, Copy, Default)]
struct Measured(u32, Duration);

/// The tests of one command.
#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    pub(super) tests: Vec<usize>,
    /// Time after which the command should leave its other tests to further ones.
    pub(super) patience: Option<Duration>,
}

/// Tests that wait, and shards that run.
#[derive(Default)]
pub(super) struct Shards {
    units: VecDeque<Unit>,
    /// Shards that run again as they are.
    pub(super) fixed: VecDeque<Vec<usize>>,
    /// Time that the program needs to start; none if each unit needs a command of its own.
    start: Option<Duration>,
    /// Expected ends of the shards that run, by their first tests.
    running: BTreeMap<usize, Duration>,
    /// Number of the tests that had no duration at first.
    new_count: usize,
    measured: Measured,
    /// The same for the shard that has ended last.
    latest: Measured,
}

/// Splits positions of tests wherever a test is not tied to the previous one.
pub(super) fn units<'p>(
    tests: &[Test],
    positions: &'p [usize],
) -> impl Iterator<Item = &'p [usize]> {
    positions.chunk_by(|one, next| one < next && tests[one + 1..=*next].iter().all(|it| it.is_tied))
}

/// Returns true if a unit has all tests that are tied to its own.
pub(super) fn is_whole(tests: &[Test], unit: &[usize]) -> bool {
    let next = unit[0] + unit.len();
    unit.last() == Some(&(next - 1))
        && (unit[0] == 0 || !tests[unit[0]].is_tied)
        && tests.get(next).is_none_or(|it| !it.is_tied)
}

/// Estimates how long a shard takes before its first test. Like the listing, it loads all files of tests.
pub(super) fn start_of(tests: &[Test], listing: Duration) -> Duration {
    if tests.iter().any(|test| test.file.is_some()) { listing } else { listing.min(START_MAX) }
}

impl Shards {
    /// Queues the tests at these positions. `time_of` returns the last duration of a test.
    pub(super) fn new(
        tests: &[Test],
        positions: &[usize],
        start: Option<Duration>,
        time_of: impl Fn(&Test) -> Option<Duration>,
    ) -> Self {
        let time = |unit: &[usize]| unit.iter().map(|at| time_of(&tests[*at])).sum();
        let mut all =
            Vec::from_iter(units(tests, positions).map(|it| Unit::of(tests, it, time(it))));
        // A new test may be long, and is likely to fail.
        all.sort_by_key(|unit| Reverse(unit.time.unwrap_or(Duration::MAX)));
        let new_count = all.iter().filter(|it| it.time.is_none()).map(|it| it.tests.len()).sum();
        Self { units: all.into(), start, new_count, ..Self::default() }
    }

    /// Adds the duration of a test to the estimates for those that have never run.
    pub(super) fn measure(&mut self, time: Duration) {
        for Measured(count, total) in [&mut self.measured, &mut self.latest] {
            (*count, *total) = (*count + 1, total.saturating_add(time));
        }
    }

    /// Notes that a shard no longer runs.
    pub(super) fn end(&mut self, shard: &[usize]) {
        self.running.retain(|first, _| shard.first() != Some(first));
        self.latest = Measured::default();
    }

    /// Queues the tests that a shard has not begun. They are expected to be as slow as those that it has run.
    pub(super) fn put_back(&mut self, tests: &[Test], positions: &[usize]) {
        for unit in Vec::from_iter(units(tests, positions)).into_iter().rev() {
            let Measured(count, total) = self.latest;
            let time = total.checked_div(count).map(|each| each.mul_f64(unit.len() as f64));
            self.units.push_front(Unit::of(tests, unit, time));
        }
    }

    fn estimate(&self, unit: &Unit) -> Duration {
        let Measured(count, total) = self.measured;
        let guess = || ((total + UNKNOWN) / (count + 1)).mul_f64(unit.tests.len() as f64);
        unit.time.unwrap_or_else(guess)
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

    /// Removes the next shard at the time `now`. `width` commands can run at the same time.
    pub(super) fn take(&mut self, now: Duration, width: usize) -> Option<Batch> {
        assert!(width > 0, "a shard needs a core");
        if let Some(tests) = self.fixed.pop_front() {
            return Some(Batch { tests, patience: None });
        }
        let Some(start) = self.start else {
            return Some(Batch { tests: self.units.pop_front()?.tests, patience: None });
        };
        let running: Duration = self.running.values().map(|end| end.saturating_sub(now)).sum();
        let share = (self.time_left() + running).div_f64(width as f64);
        let wanted = (share / 2).min(LONG).max(start * STARTS).min(share.max(start * 2));
        let (mut tests, mut bytes, mut blind) = (Vec::new(), 0, 0);
        let (mut time, mut known_time) = (Duration::ZERO, Duration::ZERO);
        // The last unit may exceed the time. A remainder would need another wave of shards.
        while let Some(unit) = self.units.front() {
            let known = unit.time;
            bytes += unit.bytes;
            let is_full = known.is_none() && blind >= self.new_count.div_ceil(width).max(1);
            let bytes_max = if unit.has_file { ARGUMENT_BYTES_MAX } else { NAME_BYTES_MAX };
            if !tests.is_empty() && (is_full || time >= wanted || bytes > bytes_max) {
                break;
            }
            blind += if known.is_none() { unit.tests.len() } else { 0 };
            time += self.estimate(unit);
            known_time += known.unwrap_or_default();
            tests.extend(self.units.pop_front()?.tests);
        }
        tests.sort_unstable();
        self.running.insert(*tests.first()?, now + time);
        let expected = if self.measured.0 > 0 { time } else { known_time };
        let patience = (width > 1).then(|| LONG.max(start * 4).max(expected * 2));
        Some(Batch { tests, patience })
    }
}

#[cfg(test)]
mod tests;
