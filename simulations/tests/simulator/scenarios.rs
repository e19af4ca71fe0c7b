//! Runs every scenario at a small size, and checks what its description claims.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_simulations::config::Document;
use mesh_simulations::experiment::{Calibration, Comparison, Runs, Scenario, run_seeds};
use mesh_simulations::kernel::SimDuration;
use mesh_simulations::simulation::Summary;
use mesh_simulations::workload::Trace;

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")
}

fn scenario(name: &str, settings: &[&str]) -> Scenario {
    let mut document = Document::read(&directory().join(format!("{name}.toml"))).unwrap();
    settings.iter().for_each(|setting| document.set(setting).unwrap());
    Scenario::read(&document).unwrap()
}

fn run(name: &str, settings: &[&str]) -> Summary {
    let summary = scenario(name, settings).run(1).unwrap().summary;
    assert!(summary.makespan_s >= summary.lower_bound_s, "{summary:?}");
    summary
}

/// Returns how many percent longer the second variant takes over some seeds, and whether the
/// difference is clear.
fn longer(name: &str, first: &[&str], second: &[&str], seeds: u64) -> (f64, bool) {
    let seeds: Vec<u64> = (0..seeds).collect();
    let of = |settings| run_seeds(&scenario(name, settings), &seeds).unwrap();
    let comparison = Comparison::new(&of(first), &of(second));
    let makespan = comparison.differences.iter().find(|d| d.column == "makespan_s").unwrap();
    (100.0 * makespan.difference.mean / makespan.first, makespan.is_clear())
}

#[test]
fn every_scenario_has_a_test_and_a_description() {
    let files = std::fs::read_dir(directory()).unwrap().map(|entry| entry.unwrap().path());
    let names: BTreeSet<String> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    let source = include_str!("scenarios.rs");
    for name in names {
        assert!(source.contains(&format!("\"{name}\"")), "no test runs {name}");
        assert!(
            scenario(&name, &[]).about.split_whitespace().any(|word| word == "Shows"),
            "{name}"
        );
    }
}

#[test]
fn a_team_builds_faster_than_one_machine() {
    let small = ["workload.build=redis"];
    let team = run("team", &small);
    let alone = run("team", &[small[0], "platform.hosts.0.count=1"]);
    assert!(team.makespan_s < alone.makespan_s / 1.5, "{} {}", team.makespan_s, alone.makespan_s);
    assert!(team.bytes_moved > 7 * 90_000_000);
    assert_eq!(alone.bytes_moved, 0);
    // FFmpeg: 64 machines take longer than 8 if they must fetch the toolchain, and less time if
    // they have it.
    let ffmpeg = |count: u32, cache: &str| {
        let settings =
            [format!("platform.hosts.0.count={count}"), format!("platform.hosts.0.cache={cache}")];
        run("team", &settings.each_ref().map(String::as_str)).makespan_s
    };
    assert!(ffmpeg(64, "cold") > 1.5 * ffmpeg(8, "cold"));
    assert!(ffmpeg(64, "common") < 0.6 * ffmpeg(8, "common"));
}

#[test]
fn an_office_comes_close_to_a_plan_that_knows_the_future() {
    let plan = ["history=0", "fidelity=flow", "policy.name=heft"];
    let [with, planned] = [&["history=2"][..], &plan].map(|it| run("office", it).makespan_s);
    assert!(with < 1.05 * planned, "{with} {planned}");
    // Without a history, chance decides where the longest compile starts, so that one seed shows nothing.
    let (percent, _) = longer("office", &plan, &["history=0"], 4);
    assert!(percent < 20.0, "{percent}");
}

#[test]
fn the_transfer_of_the_compiler_delays_a_replay() {
    let cold = run("replay", &[]).makespan_s;
    let common = run("replay", &["platform.hosts.1.cache=common"]).makespan_s;
    let slow = "access.bandwidth=20 Mbit/s";
    let [here, others] = [0, 1].map(|group| format!("platform.hosts.{group}.{slow}"));
    let slow = run("replay", &[&here, &others]).makespan_s;
    assert!((2.9..3.1).contains(&cold) && common < 2.0, "{cold} {common}");
    assert!((56.0..57.0).contains(&slow), "{slow}");
}

