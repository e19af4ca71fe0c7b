//! Requesters with very many workers.

use super::*;
use crate::wire::offer::ResourceClass;

const CROWD: u64 = limits::CROWD as u64;

/// Gives each of some workers a lease for its only slot, and returns their streams.
fn busy(bench: &mut Bench, workers: u64) -> Vec<u64> {
    for number in 1..=workers {
        bench.open_reporting(number, number, 1).ready(&number.to_string());
    }
    assert_eq!(bench.granted_leases().len() as u64, workers);
    Vec::from_iter(1..=workers)
}

fn offered(bench: &Bench) -> Vec<ResourceClass> {
    bench.leases.unleased_thunks().0.into_keys().collect()
}

#[test]
fn only_workers_that_know_the_message_learn_of_a_crowd() {
    let mut bench = Bench::new();
    busy(&mut bench, CROWD - 1);
    let (few, old, current) = (CROWD, CROWD + 1, CROWD + 2);
    bench.open_reporting(few, few, 1).open(old, 1, 0).open_reporting(current, current, 1);
    let crowded = FromRequester::Crowded(limits::CROWD + 2);
    for (to, message) in [(few, FromRequester::Dry), (old, FromRequester::Dry), (current, crowded)]
    {
        assert!(bench.effects.contains(&Effect::Send(StreamId(to), message)), "{to}");
    }
}

#[test]
fn the_run_of_a_lost_worker_is_not_offered_to_a_crowd_even_if_that_shrinks() {
    for (workers, is_crowd) in [(CROWD, false), (CROWD + 1, true)] {
        let mut bench = Bench::new();
        let streams = busy(&mut bench, workers);
        bench.pass_beside(Span::from_s(6), &streams);
        for lost in 1..3 {
            bench.send(Input::Closed(StreamId(lost)));
            let offered = offered(&bench);
            assert_eq!((offered.len(), offered[0] == ResourceClass::AWAITED), (1, is_crowd));
        }
    }
}

#[test]
fn a_waiting_lease_moves_to_an_idle_worker_while_a_run_awaits_a_lost_one() {
    let mut bench = Bench::new();
    busy(&mut bench, 1);
    bench.open(2, 1, 1).pass(limits::CLAIM_SPREAD).ready("runs");
    let (runs, _) = bench.one();
    bench.receive(2, FromWorker::Started(runs)).pass_beside(Span::from_s(6), &[1, 2]);
    bench.ready("waits");
    bench.send(Input::Closed(StreamId(1))).open(3, 1, 0).granted_leases();
    assert_eq!(bench.pass(Span::from_s(1)).claimants(), [stream(3)]);
    assert_eq!((bench.leases.counts().moved, bench.leases.counts().requeued), (1, 0));
}
