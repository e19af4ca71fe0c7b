//! The mesh engine, which runs the protocol's own state machines.

use std::path::Path;

use mesh_protocol::sched::placement::PlacementName;
use mesh_simulations::experiment::Scenario;
use mesh_simulations::simulation::{Outcome, Summary};
use mesh_simulations::workload::ObjectOrigin;

use crate::common;

/// Creates a platform of 30 hosts with two cores each and 0.5 ms between them.
fn scenario(root: &str, hosts: &str, workload: &str, policy: &str) -> Result<Scenario, String> {
    let text = format!(
        "title = 'a test'\n{root}\n[platform]\ncontrol = '0.5 ms'\n\
         [[platform.hosts]]\nname = 'worker'\ncount = 30\ncores = 2\n{hosts}\n\
         [workload]\n{workload}\n[policy]\nname = '{policy}'\n"
    );
    common::scenario(&text, &[], Path::new(""))
}

fn run(hosts: &str, workload: &str) -> Outcome {
    scenario(PROTOCOL, hosts, workload, "critical-path").unwrap().run(7).unwrap()
}

const PROTOCOL: &str = "fidelity = 'protocol'";
const BAG: &str = "kind = 'bag'\ntasks = 600\nwork = '2 s'";

#[test]
fn the_protocol_takes_at_most_a_tenth_longer_than_the_oracle() {
    let oracle =
        scenario("fidelity = 'fast'", "", BAG, "critical-path").unwrap().run(7).unwrap().summary;
    let mesh = run("", BAG).summary;
    assert_eq!(oracle.messages, 0);
    assert!(oracle.makespan_s <= mesh.makespan_s, "{} and {}", oracle.makespan_s, mesh.makespan_s);
    assert!(
        mesh.makespan_s < 1.1 * oracle.makespan_s,
        "{} and {}",
        oracle.makespan_s,
        mesh.makespan_s
    );
    // Each task that runs on another host takes at least a lease, a start and a receipt.
    assert!(mesh.messages > 2 * 600, "{}", mesh.messages);
    assert_eq!(
        (mesh.speculated, mesh.wasted_core_s),
        (0, 0.0),
        "equal tasks need no second copies"
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let hosts = "speed = { distribution = 'uniform', min = 0.5, max = 2 }";
    let [one, two] = [(), ()].map(|()| {
        run(
            hosts,
            "kind = 'make'\nunits = 300\nlibraries = 5\ncompile = 1\nlink = 2\narchive = 0.5",
        )
    });
    assert_eq!(one.summary, two.summary);
    let when = |outcome: &Outcome| -> Vec<_> {
        outcome.tasks.iter().map(|task| (task.host, task.started, task.received)).collect()
    };
    assert_eq!(when(&one), when(&two));
}

/// Checks the behaviour of `mesh join --only-when-idle`: running tasks continue, and no new ones
/// start.
#[test]
fn a_host_in_use_finishes_its_tasks_and_starts_no_others() {
    for (fidelity, ahead) in [("fast", "ahead = 0"), ("flow", "ahead = 0"), ("protocol", "")] {
        let text = format!(
            "title = 'a test'\nfidelity = '{fidelity}'\n[platform]\ncontrol = '0.5 ms'\n\
             [[platform.hosts]]\nname = 'user'\nmemory = '1 kB'\n\
             [[platform.hosts]]\nname = 'worker'\nowner = {{ idle = 5, busy = 95 }}\n\
             [workload]\nkind = 'bag'\ntasks = 3\nwork = 4\nmemory = '1 MB'\n\
             [policy]\nname = 'fifo'\n{ahead}\n"
        );
        let outcome = common::scenario(&text, &[], Path::new("")).unwrap().run(1).unwrap();
        let mut begun: Vec<f64> = outcome.tasks.iter().map(|task| task.started.seconds()).collect();
        begun.sort_by(f64::total_cmp);
        let expected = [0.0, 4.0, 100.0];
        let is_near = |(begun, expected): (&f64, f64)| (0.0..0.1).contains(&(begun - expected));
        assert!(begun.iter().zip(expected).all(is_near), "{fidelity}: {begun:?}");
        assert_eq!(
            (outcome.summary.aborted, outcome.summary.wasted_core_s),
            (0, 0.0),
            "{fidelity}"
        );
    }
    let bad = scenario("", "owner = { idle = 5 }", BAG, "fifo").unwrap_err();
    assert!(bad.contains("owner.busy"), "{bad}");
}

#[test]
fn every_task_completes_under_churn() {
    let churn = "churn = { up = { distribution = 'exponential', mean = '60 s' }, down = '20 s' }\n";
    // The hosts of users stay up.
    let text = format!("{churn}[[platform.hosts]]\nname = 'user'\ncount = 1\n");
    let stable = run("[[platform.hosts]]\nname = 'user'\n", BAG).summary;
    let outcome = run(&text, BAG);
    assert!(outcome.summary.departures > 0 && outcome.summary.aborted > 0);
    assert!(outcome.summary.makespan_s > stable.makespan_s);
    assert!(outcome.tasks.iter().all(|task| task.finished > task.started));
}

fn speculating(name: &str, hosts: &str, workload: &str, seed: u64) -> Summary {
    let root = format!("{PROTOCOL}\nspeculation = '{name}'");
    scenario(&root, hosts, workload, "critical-path").unwrap().run(seed).unwrap().summary
}

#[test]
fn second_copies_shorten_the_makespan_with_stragglers() {
    let slow = "stragglers = { share = 0.01, slowdown = 20 }";
    let never = speculating("none", slow, BAG, 7);
    assert_eq!(never.speculated, 0);
    for name in ["ours", "late"] {
        let copied = speculating(name, slow, BAG, 7);
        assert!(copied.speculated > 0 && copied.wasted_core_s > 0.0, "{name}: {copied:?}");
        assert!(copied.makespan_s < 0.8 * never.makespan_s, "{name}: {copied:?} and {never:?}");
    }
}

#[test]
fn clone_copies_every_task_of_small_jobs_only() {
    let slow = "stragglers = { share = 0.1, slowdown = 20 }";
    let bag = |tasks: u32| format!("kind = 'bag'\ntasks = {tasks}\nwork = '2 s'");
    let mut makespans = [0.0, 0.0, 0.0];
    for seed in 0..50 {
        let small = ["none", "ours", "clone"].map(|name| speculating(name, slow, &bag(4), seed));
        assert!(small[1].speculated < 4 && small[2].speculated == 4, "{small:?}");
        for (sum, seen) in makespans.iter_mut().zip(small) {
            *sum += seen.makespan_s / 50.0;
        }
    }
    // In a third of the jobs one of the four tasks is slow, and no durations are known yet. Both
    // copies of a task are slow in one job of 25. Ours copies only on the idle cores of the user's host.
    let [none, ours, clone] = makespans;
    assert!(ours < none && clone < 0.5 * none, "{makespans:?}");
    let large = speculating("clone", slow, &bag(600), 1);
    assert!(large.speculated <= 10, "{large:?}");
}

#[test]
fn late_copies_in_time_but_at_most_a_tenth_of_the_slots() {
    let slow = |count: u32| {
        format!("[[platform.hosts]]\nname = 'slow'\ncount = {count}\nspeed = 0.15\ncores = 2")
    };
    let stages = "kind = 'fan'\nstages = 20\nwidth = 60\nwork = 2\nsplit = 0.1\njoin = 0.1";
    // The default placement would keep the tasks from slow machines.
    let run = |name: &str, count: u32| {
        let root = format!("{PROTOCOL}\nspeculation = '{name}'");
        scenario(&root, &slow(count), stages, "fifo").unwrap().run(3).unwrap().summary
    };
    // Two of 62 slots are slow. A task beyond the usual duration is slower than three quarters of
    // all tasks. Ours learns which machines are slow, and copies as early.
    let [none, ours, late] = ["none", "ours", "late"].map(|name| run(name, 1).makespan_s);
    assert!(late.max(ours) < 0.3 * none && ours < 1.05 * late, "{late} and {ours} and {none}");
    // A third of the slots are slow: more than LATE copies at once, so the rest must wait.
    let [ours, late] = ["ours", "late"].map(|name| run(name, 15));
    assert!(late.makespan_s > 1.05 * ours.makespan_s, "{late:?} and {ours:?}");
}

#[test]
fn an_unknown_speculation_policy_is_rejected() {
    let error = scenario(&format!("{PROTOCOL}\nspeculation = 'stragglers'"), "", BAG, "fifo");
    let error = error.unwrap_err();
    assert!(error.starts_with("test.toml:3: speculation: \"stragglers\" is unknown"), "{error}");
    assert!(error.ends_with("allowed: none, ours, late, clone"), "{error}");
}

#[test]
fn the_protocol_rejects_global_policies() {
    let error = scenario(PROTOCOL, "", BAG, "heft").unwrap_err();
    assert!(error.contains("fidelity") && error.contains("critical-path"), "{error}");
}

#[test]
fn the_protocol_runs_every_placement_policy_of_real_nodes() {
    for (name, placement) in PlacementName::ALL {
        let scenario = scenario(PROTOCOL, "", BAG, name).unwrap();
        assert_eq!(scenario.policy.placement(), Some(placement));
        assert!(scenario.run(1).unwrap().summary.makespan_s >= 20.0, "{name}");
    }
}

/// Simulates sixty chains of six short tasks, and one chain of three long tasks, which is the
/// shortest one counted in tasks.
#[test]
fn b_level_starts_the_longest_chain_before_critical_path_does() {
    let mut tasks = Vec::new();
    let mut chain = |kind: &str, number: usize, length: usize, seconds: f64| {
        let id = |at: usize| format!("{kind}-{number}-{at}");
        for at in 0..length {
            let parents: Vec<String> = at.checked_sub(1).map(id).into_iter().collect();
            tasks.push(serde_json::json!({
                "name": id(at), "category": kind, "parents": parents, "runtimeInSeconds": seconds,
                "files": [],
            }));
        }
    };
    (0..60).for_each(|number| chain("short", number, 6, 1.0));
    chain("long", 0, 3, 30.0);
    let workflow = serde_json::json!({
        "name": "chains", "schemaVersion": "1.4", "workflow": { "tasks": tasks },
    });
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("chains.json"), workflow.to_string()).unwrap();
    let makespan = |policy: &str| {
        let text = format!(
            "title = 'chains'\nfidelity = 'protocol'\n[platform]\ncontrol = '1 ms'\n\
             [[platform.hosts]]\nname = 'worker'\ncount = 4\n\
             [workload]\nkind = 'workflow'\nfile = 'chains.json'\n[policy]\nname = '{policy}'\n"
        );
        let scenario = common::scenario(&text, &[], directory.path()).unwrap();
        scenario.run(1).unwrap().summary.makespan_s
    };
    // All work over all cores is 112.5 s. Counted in tasks, the long chain starts after 45 s, when
    // each short chain has three tasks left; counted in time, it starts when the first short task
    // has ended.
    let (in_tasks, in_time) = (makespan("critical-path"), makespan("b-level"));
    assert!((112.5..120.0).contains(&in_time), "{in_time}");
    assert!(in_tasks > 1.1 * in_time, "{in_tasks} {in_time}");
}

