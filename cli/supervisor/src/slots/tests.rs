use mesh_protocol::random::Random;

use super::*;

#[test]
fn a_serial_build_leaves_all_slots_to_thunks_until_it_runs_a_command() {
    let mut slots = Slots::new(2, false);
    slots.load(2, 5);
    assert_eq!(slots.thunk_slots(), 2);
    slots.command(10, None, []);
    assert_eq!(slots.thunk_slots(), 1);
    assert_eq!(slots.release(), None, "two thunks still run");
    assert!(!slots.is_busy());
    slots.load(1, 5);
    assert_eq!(slots.release(), Some(10));
    assert!(slots.is_busy());
    slots.command(11, None, []);
    assert_eq!(slots.release(), Some(11), "it may be the other end of a pipe");
    assert_eq!(slots.thunk_slots(), 1, "a command may wait for a thunk unseen");
    slots.begin_wait(10, []);
    slots.begin_wait(11, []);
    assert_eq!(slots.thunk_slots(), 2);
    slots.end_wait(10);
    assert_eq!(slots.thunk_slots(), 1);
    slots.remove_command(10);
    slots.remove_command(11);
    assert_eq!(slots.thunk_slots(), 2);
}

#[test]
fn a_command_lends_its_slot_to_its_descendants() {
    let mut slots = Slots::new(4, false);
    slots.command(10, None, [1]);
    assert_eq!((slots.release(), slots.thunk_slots()), (Some(10), 3));
    slots.command(12, None, [11, 10, 1]);
    assert_eq!((slots.release(), slots.thunk_slots()), (Some(12), 3), "only the second works");
    slots.begin_wait(13, [12, 11, 10, 1]);
    slots.begin_wait(14, [12, 11, 10, 1]);
    assert_eq!((slots.thunk_slots(), slots.is_busy()), (4, false));
    slots.end_wait(13);
    assert_eq!(slots.thunk_slots(), 4);
    slots.end_wait(14);
    slots.begin_wait(20, [1]);
    assert_eq!((slots.thunk_slots(), slots.is_busy()), (3, true), "the call is of another job");
    slots.remove_command(12);
    assert_eq!(slots.thunk_slots(), 3);
}

#[test]
fn a_parallel_build_shares_its_tokens() {
    let mut slots = Slots::new(4, true);
    assert_eq!((slots.thunk_slots(), slots.tokens_wanted()), (1, 0));
    slots.load(1, 9);
    assert_eq!(slots.tokens_wanted(), 3);
    slots.tokens(2, 0);
    assert_eq!(slots.thunk_slots(), 3, "make has one");
    slots.begin_wait(7, []);
    assert_eq!(slots.thunk_slots(), 4, "and waits for a thunk with it");
    slots.end_wait(7);
    slots.tokens(2, 1);
    slots.load(1, 0);
    assert_eq!(slots.tokens_wanted(), 0, "what is not used goes back");
}

#[test]
fn a_command_that_reads_from_a_waiting_call_does_not_keep_its_slot() {
    let mut slots = Slots::new(2, true);
    slots.tokens(0, 0);
    slots.begin_wait(1, []);
    slots.command(2, None, []);
    assert_eq!(slots.thunk_slots(), 1, "one job compiles, and the other runs a command");
    slots.begin_wait(3, []);
    assert_eq!(slots.thunk_slots(), 2);
}

#[test]
fn waiting_calls_get_loans_up_to_the_number_of_jobs() {
    let mut slots = Slots::new(2, true).with_jobs(Jobs::Limited(5));
    slots.load(2, 3);
    for (pid, loans) in (1..).zip([1, 2, 3, 3, 3]) {
        slots.begin_wait(pid, []);
        assert_eq!(
            (slots.loans_wanted(), slots.tokens_wanted(), slots.thunk_slots()),
            (loans, 0, 2)
        );
    }
    slots.command(9, None, []);
    assert_eq!((slots.release(), slots.thunk_slots()), (Some(9), 1));
    (1..=5).for_each(|pid| slots.end_wait(pid));
    assert_eq!(slots.loans_wanted(), 0);
}

#[test]
fn one_slot_serves_a_waiting_command() {
    let mut slots = Slots::new(1, true);
    slots.command(3, None, []);
    assert_eq!(slots.release(), Some(3));
    assert_eq!(slots.thunk_slots(), 1);
    slots.begin_wait(3, []);
    assert_eq!(slots.thunk_slots(), 1);
    slots.end_wait(3);
    slots.end();
    assert_eq!(slots.thunk_slots(), 1);
}

#[test]
fn loans_follow_the_workers() {
    let mut slots = Slots::new(2, true).with_jobs(Jobs::OfMeshInAdvance);
    for (remote, loans) in [(0, 0), (64, 80), (8, 10), (u32::MAX, JOBS_MAX), (0, 0)] {
        slots.set_remote(remote);
        assert_eq!(slots.loans_wanted(), loans);
    }
    let mut slots = Slots::new(2, true).with_jobs(Jobs::Unlimited);
    (0..2000).for_each(|pid| slots.begin_wait(pid, []));
    for (remote, loans) in [(8, 254), (400, 500)] {
        slots.set_remote(remote);
        assert_eq!(slots.loans_wanted(), loans);
    }
}

#[test]
fn only_enough_jobs_fill_the_mesh() {
    for (jobs, fills) in [
        (Jobs::Limited(0), false),
        (Jobs::Limited(8), false),
        (Jobs::Limited(64), true),
        (Jobs::Unlimited, true),
    ] {
        let mut slots = Slots::new(2, true).with_jobs(jobs);
        slots.set_remote(64);
        assert_eq!(slots.fills_mesh(), fills, "{jobs:?}");
    }
}

#[test]
fn in_a_mesh_commands_wait_for_other_jobs_and_not_for_thunks() {
    let mut slots = Slots::new(2, false);
    slots.set_remote(64);
    slots.load(2, 9);
    [10, 20, 30].into_iter().for_each(|job| slots.command(job + 1, Some(job), []));
    assert_eq!([(); 3].map(|()| slots.release()), [Some(11), Some(21), None]);
    slots.command(22, Some(20), []);
    assert_eq!(slots.release(), Some(22), "it may be the other end of a pipe");
    slots.set_memory_scarce(true);
    slots.remove_command(11);
    assert_eq!(slots.release(), None);
    slots.excuse(20);
    assert_eq!(slots.release(), Some(31), "one job may always run");
}

#[test]
fn no_more_jobs_work_than_there_are_slots_and_no_slot_is_wasted() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let total = 1 + random.below(4) as u32;
        let (mut slots, mut started) = (Slots::new(total, false), Vec::new());
        slots.set_remote(8);
        for pid in 100..200 {
            if random.permille(600) {
                slots.command(pid, Some(random.below(12) as u32), []);
            } else if !started.is_empty() {
                slots.remove_command(
                    started.swap_remove(random.below(started.len() as u64) as usize),
                );
            }
            started.extend(std::iter::from_fn(|| slots.release()));
            let jobs = BTreeSet::from_iter(slots.working().map(|(job, _)| job)).len() as u32;
            assert!(jobs <= total && (jobs == total || !slots.has_held()), "seed {seed}");
        }
    }
}
