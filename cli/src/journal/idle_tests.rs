//! Each hint appears for the build in which its cause is planted. The mesh has 2 slots here and 6 elsewhere.

use mesh_events::{Event, LocalCause};
use mesh_protocol::random::Random;

use super::*;
use crate::journal::Setting;
use crate::journal::saving::Speeds;
use crate::journal::script::{BUILD, LAB, Script, Step, local_call, usage};

fn hint_if(script: Script, change: impl FnOnce(&mut Circumstances)) -> Option<IdleCause> {
    let mut facts = Circumstances {
        own_slots: 2,
        other_slots: 6,
        has_engine: true,
        names: [(LAB.to_string(), "lab".to_owned())].into(),
        ..Circumstances::default()
    };
    change(&mut facts);
    cause(&script.play(Setting { jobs: facts.jobs, ..BUILD }, &mut Speeds::default()).0, &facts)
}

fn hint(script: Script) -> Option<IdleCause> {
    hint_if(script, |_| ())
}

/// Returns 32 steps of 1 s, this many at a time, each planned when it starts.
fn waves(width: u64) -> impl Iterator<Item = Step> {
    (0..32).map(
        move |it| if it % width < 2 { Step::here } else { Step::on_lab }(it / width * 1000, 1000),
    )
}

/// Returns a build of 4 s that fills all slots.
fn healthy() -> Script {
    Script::of(waves(8).map(Step::queued))
}

#[test]
fn a_build_that_could_not_gain_much_gets_no_hint() {
    assert_eq!(hint(healthy()), None, "the slots were busy");
    assert_eq!(hint_if(Script::of(waves(1)), |it| it.other_slots = 0), None, "no mesh");
    assert_eq!(hint_if(Script::of(waves(1)), |it| it.own_slots = 400), None);
    assert_eq!(hint(Script::of(waves(2).take(5))), None, "four compiles and a link");
    assert_eq!(hint(Script::of((0..32).map(|it| Step::here(it, 1)))), None, "it was short");
    let mut warm = Script::of(waves(1).take(8));
    (0..100).for_each(|_| warm.reused(0, usage(1, 1), "local"));
    assert_eq!(hint(warm), None, "nearly everything was reused");
}

#[test]
fn a_limit_of_jobs_is_named_only_if_it_held_the_build_back() {
    let limited = |width, jobs| hint_if(Script::of(waves(width)), |it| it.jobs = Some(jobs));
    assert_eq!(limited(3, 3), Some(IdleCause::Jobs(3)));
    assert_eq!(limited(1, 1), Some(IdleCause::Jobs(1)));
    assert_eq!(limited(1, 8), Some(IdleCause::Chain), "its jobs idled too");
}

#[test]
fn the_end_of_early_answers_is_named_with_its_reason() {
    let ended = |script| {
        hint_if(script, |it| {
            it.jobs = Some(1);
            it.ended_because = Some("a reason".to_owned());
        })
    };
    assert_eq!(ended(Script::of(waves(1))), Some(IdleCause::CallsWaited("a reason".to_owned())));
    let early = Script::of(waves(1).map(|it| Step { planned: 0, ..it }));
    assert_eq!(ended(early), Some(IdleCause::Chain), "they ended after all calls");
}

#[test]
fn steps_that_nobody_claims_are_named() {
    let alone = || Script::of(waves(2).map(Step::queued));
    assert_eq!(hint(alone()), Some(IdleCause::NoWorker));
    assert_eq!(hint_if(alone(), |it| it.has_engine = false), Some(IdleCause::NoEngine));
}

#[test]
fn transfers_are_named_only_as_far_as_workers_have_measured_them() {
    let held = |fetched| {
        let there = (0..6).map(|_| Step { fetch: Some(0..fetched), ..Step::on_lab(15_000, 1000) });
        hint(Script::of(waves(2).chain(there).map(Step::queued)))
    };
    assert_eq!(held(15_000), Some(IdleCause::Transfers));
    assert_eq!(held(100), Some(IdleCause::NotStarted));
}

#[test]
fn a_slow_worker_is_named_whether_or_not_its_run_counts() {
    let mut overtaken = healthy();
    overtaken.overtaken(19_000..20_000);
    let mut starved = healthy();
    starved.step(Step { cpu: 1000, ..Step::on_lab(0, 20_000) });
    // Each takes 20 s in place of 4 s.
    for found in [overtaken, starved].map(hint) {
        let Some(IdleCause::SlowWorkers(name, delay)) = found else { panic!("{found:?}") };
        assert!(name == "lab" && delay.ms().abs_diff(16_000) < 1000, "{name}: {delay:?}");
    }
}

#[test]
fn a_step_that_is_long_everywhere_is_named() {
    let mut script = healthy();
    script.step(Step::on_lab(0, 20_000));
    assert_eq!(hint(script), Some(IdleCause::LongStep(Span::from_s(20))));
}

#[test]
fn planning_is_named() {
    let mut script = Script::of(waves(1).map(|it| Step { fetch: Some(it.ready..it.ready), ..it }));
    script.at(0, [Event::PlanningBegan]);
    assert_eq!(hint(script), Some(IdleCause::Planning));
}

#[test]
fn local_calls_are_named_by_their_time_and_probes_never() {
    let calls_until = |end| {
        let mut script = healthy();
        script.at(4000, (0..50).map(|_| local_call("cc", "no model", Some(1))));
        script.at(end, [Event::LocalCallEnded(1)]);
        hint(script)
    };
    assert_eq!(calls_until(20_000), Some(IdleCause::NoThunks(50)));
    assert_eq!(calls_until(4100), None);
    let mut configure = Script::default();
    let probe = Event::LocalCall {
        argv: Vec::new(),
        cause: LocalCause::Probe,
        text: String::new(),
        process: None,
    };
    configure.at(9000, vec![probe; 50]);
    assert_eq!(hint(configure), None);
}

#[test]
fn scripts_are_named() {
    let mut script = healthy();
    script.step(Step::here(20_000, 1));
    assert_eq!(hint(script), Some(IdleCause::Commands(Span::from_s(16))));
}

#[test]
fn the_time_of_each_idle_slot_has_exactly_one_cause() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let steps = Vec::from_iter((0..8).map(|_| {
            let mut times = [0; 6].map(|_| random.below(9000));
            times.sort_unstable();
            let [planned, ready, sent, fetched, start, end] = times;
            Step { planned, ready, fetch: Some(sent..fetched), run: start..end, cpu: end - start }
        }));
        let (summary, _) = Script::of(steps).play(BUILD, &mut Speeds::default());
        let idle = costs(&summary, &Circumstances::default(), 8, 0)
            .into_iter()
            .map(|it| it.1)
            .sum::<Span>();
        assert_eq!(
            idle + summary.work,
            Span::from(summary.elapsed).saturating_mul(8),
            "seed {seed}"
        );
    }
}
