//! Tests of the frequency of offers, and of the choices of workers.

use super::*;
use crate::thunk::Platform;

fn class() -> ResourceClass {
    ResourceClass::for_platform(Platform::X86_64Linux)
}

fn unleased(count: u32) -> Input {
    let ready = (count > 0).then_some((class(), count));
    Input::UnleasedThunks(ready.into_iter().collect(), BTreeSet::new())
}

const MACHINE: Capabilities = Capabilities::new(Platform::X86_64Linux, 4, 1024);

/// Passes `inputs` to an offerer, continues for a while, and returns the published offers with
/// their times, all in microseconds.
fn published(inputs: &[(u64, u32)], end: u64) -> Vec<(u64, u32)> {
    let mut offerer = Offerer::new(100);
    let mut log = Vec::new();
    let mut inputs = inputs.iter().peekable();
    loop {
        let due = offerer.next_deadline().map(Time::us);
        let at = [due, inputs.peek().map(|(at, _)| *at)].into_iter().flatten().min();
        let Some(at) = at.filter(|at| *at <= end) else { return log };
        let mut effects = Vec::new();
        match inputs.next_if(|(next, _)| *next == at) {
            Some((_, count)) => {
                offerer.handle(Time::from_us(at), unleased(*count), &mut effects);
            }
            None => offerer.handle_timeout(Time::from_us(at), &mut effects),
        }
        for Effect::Publish(offer) in effects {
            assert_eq!(offer.number, 101 + log.len() as u64);
            log.push((at, offer.ready.values().sum()));
        }
    }
}

#[test]
fn a_burst_is_one_offer_and_constant_change_is_four_a_second() {
    let burst: Vec<(u64, u32)> = (1..=100).map(|i| (u64::from(i) * 10, i)).collect();
    assert_eq!(published(&burst, 200_000), [(10_010, 100)]);
    let churn: Vec<(u64, u32)> =
        (0..10_000_u64).map(|i| (i * 100, if i % 2 == 0 { 1 } else { 1000 })).collect();
    let messages = published(&churn, 999_000);
    assert!((2..=4).contains(&messages.len()), "{messages:?}");
}

#[test]
fn a_requester_with_a_crowd_keeps_only_a_small_offer_back() {
    let delay = |workers, input| {
        let mut offerer = Offerer::new(100);
        offerer.set_workers(workers);
        offerer.handle(Time::ZERO, input, &mut Vec::new());
        offerer.next_deadline().map(|due| due - Time::ZERO)
    };
    let awaited = Input::UnleasedThunks([(ResourceClass::AWAITED, 1)].into(), BTreeSet::new());
    assert_eq!(delay(1000, unleased(15)), Some(Span::from_s(3)));
    for (workers, input) in [(limits::CROWD, unleased(1)), (1000, unleased(16)), (1000, awaited)] {
        assert_eq!(delay(workers, input), Some(limits::OFFER_SETTLE));
    }
}

#[test]
fn an_offer_is_repeated_while_valid_and_withdrawn_once() {
    let messages = published(&[(0, 5), (7_000_000, 0)], 60_000_000);
    let refreshes: Vec<u32> = messages.iter().map(|(_, count)| *count).collect();
    assert_eq!(refreshes, [5, 5, 5, 0]);
    // Work that is gone before it was offered is never published.
    assert_eq!(published(&[(0, 5), (1, 0)], 60_000_000), []);
}

#[test]
fn a_new_member_receives_the_offer_soon() {
    let mut offerer = Offerer::new(0);
    let mut effects = Vec::new();
    offerer.handle(Time::ZERO, unleased(5), &mut effects);
    offerer.handle_timeout(offerer.next_deadline().unwrap(), &mut effects);
    offerer.handle(Time::from_us(500_000), Input::Joined, &mut effects);
    offerer.handle_timeout(offerer.next_deadline().unwrap(), &mut effects);
    assert_eq!(effects.len(), 2);
    assert!(offerer.next_deadline().unwrap() <= Time::from_us(500_000 + 3_010_000));
}

fn offer(number: u64, trees: &[&str]) -> Offer {
    let trees = trees.iter().map(|tree| ValueName::of(tree.as_bytes())).collect();
    Offer { number, ready: BTreeMap::from([(class(), 1)]), trees }
}

