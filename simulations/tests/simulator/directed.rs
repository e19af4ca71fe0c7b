//! External policies beside the parts of a node that also place tasks: the verification of volunteers, and sessions of
//! commands. Needs Python 3.

use std::path::Path;

use mesh_simulations::simulation::Outcome;

use crate::common;

const MESH: &str = "title = 'a test'
    fidelity = 'protocol'
    horizon = 10000
    [[platform.hosts]]
    name = 'user'
    cores = 2
    [[platform.hosts]]
    name = 'worker'
    count = 4
    [workload]
    kind = 'bag'
    tasks = 200
    work = { distribution = 'lognormal', mean = 1, cv = 0.2 }
    [policy]
    name = 'external'
    command = ['python3', 'policy.py']";

const VOLUNTEERS: &str = "platform.hosts.1.role=volunteer";

fn run(settings: &[&str]) -> Outcome {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    common::scenario(MESH, settings, &examples).unwrap().run(1).unwrap()
}

/// Returns the setting for a program that uses only one host. It fails if a message contradicts the earlier ones, or
/// if a task becomes ready twice.
fn only_on(host: u32) -> String {
    let script = format!(
        "import json, sys
sys.stdin.readline()
print(json.dumps({{'version': 1}}), flush=True)
ready, seen = [], set()
for line in sys.stdin:
    m = json.loads(line)
    for task in m['unready']: ready.remove(task)
    assert seen.isdisjoint(m['ready'])
    seen.update(m['ready'])
    ready += m['ready']
    assert not any(it['task'] in ready for it in m['done'])
    room = min(len(ready), sum(it['room'] for it in m['free'] if it['host'] == {host}))
    print(json.dumps({{'place': [{{'task': ready.pop(), 'host': {host}}} for _ in range(room)]}}), flush=True)"
    );
    format!("policy.command=['python3', '-c', {script:?}]")
}

fn results_of(outcome: &Outcome, host: u32) -> usize {
    outcome.tasks.iter().filter(|task| task.host.0 == host).count()
}

#[test]
fn volunteers_become_proven_and_shorten_a_job() {
    let builtin = run(&[VOLUNTEERS, "policy={ name = 'fifo' }"]).summary;
    for ahead in ["policy.ahead=0", "policy.ahead=1"] {
        let own = run(&[VOLUNTEERS, ahead]).summary;
        // The user's two cores alone need 100 s.
        assert!(own.replicated >= 40 && own.makespan_s < 80.0, "{own:?}");
        assert!(own.makespan_s < 1.25 * builtin.makespan_s, "{own:?} {builtin:?}");
    }
}

#[test]
fn the_program_places_first_runs_and_the_node_their_checks() {
    let settings = [VOLUNTEERS, "speculation=none", "workload.tasks=60"];
    let on_one = run(&[&settings[..], &[&only_on(3)]].concat());
    let checked = on_one.summary.replicated as usize;
    assert!((10..60).contains(&checked), "{:?}", on_one.summary);
    assert_eq!([0, 3].map(|host| results_of(&on_one, host)), [checked, 60 - checked]);
    let confirmed = run(&[&settings[..], &[&only_on(3), "policy.confirm=true"]].concat());
    assert_eq!((confirmed.summary.replicated, results_of(&confirmed, 0)), (60, 60));
    let at_home = run(&[&settings[..], &[&only_on(0)]].concat());
    assert_eq!((at_home.summary.replicated, results_of(&at_home, 0)), (0, 60));
}

#[test]
fn lying_volunteers_are_excluded_and_never_believed() {
    let hosts = "platform.hosts=[{ name = 'user', cores = 4 }, { name = 'honest', count = 5, role = 'volunteer' }, \
                 { name = 'liar', count = 3, role = 'volunteer', liars = { share = 1, lie = 'result' } }]";
    let summary = run(&[hosts, "workload.tasks=400"]).summary;
    assert_eq!((summary.false_results, summary.liars_found), (0, 3), "{summary:?}");
}

#[test]
fn jobs_of_several_users_end_on_volunteers_that_come_and_go() {
    let summary = run(&[
        VOLUNTEERS,
        "platform.hosts.0.count=2",
        "workload.tasks=80",
        "workload.arrivals={ count = 4, every = 5, users = 2 }",
        "platform.hosts.1.churn={ up = { distribution = 'exponential', mean = 8 }, down = 2 }",
    ])
    .summary;
    assert!(summary.aborted > 0 && summary.replicated > 0, "{summary:?}");
}

#[test]
fn the_program_places_the_commands_that_a_session_offers() {
    let commands = ["run_as=commands", "workload.tasks=30"];
    let on_one = run(&[&commands[..], &[&only_on(3)]].concat());
    let [here, there] = [0, 3].map(|host| results_of(&on_one, host));
    assert!(here + there == 30 && (7..=11).contains(&there), "{here} and {there}");
    // The session takes back the commands that the program does not place.
    assert_eq!(results_of(&run(&[&commands[..], &[&only_on(9)]].concat()), 0), 30);
    let remote_only = ["platform.hosts.0.memory=1", "workload.memory=1 MB"];
    assert_eq!(results_of(&run(&[&commands[..], &remote_only].concat()), 0), 0);
}
