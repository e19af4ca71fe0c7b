//! Failures of programs that another machine confirms or contradicts.

use super::*;
use crate::random::Random;

impl Bench {
    fn ready_final(&mut self, label: &str) -> RunId {
        self.ready_as(thunk(label, "tree"), |it| it.is_final = true)
    }
}

#[test]
fn a_final_failure_counts_when_a_second_machine_has_it() {
    for passes in [false, true] {
        let mut bench = Bench::new();
        let run = bench.send(Input::Members(2)).open(1, 1, 0).ready_final("a");
        let (lease, name) = bench.one();
        bench.receipt(1, lease, Err(FailureClass::Program)).pass(limits::CONFIRMATION_WAIT / 2);
        assert_eq!((bench.ended(), bench.claimants()), (vec![], vec![]));
        let (lease, _) = bench.open(2, 1, 0).one();
        bench.receipt(
            2,
            lease,
            if passes { Ok(reduced(name)) } else { Err(FailureClass::Program) },
        );
        assert_eq!(bench.ended(), [(run, passes)]);
        let fault = bench.leases.scores().get(Some(peer(1))).and_then(|it| it.fault(bench.now));
        assert_eq!(
            fault.map(|it| (it.steps, it.quarantine)),
            passes.then_some((1, limits::QUARANTINE_MIN))
        );
    }
}

#[test]
fn this_machine_confirms_a_final_failure_even_if_another_worker_is_free() {
    let mut bench = Bench::new();
    bench.send(Input::Members(2)).send(Input::OwnSlots(1)).ready("keeps this machine busy");
    let (busy, _) = bench.one();
    let run = bench.open(1, 1, 0).ready_final("a");
    let (lease, _) = bench.one();
    bench.open(2, 1, 0).receipt(1, lease, Err(FailureClass::Program));
    bench.pass_beside(limits::CONFIRMATION_WAIT.saturating_mul(2), &[1, 2]);
    assert_eq!((bench.ended(), bench.claimants()), (vec![], vec![]));
    let granted = bench.send(Input::OwnEnded(busy, Ok(Arc::default()))).granted_leases();
    let [(ClaimantId::Own, lease, _)] = granted[..] else { panic!("{granted:?}") };
    bench.send(Input::OwnEnded(lease, Err(Failure::of_program("it fails here too"))));
    assert_eq!(bench.ended(), [(run, false)]);
}

#[test]
fn a_worker_that_is_busy_for_others_confirms_a_failure() {
    let mut bench = Bench::new();
    bench.send(Input::Members(2)).open(1, 1, 0).open(2, 0, 1).ready_final("a");
    let (lease, _) = bench.one();
    bench.pass(limits::CLAIM_SPREAD).receipt(1, lease, Err(FailureClass::Program));
    assert_eq!((bench.ended(), bench.claimants()), (vec![], vec![stream(2)]));
}

#[test]
fn a_failure_counts_without_a_second_machine() {
    for (members, wait) in [(1, Span::ZERO), (2, limits::CONFIRMATION_WAIT)] {
        let mut bench = Bench::new();
        let run = bench.send(Input::Members(members)).open(1, 1, 0).ready_final("a");
        let (lease, _) = bench.one();
        bench.receipt(1, lease, Err(FailureClass::Program)).pass(wait);
        assert_eq!((bench.ended(), bench.leases.counts().leased), (vec![(run, false)], 1));
    }
}

#[test]
fn this_machine_confirms_the_short_failures_of_commands_on_its_only_worker() {
    /// Fails a command on the worker after some seconds. Returns the lease with which this machine repeats it.
    fn fail(bench: &mut Bench, label: &str, seconds: u64) -> Option<LeaseId> {
        bench.ready_command(label);
        let (lease, _) = bench.one();
        bench.receive(1, FromWorker::Started(lease)).pass_beside(Span::from_s(seconds), &[1]);
        bench.receipt(1, lease, Err(FailureClass::Program)).pass(Span::from_ms(1));
        let own = bench.granted_leases().into_iter().find(|it| it.0 == ClaimantId::Own);
        own.map(|(_, lease, _)| lease)
    }

    for passes in [true, false] {
        let mut bench = Bench::new();
        bench.send(Input::Members(1)).send(Input::CheckSlots(1)).open_reporting(1, 1, 1);
        assert_eq!([fail(&mut bench, "first", 0), fail(&mut bench, "long", 11)], [None, None]);
        let lease = fail(&mut bench, "a", 0).unwrap();
        let end =
            if passes { Ok(Arc::default()) } else { Err(Failure::of_program("it fails here too")) };
        bench.send(Input::OwnEnded(lease, end));
        let fault = bench.leases.scores().get(Some(peer(1))).and_then(|it| it.fault(bench.now));
        assert_eq!((fault.is_some(), bench.leases.load()), (passes, (0, 0)));
        if !passes {
            assert_eq!([fail(&mut bench, "b", 0), fail(&mut bench, "c", 0)], [None, None]);
        }
    }
}

