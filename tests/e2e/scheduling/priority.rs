//! The owner of a machine never waits for the thunks of other members.

use std::process::{Child, Stdio};

use mesh_tests::{MeshHome, Project, TestMesh, With, binary, finished, wait_until};
use serde_json::Value;

fn status(mesh: &MeshHome) -> Value {
    serde_json::from_str(&mesh.ok(["status", "--json"])).unwrap()
}

fn cores(mesh: &MeshHome, key: &str) -> u64 {
    status(mesh)["cores"][key].as_u64().unwrap()
}

/// Runs builds and commands of the owner. Had one waited for a core, it would have reported a retry.
fn work_as_the_owner(mesh: &MeshHome) {
    let makefile = "all: a.o b.o c.o\n%.o: unit.c\n\t$(CC) -DNAME=$*$(N) -c -o $@ unit.c\n";
    let project = Project::made([("Makefile", makefile), ("unit.c", "int NAME;\n")]);
    for (with, line) in [(With::Lazy(mesh), "make -rB N=1"), (With::Eager(mesh), "make -rB N=2")] {
        let built = project.build(with, line).ok();
        let json = &built.report().json;
        assert_eq!((built.report().executed, &json["retried"]), (3, &0.into()), "{json}");
    }
    let mut run = project.command(binary());
    run.env("MESH_HOME", mesh.home()).args(["run", "--sandbox", "--", "echo", "x"]);
    let run = finished(run.output().unwrap());
    assert!(run.stdout == "x\n" && run.stderr.contains("1 run, 0 reused, 0 local"), "{run:?}");
}

/// Returns a mesh whose second member runs no thunks.
fn owner_and_guest() -> TestMesh {
    let mut members = TestMesh::on_loopback(1);
    members.pass(&["--slots", "0"]);
    members.admit_another();
    members.wait_until_all_connected();
    members
}

#[test]
fn steps_of_the_owner_start_beside_the_thunks_of_guests() {
    let members = owner_and_guest();
    let (owner, guest) = (members.home(0), members.home(1));
    let all = cores(owner, "all");
    let sleep = |number| {
        let time = format!("600.{number}");
        let mut command =
            guest.command_with_parent(["run", "--remote-only", "--sandbox", "--", "sleep", &time]);
        command.stderr(Stdio::null()).spawn().unwrap()
    };
    let sleepers: Vec<Child> = (0..all).map(sleep).collect();
    wait_until("guests on all cores", || cores(owner, "others") == all);
    work_as_the_owner(owner);
    assert_eq!(cores(owner, "others"), all);
    assert_eq!(status(guest)["leased"], all, "no guest has started again");
    for mut sleeper in sleepers {
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
    }
}

#[test]
fn steps_of_the_owner_start_beside_the_jobs_that_its_node_leads() {
    let members = owner_and_guest();
    let (owner, guest) = (members.home(0), members.home(1));
    let (all, project) = (cores(owner, "all"), Project::made([("in", "")]));
    for number in 0..=all {
        let mut submit = project.command(binary());
        submit.env("MESH_HOME", guest.home()).args(["submit", "-i", "in", "--", "sleep"]);
        finished(submit.arg(format!("600.{number}")).output().unwrap()).ok();
    }
    wait_until("the jobs on all cores", || cores(owner, "own") == all);
    work_as_the_owner(owner);
    wait_until("the end of the owner's steps", || cores(owner, "own") == all);
    assert_eq!(status(owner)["leased"], all + 7, "the last job still waits");
}
