//! Late runs get copies, and queued leases move to idle slots.

use super::*;

/// Returns a machine whose only worker has made enough objects to know that each takes a millisecond.
pub(super) fn after_compiles() -> Bench {
    let mut bench = Bench::new();
    bench.open(1, 4, 0);
    for i in 0..limits::KIND_RUNS_MIN {
        bench.ready(&format!("{i}.o"));
        let (lease, name) = bench.one();
        bench.receive(1, FromWorker::Started(lease)).pass(Span::from_ms(1)).receipt(
            1,
            lease,
            Ok(reduced(name)),
        );
        bench.effects.clear();
    }
    bench
}

#[test]
fn a_link_is_not_late_because_compiles_are_faster() {
    let mut bench = after_compiles();
    bench.ready("program");
    let (link, _) = bench.one();
    bench.receive(1, FromWorker::Started(link)).open(2, 1, 0);
    bench.pass(limits::LATE_RUN_TIME_MIN + RESTART_GAIN);
    assert_eq!(bench.granted_leases(), []);
}

#[test]
fn a_late_run_gets_a_second_copy_and_the_first_receipt_wins() {
    let mut bench = after_compiles();
    let run = bench.ready("late.o");
    let (first, name) = bench.one();
    bench
        .receive(1, FromWorker::Started(first))
        .open(2, 1, 0)
        .pass(limits::LATE_RUN_TIME_MIN - Span::from_us(1));
    assert_eq!(bench.granted_leases(), []);
    bench.pass(RESTART_GAIN);
    let (second, again) = bench.one();
    assert_eq!(again, name);
    bench.receive(2, FromWorker::Started(second)).pass(Span::from_ms(1));
    bench.receipt(1, first, Ok(reduced(name)));
    assert_eq!(bench.ended(), [(run, true)]);
    let cancel = FromRequester::Cancel(BTreeSet::from([second]));
    assert!(bench.effects.contains(&Effect::Send(StreamId(2), cancel)));
    bench.receipt(2, second, Ok(reduced(name)));
    assert_eq!(bench.ended(), [(run, true)], "the loser changes nothing");
    let counts = bench.leases.counts();
    assert_eq!(
        (counts.speculated, counts.wasted, counts.unexpected_receipts),
        (1, Span::from_ms(1), 1)
    );
}

#[test]
fn late_copies_runs_of_slow_machines_early_and_one_at_a_time() {
    for (name, copies) in [(SpeculationName::Late, 1), (SpeculationName::Ours, 0)] {
        let mut bench = Bench::speculating(name);
        bench.open(1, 1, 0);
        for i in 0..8 {
            bench.ready(&format!("usual {i}"));
            let (lease, thunk) = bench.one();
            bench.receive(1, FromWorker::Started(lease)).pass(Span::from_s(4));
            bench.receipt(1, lease, Ok(reduced(thunk))).effects.clear();
        }
        // The second machine was measured to take two and a half times as long as others.
        bench.send(Input::Closed(StreamId(1))).open(2, 2, 0);
        for _ in 0..50 {
            bench.leases.schedule.record.reliability.record_success(
                bench.now,
                Some(peer(2)),
                Span::from_s(10),
                Span::from_s(4),
            );
        }
        let mut later = None;
        for label in ["earlier", "later"] {
            bench.ready(label);
            bench.pass(Span::from_ms(100));
            let (lease, thunk) = bench.one();
            bench.receive(2, FromWorker::Started(lease));
            later = Some(thunk);
        }
        // There are slots for both copies, but a tenth of the slots is less than two.
        bench.pass(limits::LATE_RUN_TIME_MIN + Span::from_ms(100)).open(3, 4, 0).pass(RESTART_GAIN);
        let granted = bench.granted_leases();
        let expected = [(stream(3), later)];
        let seen: Vec<_> =
            granted.iter().map(|(claimant_id, _, name)| (*claimant_id, Some(*name))).collect();
        assert_eq!(seen, expected[..copies], "{name:?}: the run with the most time left");
        assert_eq!(bench.leases.counts().speculated, copies as u64);
    }
}