const USER: &str = "[[platform.hosts]]\nname = 'user'\nmemory = '1 kB'\n";

/// Simulates a user whose own host executes no tasks, and workers of which `share` are liars.
fn hostile(share: f64, lie: &str, workload: &str) -> Outcome {
    let root = format!("{PROTOCOL}\nhome = 'user'\nspeculation = 'none'");
    let hosts = format!("liars = {{ share = {share}, lie = '{lie}' }}\n{USER}");
    scenario(&root, &hosts, workload, "critical-path").unwrap().run(7).unwrap()
}

#[test]
fn false_bytes_cost_time_but_no_result() {
    let bag = format!("{BAG}\nmemory = '10 MB'\noutput = '1 MB'");
    let (honest, some) = (hostile(0.0, "bytes", &bag), hostile(0.2, "bytes", &bag));
    assert_eq!((honest.summary.lies_found, honest.summary.false_results), (0, 0));
    assert!(some.summary.lies_found > 0, "{:?}", some.summary);
    assert_eq!(some.summary.false_results, 0);
    assert!(
        some.tasks.iter().all(|task| task.finished > task.started),
        "an honest worker executed every task"
    );
    // A requester detects a liar by its first output, and then fetches nothing from it.
    let bytes = some.summary.bytes_moved - honest.summary.bytes_moved;
    assert!((1..=30).contains(&(bytes / 1_000_000)), "{bytes}");
    // Four of five workers are honest, so little more than a fifth of the throughput is lost.
    let ratio = some.summary.makespan_s / honest.summary.makespan_s;
    assert!((1.0..1.6).contains(&ratio), "{ratio}");
}

