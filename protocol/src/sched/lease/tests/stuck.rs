//! A stuck run is repeated while a fitting slot idles, on any mesh.

use super::*;
use crate::random::Random;

impl Bench {
    /// Plays these workers until all tasks have ended. `time` is that of a run on a worker; `None` if it never ends.
    /// Returns the workers and the times of the results.
    pub(super) fn work_off(
        &mut self,
        workers: &[u64],
        mut time: impl FnMut(u64, (Time, ThunkName)) -> Option<Span>,
    ) -> Vec<(u64, Time)> {
        let (mut due, mut ends, start) = (BTreeMap::new(), Vec::new(), self.now);
        while self.leases.load().1 > 0 {
            assert!(self.now - start < Span::from_s(24 * 3600), "{:?}", self.leases.counts());
            for (claimant, lease, name) in self.granted_leases() {
                let ClaimantId::Stream(StreamId(worker)) = claimant else { unreachable!() };
                self.receive(worker, FromWorker::Started(lease));
                let end = time(worker, (self.now, name)).map(|time| self.now + time);
                due.extend(end.map(|end| ((end, lease), (worker, name))));
            }
            if let Some(first) = due.first_entry().filter(|it| it.key().0 <= self.now) {
                let ((_, lease), (worker, name)) = first.remove_entry();
                if self.leases.has_lease(lease) {
                    self.receipt(worker, lease, Ok(reduced(name)));
                    ends.push((worker, self.now));
                }
                continue;
            }
            workers.iter().for_each(|worker| feign(self, *worker..=*worker));
            let next = due.keys().next().map(|(at, _)| *at).into_iter();
            let next = next.chain(self.leases.next_deadline()).min().unwrap_or(Time::MAX);
            self.pass((next - self.now).min(limits::HEARTBEAT));
        }
        ends
    }
}

/// The bounds of `docs/internals/scheduler.md`.
#[test]
fn a_stuck_run_is_repeated_within_the_bound_while_a_fitting_slot_idles() {
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let mut bench = Bench::new();
        // Idle workers of another platform come first in the order of speeds.
        let (fitting, foreign) = (2 + random.below(4), random.below(12));
        let speeds = Vec::from_iter((0..fitting).map(|_| 500 + random.below(1500)));
        for (number, speed) in (1..).zip(&speeds) {
            let slots = 1 + random.below(3) as u32;
            match random.below(3) {
                0 => bench.open(number, slots, 0),
                _ => bench.open_claiming(number, slots, *speed as u32),
            };
        }
        for number in fitting + 1..=fitting + foreign {
            let capabilities = Capabilities::new(Platform::Aarch64Linux, 4, 1024).with_speed(9000);
            let open =
                Open { capabilities, window: Window { slots: 4, prefetch: 0 }, holds: [].into() };
            bench.send(Input::Opened(StreamId(number), peer(number), open));
        }
        let (count, usual_ms) = (1 + random.below(12), 200 << random.below(8));
        let mut work = BTreeMap::new();
        for label in (0..count).map(|number| format!("{number}.o")) {
            work.insert(
                thunk(&label, "tree").encode().unwrap().0,
                usual_ms / 2 + random.below(usual_ms),
            );
            bench.ready(&label);
        }
        let stuck = *work.keys().nth(random.below(count) as usize).unwrap();
        let (mut starts, mut longest) = (Vec::new(), Span::ZERO);
        let workers = Vec::from_iter(1..=fitting + foreign);
        let ends = bench.work_off(&workers, |worker, (now, name)| {
            let time = Span::from_ms(work[&name] * 1000 / speeds[worker as usize - 1]);
            longest = longest.max(time);
            starts.extend((name == stuck).then_some(now));
            (name != stuck || starts.len() > 1).then_some(time)
        });
        let bound = match count - 1 {
            0 => limits::HEALTHY_RUN_TIME,
            1..5 => limits::UNSEEN_RUN_TIME.max(longest.saturating_mul(5)),
            _ => limits::LATE_RUN_TIME_MIN.max(longest.saturating_mul(5)),
        };
        // From the end of the other tasks on, a fitting slot is idle.
        let idle = ends.iter().rev().nth(1).map_or(Time::ZERO, |(_, at)| *at);
        let latest = idle.max(starts[0] + bound) + bound / 8;
        assert!(starts[1] <= latest, "seed {seed}: {starts:?}, not before {latest:?}");
    }
}

#[test]
fn runs_that_hang_together_are_repeated_although_each_vouches_for_the_other() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 1, 1000).open_claiming(2, 1, 1000).ready("a.o");
    bench.ready("b.o");
    bench.open_claiming(3, 1, 1000);
    let ends = bench.work_off(&[1, 2, 3], |worker, _| (worker == 3).then_some(Span::from_s(60)));
    assert!(ends[1].1 - Time::ZERO < Span::from_s(5 * 3600), "{ends:?}");
}

