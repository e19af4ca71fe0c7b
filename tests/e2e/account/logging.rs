//! Log messages of a node.

use std::fs;
use std::io::Write;

use mesh_tests::{MeshHome, NodeProcess, TestMesh, finished, wait_until};
use serde_json::json;

use crate::thunks::force::{script, shell};

const JOIN: [&str; 4] = ["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"];

#[test]
fn a_node_logs_members_leases_and_pauses_only_on_request() {
    let mut members = TestMesh::on_loopback(1);
    let worker = MeshHome::new();
    fs::write(worker.home().join("config.toml"), "log = 'mesh_node=info'\n").unwrap();
    let ticket = members.home(0).ok(["invite"]);
    let mut node = NodeProcess::join(&worker, &[&ticket, "--name", "attic"]);
    node.wait_for_line(" INFO mesh_node::node: a member connected peer=");
    members.node(0).wait_for_line("attic connected");
    let thunk = script(&shell(members.home(0)), "echo > /out", json!({}));
    members.home(0).run_with(["force", "--slots", "0", "-"], format!("{thunk}\n").as_bytes()).ok();
    node.wait_for_line(" INFO mesh_node_work::leasing::worker: a lease started peer=");
    node.wait_for_line(" INFO mesh_node_work::leasing::worker: a lease succeeded peer=");
    worker.ok(["pause"]);
    node.wait_for_line(" INFO mesh_node::owner: sharing paused reason=paused by its owner");
    worker.ok(["resume"]);
    node.wait_for_line(" INFO mesh_node::owner: sharing resumed slots=");
    members.take(0).ask_to_end();
    node.wait_for_line(" INFO mesh_node::node: a member disconnected peer=");
    worker.ok(["stop"]);
    assert_eq!(node.wait().code, Some(0));

    let loud = NodeProcess::join(&worker, &["--idle-exit", "1s"]).wait();
    assert!(
        loud.stderr.contains(" INFO mesh_node::control::serve: listening addresses="),
        "{loud:?}"
    );
    fs::remove_file(worker.home().join("config.toml")).unwrap();
    let quiet = NodeProcess::join(&worker, &["--idle-exit", "1s"]).wait();
    assert!(quiet.stderr.lines().all(|line| line.starts_with("mesh: ")), "{quiet:?}");
}

#[test]
fn a_detached_node_logs_to_a_file_and_refuses_a_wrong_filter() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let join = |filter: &str| {
        let mut command = mesh.command(JOIN);
        command.arg("--detach").env("MESH_LOG", filter);
        command.output().unwrap()
    };
    let refused = join("inof");
    assert_eq!(refused.status.code(), Some(64));
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(message.starts_with("mesh: MESH_LOG: \"inof\"; allowed: off, error, "), "{message}");
    assert!(join("off,mesh_node=info").status.success());
    mesh.ok(["pause"]);
    mesh.ok(["stop"]);
    let log = fs::read_to_string(mesh.home().join("node.log")).unwrap();
    assert!(log.contains("sharing paused reason=paused by its owner"), "{log}");
    assert!(!log.contains("libp2p"), "{log}");
}

/// Returns what follows the timestamp at the start of a text.
fn after_timestamp(text: &str) -> &str {
    let (time, rest) = text.split_once(' ').unwrap();
    assert_eq!(time.replace(char::is_numeric, "0"), "0000-00-00T00:00:00.000000Z", "{text}");
    rest
}

#[test]
fn each_line_of_the_log_file_has_one_timestamp_and_the_terminal_gets_none() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("/ip4/127.0.0.1/tcp/{}", taken.local_addr().unwrap().port());
    let failed = mesh.run(["join", "--detach", "--no-mdns", "--listen", &address]);
    let error = failed.stderr.lines().rfind(|line| line.starts_with("mesh: ")).unwrap();
    assert!(failed.code != Some(0) && error.contains(&address), "{failed:?}");

    let mut command = mesh.command(JOIN);
    let started =
        finished(command.arg("--detach").env("MESH_LOG", "mesh_node=info").output().unwrap());
    mesh.ok(["stop"]);
    assert!(started.stderr.lines().all(|line| line.starts_with("mesh: ")), "{started:?}");

    let log = fs::read_to_string(mesh.home().join("node.log")).unwrap();
    let lines = Vec::from_iter(log.lines().map(after_timestamp));
    for start in [error, "mesh: listening on ", " INFO mesh_node::"] {
        assert!(lines.iter().any(|line| line.starts_with(start)), "{start}: {log}");
    }
}

#[test]
fn a_detached_node_rotates_its_long_log_and_a_second_one_leaves_it() {
    const LONG: usize = 8 << 20;
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let log = mesh.home().join("node.log");
    let read = |name: &str| fs::read_to_string(mesh.home().join(name)).unwrap();
    let detach = || finished(mesh.command(JOIN).arg("--detach").output().unwrap());
    fs::write(&log, format!("of last month\n{}\n", "x".repeat(LONG))).unwrap();
    assert_eq!(detach().code, Some(0));
    assert!(read("node.log.old").starts_with("of last month\n"));
    assert!(read("node.log").contains("mesh: listening on "));
    let again = detach();
    assert_eq!(again.code, Some(1), "{again:?}");
    assert!(again.stderr.contains("a node is already running in this home"), "{again:?}");
    assert!(read("node.log").contains("mesh: listening on "));
    assert!(!read("node.log").contains("already"));
    let mut more = fs::OpenOptions::new().append(true).open(&log).unwrap();
    more.write_all(&vec![b'y'; LONG]).unwrap();
    mesh.ok(["pause"]);
    wait_until("the long log to be rotated", || {
        read("node.log.old").ends_with("mesh: accepts no steps from others: paused by its owner\n")
    });
    mesh.ok(["resume"]);
    // A node that stops no longer reports changes.
    wait_until("the new log to begin", || fs::metadata(&log).is_ok_and(|it| it.len() > 0));
    mesh.ok(["stop"]);
    let rest = read("node.log");
    assert!(
        after_timestamp(&rest).starts_with("mesh: accepts steps from others again\n"),
        "{rest}"
    );
    assert!(rest.ends_with("mesh: stopping\n"), "{rest}");
}