#[test]
fn false_results_spread_undetected_without_checks() {
    let workload = "kind = 'fan'\nstages = 3\nwidth = 40\nwork = 1\nsplit = 0.1\njoin = 0.1";
    let root = format!("{PROTOCOL}\nspeculation = 'none'");
    // The user's host executes some tasks itself, and is honest.
    let hosts = "liars = { share = 0.1, lie = 'result' }";
    let scenario = scenario(&root, hosts, workload, "fifo").unwrap();
    let (graph, outcome) = (scenario.workload.build(7).unwrap(), scenario.run(7).unwrap());
    let mut is_false: Vec<bool> = Vec::new();
    for (task, record) in outcome.records() {
        let mut makers =
            graph.inputs(task).iter().filter_map(|object| match graph.object(*object).origin {
                ObjectOrigin::Product(maker) => Some(maker),
                _ => None,
            });
        // Only a liar ends a task at the instant at which it starts.
        let is_lie = record.finished == record.started;
        is_false.push(is_lie || makers.any(|maker| is_false[maker.index()]));
    }
    let expected = is_false.iter().filter(|is_false| **is_false).count() as u64;
    assert_eq!(outcome.summary.false_results, expected);
    assert!(0 < expected && expected < 3 * 42, "{expected}");
    assert_eq!(outcome.summary.lies_found, 0);
}

