//! Tests of the occupancy of members, and of the marks of requesters.

use std::collections::BTreeSet;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::codec::Message;
use crate::limits;
use crate::time::Span;
use crate::wire::activity::{Claim, Contribution};

fn peer(number: u8) -> PeerId {
    PeerId([number; 32])
}

fn peers() -> impl Strategy<Value = PeerId> {
    (0..8_u8).prop_map(peer)
}

pub(crate) fn reports() -> impl Strategy<Value = Report> {
    let cores = || prop_oneof![0..9_u32, Just(u32::MAX)];
    let claims = (cores(), cores()).prop_map(|(slots, cores)| Claim { slots, cores });
    let rests = proptest::option::of("[a-z ]{0,20}");
    (cores(), rests, btree_map(peers(), cores(), 0..4), btree_map(peers(), claims, 0..4)).prop_map(
        |(slots, rest, busy, workers)| Report { slots, rest, busy, workers, ..Report::default() },
    )
}

#[test]
fn a_worker_without_reports_appears_through_its_requesters_and_no_core_counts_twice() {
    let (desk, lab, worker, volunteer) = (peer(1), peer(2), peer(3), peer(4));
    let claim = |slots, cores| Claim { slots, cores };
    let asks = |workers: &[(PeerId, Claim)]| Report {
        workers: workers.iter().copied().collect(),
        ..Report::default()
    };
    let reports = BTreeMap::from([
        (
            desk,
            Report {
                busy: [(desk, 2)].into(),
                ..asks(&[(worker, claim(4, 6)), (volunteer, claim(3, 5))])
            },
        ),
        (lab, asks(&[(volunteer, claim(1, 0))])),
        (worker, Report { slots: 8, busy: [(desk, 4)].into(), ..Report::default() }),
    ]);
    let expected = BTreeMap::from([
        (desk, Occupancy { slots: 2, busy: [(desk, 2)].into() }),
        (lab, Occupancy::default()),
        (worker, Occupancy { slots: 8, busy: [(desk, 4)].into() }),
        (volunteer, Occupancy { slots: 4, busy: [(desk, 3)].into() }),
    ]);
    assert_eq!(occupancies(&reports), expected);
}

#[test]
fn the_largest_report_fits_into_its_format() {
    let many = (0..limits::ACTIVITY_PEERS).map(|number| {
        let mut id = [255; 32];
        id[..8].copy_from_slice(&(number as u64).to_le_bytes());
        PeerId(id)
    });
    let mut report = Report {
        slots: u32::MAX,
        rest: Some("x".repeat(limits::ACTIVITY_REASON_BYTES)),
        busy: many.clone().map(|it| (it, u32::MAX)).collect(),
        workers: many.map(|it| (it, Claim { slots: u32::MAX, cores: u32::MAX })).collect(),
        waiting: u64::MAX,
        received_per_s: u64::MAX,
        sent_per_s: u64::MAX,
        credit: Contribution { given: Span::MAX, given_daily: Span::MAX, used: Span::MAX },
    };
    assert_eq!(Report::decode(&report.encode().unwrap()).unwrap(), report);
    report.busy.insert(peer(0), 1);
    assert!(report.encode().is_err());
}

proptest! {
    #[test]
    fn no_member_is_busier_than_it_has_slots(reports in btree_map(peers(), reports(), 0..6)) {
        let all = occupancies(&reports);
        prop_assert!(all.values().all(|it| it.busy_cores() <= it.slots));
        for (member, report) in &reports {
            let reported = report.busy.values().copied().fold(0, u32::saturating_add);
            prop_assert_eq!(all[member].busy_cores(), reported);
        }
    }

    #[test]
    fn marks_differ_and_last_while_their_requesters_have_work(
        rounds in vec(btree_set((0..80_u8).prop_map(peer), 0..30), 1..20),
    ) {
        let (mut marks, mut last) = (Marks::new(peer(0)), BTreeMap::new());
        for active in rounds {
            let now = marks.assign(&Vec::from_iter(active.iter().copied()));
            prop_assert_eq!(BTreeSet::from_iter(now.values()).len(), active.len());
            prop_assert!(now.iter().all(|(it, mark)| last.get(it).is_none_or(|old| old == mark)));
            prop_assert!(now.iter().all(|(it, mark)| (*mark == 0) == (*it == peer(0)) && *mark <= 30));
            last = now;
        }
    }
}
