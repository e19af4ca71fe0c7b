//! Workers as a team has them: busy, broken, and behind networks that fail.

use std::fs;
use std::process::{Child, Command, Stdio};

use mesh_tests::{
    MeshHome, NodeProcess, ProcessTree, Project, TestMesh, With, binary, descendants_named,
    finished, wait_until,
};
use rustix::thread::{CpuSet, sched_getaffinity};
use serde_json::Value;

fn status(mesh: &MeshHome) -> Value {
    serde_json::from_str(&mesh.ok(["status", "--json"])).unwrap()
}

/// Returns the first core, unless it is the only one.
fn one_of_several_cores() -> Option<String> {
    let allowed = sched_getaffinity(None).unwrap();
    if allowed.count() < 2 {
        mesh_tests::skip::unable("the machine has one core");
        return None;
    }
    (0..CpuSet::MAX_CPU).find(|core| allowed.is_set(*core)).map(|core| core.to_string())
}

fn on_core(core: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "taskset", "-c", core]).stdin(Stdio::null());
    command
}

/// Admits a worker that has only this core.
fn admit_on_core(members: &TestMesh, home: &MeshHome, name: &str, core: &str) -> NodeProcess {
    let ticket = members.home(0).ok(["invite", "--role", "worker"]);
    let mut command = on_core(core);
    command.arg(binary()).envs(home.variables());
    command.args([
        "join",
        "--no-mdns",
        "--listen",
        "/ip4/127.0.0.1/tcp/0",
        "--name",
        name,
        &ticket,
    ]);
    let mut node = NodeProcess::start(&mut command);
    node.wait_for_line("n0 connected");
    node
}