#[test]
fn small_batches_are_cloned_at_once_and_large_ones_are_not() {
    let mut bench = Bench::speculating(SpeculationName::Clone);
    bench.open(1, 20, 0).open(2, 20, 0);
    let mut batch = 0;
    for thunks in [3, limits::CLONED_BATCH_MAX, limits::CLONED_BATCH_MAX + 1] {
        batch += 1;
        for i in 0..thunks {
            bench.ready(&format!("{batch} {i}"));
        }
        bench.pass(Span::ZERO);
        let mut copies: BTreeMap<ThunkName, BTreeSet<ClaimantId>> = BTreeMap::new();
        let granted = bench.granted_leases();
        for (claimant_id, _, name) in &granted {
            copies.entry(*name).or_default().insert(*claimant_id);
        }
        let twice = copies.values().filter(|claimants| claimants.len() == 2).count() as u64;
        assert_eq!(copies.len() as u64, thunks);
        assert_eq!(twice, if thunks <= limits::CLONED_BATCH_MAX { thunks } else { 0 });
        // The first receipt of each thunk counts, and cancels the other copy.
        for (claimant_id, lease, name) in granted.into_iter().rev() {
            let ClaimantId::Stream(StreamId(stream)) = claimant_id else { continue };
            bench.receipt(stream, lease, Ok(reduced(name)));
        }
        assert_eq!(bench.leases.load(), (0, 0));
        bench.effects.clear();
        // After a pause, thunks belong to a new batch.
        bench.pass(limits::BATCH_PAUSE);
    }
}

#[test]
fn a_late_lease_is_offered_if_no_slot_is_free_for_a_copy() {
    let mut bench = Bench::new();
    bench.open(1, 1, 0).ready("never starts");
    bench.granted_leases();
    for _ in 0..20 {
        bench.pass(limits::HEARTBEAT);
        let held = bench.leases.schedule.table.leases().keys().copied().collect();
        bench.receive(1, FromWorker::Heartbeat(held));
    }
    assert_eq!(bench.leases.unleased_thunks().0.values().sum::<u32>(), 1);
}

#[test]
fn a_queued_lease_moves_to_an_idle_slot() {
    let mut bench = Bench::new();
    bench.open(1, 1, 1).pass(limits::CLAIM_SPREAD);
    bench.ready("runs");
    bench.ready("waits");
    let granted = bench.granted_leases();
    bench
        .receive(1, FromWorker::Started(granted[0].1))
        .open(2, 1, 0)
        .pass(RESTART_GAIN.saturating_mul(2));
    let moved = bench.granted_leases();
    assert_eq!(moved.len(), 1);
    assert_eq!((moved[0].0, moved[0].2), (stream(2), granted[1].2));
    assert_eq!(bench.leases.counts().moved, 1);
    bench.pass(limits::CLAIM_TIMEOUT / 2);
    assert_eq!(bench.granted_leases(), [], "and does not move again");
}

#[test]
fn a_queued_lease_gets_an_idle_slot_before_the_copy_of_a_late_run() {
    let mut bench = after_compiles();
    bench.receive(1, FromWorker::Window(Window { slots: 1, prefetch: 1 })).ready("late.o");
    let (late, _) = bench.one();
    bench.receive(1, FromWorker::Started(late)).pass(limits::LATE_RUN_TIME_MIN).ready("waits.o");
    let (_, waiting) = bench.one();
    bench.open(2, 1, 0).pass(RESTART_GAIN / 2);
    assert_eq!(bench.one().1, waiting);
    assert_eq!(bench.leases.counts().speculated, 0);
}

/// Returns true if a lease that waits behind a run of `usual` is moved after `waited`.
fn is_moved(usual: Span, remembered: bool, waited: Span) -> bool {
    let mut bench = Bench::new();
    bench.open(1, 1, 1).ready("usual");
    let (lease, name) = bench.one();
    let receipt = SignedReduction { remembered, ..reduced(name) };
    bench.receive(1, FromWorker::Started(lease)).pass(usual).receipt(1, lease, Ok(receipt));
    bench.effects.clear();
    bench.ready("runs");
    bench.ready("waits");
    let granted = bench.granted_leases();
    bench.receive(1, FromWorker::Started(granted[0].1)).open(2, 1, 0).pass(waited);
    bench.leases.counts().moved > 0
}

#[test]
fn a_lease_with_a_long_predicted_wait_is_moved_at_once() {
    let stale = RESTART_GAIN;
    let long = stale.saturating_mul(4);
    assert!(is_moved(long, false, stale / 2));
    assert!(!is_moved(stale, false, stale / 2), "its slot will be free soon");
    assert!(is_moved(stale, true, stale / 2), "a cached result says nothing about the run time");
}
