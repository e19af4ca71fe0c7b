//! Changed limits reach a running node, whose work continues.

use std::fs;
use std::process::Stdio;

use mesh_tests::{MeshHome, Project, TestMesh, finished, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::submitted::shell;

fn json_of(mesh: &MeshHome, line: &str) -> Value {
    serde_json::from_str(&mesh.ok(line.split(' ').chain(["--json"]))).unwrap()
}

fn cores(mesh: &MeshHome) -> Value {
    json_of(mesh, "status")["cores"].clone()
}

#[test]
fn flags_and_edits_change_the_limits_of_a_running_node() {
    let mut members = TestMesh::of(vec![MeshHome::new()], &["--slots", "2"]);
    let (mesh, file) = (members.home(0), members.home(0).home().join("config.toml"));
    let changed = mesh.run(["join", "--slots", "1"]);
    assert!(changed.code == Some(0) && changed.stderr.contains("join.slots = 1"), "{changed:?}");
    assert_eq!(cores(mesh)["given"], 1);
    assert_eq!(mesh.run(["join"]).code, Some(1));
    let refused = mesh.run(["join", "--slots", "2", "--view", "9"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("`mesh stop`"), "{refused:?}");
    mesh.ok(["join", "--only-when-idle"]);
    assert_eq!(cores(mesh)["given"], 0);
    mesh.ok(["join", "--forget", "only-when-idle"]);
    assert_eq!(cores(mesh)["given"], 1);

    fs::write(&file, "join.slots = 3\njoin.view = 9").unwrap();
    wait_until("the edit applies", || cores(mesh)["given"] == 3);
    let settings = &json_of(mesh, "config check")["settings"];
    assert!(settings["join.slots"]["running"].is_null() && settings["join.view"]["running"] == 48);
    assert!(mesh.ok(["config", "check"]).contains("line 2; the running node uses 48"));
    fs::write(&file, "join.slots = (").unwrap();
    members.node(0).wait_for_line("the node keeps its limits");
    assert_eq!(cores(members.home(0))["given"], 3);
}

#[test]
fn a_running_step_keeps_its_limits_and_later_ones_get_the_new_ones() {
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--slots", "2"]);
    let (requester, worker) = (members.home(0), members.home(1));
    let mark = requester.home().to_str().unwrap();
    let start = |first: &str| {
        let script =
            format!("{first}; head -c 3000000 /dev/zero >/tmp/f && echo fits || echo full");
        let run = ["run", "--remote-only", "-i", "/usr/bin/head", "--", "sh", "-c", &script, mark];
        let mut command = requester.command_with_parent(run);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let has_come_back = |step: std::process::Child| {
        let end = finished(step.wait_with_output().unwrap());
        assert_eq!((end.code, &*end.stdout), (Some(0), "fits\n"), "{end:?}");
        end.stderr.contains("retried")
    };
    let (early, mut shell) = (start("kill -STOP $$"), None);
    wait_until("the step has stopped itself", || {
        shell = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
            let read = |name| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
            let is_step = read("cmdline").contains(mark) && read("stat").contains("(sh) T ");
            Pid::from_raw(entry.file_name().to_str().filter(|_| is_step)?.parse().ok()?)
        });
        shell.is_some()
    });
    worker.ok(["join", "--files", "2M", "--memory", "1G", "--slots", "1"]);
    kill_process(shell.unwrap(), Signal::CONT).unwrap();
    assert!(!has_come_back(early));
    assert!(has_come_back(start(": lowered")));
    worker.ok(["join", "--forget", "files"]);
    assert!(!has_come_back(start(": raised")));
}

#[test]
fn a_pipeline_that_outgrows_its_worker_has_the_plain_result() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    members.home(1).ok(["join", "--files", "1M"]);
    // sort(1) removes its temporary files after a failure, and wc(1) then exits with 0.
    let line = "seq 500000 > in; mesh run --remote-only -i in -i /usr/bin/sort -i /usr/bin/wc -- \
                sh -c 'sort -S 200k -n in | wc -l'";
    assert_eq!(shell(&project, members.home(0), line).ok(), "500000");
}

#[test]
fn commands_on_a_worker_have_different_process_numbers() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let line = "seq 24 | mesh xargs --remote-only 'echo $$ # {}' | sort -u | wc -l";
    assert_eq!(shell(&project, members.home(0), line).ok(), "24");
}

#[test]
fn a_step_that_meets_a_limit_on_processes_around_mesh_has_no_result() {
    let Some(user) = MeshHome::ordinary() else { return };
    let hierarchy = ["/sys/fs/cgroup/pids", "/sys/fs/cgroup"].map(std::path::Path::new);
    let group = hierarchy.iter().find_map(|it| tempfile::tempdir_in(it).ok());
    let Some(group) = group.filter(|it| fs::write(it.path().join("pids.max"), "100").is_ok())
    else {
        return mesh_tests::skip::unable("no control group limits processes");
    };
    let source = "#include <stdio.h>\n#include <unistd.h>\n\
        int main() { int n = 0, pid; while (n < 200 && (pid = fork()) >= 0) pid ? n++ : pause(); printf(\"%d\", n); }";
    fs::write(user.home().join("forks.c"), source).unwrap();
    let line = format!(
        "cc forks.c -o forks && echo $$ > {}/cgroup.procs &&
         exec setpriv --reuid 65534 --regid 65534 --clear-groups ./mesh run --sandbox --repeatable -- ./forks",
        group.path().display()
    );
    let mut shell = std::process::Command::new("sh");
    let shell = shell.args(["-c", &line]).current_dir(user.home()).envs(user.variables());
    let done = finished(shell.output().unwrap());
    wait_until("the group is empty", || fs::remove_dir(group.path()).is_ok());
    assert!(
        done.code != Some(0) && done.stderr.contains("processes of its control group"),
        "{done:?}"
    );
}
