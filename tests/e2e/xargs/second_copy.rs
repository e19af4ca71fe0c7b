//! A command that is late on a worker gets a second copy on this machine.

use std::fs;
use std::process::Stdio;

use mesh_tests::{TestMesh, finished, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// Returns a `sleep` among the descendants of a process.
fn sleeper_below(ancestor: u32) -> Option<Pid> {
    let field = |pid: u32, name| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim().to_owned())
    };
    let is_below = |pid| {
        std::iter::successors(Some(pid), |it| field(*it, "PPid:")?.parse().ok())
            .any(|it| it == ancestor)
    };
    let mut all =
        fs::read_dir("/proc").unwrap().filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    Pid::from_raw(
        all.find(|pid| field(*pid, "Name:").as_deref() == Some("sleep") && is_below(*pid))?
            .cast_signed(),
    )
}

#[test]
fn a_command_that_stalls_on_a_worker_is_finished_by_a_second_copy() {
    let mut members = TestMesh::on_loopback(2);
    let worker = members.node(1).pid();
    let place = tempfile::tempdir().unwrap();
    let xargs = |line: &str| {
        let mut command = members.home(0).command(["xargs"].into_iter().chain(line.split(' ')));
        command
            .current_dir(place.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    // These show the node how long commands take.
    finished(xargs("--remote-only echo ::: 1 2 3 4 5 6").wait_with_output().unwrap()).ok();
    fs::write(place.path().join("first"), "until [ -e stalled ]; do sleep 0.1; done").unwrap();
    fs::write(place.path().join("second"), "echo made > second.out; sleep 2; echo done").unwrap();
    let running = xargs("--slots 1 --report report sh ::: first second");
    wait_until("the worker runs the second command", || {
        sleeper_below(worker).is_some_and(|pid| kill_process(pid, Signal::STOP).is_ok())
    });
    fs::write(place.path().join("stalled"), "").unwrap();
    let done = finished(running.wait_with_output().unwrap());
    assert_eq!(done.stdout, "done\n");
    assert_eq!(fs::read_to_string(place.path().join("second.out")).unwrap(), "made\n");
    let report: Value =
        serde_json::from_slice(&fs::read(place.path().join("report")).unwrap()).unwrap();
    let counts = ["executed", "elsewhere", "speculated", "abandoned"].map(|key| &report[key]);
    assert_eq!(json!(counts), json!([2, 0, 1, 1]), "{done:?}");
}
