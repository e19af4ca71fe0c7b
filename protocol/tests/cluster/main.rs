//! A whole mesh in one thread: requesters and workers; a network that delays, loses, repeats and
//! reorders messages; machines that crash, freeze, fail and are partitioned. Everything is derived
//! from a seed, so every failure can be replayed.
//!
//! Invariants at any time: no machine runs more own work than its slots, or starts others' work
//! beyond them, no run has two results, no requester reduces a thunk twice, queues stay within their
//! limits, nothing loops. Invariants in the end, after faults have stopped and while one worker
//! lives: every demand has the result of a direct evaluation, and no leases are left.
//!
//! `MESH_SEEDS=10000` runs that many seeds (better in release mode). `MESH_SEED=17` replays one and
//! prints its log.

mod log;
mod node;
mod plan;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use mesh_protocol::time::Span;
use plan::Plan;
use world::{Summary, World};

/// Number of seeds in an ordinary test run: a few seconds in a debug build.
const SEEDS_DEFAULT: u64 = 300;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Runs one seed and returns its result and its log.
fn play(seed: u64, keep_log: bool) -> (Result<Summary, String>, String) {
    let mut world = World::new(seed, keep_log);
    let played = catch_unwind(AssertUnwindSafe(|| world.play()));
    let result = played.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(text.unwrap_or_else(|| "panicked".to_owned()))
    });
    (result, world.log.text())
}

#[test]
fn every_seed_keeps_the_invariants_and_ends() {
    if let Some(seed) = number("MESH_SEED") {
        let (result, log) = play(seed, true);
        println!("{log}");
        println!("{:?}", result.expect("this seed"));
        return;
    }
    let seeds = number("MESH_SEEDS").unwrap_or(SEEDS_DEFAULT);
    let threads = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let parts: Vec<Summary> = std::thread::scope(|scope| {
        let part = |first: u64| {
            let mut total = Summary::default();
            for seed in (first..seeds).step_by(threads as usize) {
                match play(seed, false).0 {
                    Ok(summary) => total.add(&summary),
                    Err(reason) => panic!(
                        "seed {seed}: {reason}\nreplay: MESH_SEED={seed} cargo test -p mesh-protocol \
                         --test cluster every_seed -- --nocapture"
                    ),
                }
            }
            total
        };
        let workers: Vec<_> = (0..threads).map(|first| scope.spawn(move || part(first))).collect();
        let ends = workers.into_iter().map(|worker| worker.join());
        ends.map(|end| end.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    let mut total = Summary::default();
    parts.iter().for_each(|part| total.add(part));
    println!("{seeds} seeds: {total:?}");
    // Every kind of event must have happened, or the test checks nothing.
    assert!(total.answered > 0 && total.crashes > 0 && total.freezes > 0 && total.partitions > 0);
    assert!(total.lost_messages > 0 && total.remote_runs > total.own_runs / 10);
    assert!(
        total.requeued > 0
            && total.speculated > 0
            && total.moved > 0
            && total.unexpected_receipts > 0
    );
}

/// With 32 workers of 4 slots, 1,000 thunks of one second take at least 8 rounds. The network
/// delays messages by half a millisecond. The time is simulated, so this holds on any machine.
#[test]
fn a_thousand_thunks_on_128_slots_run_within_ten_percent_of_the_ideal() {
    let mut world = World::of(Plan::uniform(32, 4, 1_000, Span::from_s(1)), 1, false);
    let makespan = world.makespan().expect("it ends");
    println!("{makespan}: {:?}", world.summary());
    assert!(makespan < Span::from_us(7_812_500 * 110 / 100), "{makespan}");
    assert_eq!(world.summary().requeued, 0);
}

#[test]
fn the_same_seed_writes_the_same_log() {
    for seed in [1, 2, 3, 11] {
        let (first, log) = play(seed, true);
        let (second, again) = play(seed, true);
        assert_eq!(first, second);
        assert!(log.lines().count() > 100, "seed {seed} has many events");
        assert!(log == again, "seed {seed} has two different logs");
        assert!(log != play(seed + 100, true).1);
    }
}
