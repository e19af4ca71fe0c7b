//! Turns of requesters that have more work than the worker can do.

use proptest::prelude::*;

use super::super::turns::TURN;
use super::*;
use crate::limits::HEAD_START;

/// A worker whose requesters offer every few seconds, and fill its windows at once.
struct Pool {
    bench: Bench,
    /// Run time of the jobs of each requester, in seconds.
    requesters: BTreeMap<u8, u64>,
    claims: BTreeMap<StreamId, Claim>,
    ends: BTreeSet<(Time, JobKey)>,
    /// Time and requester of each start.
    starts: Vec<(Time, u8)>,
    handed_back: usize,
}

/// A claim, as its requester knows it.
struct Claim {
    requester: u8,
    window: Window,
    leases: u32,
}

impl Pool {
    fn new(slots: u32) -> Self {
        let claims = Claims::new(Capabilities::new(Platform::X86_64Linux, 64, 1024), 7);
        let mut bench = Bench { claims, ..Bench::new(0) };
        bench.handle(Input::Slots(slots));
        let (requesters, claims, ends, starts) = Default::default();
        Self { bench, requesters, claims, ends, starts, handed_back: 0 }
    }

    fn join(&mut self, requester: u8, run_s: u64) -> &mut Self {
        self.requesters.insert(requester, run_s);
        self.bench.offer(requester);
        self
    }

    /// Lets some seconds pass, and returns the requesters of the jobs that have started in them.
    fn pass(&mut self, seconds: u64) -> Vec<u8> {
        let before = self.starts.len();
        for _ in 0..seconds {
            if (self.bench.now - Time::ZERO).s().is_multiple_of(8) {
                self.requesters.keys().for_each(|requester| _ = self.bench.offer(*requester));
                for stream in self.claims.keys() {
                    self.bench.receive(stream.0, FromRequester::Alive);
                }
            }
            self.bench.pass(Span::from_s(1));
            self.answer();
            while let Some((_, job)) =
                self.ends.first().copied().filter(|it| it.0 <= self.bench.now)
            {
                self.ends.pop_first();
                self.bench.handle(Input::Ended(job, Ok(reduced()), Vec::new()));
                self.answer();
            }
        }
        self.starts[before..].iter().map(|(_, requester)| *requester).collect()
    }

