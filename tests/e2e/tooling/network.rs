//! The network of the harness, which must disappear however a test ends.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use mesh_tests::{Network, ProcessTree, TestMesh, skip};

/// Variable that sets how the test below ends.
const END_VARIABLE: &str = "MESH_TESTS_END";

/// Line that it prints when everything has started.
const ALL_IS_THERE: &str = "all is there";

#[test]
#[ignore = "the tests below start it and observe its end"]
fn a_network_whose_test_ends_early() {
    let Ok(end) = std::env::var(END_VARIABLE) else { return };
    if let Some(mut members) = TestMesh::networked(2) {
        members.network().delay(1, 1);
        members.node(1).freeze();
        println!("\n{ALL_IS_THERE}");
        assert_ne!(end, "panic");
        loop {
            std::thread::park();
        }
    }
}

/// Starts that test as a process, and returns it with its descendants. Returns `None` where there can be no
/// network.
fn started(end: &str) -> Option<(std::process::Child, ProcessTree)> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let name = "tooling::network::a_network_whose_test_ends_early";
    command.args(["--ignored", "--exact", name, "--nocapture"]).env(END_VARIABLE, end);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let is_there = lines.any(|line| line == ALL_IS_THERE);
    if !is_there {
        assert!(child.wait().unwrap().success(), "the test failed before its end");
        return None;
    }
    let tree = ProcessTree::of(&child);
    Some((child, tree))
}

#[test]
fn a_test_that_is_killed_leaves_no_process() {
    let Some((mut child, tree)) = started("kill") else { return };
    // The test, the switch, two hosts, two nodes, and perhaps a delay.
    assert!(tree.count() >= 6, "{tree:?}");
    child.kill().unwrap();
    child.wait().unwrap();
    tree.wait_until_gone();
}

#[test]
fn a_test_that_fails_leaves_no_process() {
    let Some((mut child, tree)) = started("panic") else { return };
    assert_eq!(child.wait().unwrap().code(), Some(101));
    tree.wait_until_gone();
}

/// Receives a megabyte on a port. Prints a line when it listens, and one when it has everything.
const TAKE: &str = "
import socket
s = socket.create_server(('', 4002))
print('ready', flush=True)
c, _ = s.accept()
n = 0
while more := len(c.recv(65536)): n += more
print(n)
";

const GIVE: &str = "
import socket, sys
socket.create_connection((sys.argv[1], 4002)).sendall(bytes(1_000_000))
";

/// A busy machine can take longer, but no machine less than this time.
#[test]
fn a_link_with_a_limited_rate_takes_its_time() {
    if Command::new("python3").arg("--version").output().is_err() {
        return skip::missing("python3 is not installed: run tests/prepare/setup");
    }
    let Some(mut network) = Network::new(2) else { return };
    network.limit_rate(1, 10);
    let mut taker = network.host(1).command("python3");
    let mut taker = taker.args(["-c", TAKE]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(taker.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("ready"));
    let address = network.host(1).address().to_string();
    let start = Instant::now();
    let giver = network.host(0).command("python3").args(["-c", GIVE, &address]).status().unwrap();
    assert!(giver.success());
    assert_eq!(lines.next().as_deref(), Some("1000000"));
    // The transfer takes 0.8 s without headers, less the initial content of the bucket.
    assert!(start.elapsed() > Duration::from_millis(600), "{:?}", start.elapsed());
    assert!(taker.wait().unwrap().success());
}
