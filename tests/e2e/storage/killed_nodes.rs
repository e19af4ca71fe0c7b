//! Nodes that are killed repeatedly while they work. They must keep all finished thunks, and the next start
//! must remove the rest.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesh_tests::{
    MeshHome, NodeProcess, ProcessTree, Project, Random, With, control_groups, rounds,
    wait_env_processes, wait_until,
};
use serde_json::Value;
use tempfile::TempDir;

const ROUNDS: u64 = 2;

/// Number of compiles in one build.
const UNITS: usize = 12;

/// A member that is killed and started again.
struct Mortal {
    mesh: MeshHome,
    temporary: TempDir,
    node: Option<NodeProcess>,
    /// Control groups of the nodes that were killed.
    groups: Vec<PathBuf>,
}

impl Mortal {
    fn new(mesh: MeshHome, arguments: &[&str]) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let mut mortal = Self { mesh, temporary, node: None, groups: Vec::new() };
        mortal.start(arguments);
        mortal
    }

    fn start(&mut self, arguments: &[&str]) {
        let listen = ["join", "--no-mdns", "--slots", "2", "--listen", "/ip4/127.0.0.1/tcp/0"];
        let mut command = self.mesh.command_with_parent(listen);
        command.args(arguments).env("TMPDIR", self.temporary.path());
        let mut node = NodeProcess::start(&mut command);
        node.wait_for_line("listening on");
        self.node = Some(node);
    }

    fn kill(&mut self) {
        let mut node = self.node.take().unwrap();
        self.groups.extend(control_groups(node.pid()));
        let tree = ProcessTree::of_process(node.pid());
        node.kill();
        tree.wait_until_gone();
        // This includes processes that started since.
        wait_env_processes(&format!("TMPDIR={}", self.temporary.path().display()));
    }

    fn reductions(&self) -> u64 {
        let stats: Value =
            serde_json::from_str(&self.mesh.ok(["store", "stats", "--json"])).unwrap();
        stats["reductions"].as_u64().unwrap()
    }

    /// Returns the files, control groups and mounts that killed nodes have left.
    fn left(&self) -> Vec<PathBuf> {
        let list = |directory: &Path| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).collect::<Vec<_>>()
        };
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let home = self.mesh.home();
        let mounted = mounts.contains(home.to_str().unwrap()).then(|| home.to_owned());
        let groups = self.groups.iter().filter(|group| group.exists()).cloned();
        let files = [list(self.temporary.path()), list(&home.join("store/tmp"))].concat();
        files.into_iter().chain(groups).chain(mounted).collect()
    }
}

#[test]
fn a_killed_node_keeps_all_finished_thunks() {
    let (project, mut random) = (Project::units(UNITS), Random::new());
    let desk = MeshHome::new();
    desk.ok(["init", "--name", "desk"]);
    let mut desk = Mortal::new(desk, &[]);
    let ticket = desk.mesh.ok(["invite"]);
    let mut worker = Mortal::new(MeshHome::new(), &[&ticket, "--name", "worker"]);
    desk.node.as_mut().unwrap().wait_for_line("worker connected");
    let (mut kills, mut lost) = ([0; 2], 0);
    for round in 0..rounds(ROUNDS) {
        let line = format!("make ROUND={round}");
        project.reset();
        let plain = project.build(With::Plain, &line).ok().snapshot;
        project.reset();
        let before = worker.reductions() + random.below(UNITS as u64);
        let mut command = project.ready(With::Elsewhere(&desk.mesh), &line);
        let building = NodeProcess::start(command.stdout(Stdio::null()));
        wait_until("some thunks to finish", || worker.reductions() >= before);
        (0..random.below(3_000_000)).for_each(|_| std::hint::spin_loop());
        let finished = [&desk, &worker].map(Mortal::reductions);
        let victim = random.below(2) as usize;
        let killed = if victim == 0 { &mut desk } else { &mut worker };
        killed.kill();
        killed.start(&[]);
        kills[victim] += 1;
        let with = With::Elsewhere(&desk.mesh);
        let built = project.built(with, building.wait()).ok();
        plain.differences(&built.snapshot, &[]).assert_none(format_args!("round {round}"));
        for (member, finished) in [&desk, &worker].into_iter().zip(finished) {
            assert!(member.reductions() >= finished, "round {round}: {finished} were finished");
            member.mesh.ok(["store", "verify"]);
        }
        // All finished thunks are in the memo.
        project.reset();
        let again = project.build(With::Elsewhere(&desk.mesh), &line).ok();
        lost += again.report().executed;
        desk.node.as_mut().unwrap().wait_for_line("worker connected");
    }
    assert_eq!(lost, 0, "finished compiles ran again");
    // Both nodes clean up after earlier ones when they run something.
    for (member, round) in [(&desk, u32::MAX / 2), (&worker, u32::MAX / 2 - 1)] {
        project.reset();
        project.build(With::Elsewhere(&member.mesh), &format!("make ROUND={round}")).ok();
    }
    let mut last = Vec::new();
    wait_until("the nodes to clean up", || {
        let left = [desk.left(), worker.left()].concat();
        if left != last {
            eprintln!("left: {left:?}");
        }
        last = left;
        last.is_empty()
    });
    eprintln!("killed: {kills:?}");
}
