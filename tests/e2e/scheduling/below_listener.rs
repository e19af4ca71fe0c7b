//! A worker below a seccomp listener, as in WSL 2 with mirrored networking. Its jobs cannot have one of their own.

use std::fs;

use mesh_tests::{MeshHome, NodeProcess, Project, TestMesh, With, binary};
use serde_json::Value;

use super::submitted::shell;

/// A program that executes its arguments with a listener. A child keeps that open until they have ended.
const BELOW: &str = "
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int count, char **words) {
    struct sock_filter allow = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
    struct sock_fprog filter = {1, &allow};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    if (syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter) < 0) return 2;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (fork()) return execv(words[1], words + 1);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    return pause();
}";

#[test]
fn a_worker_that_cannot_watch_runs_compiles_and_leaves_commands_to_others() {
    let project = Project::made([("below.c", BELOW), ("a.c", "int a;")]);
    project.edit("cc -o below below.c");
    let homes = vec![MeshHome::new(), MeshHome::new()];
    fs::write(homes[1].home().join("config.toml"), "join.slots = 1").unwrap();
    let (members, blind) = (TestMesh::of(homes, &[]), MeshHome::new());
    let ticket = members.home(0).ok(["invite", "--role", "worker"]);
    let mut join = project.command(project.directory().join("below"));
    join.arg(binary()).envs(blind.variables());
    join.args(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", &ticket]);
    let mut node = NodeProcess::start(&mut join);
    node.wait_for_line("n0 connected");

    let line = "seq 8 | mesh xargs --remote-only --report report 'sleep 0.1; echo {}'";
    let done = shell(&project, members.home(0), line);
    let report: Value =
        serde_json::from_slice(&fs::read(project.directory().join("report")).unwrap()).unwrap();
    assert_eq!(report["elsewhere"], 8, "{done:?}");

    members.home(1).ok(["pause"]);
    let built = project.build(With::Elsewhere(members.home(0)), "cc -c a.c").ok();
    assert!(built.finished.stderr.contains("on 1 peer"), "{built:?}");
    node.ask_to_end();
    let said = node.wait().stderr;
    assert!(said.contains("cannot watch system calls") && !said.contains("no result"), "{said}");
}
