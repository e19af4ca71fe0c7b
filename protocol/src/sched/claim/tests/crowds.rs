//! Idle workers of a requester that has very many.

use super::*;

/// Returns a worker with one slot that requester 1 has told of its crowd, and whose offer is withdrawn.
fn idle_among(crowd: u32, seed: u64) -> Bench {
    let mut bench = Bench { claims: Claims::new(MACHINE, seed), ..Bench::new(0) };
    bench.handle(Input::Slots(1)).offer(1).pass(limits::CLAIM_SPREAD);
    bench.receive(0, FromRequester::Crowded(crowd));
    bench.handle(Input::Offer(peer(1), Offer { number: 1000, ..Offer::default() })).take();
    bench
}

/// Returns the seconds until a worker leaves requester 1, while requester 2 offers this many thunks.
fn seconds_until_it_leaves(bench: &mut Bench, thunks: u32) -> usize {
    let has_left = |_: &usize| {
        if thunks > 0 {
            bench.offer_of(2, thunks);
        }
        bench.receive(0, FromRequester::Alive).pass(Span::from_s(1));
        bench.effects.contains(&Effect::Send(StreamId(0), FromWorker::Window(Window::default())))
    };
    (1..3600).find(has_left).unwrap()
}

#[test]
fn a_worker_stays_longer_in_a_larger_crowd_but_not_forever() {
    let stays = [100, 400, u32::MAX].map(|it| seconds_until_it_leaves(&mut idle_among(it, 7), 0));
    assert_eq!(stays, [100, 400, 600]);
}

#[test]
fn an_offer_draws_from_a_crowd_in_proportion_to_its_size_and_all_in_the_end() {
    let waits = |thunks| {
        Vec::from_iter((0..1000).map(|seed| {
            let mut bench = idle_among(1000, seed);
            bench.pass(limits::CLAIM_LINGER);
            seconds_until_it_leaves(&mut bench, thunks)
        }))
    };
    for (thunks, at_once) in [(1, 5..32), (60, 100..160), (500, 1000..1001)] {
        let waits = waits(thunks);
        let first = waits.iter().filter(|seconds| **seconds == 1).count();
        assert!(at_once.contains(&first), "{first} for {thunks} thunks");
        assert!(waits.iter().all(|seconds| *seconds <= 12));
    }
}

#[test]
fn leaving_a_crowd_does_not_delay_the_next_claim() {
    let mut bench = idle_among(100, 7);
    bench.pass(limits::CLAIM_LINGER).offer(2).pass(limits::CLAIM_SPREAD);
    assert_eq!(bench.opened(), [(StreamId(1), peer(2))]);
}

#[test]
fn only_a_worker_with_an_orphan_claims_awaited_thunks() {
    let (mut orphaned, _) = running_for(limits::RESUME_RUN_TIME);
    orphaned.pass(Span::from_s(120)).take();
    for (mut bench, claims) in [(orphaned, 1), (Bench::new(1), 0)] {
        let ready = BTreeMap::from([(ResourceClass::AWAITED, 1)]);
        bench.handle(Input::Offer(peer(1), Offer { number: 1000, ready, ..Offer::default() }));
        assert_eq!(bench.pass(limits::CLAIM_SHARE).opened().len(), claims);
    }
    let largest = Capabilities::new(Platform::X86_64Linux, limits::CLAIM_CORES, 1 << 40);
    assert!(!ResourceClass::AWAITED.may_fit(&largest), "as an earlier release sees it");
}