fn choose(offers: &OfferTable, now: u64, holds: &[&str], seed: u64) -> Option<PeerId> {
    let holds = holds.iter().map(|tree| ValueName::of(tree.as_bytes())).collect();
    offers.choose(Time::from_us(now), &MACHINE, &holds, &BTreeSet::new(), &mut Random::new(seed))
}

const A: PeerId = PeerId([1; 32]);
const B: PeerId = PeerId([2; 32]);

#[test]
fn trees_decide_until_fairness_outweighs_them() {
    let mut offers = OfferTable::default();
    offers.insert(Time::ZERO, A, offer(1, &["gcc", "sys"]));
    offers.insert(Time::ZERO, B, offer(1, &["clang"]));
    assert!((0..20).all(|seed| choose(&offers, 1, &["gcc"], seed) == Some(A)));
    let drawn: BTreeSet<_> = (0..20).map(|seed| choose(&offers, 1, &[], seed)).collect();
    assert_eq!(drawn.len(), 2, "ties are broken at random");
    offers.serve(A, limits::FAIR_SHARE);
    assert_eq!(choose(&offers, 1, &["gcc"], 0), Some(A));
    offers.serve(A, Span::from_us(1));
    assert_eq!(choose(&offers, 1, &["gcc"], 0), Some(B));
}

#[test]
fn old_repeated_and_withdrawn_offers_are_ignored() {
    let mut offers = OfferTable::default();
    assert!(offers.insert(Time::ZERO, A, offer(5, &[])));
    assert!(!offers.insert(Time::ZERO, A, offer(5, &[])));
    assert!(offers.insert(Time::ZERO, A, Offer { number: 6, ..Offer::default() }));
    assert!(!offers.insert(Time::ZERO, A, offer(4, &[])), "older than the withdrawal");
    assert_eq!(choose(&offers, 1, &[], 0), None);
    assert!(offers.insert(Time::ZERO, A, offer(7, &[])));
    assert_eq!(choose(&offers, limits::OFFER_LIFE.us() - 1, &[], 0), Some(A));
    assert_eq!(choose(&offers, limits::OFFER_LIFE.us(), &[], 0), None, "not repeated in time");
}

#[test]
fn a_requester_that_refuses_or_fails_backs_off() {
    let mut offers = OfferTable::default();
    offers.insert(Time::ZERO, A, offer(1, &[]));
    offers.record_refusal(Time::ZERO, A, Span::from_s(2));
    assert_eq!(choose(&offers, 1_999_999, &[], 0), None);
    assert_eq!(offers.next_chance(Time::from_us(1)), Some(Time::from_us(2_000_000)));
    assert_eq!(choose(&offers, 2_000_000, &[], 0), Some(A));
    offers.record_failure(Time::ZERO, A);
    offers.record_failure(Time::ZERO, A);
    assert_eq!(choose(&offers, 1_999_999, &[], 0), None);
    offers.reset_backoff(&A);
    assert_eq!(choose(&offers, 1, &[], 0), Some(A));
}

#[test]
fn the_size_of_the_table_is_bounded() {
    let mut offers = OfferTable::default();
    for i in 0..3 * limits::OFFERS_KEPT as u64 {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&i.to_be_bytes());
        offers.insert(Time::ZERO, PeerId(key), offer(1, &[]));
        offers.record_failure(Time::ZERO, PeerId(key));
    }
    assert_eq!(offers.offers.len(), limits::OFFERS_KEPT);
    assert!(offers.served.len() <= 3 * limits::OFFERS_KEPT);
    assert!(offers.backoffs.len() <= limits::SCORES_KEPT);
}

#[test]
fn without_delays_offers_are_published_at_once() {
    let mut offerer =
        Offerer::new(0).with_delays(OfferDelays { settle: Span::ZERO, interval: Span::ZERO });
    let mut counts: Vec<u32> = Vec::new();
    for count in [1, 100, 0] {
        let mut effects = Vec::new();
        offerer.handle(Time::from_us(5), unleased(count), &mut effects);
        for Effect::Publish(offer) in effects {
            counts.push(offer.ready.values().sum());
        }
    }
    assert_eq!(counts, [1, 100, 0]);
}
