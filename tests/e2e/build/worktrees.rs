//! Checkouts of one project that build at the same time with one home.

use std::process::{Child, Stdio};

use mesh_tests::{
    Built, MeshHome, Project, TestMesh, With, descendants_named, finished, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};

/// Number of steps of the project.
const STEPS: u64 = 6;

fn checkout() -> Project {
    let mut project = Project::own("slow");
    project.mesh_option("--root=.");
    project
}

fn start(project: &Project, mesh: &MeshHome) -> Child {
    let mut command = project.ready(With::Lazy(mesh), "make -s");
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn wait(project: &Project, mesh: &MeshHome, build: Child) -> Built {
    project.built(With::Lazy(mesh), finished(build.wait_with_output().unwrap())).ok()
}

fn each_step_runs_once(mesh: &MeshHome) {
    let projects = [checkout(), checkout(), checkout()];
    let builds = Vec::from_iter(projects.iter().map(|project| (project, start(project, mesh))));
    let built = Vec::from_iter(builds.into_iter().map(|(it, build)| wait(it, mesh, build)));
    let total = |count: fn(&Built) -> u64| built.iter().map(count).sum::<u64>();
    assert_eq!(total(|it| it.report().executed), STEPS);
    assert_eq!(total(|it| it.report().reused), 2 * STEPS);
    let plain = checkout().build(With::Plain, "make -s -j2").ok();
    assert!(built.iter().all(|it| it.snapshot.same_file(&plain.snapshot, "slow")));
}

#[test]
fn each_step_runs_once_without_a_node() {
    each_step_runs_once(&MeshHome::new());
}

#[test]
fn each_step_runs_once_with_a_worker() {
    each_step_runs_once(TestMesh::on_loopback(2).home(0));
}

#[test]
fn a_suspended_or_killed_build_holds_up_no_other() {
    for signal in [Signal::STOP, Signal::KILL] {
        let (first, second, mesh) = (checkout(), checkout(), MeshHome::new());
        let mut build = start(&first, &mesh);
        wait_until("a compile runs", || descendants_named(build.id(), "cc1") > 0);
        kill_process(Pid::from_child(&build), signal).unwrap();
        let built = wait(&second, &mesh, start(&second, &mesh));
        assert_eq!(built.report().executed + built.report().reused, STEPS);
        if signal == Signal::KILL {
            build.wait().unwrap();
            continue;
        }
        kill_process(Pid::from_child(&build), Signal::CONT).unwrap();
        assert!(wait(&first, &mesh, build).snapshot.same_file(&built.snapshot, "slow"));
    }
}
