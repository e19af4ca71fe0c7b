//! Meshes that are larger than the views of their members.

use std::collections::BTreeSet;
use std::fs;

use mesh_tests::{MeshHome, TestMesh, wait_until};
use serde_json::{Value, json};

use crate::thunks::force::{script, shell};

fn large(members: usize, view: usize) -> TestMesh {
    let homes = (0..members).map(|_| MeshHome::new()).collect();
    let mesh = TestMesh::unconnected(homes, &["--view", &view.to_string(), "--slots", "1"]);
    wait_until("all know all", || (0..members).all(|it| mesh.seen_by(it).len() == members - 1));
    settle(&mesh, view);
    mesh
}

/// Waits until each node has been seen with some connections, and no more than its view.
fn settle(mesh: &TestMesh, view: usize) {
    for number in (0..mesh.count()).filter(|it| mesh.runs(*it)) {
        wait_until("the view is kept", || (2..=view).contains(&mesh.connected_to(number).len()));
    }
}

fn json_of(home: &MeshHome, arguments: &[&str]) -> Value {
    serde_json::from_str(&home.run(arguments).stdout).unwrap_or_default()
}

/// Returns a line with a thunk that writes this text.
fn echo(shell: &str, text: &str) -> String {
    format!("{}\n", script(shell, &format!("echo {text} > /out"), json!({})))
}

/// Stores objects and results at one member, and returns their names.
fn hold(home: &MeshHome, tag: usize, count: usize) -> Vec<String> {
    let mut put = vec!["put".to_owned()];
    for number in 0..count {
        let path = home.home().join(format!("object-{number}"));
        fs::write(&path, format!("object {tag} {number}")).unwrap();
        put.push(path.to_str().unwrap().to_owned());
    }
    let mut names: Vec<String> = home.ok(put).lines().map(str::to_owned).collect();
    let shell = shell(home);
    let thunks: String = (0..count).map(|it| echo(&shell, &format!("{tag}-{it}"))).collect();
    for line in home.run_with(["force", "-"], thunks.as_bytes()).ok().lines() {
        let result: Value = serde_json::from_str(line).unwrap();
        names.push(result["thunk"].as_str().unwrap().to_owned());
    }
    assert_eq!(names.len(), 2 * count);
    names
}

fn is_found(home: &MeshHome, name: &str) -> bool {
    let found = json_of(home, &["find", "--json", name]);
    match name.starts_with('T') {
        true => found["reduction"].is_object(),
        false => found["providers"].as_array().is_some_and(|it| !it.is_empty()),
    }
}

fn all_are_found(members: usize, view: usize, holders: usize, each: usize) {
    let mut mesh = large(members, view);
    // Every third member is killed, the founder too. The holders and the askers are not.
    let survivors: Vec<usize> = (0..members).filter(|it| it % 3 != 0).collect();
    let (holders, askers) = survivors.split_at(holders);
    for number in (0..members).filter(|it| !holders.contains(it)) {
        mesh.home(number).ok(["pause"]);
    }
    let names: Vec<String> =
        holders.iter().flat_map(|it| hold(mesh.home(*it), *it, each)).collect();
    let asker = |at: usize| askers[at % askers.len()];
    for (at, name) in names.iter().enumerate() {
        wait_until("the record is published", || is_found(mesh.home(asker(at)), name));
    }
    for number in (0..members).step_by(3) {
        mesh.take(number).kill();
    }
    let is_lost = |(at, name): &(usize, &String)| !is_found(mesh.home(asker(at + 1)), name);
    assert_eq!(names.iter().enumerate().filter(is_lost).collect::<Vec<_>>(), []);
    assert!(mesh.home(asker(2)).ok(["cat", &names[0]]).starts_with("object "));
    settle(&mesh, view);
}

#[test]
fn records_are_found_after_a_third_of_twelve_members_was_killed() {
    all_are_found(12, 6, 1, 5);
}

#[test]
fn a_thousand_records_are_found_after_a_third_of_sixty_members_was_killed() {
    // Without optimisation, 60 nodes overload two cores until their connections time out.
    mesh_tests::use_optimised_binary();
    all_are_found(60, 8, 10, 50);
}

#[test]
fn members_outside_the_view_work_and_learn_of_revocations() {
    const MEMBERS: usize = 16;
    let mut mesh = large(MEMBERS, 6);
    let last = MEMBERS - 1;
    let near: BTreeSet<usize> = mesh.connected_to(last).into_iter().collect();
    let far = (1..last).find(|it| !near.contains(it)).unwrap();
    for number in (0..last).filter(|it| *it != far) {
        mesh.home(number).ok(["pause"]);
    }
    let thunk = echo(&shell(mesh.home(last)), "far");
    let name = mesh.home(last).run_with(["thunk", "create", "-"], thunk.as_bytes()).ok();
    let other = (1..last).find(|it| *it != far && !near.contains(it)).unwrap();
    wait_until("a thunk is found", || {
        mesh.home(other).run(["thunk", "show", &name]).code == Some(0)
    });
    let forced = mesh.home(last).run(["force", "--slots", "0", &name]);
    assert!(forced.stderr.contains("on 1 peer"), "{forced:?}");

    let name = mesh_tests::name(far);
    mesh.home(0).ok(["revoke", &name]);
    let _revoked = mesh.take(far);
    for number in (0..MEMBERS).filter(|it| *it != far) {
        wait_until("it is revoked", || mesh.seen_by(number).iter().all(|it| it.name != name));
    }
    settle(&mesh, 6);
}