/// Simulates a user who checks results, on a host that executes 16 checks at once.
fn checked(check: u32, liars: &str, workload: &str) -> Summary {
    let text = format!(
        "title = 'a test'\n{PROTOCOL}\nhome = 'user'\nspeculation = 'none'\n\
         [platform]\ncontrol = '0.5 ms'\n\
         [[platform.hosts]]\nname = 'user'\nmemory = '1 kB'\ncores = 16\n\
         [[platform.hosts]]\nname = 'honest'\ncount = 27\ncores = 2\n\
         [[platform.hosts]]\nname = 'hostile'\ncount = 3\ncores = 2\nliars = {{ share = 1, {liars} }}\n\
         [workload]\n{workload}\n[policy]\nname = 'fifo'\ncheck = {check}\n"
    );
    common::scenario(&text, &[], Path::new("")).unwrap().run(7).unwrap().summary
}

#[test]
fn a_liar_from_the_start_is_detected_by_its_first_result() {
    let bag = "kind = 'bag'\ntasks = 2000\nwork = '2 s'\nmemory = '10 MB'";
    let unchecked = checked(0, "lie = 'result'", bag);
    assert!(unchecked.false_results > 500, "{unchecked:?}");
    assert_eq!((unchecked.checks, unchecked.checked_core_s, unchecked.liars_found), (0, 0.0, 0));
    let seen = checked(5, "lie = 'result'", bag);
    assert_eq!(
        (seen.false_results, seen.liars_found),
        (0, 3),
        "results of new workers are checked"
    );
    // The first check of a liar takes two executions. None of its receipts counts after that.
    assert!((4.0..6.0).contains(&seen.liar_found_s), "{}", seen.liar_found_s);
    // At least ten checks for each of the 27 honest workers, then one result in twenty.
    assert!((270 + 30..270 + 300).contains(&seen.checks), "{}", seen.checks);
    assert!(seen.checked_core_s >= 2.0 * seen.checks as f64, "{seen:?}");
}

