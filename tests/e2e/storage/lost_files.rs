//! Files that another program removes from the store of a running worker.

use std::process::Command;

use mesh_tests::{Project, TestMesh, With, finished, wait_until};

/// Checks that a worker compiles again after each of these lines of shell has run in its store.
fn check_that_a_worker_heals_after(removals: &[&str]) {
    let members = TestMesh::on_loopback(2);
    let project = Project::made([("a.c", "")]);
    let mut number = 0;
    let mut compiles_there = || {
        number += 1;
        project.edit(&format!("echo 'int a{number};' > a.c"));
        let built = project.build(With::Elsewhere(members.home(0)), "cc -c a.c").ok();
        built.finished.stderr.contains("on 1 peer")
    };
    for removal in removals {
        // The worker extracts a tree for the fourth step that has it.
        (0..5).for_each(|_| assert!(compiles_there(), "before {removal}"));
        let mut shell = Command::new("sh");
        shell.args(["-c", removal]).current_dir(members.home(1).home().join("store"));
        finished(shell.output().unwrap()).ok();
        wait_until(removal, &mut compiles_there);
    }
}

#[test]
fn a_worker_replaces_lost_objects_and_parts_of_trees() {
    check_that_a_worker_heals_after(&[
        "find blobs exec trees -type f -size +100k -delete",
        "find trees -type f -delete",
    ]);
}

#[test]
fn a_worker_replaces_lost_directories() {
    check_that_a_worker_heals_after(&["rm -r blobs exec trees tmp quarantine"]);
}
