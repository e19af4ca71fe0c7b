//! Turns waiting tests into commands of the runner, as soon as they have [seats](super::seats).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use mesh_node::driver::Place;
use mesh_recorder::{RecordOptions, RecordedCommand, RecordedEnd, Role};

use super::kind::Test;
use super::seats::{Demand, Seat};
use super::shards::Batch;
use super::{Run, SuiteRun, TestOptions};
use crate::{Need, Task};

/// The tests of a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    /// Position of their suite.
    pub(super) suite: usize,
    /// Their positions in it; none for the listing.
    pub(super) tests: Vec<usize>,
    /// Reused tests that run with them, only for their effects.
    pub(super) prelude: Vec<usize>,
    pub(super) seat: Seat,
    /// Its parts, if they run at the same time, each with a seat of its own.
    pub(super) lanes: Vec<Self>,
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

    pub(super) fn task(self, command: RecordedCommand, options: &TestOptions) -> Task<Self> {
        let (has_network, timeout) = (options.has_network, options.timeout);
        let timeout = timeout.filter(|_| !self.tests.is_empty());
        let options =
            RecordOptions { role: Role::Test, has_network, timeout, ..RecordOptions::default() };
        Task { tag: self, command, options, items: Vec::new() }
    }
}

impl Run<'_> {
    /// Adds a shard, which starts before those that its suite has not made yet.
    pub(super) fn enqueue(&mut self, shard: Shard, way: Way) {
        self.waiting.push_back(self.waiting_for(shard, way));
    }

    pub(super) fn waiting_for(&self, shard: Shard, way: Way) -> Waiting {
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
            if !self.start_in_lanes() {
                let Some(shard) = self.next_shard(self.pool.width()) else { return };
                self.try_start(self.waiting_for(shard, Way::Anywhere));
            }
        }
    }

    fn try_start(&mut self, waiting: Waiting) {
        let way = waiting.2;
        if let Some(shard) = self.seat(waiting) {
            self.start(shard, way);
        }
    }

    /// Gives a shard a seat, or makes it wait for one.
    pub(super) fn seat(&mut self, Waiting(shard, demand, way): Waiting) -> Option<Shard> {
        let width = self.pool.width();
        let has_room =
            if way == Way::Anywhere { self.pool.has_room() } else { !self.pool.is_halted() };
        if !has_room || !self.seats.admits(&demand, width) {
            self.waiting.push_back(Waiting(shard, demand, way));
            return None;
        }
        let (cores, number) = (demand.cores, self.seats.enter(demand));
        let seat = Seat { number, width: width.max(number + 1), cores, run: self.id, ..shard.seat };
        Some(Shard { seat, ..shard })
    }

    pub(super) fn start(&mut self, shard: Shard, way: Way) {
        let mut task = self.task_of(shard);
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
        let mut all = [&shard.prelude[..], &shard.tests].concat();
        all.sort_unstable();
        let words = run.suite.kind.run_at(&run.with_needs(&all), shard.seat);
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
        shard.task(command, options)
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