#[test]
fn a_later_liar_is_detected_sooner_with_more_checks() {
    let bag = "kind = 'bag'\ntasks = 2000\nwork = '2 s'\nmemory = '10 MB'";
    let [none, some, half, all] =
        [0, 5, 50, 100].map(|check| checked(check, "lie = 'result', after = 15", bag));
    assert_eq!((none.liars_found, all.false_results), (0, 0));
    assert_eq!((some.liars_found, half.liars_found, all.liars_found), (3, 3, 3));
    assert!(
        none.false_results > some.false_results
            && some.false_results > half.false_results
            && half.false_results > 0,
        "{} {} {}",
        none.false_results,
        some.false_results,
        half.false_results
    );
    assert!(some.checks < half.checks && half.checks < all.checks);
    // A true result is checked once, and counts.
    assert_eq!(all.checks, 2000 + all.lies_found);
}

#[test]
fn honest_results_from_false_inputs_are_no_lies() {
    let fan = "kind = 'fan'\nstages = 6\nwidth = 200\nwork = 1\nsplit = 0.1\njoin = 0.1";
    let seen = checked(20, "lie = 'result', after = 11", fan);
    assert!(seen.false_results > 200, "false results spread to later stages: {seen:?}");
    assert!((1..=3).contains(&seen.liars_found), "no honest worker is revoked: {seen:?}");
}

#[test]
fn checks_need_the_protocol_and_a_percentage() {
    for (root, check, key) in
        [("", "5", "check"), (PROTOCOL, "101", "check"), (PROTOCOL, "-1", "check")]
    {
        let policy = format!("fifo'\ncheck = {check}\nahead = 0 # '");
        let error = scenario(root, "", BAG, &policy).unwrap_err();
        assert!(error.contains(key), "{error}");
    }
}

#[test]
fn a_user_among_liars_executes_all_tasks_itself() {
    let hosts = "liars = { share = 1 }\n[[platform.hosts]]\nname = 'user'\ncores = 2\n";
    let root = format!("{PROTOCOL}\nhome = 'user'");
    let work = "kind = 'bag'\ntasks = 40\nwork = '2 s'";
    let outcome = scenario(&root, hosts, work, "fifo").unwrap().run(7).unwrap();
    assert_eq!(outcome.summary.false_results, 0);
    assert!(outcome.summary.lies_found > 0);
    assert!(outcome.tasks.iter().all(|task| task.host.0 == 30), "on the user's host");
    // The work takes 40 s on this host alone.
    assert!((40.0..48.0).contains(&outcome.summary.makespan_s), "{}", outcome.summary.makespan_s);
}

#[test]
fn liars_need_the_protocol() {
    let hosts = "liars = { share = 0.1 }";
    let error = scenario("fidelity = 'fast'", hosts, BAG, "fifo").unwrap_err();
    assert!(error.contains("fidelity: hosts have liars"), "{error}");
    let error = scenario(PROTOCOL, "liars = { share = 2 }", BAG, "fifo").unwrap_err();
    assert!(error.contains("platform.hosts.0.liars.share: 2 is out of range"), "{error}");
}

