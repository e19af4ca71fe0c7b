//! More machines do not make a job slower.

use std::path::Path;

use crate::common;

/// Returns the mean makespan on some hosts, over the seeds from 1.
fn makespan_s(hosts: &str, rest: &str, seeds: u64) -> f64 {
    let text = format!(
        "title = 't'\nfidelity = 'protocol'\npolicy.name = 'critical-path'\n\
         platform = {{ control = '1 ms', hosts = [{hosts}] }}\n{rest}"
    );
    let scenario = common::scenario(&text, &[], Path::new("")).unwrap();
    (1..=seeds).map(|seed| scenario.run(seed).unwrap().summary.makespan_s).sum::<f64>()
        / seeds as f64
}

#[test]
fn a_crowd_of_new_volunteers_is_proven_a_few_at_a_time() {
    let bag = "workload = { kind = 'bag', tasks = 300, work = { distribution = 'lognormal', mean = 60, cv = 0.3 } }";
    let [few, many] = [10, 200].map(|count| {
        let volunteers =
            format!("{{ name = 'home', count = {count}, cores = 2, role = 'volunteer' }}");
        makespan_s(&format!("{{ name = 'user', cores = 4 }}, {volunteers}"), bag, 8)
    });
    let alone = 300.0 * 60.0 / 4.0;
    assert!(many <= 1.1 * few && few < alone / 2.0, "{few} {many}");
}

#[test]
fn leases_leave_far_machines_for_near_ones_whose_lines_are_measured() {
    let near = "{ name = 'user', cores = 2 }, { name = 'near', count = 3, cores = 4, speed = 2 }";
    let far = "{ name = 'far', count = 4, cores = 4, access = { bandwidth = '2 Mbit/s', latency = '20 ms' } }";
    let bag = "workload = { kind = 'bag', tasks = 80, work = 1, input = '1 MB', output = '1 kB' }";
    let [without, with] = [near, &format!("{near}, {far}")].map(|hosts| makespan_s(hosts, bag, 8));
    assert!(with <= 1.2 * without, "{with} against {without}");
}

#[test]
fn old_machines_do_not_slow_a_build_down() {
    let new = "{ name = 'user', cores = 4 }, { name = 'new', count = 3, cores = 8 }";
    let all = format!("{new}, {{ name = 'old', count = 3, cores = 2, speed = 0.35 }}");
    for history in [0, 2] {
        let build = format!(
            "history = {history}\nworkload = {{ kind = 'make', units = 50, \
             compile = {{ distribution = 'uniform', min = 2, max = 40 }} }}"
        );
        let [without, with] = [new, &all].map(|hosts| makespan_s(hosts, &build, 8));
        assert!(with <= 1.1 * without, "history = {history}: {with} against {without}");
    }
}
