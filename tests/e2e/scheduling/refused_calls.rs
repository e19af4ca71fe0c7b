//! Tests that need what every sandbox refuses.

use mesh_tests::{Finished, Project, TestMesh, skip};
use serde_json::Value;

use super::submitted::{ended_job, shell};

/// A program that succeeds if the kernel carries out the call with the number in its argument.
const CALLER: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <sched.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int count, char **words) {
    long room[64] = {0};
    switch (words[1][0]) {
    case '1': return syscall(SYS_io_setup, 4, room) < 0;
    case '2': return syscall(SYS_get_mempolicy, room, 0, 0, 0, 0) < 0;
    case '3': return unshare(CLONE_NEWUSER) < 0;
    case '4': return fcntl(open("/usr", O_RDONLY), F_NOTIFY, 0) < 0;
    case '5': return unshare(CLONE_FS) < 0;
    case '6': return unshare(CLONE_FILES) < 0;
#ifdef __x86_64__
    case '7': __asm__ volatile("int $0x80" : : "a"(1), "b"(0));
#endif
    }
    return 1;
}"#;

/// Returns a project whose `list` has the calls that this machine allows, and one test that fails everywhere.
fn project() -> Option<Project> {
    let project = Project::made([("caller.c", CALLER)]);
    project.edit(
        "cc -static -o caller caller.c && for n in 1 2 3 4 5 6 7; do \
         if ./caller $n; then echo ./caller $n; fi; done > list; echo ./caller 0 >> list",
    );
    if std::fs::read_to_string(project.directory().join("list")).unwrap().lines().count() < 4 {
        skip::unable("this machine refuses the same calls as a sandbox");
        return None;
    }
    Some(project)
}

fn failed(tested: &Finished) -> Vec<Value> {
    let results = tested.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    results.filter(|it| it["verdict"] != "passed").map(|it| it["name"].clone()).collect()
}

/// After two failures on the only worker, this machine tries a test in a sandbox of its own.
#[test]
fn a_failure_in_a_sandbox_of_this_machine_does_not_count() {
    let Some(project) = project() else { return };
    let members = TestMesh::on_loopback(2);
    let tested = shell(&project, members.home(0), "mesh test --remote-only --json lines list");
    assert_eq!(failed(&tested), ["./caller 0"], "{tested:?}");
}

#[test]
fn a_failure_in_all_sandboxes_of_a_job_does_not_count() {
    let Some(project) = project() else { return };
    let members = TestMesh::on_loopback(2);
    let mesh = members.home(0);
    shell(&project, mesh, "mesh submit -- mesh test --json lines list").ok();
    ended_job(mesh);
    let tested = mesh.run(["result"]);
    assert_eq!(failed(&tested), ["./caller 0"], "{tested:?}");
}
