//! The sessions of one requester take turns on its workers.

use super::super::tuning::BATCH_FACTOR;
use super::*;
use crate::random::Random;

const STEP: Span = Span::from_s(2);

/// Workers that end all their leases after each [`STEP`].
struct Pool {
    bench: Bench,
    workers: u64,
    sessions: BTreeMap<ThunkName, u64>,
}

impl Pool {
    fn new(placement: PlacementName, workers: u64, slots: u32) -> Self {
        let mut bench = Bench::new();
        let policy = LeasePolicy { placement: placement.make(1), ..LeasePolicy::default() };
        bench.leases = Leases::new(policy, MACHINE);
        (1..=workers).for_each(|number| _ = bench.open(number, slots, 0));
        Self { bench, workers, sessions: BTreeMap::new() }
    }

    fn submit(&mut self, session: u64, tasks: u64) {
        for _ in 0..tasks {
            self.sessions.insert(self.bench.ready_in(SessionId(session), 1), session);
        }
    }

    /// Returns the sessions of the tasks that have ended.
    fn step(&mut self) -> Vec<u64> {
        let granted = self.bench.granted_leases();
        let ends = granted.into_iter().map(|(claimant, lease, name)| {
            let ClaimantId::Stream(StreamId(worker)) = claimant else { unreachable!() };
            self.bench.receive(worker, FromWorker::Started(lease));
            (worker, lease, name)
        });
        let ends = Vec::from_iter(ends);
        self.bench.now = self.bench.now + STEP;
        (1..=self.workers).for_each(|worker| feign(&mut self.bench, worker..=worker));
        for (worker, lease, name) in &ends {
            self.bench.receipt(*worker, *lease, Ok(reduced(*name)));
        }
        ends.iter().map(|(.., name)| self.sessions[name]).collect()
    }

    fn steps(&mut self, count: usize) -> Vec<u64> {
        (0..count).flat_map(|_| self.step()).collect()
    }
}

#[test]
fn a_small_build_goes_before_the_rest_of_a_batch_with_every_policy() {
    for (name, placement) in PlacementName::ALL {
        let mut pool = Pool::new(placement, 3, 2);
        pool.submit(1, 200);
        pool.steps(10);
        pool.submit(2, 12);
        assert_eq!(pool.steps(3)[6..], [2; 12], "{name}");
    }
}

#[test]
fn a_small_build_goes_before_a_series_that_queues_fewer_tasks() {
    let mut pool = Pool::new(PlacementName::default(), 1, 1);
    pool.submit(1, 2);
    for _ in 0..30 {
        pool.step();
        pool.submit(1, 1);
    }
    pool.submit(2, 6);
    assert_eq!(pool.steps(7)[1..], [2; 6]);
}

#[test]
fn two_series_get_equal_shares_after_a_head_start() {
    let mut pool = Pool::new(PlacementName::default(), 2, 1);
    // A series submits its next command when one has ended.
    let run = |pool: &mut Pool, steps| {
        let ends = (0..steps).flat_map(|_| {
            let ends = pool.step();
            ends.iter().for_each(|session| pool.submit(*session, 1));
            ends
        });
        ends.filter(|session| *session == 1).count()
    };
    pool.submit(1, 3);
    run(&mut pool, 500);
    pool.submit(2, 3);
    run(&mut pool, 2 * limits::HEAD_START.s() / STEP.s());
    assert!((95..=105).contains(&run(&mut pool, 100)));
}

#[test]
fn the_batch_with_less_left_ends_almost_as_early_as_alone_and_the_other_still_moves() {
    let mut pool = Pool::new(PlacementName::default(), 4, 1);
    pool.submit(1, 400);
    pool.steps(10);
    pool.submit(2, 400);
    let ends = pool.steps(200);
    let first_end = ends.iter().rposition(|session| *session == 1).unwrap();
    assert!((370..400).contains(&first_end), "{first_end}");
}

/// The bound of `docs/reference/mesh.md`.
#[test]
fn every_session_with_ready_tasks_is_served_within_the_bound() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let placement = PlacementName::ALL[random.below(6) as usize].1;
        let (workers, slots) = (1 + random.below(3), 1 + random.below(2) as u32);
        let mut pool = Pool::new(placement, workers, slots);
        let sessions = 2 + random.below(3);
        let bound = sessions * (2 * limits::HEAD_START.s() / STEP.s() + BATCH_FACTOR);
        // Unfinished tasks of each session, and the steps since one has ended.
        let mut waits = vec![(0, 0); sessions as usize];
        for _ in 0..400 {
            let (session, most) = (random.below(sessions), 1 << random.below(8));
            let (left, _) = &mut waits[session as usize];
            if *left < 3 {
                let tasks = 1 + random.below(most);
                pool.submit(session, tasks);
                *left += tasks;
            }
            waits.iter_mut().filter(|(left, _)| *left > 0).for_each(|(_, wait)| *wait += 1);
            for session in pool.step() {
                waits[session as usize] = (waits[session as usize].0 - 1, 0);
            }
            assert!(waits.iter().all(|(_, wait)| *wait <= bound), "seed {seed}: {waits:?}");
        }
    }
}

#[test]
fn ever_new_sessions_do_not_keep_an_old_one_waiting() {
    let mut pool = Pool::new(PlacementName::default(), 1, 1);
    pool.submit(0, 100);
    pool.steps(50);
    pool.submit(1, 1);
    let ends = Vec::from_iter((2..400).flat_map(|session| {
        pool.submit(session, 1);
        pool.step()
    }));
    assert!(ends[1..].contains(&0), "{ends:?}");
}
