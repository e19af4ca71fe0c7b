//! Placement by remembered run times and measured speeds.

use super::*;
use crate::sched::estimate::Kind;
use crate::sched::history::Step;
use crate::sched::lease::tuning::REVIEW_INTERVAL;
use crate::wire::claim::Progress;

/// Returns a machine that remembers these steps with their seconds here, and workers with these speeds in percent.
pub(super) fn remembering(steps: &[(&str, u64)], speeds: &[u64]) -> Bench {
    let mut history = History::default();
    let workers = (1..).map(|number| Some(peer(number))).zip(speeds.iter().copied());
    let machines = Vec::from_iter([(None, 100)].into_iter().chain(workers));
    for _ in 0..8 {
        for (label, seconds) in steps {
            let thunk = thunk(label, "tree");
            for (machine, speed) in &machines {
                let took = Span::from_s(seconds * 100) / *speed;
                history.record(Step::of(&thunk, Kind::of(&thunk)), *machine, took);
            }
        }
    }
    let mut bench = Bench::new();
    bench.send(Input::History(Box::new(history))).send(Input::Members(speeds.len()));
    bench
}

fn name(label: &str) -> ThunkName {
    thunk(label, "tree").encode().unwrap().0
}

#[test]
fn the_step_that_took_longest_starts_first() {
    let mut bench = remembering(&[("a.o", 1), ("long.o", 10), ("b.o", 2)], &[100]);
    for label in ["a.o", "b.o", "long.o", "new.o"] {
        bench.ready(label);
    }
    let order = Vec::from_iter(bench.open(1, 4, 0).granted_leases().into_iter().map(|it| it.2));
    assert_eq!(order, ["new.o", "long.o", "b.o", "a.o"].map(name));
}

#[test]
fn a_slow_worker_gets_only_what_a_fast_one_would_finish_later() {
    let labels = Vec::from_iter((0..6).map(|number| format!("{number}.o")));
    let steps = Vec::from_iter(labels.iter().map(|label| (label.as_str(), 1)));
    for (count, on_slow) in [(3, 0), (6, 1)] {
        let mut bench = remembering(&steps, &[100, 25]);
        labels.iter().take(count).for_each(|label| _ = bench.ready(label));
        bench.open(2, 1, 0).pass(limits::CLAIM_SPREAD).open(1, 1, 0).pass(Span::from_ms(100));
        let claimants = bench.claimants();
        assert_eq!(claimants[0], stream(1), "although the slow one has claimed first");
        assert_eq!(claimants.len(), 1 + on_slow, "{count} thunks");
    }
}

#[test]
fn a_long_step_waits_briefly_for_a_fast_worker_and_not_again_if_that_is_gone() {
    let waiting = |members| {
        let mut bench = remembering(&[("a.o", 4), ("long.o", 8)], &[400]);
        bench.send(Input::Members(members)).send(Input::OwnSlots(1)).ready("long.o");
        bench
    };
    assert_eq!(waiting(1).pass(Span::from_ms(400)).open(1, 1, 0).claimants(), [stream(1)]);
    assert_eq!(waiting(0).claimants(), [ClaimantId::Own]);
    let mut bench = waiting(1);
    assert_eq!(bench.pass(Span::from_ms(500)).claimants(), [ClaimantId::Own]);
    bench.send(Input::Stop(RunId(0))).pass(Span::from_s(60)).ready("long.o");
    assert_eq!(bench.claimants(), [ClaimantId::Own]);
}

#[test]
fn a_faster_worker_that_no_longer_works_does_not_hide_the_next_one() {
    let mut bench = remembering(&[("a.o", 4), ("long.o", 8)], &[400, 1600]);
    bench.open(1, 1, 0);
    for _ in 0..40 {
        bench.ready("a.o");
        let (lease, name) = bench.pass(Span::from_ms(100)).one();
        bench.pass_beside(Span::from_s(1), &[1]).receipt(1, lease, Ok(reduced(name)));
    }
    bench.send(Input::Closed(StreamId(1))).pass(Span::from_s(60));
    bench.send(Input::OwnSlots(1)).ready("long.o");
    assert_eq!(bench.pass(Span::from_ms(400)).open(1, 1, 0).claimants(), [stream(1)]);
}