fn start_remote(requester: &MeshHome, script: &str) -> Child {
    let words =
        ["run", "--remote-only", "--sandbox", "-i", "/usr/bin/sleep", "--", "sh", "-c", script];
    let mut command = requester.command_with_parent(words);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Checks that a step moves after `occupy` has made the only core of its worker busy.
fn check_that_a_step_leaves<T>(home: &MeshHome, occupy: impl FnOnce(&str) -> T) {
    let Some(core) = one_of_several_cores() else { return };
    let mut members = TestMesh::on_loopback(2);
    members.home(1).ok(["pause"]);
    let mut busy = admit_on_core(&members, home, "busy", &core);
    let mut step = start_remote(members.home(0), "sleep 600");
    busy.wait_for_line("running for");
    let owner = occupy(&core);
    members.home(1).ok(["resume"]);
    members.node(1).wait_for_line("running for");
    busy.wait_for_line("it was stopped before it ended");
    wait_until("the busy worker to return the step", || {
        descendants_named(busy.pid(), "sleep") == 0
    });
    step.kill().unwrap();
    step.wait().unwrap();
    drop(owner);
    let peers = status(members.home(0))["peers"].clone();
    assert!(peers.as_array().unwrap().iter().all(|peer| peer["failed"] == 0), "{peers}");
}

#[test]
fn a_step_leaves_a_worker_whose_owner_needs_the_core() {
    check_that_a_step_leaves(&MeshHome::new().with_real_load(), |core| {
        NodeProcess::start(on_core(core).args(["sh", "-c", "while :; do :; done"]))
    });
}

#[test]
fn a_step_leaves_a_worker_whose_supplied_load_fills_the_core() {
    let home = MeshHome::new().with_owner();
    check_that_a_step_leaves(&home, |_| home.set_busy_cores(1));
}

/// A program that dies as on an older processor if the machine has one core.
const PICKY: &str = "#define _GNU_SOURCE
#include <sched.h>
#include <unistd.h>
int main(void) {
    cpu_set_t cores;
    sched_getaffinity(0, sizeof cores, &cores);
    if (CPU_COUNT(&cores) == 1) __builtin_trap();
    return usleep(200000);
}";

/// Runs a script in a project with that program, while one of two workers has one core.
fn check_beside_a_broken_worker(script: &str) {
    let homes = vec![MeshHome::new(), MeshHome::new()];
    fs::write(homes[0].home().join("config.toml"), "join.slots = 0").unwrap();
    fs::write(homes[1].home().join("config.toml"), "join.slots = 1").unwrap();
    check_with_a_broken_worker(homes, script);
}

/// Runs the script for the first of these members, after a worker with one core has joined them.
fn check_with_a_broken_worker(homes: Vec<MeshHome>, script: &str) {
    let Some(core) = one_of_several_cores() else { return };
    let members = TestMesh::of(homes, &[]);
    let old = MeshHome::new();
    let _broken = admit_on_core(&members, &old, "old", &core);
    let project = Project::made([("picky.c", PICKY)]);
    project.edit("cc -static -o picky picky.c");
    let mut command = project.command("sh");
    command.args(["-ec", script]).env("MESH", binary()).env("MESH_HOME", members.home(0).home());
    finished(command.output().unwrap()).ok();
    let said = members.home(0).ok(["status"]);
    let line = said.lines().find(|line| line.contains(" old ")).unwrap_or_default();
    assert!(line.contains("that other machines passed"), "{said}");
}

#[test]
fn tests_pass_beside_a_broken_worker() {
    check_beside_a_broken_worker(
        "seq -f './picky %g' 12 > list; $MESH test --remote-only lines list",
    );
}

#[test]
fn commands_pass_beside_a_broken_worker() {
    check_beside_a_broken_worker("seq 12 | $MESH xargs --remote-only ./picky {}");
}

#[test]
fn the_only_worker_rests_if_it_fails_tests() {
    let script = "seq -f './picky %g' 3 > list; $MESH test --remote-only lines list";
    check_with_a_broken_worker(vec![MeshHome::new()], script);
}

#[test]
fn the_only_worker_rests_if_it_fails_commands() {
    check_with_a_broken_worker(
        vec![MeshHome::new()],
        "seq 3 | $MESH xargs --remote-only ./picky {}",
    );
}

#[test]
fn run_times_outlast_the_node() {
    let project = Project::made([("Makefile", "all: a.o"), ("a.c", "int a;")]);
    let mut members = TestMesh::on_loopback(2);
    project.build(With::Elsewhere(members.home(0)), "make").ok();
    let file = members.home(0).home().join("scheduler/run-times");
    wait_until("the file of run times", || file.exists());
    let first = fs::read(&file).unwrap();
    members.take(0).kill();
    members.start(0);
    members.wait_until_all_connected();
    project.edit("mv a.c b.c; echo 'all: b.o' > Makefile");
    project.build(With::Elsewhere(members.home(0)), "make").ok();
    wait_until("a second step in the file", || fs::read(&file).unwrap().len() > first.len());
    members.take(0).kill();
    fs::write(&file, &first[..first.len() - 1]).unwrap();
    members.start(0);
}

#[test]
fn a_long_command_outlasts_an_outage_of_its_requester() {
    let Some(mut members) = TestMesh::networked(3) else { return };
    let step = start_remote(members.home(0), "sleep 600 || echo continued");
    let pids = [1, 2].map(|number| members.node(number).pid());
    let sleeps = || pids.map(|pid| descendants_named(pid, "sleep"));
    wait_until("the command", || sleeps() != [0, 0]);
    let before = sleeps();
    members.network().partition(&[0]);
    members.wait_until_connected(0, &[]);
    members.wait_until_connected(1, &[2]);
    members.wait_until_connected(2, &[1]);
    assert_eq!(sleeps(), before);
    members.network().heal();
    wait_until("the new lease", || status(members.home(0))["leased"] == 2);
    assert_eq!(sleeps(), before);
    let worker = pids[before.iter().position(|count| *count == 1).unwrap()];
    ProcessTree::named(worker, "sleep").kill();
    assert_eq!(finished(step.wait_with_output().unwrap()).ok(), "continued");
    assert_eq!(status(members.home(0))["put_back"], 0);
}