#[test]
fn false_bytes_cost_little_and_unchecked_false_results_most_answers() {
    let (small, liars) =
        (["workload.tasks=600", "platform.hosts.1.count=40"], "platform.hosts.1.liars");
    let with = |setting: &str| {
        let scenario = scenario("hostile-minority", &[small[0], small[1], setting]);
        scenario.run(1).unwrap().summary
    };
    let none = with(&format!("{liars}.share=0"));
    let bytes = with(&format!("{liars}.share=0.2"));
    let result = with(&format!("{liars}.lie=result"));
    assert!(bytes.lies_found > 0 && bytes.false_results == 0, "{bytes:?}");
    assert!(bytes.makespan_s < 1.6 * none.makespan_s, "{} {}", bytes.makespan_s, none.makespan_s);
    // One worker in ten answers at once and gives most of the answers, so the makespan is below the bound.
    assert!(
        result.false_results > 300 && result.lies_found == 0 && result.ratio < 1.0,
        "{result:?}"
    );

    let with_checks = |cores: &str| {
        let lie = format!("{liars}.lie=result");
        let settings = [small[0], small[1], &lie, "policy.check=5", cores];
        scenario("hostile-minority", &settings).run(1).unwrap().summary
    };
    let [one, many] = ["platform.hosts.0.cores=1", "platform.hosts.0.cores=32"].map(with_checks);
    assert_eq!((one.false_results, many.false_results), (0, 0), "new workers are checked");
    assert!(one.liars_found > 0 && many.liars_found == one.liars_found, "{one:?} {many:?}");
    // Ten of each honest worker or more: the user's one core takes as long as they do.
    assert!(one.checks > 300 && one.makespan_s > 0.95 * one.checked_core_s, "{one:?}");
    assert!(
        many.makespan_s < one.makespan_s / 10.0 && many.liar_found_s < one.liar_found_s,
        "{many:?}"
    );
}

#[test]
fn long_tasks_waste_more_work_of_desktops() {
    let small = ["workload.tasks=300", "platform.hosts.1.count=50"];
    let share = |work: &str| {
        let seen = run("volunteers", &[small[0], small[1], work]);
        seen.wasted_core_s / (seen.utilisation * seen.makespan_s * 101.0)
    };
    let (short, long) = (share("workload.work.mean=60 s"), share("workload.work.mean=2 h"));
    assert!(long > 3.0 * short && long > 0.1, "{short} {long}");
}

#[test]
fn returning_owners_cost_time_and_work() {
    let small = ["platform.hosts.0.count=2", "platform.hosts.1.count=20", "workload.width=60"];
    let stages = "workload.stages=60";
    let back = run("owners", &[small[0], small[1], small[2], stages]);
    assert!(back.aborted > 0 && back.repeated > 0 && back.departures == 20, "{back:?}");
    let never = "platform.hosts.1.churn={up = 1e8, down = 1}";
    let stay = run("owners", &[small[0], small[1], small[2], stages, never]);
    assert!(stay.makespan_s < back.makespan_s, "{} {}", stay.makespan_s, back.makespan_s);
    // Hosts that stay up execute the lost tasks again in parallel, so the job does not wait for the
    // evening.
    assert!(back.makespan_s < 28_000.0, "{}", back.makespan_s);
}

#[test]
fn the_last_tasks_determine_the_makespan_of_a_bag() {
    let seen = run("hundred-thousand", &["platform.hosts.0.count=1000", "workload.tasks=10000"]);
    assert!(seen.ratio > 1.1, "{}", seen.ratio);
    assert_eq!(seen.tasks, 10_000);
}

#[test]
fn a_few_stragglers_delay_every_stage() {
    let small = ["workload.stages=3", "workload.width=60"];
    let none = [small[0], small[1], "platform.hosts.0.stragglers.share=0"];
    let (percent, clear) = longer("stragglers", &none, &small, 20);
    // One task in fifty is slow, but the makespan grows by more than half.
    assert!(clear && percent > 50.0, "{percent}");
}

