//! Turns waiting tests into commands of the runner, as soon as they have [seats](super::seats).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::time::Duration;

use mesh_node::driver::Place;
use mesh_recorder::{RecordOptions, RecordedCommand, RecordedEnd, Role, RunDate};

use super::kind::{Seat, Test};
use super::seats::Demand;
use super::shards::Batch;
use super::{Run, SuiteRun, TestOptions};
use crate::{Need, Task};

/// Maximum time limit, which the clock can still add to the present.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The tests of a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    /// Position of their suite.
    pub(super) suite: usize,
    /// Their positions in it; none for the listing.
    pub(super) tests: Vec<usize>,
    pub(super) seat: Seat,
    /// The date of its job, if it has run before this call.
    pub(super) date: Option<RunDate>,
    /// True if it gets the variables that the project withholds, because it reads one. It then runs here.
    pub(super) has_withheld: bool,
    /// True if it is not watched, because its tests have the inputs of their last runs unless their verdicts change.
    pub(super) repeats: bool,
}

/// Way in which a shard runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Anywhere,
    Here,
    /// Its failure may be due to mesh, so that only the verdict of a plain run counts.
    Unwatched,
}

impl Way {
    /// Returns the way in which a failed shard has to run again before its failure counts.
    ///
    /// A second sandbox confirms nothing, not even one on this machine: all refuse the same system calls.
    pub(super) fn to_confirm(end: &RecordedEnd, place: Place) -> Option<Self> {
        match place {
            _ if end.is_disturbed => Some(Self::Unwatched),
            Place::Elsewhere => Some(Self::Here),
            Place::Here => None,
        }
    }
}

/// A shard that waits for a seat.
pub(super) struct Waiting(Shard, Demand, Way);

impl Shard {
    pub(super) fn new(suite: usize, tests: Vec<usize>) -> Self {
        Self { suite, tests, ..Self::default() }
    }
}

impl Run<'_> {
    /// Adds a shard, which starts before those that its suite has not made yet.
    pub(super) fn enqueue(&mut self, shard: Shard, way: Way) {
        self.waiting.push_back(self.waiting_for(shard, way));
    }

    fn waiting_for(&self, shard: Shard, way: Way) -> Waiting {
        let run = &self.suites[shard.suite];
        let demand = Demand::of(&run.with_needs(&shard.tests), run.limit, self.jobs);
        let repeats =
            run.piece.is_none() && shard.tests.iter().all(|at| run.unwatched.contains(at));
        Waiting(Shard { repeats, ..shard }, demand, if repeats { Way::Unwatched } else { way })
    }

    /// Starts the shards that may start. With `makes_more`, makes further ones while the runner has room.
    pub(super) fn start_shards(&mut self, makes_more: bool) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.try_start(waiting);
        }
        while makes_more && self.pool.has_room() {
            let Some(shard) = self.next_shard(self.pool.width()) else { return };
            self.try_start(self.waiting_for(shard, Way::Anywhere));
        }
    }

    /// Gives a shard a seat and starts it, or makes it wait for one.
    fn try_start(&mut self, Waiting(shard, demand, way): Waiting) {
        let width = self.pool.width();
        let has_room =
            if way == Way::Anywhere { self.pool.has_room() } else { !self.pool.is_halted() };
        if !has_room || !self.seats.admits(&demand, width) {
            return self.waiting.push_back(Waiting(shard, demand, way));
        }
        let (cores, number) = (demand.cores, self.seats.enter(demand));
        let seat = Seat { number, width: width.max(number + 1), cores, run: self.id, ..shard.seat };
        let mut task = self.task_of(Shard { seat, ..shard });
        task.options.is_unwatched = way == Way::Unwatched;
        self.pool.submit(task, if way == Way::Anywhere { Need::Anywhere } else { Need::Here });
    }

    /// Returns the most urgent shard of the suites that have not reached their limits.
    pub(super) fn next_shard(&mut self, width: usize) -> Option<Shard> {
        let may_start = |run: &SuiteRun| self.seats.admits(&Demand::of(&[], run.limit, 1), width);
        let suites = self.suites.iter_mut().enumerate().filter(|(_, run)| may_start(run));
        let (suite, run) = suites.max_by_key(|(_, run)| run.shards.urgency())?;
        let width = width.min(run.limit.unwrap_or(width));
        let Batch { tests, patience } = run.shards.take(self.began.elapsed(), width)?;
        Some(Shard { seat: Seat { patience, ..Seat::default() }, ..Shard::new(suite, tests) })
    }

    pub(super) fn task_of(&self, shard: Shard) -> Task<Shard> {
        let run = &self.suites[shard.suite];
        if let Some(piece) = &run.piece {
            return piece.task(run, shard, self.options);
        }
        let seat = Seat { timeout: self.options.timeout, ..shard.seat };
        let words = run.suite.kind.run_at(&run.with_needs(&shard.tests), seat);
        run.task(shard, words, self.options)
    }
}

impl SuiteRun {
    /// Returns the command of a shard, which has these words.
    pub(super) fn task(
        &self,
        shard: Shard,
        words: Vec<OsString>,
        options: &TestOptions,
    ) -> Task<Shard> {
        let mut command = RecordedCommand { words, ..self.suite.listing.clone() };
        // Nobody sees what a suite in one piece reads, and its verdicts are not shared.
        if shard.has_withheld || self.one_piece().is_some() && !shard.tests.is_empty() {
            command.environment.extend(self.withheld.all.clone());
        }
        command.environment.extend(self.suite.seeds.clone());
        // One process runs all of these tests, whatever time the first ones take.
        let count = match self.piece.is_some() || self.suite.kind.limits_time() {
            true => u32::try_from(shard.tests.len() + 1).unwrap_or(u32::MAX),
            false => 1,
        };
        let timeout = options.timeout.filter(|_| !shard.tests.is_empty() || self.piece.is_some());
        let options = RecordOptions {
            role: Role::Test,
            has_network: options.has_network,
            timeout: timeout.map(|each| each.saturating_mul(count).min(TIMEOUT_MAX)),
            ..RecordOptions::default()
        };
        Task { tag: shard, command, options, items: Vec::new() }
    }

    /// Returns the tests at these positions, and those that they need.
    pub(super) fn with_needs(&self, positions: &[usize]) -> Vec<&Test> {
        self.tests(&with_needs(&self.record.tests, positions))
    }
}

/// Adds the positions of the tests that those at these positions need.
pub(super) fn with_needs(tests: &[Test], positions: &[usize]) -> Vec<usize> {
    if positions.iter().all(|at| tests[*at].needs.is_empty()) {
        return positions.to_vec();
    }
    let by_name = BTreeMap::from_iter(tests.iter().map(|test| &test.name).zip(0..));
    let (mut all, mut left) = (BTreeSet::new(), positions.to_vec());
    while let Some(at) = left.pop() {
        if all.insert(at) {
            left.extend(tests[at].needs.iter().filter_map(|name| by_name.get(name)));
        }
    }
    all.into_iter().collect()
}