#[test]
fn a_thunk_stops_waiting_for_a_fast_worker_that_is_overdue() {
    let mut bench = remembering(&[("a.o", 1), ("b.o", 1)], &[100, 25]);
    bench.open(1, 1, 0).open(2, 1, 0).pass(Span::from_s(1)).ready("a.o");
    bench.ready("b.o");
    assert_eq!(bench.pass_beside(Span::from_s(2), &[1, 2]).claimants(), [stream(1)]);
    assert_eq!(bench.pass_beside(Span::from_s(3), &[1, 2]).claimants(), [stream(2)]);
}

#[test]
fn an_idle_slot_of_this_machine_takes_over_only_what_it_would_finish_sooner() {
    for (ran_s, is_copied) in [(60, true), (350, false)] {
        let mut bench = remembering(&[("a.o", 100)], &[25]);
        bench.open_reporting(1, 1, 1).pass(Span::from_s(1)).ready("a.o");
        bench.pass_beside(Span::from_s(ran_s), &[1]).granted_leases();
        let claimants = bench.send(Input::OwnSlots(1)).pass(Span::from_s(1)).claimants();
        assert_eq!(claimants == [ClaimantId::Own], is_copied, "after {ran_s} s");
    }
}

#[test]
fn this_machine_doubts_a_worker_of_unknown_speed_for_a_limited_time() {
    let mut bench = Bench::new();
    bench.open_reporting(1, 1, 1).ready("long");
    bench.pass_beside(Span::from_s(2), &[1]).granted_leases();
    let claimants = bench.send(Input::OwnSlots(1)).pass(Span::from_s(1)).claimants();
    assert_eq!(claimants, [ClaimantId::Own]);
    bench.pass_beside(Span::from_s(3600), &[1]);
    assert!(bench.leases.counts().wasted <= Span::from_s(3600) / 20, "{:?}", bench.leases.counts());
    assert_eq!(bench.leases.load(), (1, 1));
}

#[test]
fn many_slow_workers_leave_thunks_to_a_fast_one_even_behind_a_relay() {
    for is_relayed in [false, true] {
        let speeds = Vec::from_iter([800].into_iter().chain([100; 20]));
        let mut bench = remembering(&[("a.o", 8), ("b.o", 8)], &speeds);
        bench.send(Input::Relayed(peer(1), is_relayed));
        (1..=21).for_each(|number| _ = bench.open(number, 1, 0));
        bench.pass(Span::from_s(1)).ready("a.o");
        let (lease, name) = bench.one();
        bench.receive(1, FromWorker::Started(lease)).ready("b.o");
        assert_eq!(bench.pass(Span::from_s(1)).claimants(), []);
        assert_eq!(bench.receipt(1, lease, Ok(reduced(name))).claimants(), [stream(1)]);
    }
}

impl Bench {
    pub(super) fn open_claiming(&mut self, number: u64, slots: u32, permille: u32) -> &mut Self {
        let (capabilities, window) = (MACHINE.with_speed(permille), Window { slots, prefetch: 0 });
        let open = Open { capabilities, window, holds: BTreeSet::new() };
        self.send(Input::Opened(StreamId(number), peer(number), open))
    }
}

#[test]
fn the_first_build_goes_to_the_machines_that_claim_to_be_fastest() {
    let mut bench = Bench::new();
    bench.leases.set_speed(1000);
    bench.send(Input::OwnSlots(1)).open_claiming(1, 2, 700).open_claiming(2, 2, 1600);
    bench.pass(limits::CLAIM_SPREAD);
    for label in ["a.o", "b.o", "c.o"] {
        bench.ready(label);
    }
    assert_eq!(bench.claimants(), [stream(2), stream(2), ClaimantId::Own]);
}