#[test]
fn a_cold_start_takes_the_time_of_all_toolchain_copies() {
    let small = ["workload.units=60", "platform.hosts.1.count=8"];
    let cold = run("cold-start", &small);
    let warm = run("cold-start", &[small[0], small[1], "platform.hosts.1.cache=common"]);
    // Eight copies of 90 MB at 300 Mbit/s.
    let price = cold.makespan_s - warm.makespan_s;
    assert!((price - 19.2).abs() < 1.0, "{} {}", cold.makespan_s, warm.makespan_s);
}

#[test]
fn a_thousand_sleeps_take_two_seconds() {
    let makespan = run("sleep", &[]).makespan_s;
    assert!((makespan - 2.065).abs() < 1e-6, "{makespan}");
}

#[test]
fn critical_path_slows_short_builds_down() {
    let seeds: Vec<u64> = (0..6).collect();
    let slowdown = |policy: &str| {
        let setting = format!("policy.name={policy}");
        let small = ["workload.arrivals.count=60", &setting];
        let runs = run_seeds(&scenario("users", &small), &seeds).unwrap();
        assert!(runs.iter().all(|(_, run)| run.fairness > 0.3 && run.fairness <= 1.0));
        runs.iter().map(|(_, run)| run.slowdown.p95).sum::<f64>() / 6.0
    };
    let (lifo, critical) = (slowdown("lifo"), slowdown("critical-path"));
    assert!(critical > 1.2 * lifo, "{lifo} {critical}");
}

/// Returns the highest mean slowdown of a user's edits beside a smaller batch.
fn slowdown_of_edits(settings: &[&str]) -> f64 {
    let small = ["workload.0.tasks=400", "workload.1.units=20", "workload.2.arrivals.count=4"];
    let scenario = scenario("mixed", &[&small, settings].concat());
    let (runs, users) = Runs::with_users(&scenario, &[1]);
    assert!(runs.errors.is_empty() && runs.cutoffs.is_empty(), "{runs:?}");
    let edits = users.means().into_iter().filter(|it| it.workload == "edits");
    edits.map(|it| it.slowdown.mean).reduce(f64::max).unwrap()
}

#[test]
fn edits_wait_for_a_batch_in_one_queue_but_not_on_nodes() {
    let nodes = slowdown_of_edits(&[]);
    let queue = slowdown_of_edits(&["fidelity=flow", "policy.name=fifo"]);
    assert!(queue > 2.0 * nodes, "{queue} {nodes}");
}

#[test]
fn the_rebase_chain_bounds_the_makespan_of_a_video() {
    let long = run("video", &["workload.chunks=48", "workload.batch=48"]);
    let short = run("video", &["workload.chunks=48", "workload.batch=4"]);
    assert!(long.makespan_s > short.makespan_s + 30.0, "{} {}", long.makespan_s, short.makespan_s);
    assert!(long.ratio < 1.2, "{}", long.ratio);
}

#[test]
fn memoisation_and_lifo_shrink_a_recursion() {
    let tree = run("recursion", &["workload.n=14"]);
    let chain = run("recursion", &["workload.n=14", "workload.memo=true"]);
    assert_eq!((tree.tasks, chain.tasks), (1828, 28));
    let fifo = run("recursion", &["workload.n=18", "policy.name=fifo"]);
    let lifo = run("recursion", &["workload.n=18", "policy.name=lifo"]);
    assert!(fifo.wait_s.p95 > 5.0 * lifo.wait_s.p95, "{:?} {:?}", fifo.wait_s, lifo.wait_s);
}

#[test]
fn static_plans_lose_more_from_wrong_estimates() {
    let heft = |cv| ["policy.name=heft", cv];
    let online = |cv| ["policy.name=b-level", cv];
    let at = |cv| longer("estimates", &online(cv), &heft(cv), 6).0;
    let (good, bad) = (at("policy.cv=0.1"), at("policy.cv=1.0"));
    assert!(bad > good + 10.0, "{good} {bad}");
}

