//! Requesters with very many workers.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::speeds::remembering;
use super::verifier::{grant, public};
use super::*;
use crate::sched::lease::tuning::RIVALS;
use crate::wire::offer::ResourceClass;
use crate::wire::reputation::Endorsement;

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
fn workers_learn_of_a_crowd() {
    let mut bench = Bench::new();
    busy(&mut bench, CROWD - 1);
    let (few, many) = (CROWD, CROWD + 2);
    bench.open(few, 1, 0).open(CROWD + 1, 1, 0).open(many, 1, 0);
    for (to, message) in
        [(few, FromRequester::Dry), (many, FromRequester::Crowded(limits::CROWD + 2))]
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

/// Counts the turns of claimants: each asks the policy whether it looks ahead.
struct Turns(Arc<AtomicUsize>);

impl Placement for Turns {
    fn key(&mut self, _: Level, order: u64, _: u64) -> u64 {
        order
    }

    fn looks_ahead(&self) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed);
        true
    }
}

#[test]
fn a_round_asks_few_idle_volunteers_also_while_a_task_waits_that_they_cannot_see() {
    let volunteers = 2..2 + 4 * RIVALS as u64;
    let turns = Arc::default();
    let mut bench = remembering(&[("runs", 100), ("private", 100), ("public", 100)], &[1000]);
    bench.leases.placement = Box::new(Turns(Arc::clone(&turns)));
    let proof = |number| (peer(number), (grant(number).cohort().unwrap(), limits::AUDITS_PROVEN));
    let endorsement =
        Endorsement { proven: volunteers.clone().map(proof).collect(), ..Endorsement::default() };
    bench.send(Input::Endorsement(Box::new(endorsement))).open(1, 1, 0).ready("runs");
    let mut running = bench.pass(Span::from_s(1)).one();
    for number in volunteers {
        let window = Window { slots: 1, prefetch: 0 };
        let open = Open { capabilities: MACHINE, window, holds: BTreeSet::new() };
        bench.send(Input::OpenedBy(StreamId(number), Box::new(grant(number)), open));
    }
    bench.pass(Span::from_s(1)).ready("private");
    bench.audience = Some(public());
    turns.store(0, Ordering::Relaxed);
    bench.ready("public");
    assert_eq!(turns.load(Ordering::Relaxed), RIVALS);

    // The fast worker finishes both sooner than a volunteer would finish one.
    for _ in 0..2 {
        running = bench.receipt(1, running.0, Ok(reduced(running.1))).one();
    }
    assert_eq!(bench.receipt(1, running.0, Ok(reduced(running.1))).ended(), [(RunId(2), true)]);
}
