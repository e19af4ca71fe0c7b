//! A build gives the same result as without mesh while its workers crash, stall, and lose packets.

use std::process::Stdio;

use mesh_tests::{Built, Chaos, NodeProcess, Project, Random, TestMesh, With, rounds};

/// Number of workers. One more member runs the builds.
const WORKERS: usize = 3;

/// Rounds of an ordinary run. `tests/extended/chaos` runs more.
const ROUNDS: u64 = 1;

/// Returns the build command of a round. The thunks of each round differ, so that none is in the memo.
fn goal(round: u64) -> String {
    format!("make linux MYCFLAGS=-frandom-seed={round}")
}

/// Builds on other members, and applies the faults of `chaos` meanwhile.
fn build(
    project: &Project,
    members: &mut TestMesh,
    line: &str,
    chaos: Option<&mut Chaos>,
) -> Built {
    project.reset();
    let mut command = project.ready(With::Elsewhere(members.home(0)), line);
    let mut building = NodeProcess::start(command.stdout(Stdio::null()).stderr(Stdio::piped()));
    if let Some(chaos) = chaos {
        while !building.falls_silent(chaos.pause()) {
            chaos.step(members);
        }
    }
    let finished = building.wait();
    project.built(With::Elsewhere(members.home(0)), finished).ok()
}

/// Returns the number of thunks that other members have run.
fn run_elsewhere(built: &Built) -> u64 {
    let peers = built.report().json["peers"].as_array().unwrap();
    let others = peers.iter().filter(|peer| !peer["peer"].is_null());
    others.map(|peer| peer["executed"].as_u64().unwrap()).sum()
}

#[test]
fn a_build_succeeds_while_faults_hit_its_workers() {
    let Some(project) = Project::source("lua5.4") else { return };
    let Some(mut members) = TestMesh::networked(1 + WORKERS) else { return };
    // The first build sends the toolchain to the workers.
    let line = goal(0);
    let plain = project.build(With::Plain, &line).ok();
    let calm = build(&project, &mut members, &line, None);
    plain.snapshot.differences(&calm.snapshot, &[]).assert_none("undisturbed");
    eprintln!("calm: {}", calm.finished.stderr);
    assert_eq!(run_elsewhere(&calm), calm.report().executed, "{}", calm.report().json);

    let first = Random::new().seed();
    for round in 1..=rounds(ROUNDS) {
        let line = goal(round);
        project.reset();
        let plain = project.build(With::Plain, &line).ok();
        let random = Random::of(first + round - 1);
        let mut chaos = Chaos::new(random, (1..=WORKERS).collect());
        let built = build(&project, &mut members, &line, Some(&mut chaos));
        chaos.end(&mut members);
        eprintln!("round {round}: {}\n{}", built.report().json, built.finished.stderr);
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(format_args!("round {round}"));
        let nothing = project.build(With::Plain, &line).ok();
        built.snapshot.touched(&nothing.snapshot).assert_none("plain make after all");
        members.home(0).ok(["store", "verify"]);
    }
    members.wait_until_all_connected();
}