#[test]
fn the_protocol_is_nearly_as_fast_as_the_oracle() {
    let small = "workload.tasks=256";
    let mesh = run("workers", &[small]);
    let oracle = run("workers", &[small, "fidelity=fast"]);
    assert!((2.0..2.1).contains(&oracle.makespan_s), "{oracle:?}");
    assert!((oracle.makespan_s..1.5 * oracle.makespan_s).contains(&mesh.makespan_s), "{mesh:?}");
    assert!(mesh.messages > 2 * 256 && oracle.messages == 0);
}

fn trace(name: &str) -> PathBuf {
    directory().join("traces").join(format!("{name}.json"))
}

/// Compares the simulation with a mesh of 33 real nodes on one machine. The costs of the machine
/// come from a recording of other thunks.
#[test]
fn a_simulated_mesh_on_one_machine_takes_the_measured_time() {
    let ms = |ms: f64| SimDuration::from_seconds(ms / 1e3);
    let measured = Calibration { cores: Some(2), submit: ms(0.546), lease: ms(0.68) };
    let machine = measured.machine(&trace("nothing")).unwrap();
    let costs = scenario("loopback", &[]).platform.machines[0].costs;
    assert!(
        (costs.sandbox.seconds() - machine.costs.sandbox.seconds()).abs() < 1e-6,
        "{machine:?}"
    );

    let took = Trace::open(&trace("sleeps")).unwrap().recorded().makespan_s;
    let predicted = run("loopback", &[]).makespan_s / took;
    assert!((0.9..1.1).contains(&predicted), "{predicted} of {took} s");
    let text = std::fs::read_to_string(directory().join("loopback.toml")).unwrap();
    let (before, after) = text.split_once("[workload]").unwrap();
    let (_, after) = after.split_once("[policy]").unwrap();
    let recording = "[workload]\nkind = 'trace'\nfile = 'traces/sleeps.json'\n[policy]";
    let replay = Document::parse(&[before, recording, after].concat(), "replay", &directory());
    let replay = Scenario::read(&replay.unwrap()).unwrap().run(1).unwrap().summary;
    let replayed = replay.makespan_s / took;
    assert!((0.9..1.1).contains(&replayed), "{replayed} of {took} s");
    // Without the costs of the shared machine, the prediction is too short.
    let apart = run("workers", &[]).makespan_s / took;
    assert!(apart < 0.9, "{apart} of {took} s");
}

#[test]
fn a_burst_rents_functions_as_far_as_they_pay_and_the_budget_lasts() {
    // 2,000 s of work take 29 s on 68 cores.
    let all = run("burst", &[]);
    assert!(all.makespan_s < 36.0 && (1850.0..2300.0).contains(&all.burst_core_s), "{all:?}");
    assert_eq!(run("burst", &["workload.tasks=8"]).burst_core_s, 0.0);
    let too_small = ["workload.tasks=1", "workload.memory=1 MB", "platform.hosts.0.memory=1"];
    let alone = run("burst", &[&too_small[..], &["horizon=100"]].concat());
    assert!(alone.unfinished_tasks == 0 && alone.burst_core_s > 0.0, "{alone:?}");
    let priced = run("burst", &["workload.tasks=100"]);
    let free = run("burst", &["workload.tasks=100", "platform.hosts.1.burst.priced=false"]);
    assert!(
        free.makespan_s < priced.makespan_s && free.burst_core_s > priced.burst_core_s,
        "{free:?} {priced:?}"
    );
    let limited = run("burst", &["platform.hosts.1.burst.budget=1000"]);
    assert!((900.0..=1000.0).contains(&limited.burst_core_s), "{limited:?}");
    let short_lived = run("burst", &["platform.hosts.1.burst.lifetime=10"]);
    assert!(short_lived.departures > 64 && short_lived.makespan_s < 70.0, "{short_lived:?}");
}

#[test]
fn desktops_finish_tasks_of_an_hour_despite_outages() {
    let small = ["platform.hosts.1.count=40", "workload.tasks=10", "workload.arrivals.count=12"];
    let week = run("week", &small);
    assert!(week.aborted > 0 && week.unfinished_tasks == 0 && week.ratio < 3.0, "{week:?}");
}
