//! Tests of referrals and links.

use super::*;
use crate::name::Digest;
use crate::random::Random;
use crate::time::Span;
use crate::wire::forwarding::Role;

const NONE: BTreeSet<PeerId> = BTreeSet::new();

fn peer(number: u64) -> PeerId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&number.to_le_bytes());
    PeerId(id)
}

fn range(object: u64, length: u64) -> WantedRange {
    let mut sha256 = [0; 32];
    sha256[..8].copy_from_slice(&object.to_le_bytes());
    WantedRange::whole(ValueName(Digest { sha256, length }))
}

fn forwarder_for(
    referrals: &mut Referrals,
    now: Time,
    asker: u64,
    avoid: &[u64],
) -> Option<PeerId> {
    let avoid = avoid.iter().copied().map(peer).collect();
    let routes = referrals.route(now, peer(asker), &[range(0, 1 << 20)], &avoid, Delivery::Asked);
    routes[0].map(|referral| referral.relay)
}

/// Workers ask for the same objects in random batches and orders.
#[test]
fn each_range_is_sent_once_and_askers_wait_only_for_earlier_ones() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let (workers, objects) = (2 + random.below(30), 1 + random.below(40));
        let mut left: Vec<(u64, Vec<u64>)> =
            (0..workers).map(|worker| (worker, (0..objects).collect())).collect();
        let (mut referrals, mut now) = (Referrals::default(), Time::ZERO);
        let (mut sent_to, mut children) = (BTreeMap::new(), BTreeMap::new());
        while !left.is_empty() {
            now = now + random.span_below(limits::FORWARDING_SETTLED / (workers * objects));
            let at = random.below(left.len() as u64) as usize;
            let (worker, wanted) = &mut left[at];
            let batch: Vec<WantedRange> = (0..=random.below(wanted.len() as u64))
                .map(|_| wanted.swap_remove(random.below(wanted.len() as u64) as usize))
                .map(|object| range(object, limits::FORWARDING_BYTES_MIN))
                .collect();
            let routes = referrals.route(now, peer(*worker), &batch, &NONE, Delivery::Asked);
            for (range, route) in batch.iter().zip(routes) {
                match route {
                    None => assert_eq!(sent_to.insert(range.name, peer(*worker)), None, "{seed}"),
                    Some(it) => {
                        let count = children.get_mut(&(range.name, it.relay)).unwrap();
                        *count += 1;
                        assert!(*count <= limits::FORWARDING_FAN_OUT, "{seed}");
                    }
                }
                children.insert((range.name, peer(*worker)), 0);
            }
            left.retain(|(_, wanted)| !wanted.is_empty());
        }
        assert_eq!(sent_to.len() as u64, objects);
    }
}

#[test]
fn the_depth_of_a_tree_is_the_logarithm_of_its_size() {
    let (mut referrals, mut depths) = (Referrals::default(), BTreeMap::new());
    for asker in 0..2000 {
        let parent = forwarder_for(&mut referrals, Time::ZERO, asker, &[]);
        let depth = parent.map_or(0, |parent| depths[&parent] + 1);
        assert!(depth <= (asker + 1).ilog(limits::FORWARDING_FAN_OUT.into()) + 1, "{asker}");
        depths.insert(peer(asker), depth);
    }
}

/// Askers return at random, with or without a complaint, on a link so slow that no part is complete.
#[test]
fn no_member_waits_for_itself() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let workers = 2 + random.below(60);
        let (mut referrals, mut parents) = (Referrals::default(), BTreeMap::new());
        for _ in 0..4 * workers {
            let asker = random.below(workers);
            let avoid: Vec<u64> = (0..random.below(3)).map(|_| random.below(workers)).collect();
            parents.insert(peer(asker), forwarder_for(&mut referrals, Time::ZERO, asker, &avoid));
            let chain = std::iter::successors(parents[&peer(asker)], |it| parents[it]);
            assert!(chain.take(workers as usize).all(|it| it != peer(asker)), "{seed}");
        }
    }
}

#[test]
fn an_asker_that_returns_late_is_not_referred_to_its_own_subtree() {
    let mut referrals = Referrals::default();
    let parents: Vec<_> =
        (0..20).map(|asker| forwarder_for(&mut referrals, Time::ZERO, asker, &[])).collect();
    assert!(parents.contains(&Some(peer(1))));
    let later = Time::ZERO + limits::FORWARDING_SETTLED;
    assert_eq!(forwarder_for(&mut referrals, later, 1, &[0]), None);
}

#[test]
fn a_member_forwards_what_its_lease_left_out_only_after_it_has_asked() {
    let (mut referrals, now) = (Referrals::default(), Time::ZERO);
    for worker in 0..20 {
        referrals.route(now, peer(worker), &[range(0, 1 << 20)], &NONE, Delivery::Inlined);
    }
    let mut parents = BTreeSet::new();
    for asker in (1..20).rev() {
        let parent = forwarder_for(&mut referrals, now, asker, &[]).unwrap();
        assert!([0].into_iter().chain(asker + 1..20).any(|it| peer(it) == parent), "{asker}");
        parents.insert(parent);
    }
    assert_eq!(parents.len() as u32, 19_u32.div_ceil(limits::FORWARDING_FAN_OUT));
}

