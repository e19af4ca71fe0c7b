//! Tests of the choice of a hint.

use std::time::Duration;

use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;

use super::*;
use crate::ui::gain::Activity;
use crate::ui::summary::Share;

/// A build of 100 s and 400 thunks with 2 own slots and 62 others.
struct Build(Summary, Circumstances);

impl Build {
    /// Creates a build with these mean numbers of running and of unfinished thunks.
    fn new(running: u64, unfinished: u64) -> Self {
        let [work, unfinished] = [running, unfinished].map(|count| Span::from_s(100 * count));
        let summary = Summary {
            executed: 400,
            elapsed: Duration::from_secs(100),
            shares: [(Some(PeerId([1; 32])), Share { executed: 200, busy: work / 2 })].into(),
            activity: Activity { work, unfinished, has_leased: true, ..Activity::default() },
            ..Summary::default()
        };
        let facts =
            Circumstances { own_slots: 2, other_slots: 62, has_engine: true, ..Default::default() };
        Self(summary, facts)
    }

    fn with(mut self, change: impl FnOnce(&mut Summary, &mut Circumstances)) -> Option<IdleCause> {
        change(&mut self.0, &mut self.1);
        cause(&self.0, &self.1)
    }
}

#[test]
fn a_build_that_could_not_gain_much_gets_no_hint() {
    assert_eq!(Build::new(50, 200).with(|_, _| ()), None, "the slots were busy");
    assert_eq!(Build::new(1, 1).with(|_, facts| facts.other_slots = 0), None, "no mesh");
    assert_eq!(Build::new(0, 0).with(|it, _| it.executed = 0), None, "everything was reused");
    assert_eq!(Build::new(2, 3).with(|it, _| it.executed = 5), None, "four compiles and a link");
    assert_eq!(Build::new(1, 1).with(|_, facts| facts.own_slots = 400), None);
    assert_eq!(Build::new(0, 0).with(|it, _| it.elapsed = Duration::from_secs(1)), None);
}

#[test]
fn a_limit_of_jobs_is_named_only_if_it_held_the_build_back() {
    let limited = |running, unfinished, jobs| {
        Build::new(running, unfinished).with(|_, facts| facts.jobs = Some(jobs))
    };
    assert_eq!(limited(8, 8, 8), Some(IdleCause::Jobs(8)));
    assert_eq!(limited(1, 1, 1), Some(IdleCause::Jobs(1)));
    assert_eq!(limited(1, 1, 8), Some(IdleCause::Chain), "its jobs idled too");
    assert_eq!(limited(1, 200, 1), Some(IdleCause::Chain), "its calls were answered early");
}

#[test]
fn the_end_of_early_answers_is_named_with_its_reason() {
    let ended = |running, unfinished, jobs| {
        Build::new(running, unfinished).with(|_, facts| {
            (facts.jobs, facts.ended_because) = (jobs, Some("a reason".to_owned()));
        })
    };
    assert_eq!(ended(1, 1, Some(1)), Some(IdleCause::CallsWaited("a reason".to_owned())));
    assert_eq!(ended(9, 20, Some(1)), Some(IdleCause::CallsWaited("a reason".to_owned())));
    assert_eq!(ended(4, 4, Some(4)), Some(IdleCause::Jobs(4)));
    assert_eq!(ended(3, 3, None), Some(IdleCause::Chain), "no limit kept other calls back");
    assert_eq!(ended(3, 200, Some(1)), Some(IdleCause::Chain), "they ended after most calls");
}

#[test]
fn workers_that_ran_nothing_are_named() {
    let alone = |running, unfinished, has_leased, has_engine| {
        Build::new(running, unfinished).with(|it, facts| {
            it.shares.clear();
            (it.activity.has_leased, facts.has_engine) = (has_leased, has_engine);
        })
    };
    assert_eq!(alone(2, 200, false, false), Some(IdleCause::NoEngine));
    assert_eq!(alone(2, 200, false, true), Some(IdleCause::NoWorker));
    assert_eq!(alone(2, 200, true, true), Some(IdleCause::Transfers), "no inputs arrived");
    assert_eq!(alone(1, 200, false, true), Some(IdleCause::Chain), "an own slot idled too");
}

#[test]
fn the_activity_that_took_most_of_the_time_is_named() {
    let time = Span::from_s(80);
    let calls = Build::new(2, 2).with(|it, _| (it.local, it.watched) = (50, 250));
    assert_eq!(calls, Some(IdleCause::NoThunks(300)));
    let reused = Build::new(2, 2).with(|it, _| (it.watched, it.watched_reused) = (250, 250));
    assert_eq!(reused, Some(IdleCause::Chain));
    let slow_line = Build::new(9, 200).with(|it, _| it.activity.transfers = it.activity.work);
    assert_eq!(slow_line, Some(IdleCause::Transfers));
    let long = Build::new(9, 20).with(|it, _| it.activity.longest = time);
    assert_eq!(long, Some(IdleCause::LongStep(time)));
    let scripts = Build::new(9, 20).with(|it, _| it.activity.without_thunks = time);
    assert_eq!(scripts, Some(IdleCause::Commands(time)));
}

#[test]
fn more_work_in_the_same_time_never_causes_a_hint() {
    let (mut random, mut hints) = (Random::new(1), 0);
    for _ in 0..1000 {
        let (running, slots, steps) = (random.below(80), random.below(200), random.below(500));
        let [less, more] = [running, running + random.below(20)].map(|running| {
            Build::new(running, 100)
                .with(|it, facts| (it.executed, facts.other_slots) = (steps, slots as u32))
        });
        assert!(less.is_some() || more.is_none(), "{running} of {slots}, {steps} steps");
        hints += u32::from(less.is_some());
    }
    assert!((100..900).contains(&hints), "{hints}");
}
