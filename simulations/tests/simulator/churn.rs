//! Churn and owners in their steady state.

use std::path::Path;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::kernel::{Distribution, Purpose, RandomStream};
use mesh_simulations::platform::{Churn, Outage};

use crate::common;

/// A user who executes no tasks, and hosts that are away half of the time.
const HALF: &str = "title = 'half'
    workload = { kind = 'bag', tasks = 20000, work = 10, memory = 2 }
    policy.name = 'fifo'
    [[platform.hosts]]
    name = 'user'
    memory = 1
    [[platform.hosts]]
    name = 'home'
    count = 400";
const HOURS: &str = "{ distribution = 'exponential', mean = '8 h' }";

fn scenario(settings: &[&str]) -> Scenario {
    common::scenario(HALF, settings, Path::new("")).unwrap()
}

/// Returns the settings of `churn` and of `owner` with the same periods.
fn both(more: &str) -> [String; 2] {
    [
        format!("platform.hosts.1.churn={{ up = {HOURS}, down = {HOURS}{more} }}"),
        format!("platform.hosts.1.owner={{ idle = {HOURS}, busy = {HOURS}{more} }}"),
    ]
}

#[test]
fn hosts_that_are_away_half_of_the_time_give_half_of_their_cores() {
    for setting in both(", steady = true") {
        let scenario = scenario(&[&setting]);
        assert_eq!(scenario.warnings, [""; 0]);
        let makespans = (1..=8).map(|seed| scenario.run(seed).unwrap().summary.makespan_s);
        let mean = makespans.sum::<f64>() / 8.0;
        assert!((950.0..1070.0).contains(&mean), "{setting}: {mean}");
    }
}

#[test]
fn a_start_with_all_hosts_up_gets_a_warning() {
    for (setting, key) in both("").iter().zip(["churn", "owner"]) {
        let warnings = scenario(&[setting]).warnings;
        assert!(warnings.len() == 1 && warnings[0].starts_with(key), "{warnings:?}");
        assert!(warnings[0].contains("50.0 %") && warnings[0].contains("steady = true"));
    }
}

#[test]
fn hosts_that_start_down_get_no_tasks_and_have_not_departed() {
    let churn = "platform.hosts.1.churn={ up = 1e8, down = 1e8, steady = true }";
    for fidelity in ["fidelity=fast", "fidelity=flow", "fidelity=protocol"] {
        let settings = [churn, fidelity, "platform.hosts.1.count=40", "workload.tasks=200"];
        let outcome = scenario(&settings).run(1).unwrap();
        let (summary, down) = (&outcome.summary, &outcome.history.outages);
        assert!((10..30).contains(&down.len()), "{down:?}");
        assert!(outcome.tasks.iter().all(|task| down.iter().all(|it| it.host != task.host)));
        assert_eq!((summary.departures, summary.aborted), (0, 0), "{fidelity}");
        let rounds = 200_usize.div_ceil(40 - down.len()) as f64;
        assert!((summary.makespan_s - 10.0 * rounds).abs() < 0.5, "{fidelity}: {summary:?}");
    }
}

/// Returns the probability that the rest of a period is at most `x`: E[min(X, x)] / E[X].
fn rest_within(periods: &Distribution, x: f64) -> f64 {
    let mut rng = RandomStream::new(1, Purpose::Workload, 0);
    (0..100_000).map(|_| periods.sample(&mut rng).min(x)).sum::<f64>() / 1e5 / periods.mean()
}

/// The share of the hosts that are down stays the same only if the first periods are right.
#[test]
fn every_distribution_is_stationary_from_the_start() {
    const HOSTS: f64 = 10_000.0;
    let kinds = [
        "10",
        "{ distribution = 'uniform', min = 2, max = 18 }",
        "{ distribution = 'exponential', mean = 10 }",
        "{ distribution = 'lognormal', mean = 10, cv = 1.5 }",
        "{ distribution = 'pareto', shape = 1.5, min = 4 }",
        "{ distribution = 'pareto', shape = 1, min = 3, max = 40 }",
        "{ distribution = 'pareto', shape = 0.5, min = 2, max = 25 }",
        "{ distribution = 'weibull', shape = 0.5, scale = 5 }",
        "{ distribution = 'weibull', shape = 3, scale = 8 }",
        "{ distribution = 'bimodal', low = 2, high = 30, share = 0.2 }",
    ];
    for (up, down) in kinds.iter().zip(kinds.iter().cycle().skip(3)) {
        let churn = format!("platform.hosts.1.churn={{ up = {up}, down = {down}, steady = true }}");
        let scenario = scenario(&[
            &churn,
            &format!("platform.hosts.1.count={HOSTS}"),
            "workload={ kind = 'bag', work = 40 }",
        ]);
        let Some(Churn::Steady { up, down }) = &scenario.platform.groups[1].churn else { panic!() };
        let outages = scenario.run(1).unwrap().history.outages;
        let share = |counts: &dyn Fn(&Outage) -> bool| {
            let mut hosts =
                Vec::from_iter(outages.iter().filter(|it| counts(it)).map(|it| it.host));
            hosts.sort_unstable();
            hosts.dedup();
            hosts.len() as f64 / HOSTS
        };
        let away = down.mean() / (up.mean() + down.mean());
        for at in [0.0, 1.0, 3.0, 7.0, 15.0, 35.0] {
            let (gone, back) =
                (|it: &Outage| it.started.seconds(), |it: &Outage| it.finished.seconds());
            let seen = [
                share(&|it| gone(it) <= at && at < back(it)),
                share(&|it| gone(it) == 0.0 && back(it) <= at),
                share(&|it| gone(it) <= at),
            ];
            let expected =
                [away, away * rest_within(down, at), away + (1.0 - away) * rest_within(up, at)];
            // Four standard deviations.
            let is_near = seen.iter().zip(expected).all(|(a, b)| (a - b).abs() < 0.02);
            assert!(is_near, "{churn} at {at} s: {seen:?} instead of {expected:?}");
        }
    }
}