#[test]
fn the_first_to_report_a_failed_forwarder_replaces_it() {
    let (mut referrals, now) = (Referrals::default(), Time::ZERO);
    assert_eq!(forwarder_for(&mut referrals, now, 0, &[]), None);
    for asker in 1..9 {
        assert!(forwarder_for(&mut referrals, now, asker, &[]).is_some());
    }
    assert_eq!(forwarder_for(&mut referrals, now, 8, &[0]), None);
    for asker in 1..8 {
        assert_eq!(forwarder_for(&mut referrals, now, asker, &[0]), Some(peer(8)));
    }
    assert_eq!(forwarder_for(&mut referrals, now, 0, &[]), None, "others wait for it");
}

#[test]
fn a_late_asker_is_referred_to_a_member_that_is_still_connected() {
    let mut referrals = Referrals::default();
    forwarder_for(&mut referrals, Time::ZERO, 0, &[]);
    forwarder_for(&mut referrals, Time::ZERO, 1, &[]);
    referrals.forget(peer(0));
    let later = Time::ZERO + limits::FORWARDING_SETTLED;
    assert_eq!(forwarder_for(&mut referrals, later, 2, &[]), Some(peer(1)));
}

#[test]
fn few_bytes_are_sent_again_and_inlined_ones_are_announced() {
    let mut referrals = Referrals::default();
    let ranges = [0, 1].map(|object| range(object, limits::FORWARDING_BYTES_MIN / 2));
    let mut route = |now, asker, ranges: &[WantedRange]| {
        let routes = referrals.route(now, peer(asker), ranges, &NONE, Delivery::Inlined);
        routes[0].map(|referral| referral.is_announced)
    };
    assert_eq!(route(Time::ZERO, 0, &ranges), None);
    assert_eq!(route(Time::ZERO, 0, &ranges), Some(false), "the next build does not carry them");
    assert_eq!(route(Time::ZERO, 1, &ranges[..1]), None);
    assert_eq!(route(Time::ZERO, 2, &ranges), Some(true));
    assert_eq!(route(Time::ZERO + limits::FORWARDING_ANNOUNCED, 3, &ranges), Some(false));
}

#[test]
fn the_number_of_remembered_ranges_is_bounded() {
    let mut referrals = Referrals::default();
    let ranges: Vec<_> = (0..limits::FORWARDING_RANGES as u64 + 9).map(|it| range(it, 1)).collect();
    referrals.route(Time::ZERO, peer(0), &ranges, &NONE, Delivery::Asked);
    assert_eq!(referrals.receivers.len(), limits::FORWARDING_RANGES);
}

#[test]
fn too_many_receivers_cost_the_leaves_of_trees_and_no_range() {
    let mut referrals = Referrals::default();
    let ranges: Vec<_> = (0..16 * 1024).map(|it| range(it, 1024)).collect();
    for asker in 0..limits::FORWARDING_RECEIVERS_TOTAL / ranges.len() + 2 {
        let routes =
            referrals.route(Time::ZERO, peer(asker as u64), &ranges, &NONE, Delivery::Asked);
        assert!(routes.iter().all(|it| it.is_some() == (asker > 0)));
        let count: usize = referrals.receivers.values().map(Vec::len).sum();
        assert!(count == referrals.count && count <= limits::FORWARDING_RECEIVERS_TOTAL);
    }
}

#[test]
fn referrals_are_declined_on_a_fast_link_and_among_unreachable_members() {
    let (mut links, now, origin) = (NetworkLinks::default(), Time::ZERO, peer(0));
    let ms = Span::from_ms;
    links.record_answer(origin, 100, ms(1), ms(1));
    assert!(links.needs_sample(origin));
    links.record_answer(origin, 1_000_000, ms(1), ms(10));
    assert!(!links.needs_sample(origin));
    assert_eq!(links.role_of(now, origin, &NONE), None);
    assert_eq!(links.patience(origin, 1_000_000), Span::from_s(5));

    links.record_answer(origin, 1_000_000, ms(1), ms(1000));
    assert_eq!(links.patience(origin, 1_000_000), Span::from_s(16));
    links.record_forwarder(now, peer(1), ForwarderEnd::Unreachable);
    links.record_forwarder(now, peer(1), ForwarderEnd::Unreachable);
    let role = Role::Origin { avoid: [peer(1)].into(), bytes_per_s: Some(1_000_000) };
    assert_eq!(links.role_of(now, origin, &NONE), Some(role));
    assert_eq!(links.role_of(now, origin, &[peer(3), peer(4)].into()), None);
    links.record_forwarder(now, peer(2), ForwarderEnd::Unreachable);
    assert_eq!(links.role_of(now, origin, &NONE), None);
    assert!(links.role_of(now + limits::FORWARDING_PAUSE, origin, &NONE).is_some());
}
