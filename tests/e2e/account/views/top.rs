//! `mesh top`, and the snapshots that it shares with the dashboard.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command};

use mesh_tests::{MeshHome, NodeProcess, PATIENCE, TestMesh, With, binary, wait_until};
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::json;

use super::{HeldBuild, pool, project};
use crate::account::progress::open_terminal;

/// `mesh top` in a terminal of 80 columns and 24 lines.
pub(super) struct Top {
    child: Child,
    master: File,
    terminal: vt100::Parser,
}

impl Top {
    pub(super) fn start(home: &MeshHome) -> Self {
        let (master, slave) = open_terminal();
        let mut command = Command::new("setsid");
        command.arg("--ctty").arg(binary()).arg("top").env("MESH_HOME", home.home());
        command.env("TERM", "xterm").env_remove("NO_COLOR");
        let child = command.stdin(slave.try_clone().unwrap()).stdout(slave).spawn().unwrap();
        Self {
            child,
            master,
            terminal: vt100::Parser::new(24.try_into().unwrap(), 80.try_into().unwrap(), 0),
        }
    }

    /// Waits until the screen has all these texts, with any number of spaces in place of one.
    #[track_caller]
    pub(super) fn wait_for(&mut self, texts: &[&str]) {
        let began = std::time::Instant::now();
        loop {
            let screen = Vec::from_iter(self.terminal.screen().rows(0, 80)).join("\n");
            let words = Vec::from_iter(screen.split_whitespace()).join(" ");
            if texts.iter().all(|it| words.contains(it)) {
                return println!("{screen}");
            }
            assert!(began.elapsed() < PATIENCE && self.read(), "no {texts:?} in\n{screen}");
        }
    }

    fn read(&mut self) -> bool {
        let (mut ready, mut bytes) = ([PollFd::new(&self.master, PollFlags::IN)], [0; 1 << 16]);
        let is_ready = poll(&mut ready, Some(&PATIENCE.try_into().unwrap())) == Ok(1);
        let count = if is_ready { self.master.read(&mut bytes).unwrap_or(0) } else { 0 };
        self.terminal.process(&bytes[..count]);
        count > 0
    }

    pub(super) fn press(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).unwrap();
    }
}

impl Drop for Top {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_terminal_of_80_columns_shows_whose_work_runs_where_and_why_steps_wait() {
    let mut members = TestMesh::of((0..3).map(|_| MeshHome::new()).collect(), &["--slots", "1"]);
    members.home(2).ok(["pause"]);
    let (project, mut top) = (project(8), Top::start(members.home(0)));
    top.wait_for(&["3 members 0 of 2 slots busy", "n2 paused by its owner", "No steps"]);
    let build = HeldBuild::start(&project, members.home(0));
    top.wait_for(&[
        "A n0: 1 core",
        "n1 A 1/1",
        "waits, all slots that fit are busy: gcc ",
        "s n1: gcc unit",
    ]);
    let colour = |row, column| top.terminal.screen().cell(row, column).unwrap().bgcolor();
    assert_eq!(colour(4, 7), colour(1, 0), "the slot has the colour of its requester");
    assert_ne!(colour(4, 7), vt100::Color::Default);

    // A member that takes no part in the build sees its slots and its queue, and none of its commands.
    let seen = pool(members.home(2));
    let (requester, worker) = (&seen["requesters"][0], &seen["members"][2]);
    assert_eq!((&requester["name"], &worker["name"]), (&json!("n0"), &json!("n1")), "{seen}");
    assert_eq!(worker["busy"], json!([[requester["mark"], 1]]), "{seen}");
    assert!(requester["waiting"].as_u64() > Some(0) && seen["steps"] == json!([]), "{seen}");
    let plain = members.home(1).ok(["top"]);
    assert!(plain.contains("n1: gcc unit") && !plain.contains('\x1b'), "{plain}");

    drop(build);
    members.take(0).interrupt();
    top.wait_for(&["no node runs"]);
    members.start(0);
    top.wait_for(&["3 members 0 of 2 slots busy"]);
    top.press("q");
    while top.read() {}
    assert!(top.child.wait().unwrap().success());
    assert!(!top.terminal.screen().alternate_screen() && !top.terminal.screen().hide_cursor());
}

#[test]
fn a_volunteer_sees_nothing_of_a_private_build() {
    let members = TestMesh::of((0..2).map(|_| MeshHome::new()).collect(), &["--slots", "1"]);
    let (volunteer, ticket) =
        (MeshHome::new(), members.home(0).ok(["invite", "--role", "volunteer"]));
    let mut node = NodeProcess::join(&volunteer, &[&ticket, "--name", "guest"]);
    node.wait_for_line("n0 connected");
    let project = project(4);
    let _build = HeldBuild::start(&project, members.home(0));
    wait_until("the build runs", || pool(members.home(0))["requesters"][0]["cores"] == 1);
    let seen = pool(&volunteer);
    assert_eq!((&seen["requesters"], &seen["steps"]), (&json!([]), &json!([])), "{seen}");
    for member in &seen["members"].as_array().unwrap()[1..] {
        assert!(
            member["slots"] == 0 && member["waiting"] == 0 && member["credit"].is_null(),
            "{seen}"
        );
    }
}

#[test]
fn a_watcher_that_does_not_read_delays_no_build() {
    let members = TestMesh::on_loopback(2);
    let mut top = Top::start(members.home(0));
    top.wait_for(&["2 members"]);
    let pid = rustix::process::Pid::from_child(&top.child);
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    project(2).build(With::Elsewhere(members.home(0)), "make").ok();
    wait_until("the credit is shown", || {
        pool(members.home(0))["members"][1]["credit"]["given_ms"].as_u64() > Some(0)
    });
}

#[test]
fn without_a_node_it_says_how_to_start_one() {
    let failed = MeshHome::new().run(["top"]);
    assert_eq!(failed.code, Some(69));
    assert!(failed.stderr.contains("mesh join"), "{failed:?}");
}
