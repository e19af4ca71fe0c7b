//! Leases whose requester has been killed.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use mesh_tests::{
    NodeProcess, ProcessTree, Project, TestMesh, With, descendants_named, wait_until,
};
use serde_json::Value;

/// Number of compiles in tests/projects/endless that end.
const QUICK: u64 = 4;

/// Entries of a compile in the memo: its own, that for other paths, and that under its second key.
const NAMES: u64 = 3;

fn reductions(members: &TestMesh) -> u64 {
    let stats = members.home(0).ok(["store", "stats", "--json"]);
    let stats: Value = serde_json::from_str(&stats).unwrap();
    stats["reductions"].as_u64().unwrap()
}

/// Returns the number of compilers that run on the workers.
fn compilers(members: &mut TestMesh) -> usize {
    let workers: Vec<u32> = (1..members.count()).map(|number| members.node(number).pid()).collect();
    workers.into_iter().map(|worker| descendants_named(worker, "cc1plus")).sum()
}

/// Starts the build, and waits until the quick compiles have finished and the endless ones run.
fn start(project: &Project, members: &mut TestMesh) -> NodeProcess {
    let mut command = project.ready(With::Elsewhere(members.home(0)), "make -j");
    let building = NodeProcess::start(command.process_group(0).stdout(Stdio::null()));
    wait_until("the quick compiles to finish", || reductions(members) >= NAMES * QUICK);
    wait_until("the endless compiles to run", || compilers(members) == 2);
    assert_eq!(reductions(members), NAMES * QUICK, "the wait above can end too soon");
    building
}

/// Kills a build with all its processes.
fn kill(building: NodeProcess) {
    let tree = ProcessTree::of_process(building.pid());
    let group = format!("-{}", building.pid());
    assert!(Command::new("kill").args(["-KILL", "--", &group]).status().unwrap().success());
    assert_eq!(building.wait().code, None);
    tree.wait_until_gone();
}

/// Checks that the results of the quick compiles are in the memo.
fn finds_what_was_finished(project: &Project, members: &TestMesh) {
    project.edit("rm -f *.o");
    let built = project.build(With::Elsewhere(members.home(0)), "make some").ok();
    let report = built.report();
    assert_eq!((report.reused, report.executed), (QUICK, 0), "{}", report.json);
}

#[test]
fn workers_stop_and_results_remain_after_a_build_is_killed() {
    let project = Project::own("endless");
    let mut members = TestMesh::on_loopback(3);
    let building = start(&project, &mut members);
    kill(building);
    wait_until("the workers to be idle", || compilers(&mut members) == 0);
    finds_what_was_finished(&project, &members);
}

#[test]
fn workers_stop_and_results_remain_after_a_node_is_killed() {
    let project = Project::own("endless");
    let mut members = TestMesh::on_loopback(3);
    let building = start(&project, &mut members);
    members.take(0).kill();
    wait_until("the workers to be idle", || compilers(&mut members) == 0);
    // The build continues without its node.
    kill(building);
    members.start(0);
    members.wait_until_all_connected();
    finds_what_was_finished(&project, &members);
}