    fn answer(&mut self) {
        for _ in 0..1000 {
            if self.bench.effects.is_empty() {
                return;
            }
            self.bench.take().into_iter().for_each(|effect| self.apply(effect));
            for (stream, claim) in &mut self.claims {
                while claim.leases < claim.window.cores() {
                    claim.leases += 1;
                    self.bench.lease(stream.0);
                }
            }
        }
        panic!("the worker does not come to rest");
    }

    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Open(stream, peer, Open { window, .. }) => {
                self.claims.insert(stream, Claim { requester: peer.0[0], window, leases: 0 });
                self.bench.receive(stream.0, FromRequester::Report { resumes: true });
            }
            Effect::Close(stream) => assert_eq!(self.claims.remove(&stream).unwrap().leases, 0),
            Effect::Fetch(job, _) => _ = self.bench.fetch(job, 1),
            Effect::Run { job, .. } => {
                let (now, requester) = (self.bench.now, self.claims[&job.stream].requester);
                self.starts.push((now, requester));
                self.ends.insert((now + Span::from_s(self.requesters[&requester]), job));
            }
            Effect::Send(stream, message) => {
                let claim = self.claims.get_mut(&stream).unwrap();
                match message {
                    FromWorker::Window(window) => claim.window = window,
                    FromWorker::Receipt(_) => claim.leases -= 1,
                    FromWorker::HandBack(leases) => {
                        let is_announced = claim.window == Window::default();
                        assert!(
                            is_announced || self.bench.claims.slots == 0,
                            "its reliability would suffer"
                        );
                        claim.window = Window::default();
                        claim.leases -= leases.len() as u32;
                        self.handed_back += leases.len();
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

fn count(starts: &[u8], requester: u8) -> usize {
    starts.iter().filter(|it| **it == requester).count()
}

#[test]
fn a_new_requester_goes_first_for_its_head_start_and_then_shares_the_time() {
    let mut pool = Pool::new(1);
    pool.join(1, 10).pass(605);
    let starts = pool.join(2, 2).pass(600);
    let first = starts.iter().take_while(|it| **it == 2).count() as u64;
    assert!((HEAD_START.s()..=HEAD_START.s() + 10).contains(&(2 * first)), "{starts:?}");
    let later = pool.pass(600);
    assert_eq!((count(&later, 1), count(&later, 2)), (30, 150));
}

#[test]
fn long_jobs_with_a_head_start_leave_a_part_of_a_large_worker() {
    let mut pool = Pool::new(16);
    pool.join(1, 10).pass(100);
    let starts = pool.join(2, 3600).pass(600);
    assert!((8..=12).contains(&count(&starts, 2)), "{}", count(&starts, 2));
}

#[test]
fn service_on_many_slots_is_made_up_soon_on_one() {
    let mut pool = Pool::new(16);
    pool.join(1, 10).pass(100);
    pool.bench.handle(Input::Slots(1));
    assert!(pool.join(2, 10).pass(HEAD_START.s() + 40).contains(&1));
}

#[test]
fn weights_divide_the_time_of_one_slot() {
    let mut pool = Pool::new(1);
    pool.bench.handle(Input::Weights([(peer(2), 4)].into()));
    pool.join(1, 4).join(2, 4).pass(100);
    let starts = pool.pass(400);
    assert_eq!((count(&starts, 1), count(&starts, 2)), (20, 80));
}

#[test]
fn requesters_beyond_the_limit_of_streams_get_equal_shares() {
    for slots in [1, 16] {
        let mut pool = Pool::new(slots);
        (1..=12).for_each(|requester| _ = pool.join(requester, 20));
        let starts = pool.pass(720);
        let (share, counts) =
            (starts.len() / 12, Vec::from_iter((1..=12).map(|it| count(&starts, it))));
        assert_eq!(starts.len(), 36 * slots as usize, "no slot was idle");
        assert!(counts.iter().all(|it| it.abs_diff(share) <= slots as usize), "{counts:?}");
        assert!(pool.handed_back <= 2 * starts.len(), "{}", pool.handed_back);
    }
}

#[test]
fn a_full_worker_promises_no_slot_to_a_requester_without_a_core() {
    let mut pool = Pool::new(1);
    pool.join(1, 100).pass(2);
    pool.join(2, 100).pass(3);
    let windows = |pool: &Pool| {
        Vec::from_iter(pool.claims.values().map(|it| (it.window.slots, it.window.prefetch)))
    };
    assert_eq!(windows(&pool), [(1, 1), (0, 2)]);
    assert_eq!(pool.pass(100), [2]);
    assert_eq!(windows(&pool), [(0, 2), (1, 1)]);
}

#[test]
fn a_requester_with_a_trickle_of_work_does_not_keep_an_idle_slot() {
    let mut bench = Bench::new(1);
    bench.offer(1).pass(limits::CLAIM_SPREAD);
    let job = bench.lease(0);
    bench.fetch(job, 1).handle(Input::Ended(job, Ok(reduced()), Vec::new())).take();
    bench.receive(0, FromRequester::Dry).offer(2).pass(limits::CLAIM_SPREAD);
    assert_eq!(bench.opened(), [(StreamId(1), peer(2))]);
}

#[test]
fn an_offer_that_was_claimed_in_vain_does_not_stay_behind_the_others_forever() {
    let mut pool = Pool::new(1);
    pool.bench.offer(20).claims.offer_table.record_in_vain(Time::ZERO, peer(20), Time::ZERO);
    (1..=20).for_each(|requester| _ = pool.join(requester, 10));
    assert!(pool.pass(limits::CLAIM_RETRY_MAX.s() + 60).contains(&20));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn each_requester_starts_a_job_within_the_bound_although_the_slots_change(
        slots in prop::collection::vec(prop::sample::select(vec![0_u32, 1, 2, 3, 16]), 1..4),
        requesters in prop::collection::vec((1_u64..=20, 0_u64..10), 2..=12),
    ) {
        let mut pool = Pool::new(slots[0].max(1));
        for (requester, (run_s, pause_s)) in (1..).zip(&requesters) {
            pool.join(requester, *run_s).pass(*pause_s);
        }
        for slots in slots.iter().copied().chain([slots[0].max(1)]) {
            pool.pass(10);
            pool.bench.handle(Input::Slots(slots));
        }
        let longest_s = pool.requesters.values().max().unwrap();
        let bound_s = requesters.len() as u64 * ((HEAD_START + TURN).s() + 2 * longest_s);
        let mut waiting = BTreeSet::from_iter(pool.requesters.keys().copied());
        let end = pool.bench.now + Span::from_s(bound_s);
        while !waiting.is_empty() {
            prop_assert!(pool.bench.now < end, "{waiting:?}");
            pool.pass(1).iter().for_each(|requester| _ = waiting.remove(requester));
        }
    }
}
