use super::*;

const POLICY: BurstPolicy = BurstPolicy {
    workers_max: 100,
    slots: 1,
    start_time: Span::from_s(4),
    idle_time: Span::from_s(6),
    is_priced: false,
    core_time_max: None,
    budget_period: None,
};

fn backlog(thunks: u64, slots: u32) -> Input {
    Input::Backlog(Backlog { thunks, run_time: Span::from_s(1), slots })
}

fn at(burst: &mut Burst, ms: u64, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    burst.handle(Time::ZERO + Span::from_ms(ms), input, &mut effects);
    effects
}

#[test]
fn workers_start_for_the_work_that_is_left_when_they_arrive() {
    let started = |is_priced, thunks, slots| {
        let mut burst = Burst::new(BurstPolicy { is_priced, ..POLICY });
        at(&mut burst, 1000, backlog(thunks, slots));
        assert_eq!(at(&mut burst, 1100, backlog(thunks, slots)), [], "starting workers count");
        burst.started()
    };
    // Ten slots finish 40 thunks during the start, and run ten more.
    assert_eq!(started(false, 50, 10), 0);
    assert_eq!(started(false, 70, 10), 20);
    assert_eq!(started(false, 10_000, 10), 100);
    // Each has to work for 10 s, so that 300 s of work pay for 30 slots.
    assert_eq!(started(true, 70, 10), 0);
    assert_eq!(started(true, 340, 10), 20);
    assert_eq!(started(true, 1, 0), 1);
}

#[test]
fn workers_stop_when_the_queue_stays_dry_and_others_start_for_new_work() {
    let mut burst = Burst::new(BurstPolicy { workers_max: 2, ..POLICY });
    assert_eq!(at(&mut burst, 1000, backlog(99, 0)), [Effect::Start(0..2)]);
    at(&mut burst, 2000, Input::Working(0));
    assert_eq!(at(&mut burst, 6900, backlog(0, 0)), []);
    assert_eq!(at(&mut burst, 7000, backlog(0, 0)), [Effect::Stop(0), Effect::Stop(1)]);
    at(&mut burst, 7000, Input::Ended(1));
    assert_eq!(burst.core_time(), Span::from_s(12));
    assert_eq!(at(&mut burst, 7100, backlog(99, 0)), [], "members may still claim");
    assert_eq!(at(&mut burst, 7300, backlog(99, 0)), [Effect::Start(2..3)]);
}

/// Runs a burst with endless work on a target that runs at most `capacity` workers. Returns it after ten minutes.
fn run(policy: BurstPolicy, capacity: u64) -> Burst {
    let mut burst = Burst::new(policy);
    for ms in (0..600_000).step_by(100) {
        for effect in at(&mut burst, ms, backlog(100_000, 0)) {
            let answer = |id| if id < capacity { Input::Delivered(id) } else { Input::Ended(id) };
            let answers = match effect {
                Effect::Start(workers) => workers.map(answer).collect(),
                Effect::Stop(worker) => vec![Input::Ended(worker)],
            };
            answers.into_iter().for_each(|answer| drop(at(&mut burst, ms, answer)));
        }
    }
    burst
}

#[test]
fn a_budget_is_used_but_not_exceeded() {
    for (seconds, slots) in [(9, 1), (100, 1), (1000, 4), (3600, 3)] {
        let max = Span::from_s(seconds);
        let burst = run(BurstPolicy { core_time_max: Some(max), slots, ..POLICY }, u64::MAX);
        assert_eq!(burst.end(), Some(BurstEnd::BudgetSpent));
        assert!((max / 2..=max).contains(&burst.core_time()), "{:?} of {max}", burst.core_time());
    }
}

#[test]
fn a_broken_target_ends_the_burst_and_a_full_one_is_asked_less_often() {
    let policy = BurstPolicy { workers_max: 4, ..POLICY };
    let broken = run(policy, 0);
    assert_eq!((broken.end(), broken.started()), (Some(BurstEnd::Failed), 12));
    let full = run(policy, 3);
    assert_eq!(full.end(), None);
    assert!((10..25).contains(&full.started()), "{}", full.started());
}

#[test]
fn a_periodic_budget_returns() {
    let (core_time_max, budget_period) = (Some(Span::from_s(100)), Some(Span::from_s(200)));
    let burst =
        run(BurstPolicy { workers_max: 4, core_time_max, budget_period, ..POLICY }, u64::MAX);
    assert_eq!((burst.end(), burst.started()), (None, 12));
    assert!((280..=300).contains(&burst.core_time().s()), "{}", burst.core_time());
}

#[test]
fn workers_that_end_before_any_thunk_does_are_not_replaced_forever() {
    let (mut burst, mut ends) =
        (Burst::new(BurstPolicy { workers_max: 4, ..POLICY }), BTreeMap::new());
    for ms in (0..600_000).step_by(100) {
        for effect in at(&mut burst, ms, backlog(1000, 0)) {
            let Effect::Start(workers) = effect else { continue };
            for worker in workers {
                at(&mut burst, ms, Input::Working(worker));
                ends.insert(worker, ms + 30_000 + worker % 4 * 7000);
            }
        }
        for (worker, _) in ends.extract_if(.., |_, end| *end <= ms) {
            at(&mut burst, ms, Input::Ended(worker));
        }
    }
    assert_eq!(burst.end(), Some(BurstEnd::Failed));
    assert!(burst.started() <= 16, "{}", burst.started());
}

#[test]
fn a_busy_target_is_asked_again_after_its_delay_and_never_given_up() {
    for delay in [0, 7, 200].map(Span::from_s) {
        let (mut burst, mut starts) =
            (Burst::new(BurstPolicy { workers_max: 4, ..POLICY }), vec![]);
        for ms in (0..600_000).step_by(100) {
            for effect in at(&mut burst, ms, backlog(1000, 0)) {
                let Effect::Start(workers) = effect else { continue };
                starts.push(ms);
                workers.for_each(|worker| drop(at(&mut burst, ms, Input::Deferred(worker, delay))));
            }
        }
        assert_eq!(burst.end(), None);
        assert!(starts.len() >= 3, "{starts:?}");
        for (attempts, pair) in (0..).zip(starts.windows(2)) {
            assert_eq!(Span::from_ms(pair[1] - pair[0]), delay.max(backoff(attempts)));
        }
    }
}
