//! Tests of the time saved, on a machine with two cores.

use mesh_events::Event;

use super::*;
use crate::journal::script::{BUILD, LAB, Script, Step, local_call, usage};
use crate::text::saving_text;

/// Returns 10 steps of 1 s here, and 20 on a member with as many slots. Each needs `cpu` here.
fn cold(cpu: u64, (wall_there, cpu_there): (u64, u64)) -> Script {
    let there = (0..20).map(|_| Step { cpu: cpu_there, ..Step::on_lab(0, wall_there) });
    Script::of(
        (0..10).map(|it| Step { cpu, ..Step::here(it / 2 * 1000, 1000).queued() }).chain(there),
    )
}

fn warm(usage: Usage, executor: &str) -> Script {
    let mut script = Script::default();
    script.at(0, [Event::PlanningBegan]);
    (0..20).for_each(|_| script.reused(500, usage, executor));
    script
}

#[track_caller]
fn assert_saves(script: Script, speeds: &mut Speeds, expected_ms: i64) {
    let (summary, _) = script.play(BUILD, speeds);
    // The last step of a build has no other one beside it.
    assert!((0..=500).contains(&(summary.saved_ms() - expected_ms)), "{:?}", summary.alone);
    assert!(!summary.alone.is_lower_bound);
}

#[test]
fn the_time_alone_does_not_depend_on_the_workers() {
    // Equal, faster, with slower cores, and with busy ones.
    for there @ (wall, _) in [(1000, 1000), (500, 500), (8000, 8000), (40_000, 1000)] {
        assert_saves(
            cold(1000, there),
            &mut Speeds::default(),
            15_000 - wall.max(5000).cast_signed(),
        );
    }
}

#[test]
fn reuse_counts_at_the_speed_of_this_machine() {
    let mut speeds = Speeds::default();
    assert_saves(
        warm(usage(3000, 1000), "local"),
        &mut Speeds { stretches: [("cc".to_owned(), 1.0)].into(), ..Speeds::default() },
        9500,
    );
    cold(1000, (8000, 8000)).play(BUILD, &mut speeds);
    assert_saves(warm(usage(8000, 8000), &LAB.to_string()), &mut speeds, 9500);
}

#[test]
fn a_step_that_waits_counts_only_if_a_core_was_idle_meanwhile() {
    let mut sleeping = cold(10, (1000, 10));
    sleeping.idle_cores = 1;
    assert_saves(sleeping, &mut Speeds::default(), 10_000);
    assert_saves(cold(100, (1000, 100)), &mut Speeds::default(), -3500);
}

#[test]
fn a_step_that_sleeps_counts_on_a_busy_machine_too() {
    assert_saves(cold(10, (1000, 10)), &mut Speeds::default(), 10_000);
}

#[test]
fn waits_that_were_never_seen_here_make_the_saving_a_lower_bound() {
    let script = Script::of((0..20).map(|_| Step { cpu: 10, ..Step::on_lab(0, 3000) }));
    let line = script.play(BUILD, &mut Speeds::default()).0.to_string();
    assert!(line.ends_with("saved -2s or more, 0 local, 3.0 s"), "{line}");
}

#[test]
fn a_chain_and_scripts_would_be_no_faster_alone() {
    assert_saves(
        Script::of((0..9).map(|it| Step::on_lab(it * 2000, 1000))),
        &mut Speeds::default(),
        0,
    );
}

#[test]
fn a_busy_machine_that_was_alone_has_saved_and_lost_nothing() {
    let mut script = Script::of((0..9).map(|it| Step { cpu: 10, ..Step::here(it * 1000, 1500) }));
    script.at(0, [local_call("cc", "no model", Some(1))]);
    assert_eq!(script.play(BUILD, &mut Speeds::default()).0.saved_ms(), 0);
}

#[test]
fn the_waits_of_one_command_line_say_nothing_about_another() {
    let mut speeds = Speeds::default();
    let mut sleeping = cold(10, (1000, 10));
    sleeping.idle_cores = 1;
    sleeping.play(Setting { kind: Some(1), ..BUILD }, &mut speeds);
    let alone = [1, 2].map(|kind| {
        warm(usage(9000, 100), "")
            .play(Setting { kind: Some(kind), ..BUILD }, &mut speeds)
            .0
            .alone
            .time
            .s()
    });
    assert_eq!(alone, [90, 1]);
}

#[test]
fn a_saving_has_a_sign_and_no_space() {
    let texts = [-400, -61_000, 55_900, 280_000, 7_380_000].map(saving_text);
    assert_eq!(texts, ["0s", "-1m01s", "55s", "4m40s", "2h03m"]);
}