#[test]
fn a_failed_copy_does_not_end_its_original() {
    let mut bench = super::stragglers::after_compiles();
    let run = bench.ready("late.o");
    let (first, name) = bench.one();
    bench.receive(1, FromWorker::Started(first)).open(2, 1, 0).pass(Span::from_s(2));
    let (copy, _) = bench.one();
    assert_eq!(bench.receipt(2, copy, Err(FailureClass::Program)).ended(), []);
    assert_eq!(bench.receipt(1, first, Ok(reduced(name))).ended(), [(run, true)]);
}

/// Worker 1 fails every thunk at once until it is repaired, and worker 2 needs a second for each.
#[test]
fn a_broken_worker_is_quarantined_fails_no_run_and_works_again_when_it_is_repaired() {
    for seed in 0..20 {
        let (mut bench, mut random) = (Bench::new(), Random::new(seed));
        let (slots, are_tests) = (1 + random.below(4) as u32, seed % 2 == 0);
        bench.send(Input::Members(2)).open(1, slots, 0).open(2, 4, 0);
        (0..400).for_each(|number| _ = bench.ready_final(&number.to_string()));
        let (mut failed, mut passed, mut running) = (0, 0, Vec::new());
        while bench.leases.load() != (0, 0) {
            assert!(bench.ended().iter().all(|(_, is_ok)| *is_ok), "{seed}");
            let granted = bench.granted_leases();
            for (claimant, lease, name) in granted.iter().copied() {
                if claimant == stream(2) {
                    running.push((lease, name));
                } else if bench.now > Time::ZERO + Span::from_s(20) && slots == 1 {
                    passed += 1;
                    bench.receipt(1, lease, Ok(reduced(name)));
                } else if are_tests {
                    failed += 1;
                    bench.send(Input::ReportsFailure(lease)).receipt(1, lease, Ok(reduced(name)));
                } else {
                    failed += 1;
                    bench.receipt(1, lease, Err(FailureClass::Program));
                }
            }
            if granted.is_empty() {
                bench.receive(1, FromWorker::Heartbeat(BTreeSet::new())).pass(Span::from_s(1));
                for (lease, name) in std::mem::take(&mut running) {
                    bench.receipt(2, lease, Ok(reduced(name)));
                }
            }
        }
        assert!(failed <= slots + 4, "{seed}: {failed} failures on {slots} slots");
        assert_eq!(passed > 0, slots == 1, "{seed}");
    }
}

#[test]
fn a_long_lease_does_not_keep_a_worker_from_its_probe() {
    let mut bench = Bench::new();
    bench.send(Input::Members(1)).open(1, 3, 0).ready("long");
    bench.ready("a");
    let failed = bench.granted_leases()[1].1;
    bench.receipt(1, failed, Err(FailureClass::Machine)).ready("b");
    assert_eq!(bench.pass(limits::BACKOFF_MIN).claimants(), [stream(1)]);
}

#[test]
fn workers_that_agree_on_failures_both_go_on() {
    let mut bench = Bench::new();
    bench.send(Input::Members(2)).open(1, 2, 0).open(2, 2, 0);
    (0..20).for_each(|number| _ = bench.ready_final(&number.to_string()));
    while bench.leases.load() != (0, 0) {
        let granted = bench.granted_leases();
        assert!(!granted.is_empty(), "each waits for the other");
        for (claimant, lease, _) in granted {
            let ClaimantId::Stream(StreamId(stream)) = claimant else { unreachable!() };
            bench.receipt(stream, lease, Err(FailureClass::Program));
        }
    }
    assert_eq!(bench.leases.counts().leased, 40);
    assert!(bench.leases.scores().iter().all(|(_, it)| it.fault(bench.now).is_none()));
}