/// Simulates the 30 hosts on one machine with these cores and costs, and without a shared machine.
fn on_one_machine(cores: u32, costs: &str, workload: &str) -> (Summary, Summary) {
    let alone = run("", workload).summary;
    let platform =
        format!("machine = 'one'\n[[platform.machines]]\nname = 'one'\ncores = {cores}\n{costs}");
    (run(&platform, workload).summary, alone)
}

#[test]
fn a_machine_without_costs_has_no_effect() {
    let (shared, alone) = on_one_machine(1, "", BAG);
    assert_eq!((shared.makespan_s, shared.messages), (alone.makespan_s, alone.messages));
}

#[test]
fn the_costs_of_a_single_task_add_to_its_duration() {
    let costs = "submit = '2 ms'\nlease = '30 ms'\nsandbox = '400 ms'";
    let (shared, alone) =
        on_one_machine(1, costs, "kind = 'bag'\ntasks = 1\nwork = '2 s'\nmemory = 1");
    let more = shared.makespan_s - alone.makespan_s;
    // The user's host executes the task itself, without a lease on a stream.
    assert!((more - 0.402).abs() < 1e-3, "{more}");
}

#[test]
fn the_throughput_of_a_machine_is_proportional_to_its_cores() {
    for cores in [1, 3] {
        let costs = "sandbox = '30 ms'\nlease = '6 ms'";
        let bag = "kind = 'bag'\ntasks = 600\nwork = '1 ms'";
        let (shared, _) = on_one_machine(cores, costs, bag);
        // Tasks on the user's host need no lease.
        let least = 600.0 * 0.030 / f64::from(cores);
        let most = 600.0 * 0.036 / f64::from(cores) + 0.5;
        assert!((least..most).contains(&shared.makespan_s), "{cores}: {}", shared.makespan_s);
    }
    // Every host receives the offers.
    let (shared, alone) = on_one_machine(1, "message = '1 ms'", BAG);
    assert!(
        shared.makespan_s > alone.makespan_s + 0.02,
        "{} {}",
        shared.makespan_s,
        alone.makespan_s
    );
}

#[test]
fn machines_need_the_protocol_and_an_existing_name() {
    let machine = "machine = 'one'\n[[platform.machines]]\nname = 'one'";
    let fast = scenario("fidelity = 'fast'", machine, BAG, "fifo").unwrap_err();
    assert!(fast.contains("fidelity") && fast.contains("machines"), "{fast}");
    let unknown = scenario(PROTOCOL, &machine.replacen("one", "two", 1), BAG, "fifo").unwrap_err();
    assert!(unknown.contains("no machine \"two\"") && unknown.contains("one"), "{unknown}");
}

#[test]
fn a_user_with_too_little_memory_executes_no_tasks() {
    let platform = "memory = '1 GB'\n[[platform.hosts]]\nname = 'user'\nmemory = '1 kB'";
    let bag = format!("{BAG}\nmemory = '1 MB'");
    let root = format!("{PROTOCOL}\nhome = 'user'");
    let outcome = scenario(&root, platform, &bag, "fifo").unwrap().run(7).unwrap();
    assert!(outcome.tasks.iter().all(|task| task.host.0 < 30));
}

#[test]
fn one_requester_keeps_its_maximum_of_workers_busy() {
    let workers = mesh_protocol::limits::CLAIMANTS;
    let hosts = format!("[[platform.hosts]]\nname = 'more'\ncount = {}\ncores = 1", workers - 30);
    let summary =
        run(&hosts, &format!("kind = 'bag'\ntasks = {}\nwork = '10 s'", 4 * workers)).summary;
    assert!(summary.makespan_s < 42.0, "{}", summary.makespan_s);
    assert_eq!(summary.repeated, 0);
}