/// Runs some tasks of 3 s, of which the first run of one is stuck, and returns the workers of the results.
fn with_one_stuck(
    bench: &mut Bench,
    workers: &[u64],
    tasks: u64,
    stuck_s: u64,
) -> Vec<(u64, Time)> {
    (0..tasks).for_each(|number| _ = bench.ready(&format!("{number}.o")));
    let (stuck, mut attempts) = (thunk("0.o", "tree").encode().unwrap().0, 0);
    bench.work_off(workers, |_, (_, name)| {
        attempts += u32::from(name == stuck);
        (name != stuck || attempts > 1).then_some(Span::from_s(if name == stuck {
            stuck_s
        } else {
            3
        }))
    })
}

#[test]
fn the_worker_of_a_stuck_run_still_gets_its_share() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 2, 1000).open_claiming(2, 2, 1000).pass(limits::CLAIM_SPREAD);
    with_one_stuck(&mut bench, &[1, 2], 2, 3);
    (0..8).for_each(|number| _ = bench.ready(&format!("next {number}.o")));
    let ends = bench.work_off(&[1, 2], |_, _| Some(Span::from_s(3)));
    assert_eq!(ends.iter().filter(|(worker, _)| *worker == 1).count(), 4, "{ends:?}");
}

#[test]
fn trials_grow_until_a_stuck_run_among_short_ones_fits() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 2, 1000).open_claiming(2, 2, 1000);
    let ends = with_one_stuck(&mut bench, &[1, 2], 3, 25);
    assert!(ends[2].1 - Time::ZERO < Span::from_s(400), "{ends:?}");
}

#[test]
fn the_first_trial_suffices_for_a_task_ten_times_as_long_as_usual_that_has_been_stuck_longer() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 2, 1000).open_claiming(2, 2, 1000);
    // The others keep the slots busy for a minute.
    with_one_stuck(&mut bench, &[1, 2], 61, 30);
    assert_eq!(bench.leases.counts().speculated, 1);
}

#[test]
fn a_copy_on_a_slow_machine_moves_to_a_fast_one() {
    let mut bench = Bench::new();
    bench.open_claiming(1, 1, 1000);
    (0..6).for_each(|number| _ = bench.ready(&format!("{number}.o")));
    bench.work_off(&[1], |_, _| Some(Span::from_s(60)));
    bench.ready("stuck.o");
    let (stuck, _) = bench.one();
    bench.receive(1, FromWorker::Started(stuck)).pass_beside(Span::from_s(600), &[1]);
    let (copy, _) = bench.open_claiming(2, 1, 200).pass_beside(Span::from_s(30), &[1, 2]).one();
    bench.receive(2, FromWorker::Started(copy)).open_claiming(3, 1, 1000);
    assert_eq!(bench.pass_beside(Span::from_s(30), &[1, 2, 3]).claimants(), [stream(3)]);
    assert_eq!([stuck, copy].map(|it| bench.leases.has_lease(it)), [true, false]);
}

#[test]
fn long_runs_after_a_few_short_ones_get_no_copies_and_blame_no_worker() {
    for workers in [1, 3] {
        let mut bench = Bench::new();
        bench.send(Input::Members(workers as usize));
        (1..=workers).for_each(|it| _ = bench.open_claiming(it, 24 / workers as u32, 1100));
        (0..17).for_each(|number| _ = bench.ready(&format!("{number}.o")));
        let short =
            Vec::from_iter((0..5).map(|it| thunk(&format!("{it}.o"), "tree").encode().unwrap().0));
        let numbers = Vec::from_iter(1..=workers);
        bench.work_off(&numbers, |_, (_, name)| {
            Some(Span::from_s(if short.contains(&name) { 1 } else { 60 }))
        });
        assert_eq!(bench.leases.counts().speculated, 0, "{workers} workers");
        let speeds =
            numbers.iter().map(|it| bench.leases.history().speed(Some(peer(*it))).permille());
        assert!(speeds.clone().all(|it| it > 800), "{:?}", Vec::from_iter(speeds));
    }
}

#[test]
fn the_only_worker_repeats_its_own_stuck_run() {
    let mut bench = Bench::new();
    bench.send(Input::Members(1)).open_claiming(1, 2, 1000);
    let ends = with_one_stuck(&mut bench, &[1], 7, 3);
    assert!(ends[6].1 - Time::ZERO < Span::from_s(6 * 3 + 3 + 1), "{ends:?}");
}

/// Copies of them would hold the slots that the next tasks need.
#[test]
fn many_equally_long_runs_are_not_stuck_although_earlier_builds_had_short_ones() {
    let (mut bench, workers) = (Bench::new(), [1, 2, 3, 4, 5, 6]);
    for worker in workers {
        bench.open_claiming(worker, 4, 1000);
    }
    bench.pass(limits::CLAIM_SPREAD);
    for (build, tasks, time) in [("short", 48, 2), ("long", 12, 8)] {
        (0..tasks).for_each(|number| _ = bench.ready(&format!("{build}{number}.o")));
        assert_eq!(bench.work_off(&workers, |_, _| Some(Span::from_s(time))).len(), tasks);
        bench.pass(limits::BATCH_PAUSE);
    }
    assert_eq!(bench.leases.counts().speculated, 0);
}
