//! Number of commands of a build that run at once.

use std::thread::available_parallelism;

use mesh_tests::{MeshHome, ProcessCounter, Project, TestMesh, With, binary, skip};

/// Runs `mesh` with `arguments`, and returns the maximum number of processes in `names` that ran at once.
fn most_at_once(project: &Project, arguments: &[&str], names: &'static [&'static str]) -> usize {
    most_at_once_in(&MeshHome::new(), project, arguments, names)
}

fn most_at_once_in(
    mesh: &MeshHome,
    project: &Project,
    arguments: &[&str],
    names: &'static [&'static str],
) -> usize {
    let mut command = project.command(binary());
    let mut command = command.env("MESH_HOME", mesh.home()).args(arguments).spawn().unwrap();
    let most = ProcessCounter::new(&command, names).until_end(&mut command);
    assert!(command.wait().unwrap().success());
    most
}

fn most_at_once_plainly(project: &Project, line: &str, names: &'static [&'static str]) -> usize {
    let mut command = project.build_command(With::Plain, line).spawn().unwrap();
    let most = ProcessCounter::new(&command, names).until_end(&mut command);
    assert!(command.wait().unwrap().success());
    most
}

#[test]
fn make_j1_exposes_the_whole_graph() {
    if available_parallelism().map_or(1, usize::from) < 2 {
        return skip::unable("this machine has one core");
    }
    let project = Project::own("slow");
    assert_eq!(most_at_once_plainly(&project, "make -j1", &["cc1"]), 1);
    project.reset();
    assert!(most_at_once(&project, &["make", "-j1"], &["cc1"]) >= 2);
}

/// `flock` stands for any program that mesh does not know, and that waits for its child.
#[test]
fn a_program_that_starts_the_tools_takes_no_slot_from_them() {
    let project = Project::own("slow");
    for line in [
        &["flock", "Makefile", "make", "-j2"][..],
        &["flock", "main.c", "make", "-j2", "CC=flock -s many.c gcc"],
    ] {
        project.reset();
        let arguments = [&["build", "--eager", "--slots", "2", "--"], line].concat();
        assert_eq!(most_at_once(&project, &arguments, &["cc1"]), 2, "{line:?}");
    }
}

const WORKERS: &[&str] = &["cc1", "busy-job"];

#[test]
fn make_j_runs_no_more_commands_than_slots() {
    let project = Project::own("jobs");
    assert!(
        most_at_once_plainly(&project, "make -j8", WORKERS) > 2,
        "the counter missed processes"
    );
    for line in [
        &["build", "--slots", "2", "--", "make", "-j"][..],
        &["build", "--slots", "2", "--", "make"],
    ] {
        project.reset();
        let most = most_at_once(&project, line, WORKERS);
        assert!((1..=2).contains(&most), "{most} at once under {line:?}");
    }
}

/// Each call that waits keeps one core of the mesh busy.
#[test]
fn in_a_mesh_more_calls_wait_than_this_machine_has_slots() {
    let (project, members) = (Project::own("slow"), TestMesh::on_loopback(2));
    let line = ["build", "--eager", "--slots", "1", "--", "make", "-j3"];
    assert_eq!(most_at_once_in(members.home(0), &project, &line, &["gcc"]), 3);
}