#[test]
fn a_run_that_has_just_started_moves_to_a_much_faster_machine_but_not_to_a_similar_one() {
    for (permille, moved) in [(1300, 0), (3000, 1)] {
        let mut bench = Bench::new();
        bench.leases.set_speed(1000);
        bench.send(Input::OwnSlots(1)).ready("a.o");
        bench.open_claiming(1, 1, permille).pass(Span::from_ms(100));
        assert_eq!(bench.leases.counts().leased, 1 + moved);
    }
}

#[test]
fn runs_overrule_a_false_claim_and_a_new_claim_does_not_bring_it_back() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 1, 1100).open_claiming(2, 1, 8000).pass(limits::CLAIM_SPREAD);
    let mut on_liar = Vec::new();
    for round in 0..12 {
        bench.open_claiming(2, 1, 8000).pass(limits::CLAIM_SPREAD).effects.clear();
        let labels = ["a.o", "b.o", "c.o", "d.o", "e.o", "f.o", "g.o", "h.o", "i.o", "j.o"];
        labels.iter().take(if round < 6 { 10 } else { 1 }).for_each(|it| _ = bench.ready(it));
        let ends = bench.work_off(&[1, 2], |worker, _| Some(Span::from_s(worker * worker)));
        on_liar.push(ends.iter().filter(|(worker, _)| *worker == 2).count());
    }
    assert_eq!(on_liar[6..], [0; 6], "{on_liar:?}");
}

#[test]
fn a_step_that_has_starved_is_remembered_without_that_time_and_blames_no_machine() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 1, 1100).ready("long.o");
    let (lease, name) = bench.one();
    let starved = |starved| FromWorker::Progress(Progress { starved, ..Progress::default() });
    bench.receive(1, FromWorker::Started(lease)).pass_beside(Span::from_s(6), &[1]);
    bench.receive(1, starved([lease].into())).pass_beside(Span::from_s(4), &[1]);
    bench.receive(1, starved([].into())).pass_beside(Span::from_s(2), &[1]);
    bench.receipt(1, lease, Ok(reduced(name)));
    let (history, thunk) = (bench.leases.history(), thunk("long.o", "tree"));
    let work = history.remembered(Step::of(&thunk, Kind::of(&thunk))).unwrap();
    let speed = history.speed(Some(peer(1)));
    assert_eq!((work.is_exact, speed.permille()), (false, 1100));
    assert!(work.time_at(speed).abs_diff(Span::from_s(8)) < Span::from_ms(1));
}

#[test]
fn a_volunteer_is_believed_to_be_slower_than_this_machine_but_not_faster() {
    for (permille, believed) in [(500, 500), (u32::MAX, 1200)] {
        let mut bench = Bench::new();
        bench.leases.set_speed(1200);
        let mut volunteer = super::verifier::volunteer(1);
        volunteer.capabilities = MACHINE.with_speed(permille);
        bench.leases.schedule.record.record_claim(&volunteer);
        assert_eq!(bench.leases.history().speed(Some(peer(1))).permille(), believed);
    }
}

#[test]
fn reviews_of_long_runs_pause_until_a_short_run_begins_and_never_outlast_an_idle_claim() {
    let mut bench = remembering(&[("a.o", 1), ("long.o", 3600)], &[100]);
    bench.open(1, 2, 0).pass(limits::CLAIM_SPREAD).ready("long.o");
    let (long, _) = bench.one();
    bench.receive(1, FromWorker::Started(long)).pass(REVIEW_INTERVAL);
    let next_review = |bench: &Bench| bench.leases.reviewer.next_deadline().unwrap() - bench.now;
    let pause = next_review(bench.open(2, 1, 0));
    assert!(pause > REVIEW_INTERVAL && pause < limits::CLAIM_LINGER / 2, "{pause:?}");
    bench.pass(limits::CLAIM_SPREAD).ready("a.o");
    bench.one();
    assert_eq!(next_review(&bench), REVIEW_INTERVAL);
}
