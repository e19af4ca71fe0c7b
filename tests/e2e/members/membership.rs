//! Machines that join a mesh, connect to each other, and leave.

use mesh_tests::{MeshHome, NodeProcess, wait_until};

fn members(mesh: &MeshHome) -> Vec<(String, bool)> {
    let peers: serde_json::Value = serde_json::from_str(&mesh.ok(["peers", "--json"])).unwrap();
    let member = |member: &serde_json::Value| {
        let name = member["name"].as_str().unwrap().to_owned();
        (name, member["connected"].as_bool().unwrap())
    };
    let mut members: Vec<_> = peers["members"].as_array().unwrap().iter().map(member).collect();
    members.sort();
    members
}

#[test]
fn a_machine_joins_with_a_ticket_reconnects_without_and_leaves() {
    let [one, two, three] = [MeshHome::new(), MeshHome::new(), MeshHome::new()];
    one.ok(["init", "--name", "one"]);
    assert_eq!(one.run(["init"]).code, Some(64), "there already is a mesh");
    assert_eq!(one.run(["invite"]).code, Some(69), "the node is not running");
    let mut first = NodeProcess::join(&one, &[]);
    first.wait_for_line("listening on");
    let ticket = one.ok(["invite", "--role", "worker", "--expires", "10m"]);
    let mut second = NodeProcess::join(&two, &[&ticket, "--name", "two"]);
    second.wait_for_line("one connected");
    first.wait_for_line("two connected");
    assert_eq!(members(&one), [("two".to_owned(), true)]);
    assert_eq!(members(&two), [("one".to_owned(), true)]);
    // The ticket was for one machine.
    let late = three.run(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", &ticket]);
    assert_eq!(late.code, Some(1));
    assert!(late.stderr.contains("has been used as often as it may be"), "{}", late.stderr);
    assert_eq!(two.run(["invite"]).code, Some(1), "a worker cannot invite");
    assert_eq!(two.run(["join"]).code, Some(1), "a home has one node");
    // It reconnects without a ticket, even after `kill -9`.
    second.kill();
    first.wait_for_line("disconnected");
    let mut second = NodeProcess::join(&two, &[]);
    second.wait_for_line("one connected");
    first.wait_for_line("two connected");
    second.interrupt();
    first.wait_for_line("disconnected");
    assert_eq!(members(&two), [("one".to_owned(), false)]);
    two.ok(["leave"]);
    assert_eq!(two.run(["peers"]).code, Some(66));
    assert_eq!(one.run(["leave"]).code, Some(64), "the home has the key of the mesh");
    one.ok(["leave", "--force"]);
    first.wait_for_line("stopping");
}

#[test]
fn a_revoked_member_cannot_return() {
    let [one, two] = [MeshHome::new(), MeshHome::new()];
    one.ok(["init", "--name", "one"]);
    let mut first = NodeProcess::join(&one, &[]);
    first.wait_for_line("listening on");
    let ticket = one.ok(["invite", "--uses", "2"]);
    let mut second = NodeProcess::join(&two, &[&ticket, "--name", "two"]);
    second.wait_for_line("one connected");
    first.wait_for_line("two connected");
    assert_eq!(one.run(["revoke", "nobody"]).code, Some(66));
    one.ok(["revoke", "two"]);
    first.wait_for_line("disconnected");
    assert_eq!(members(&one), []);
    // The revoked member receives the revocation.
    second.wait_for_line("was revoked");
    let status: serde_json::Value = serde_json::from_str(&two.ok(["status", "--json"])).unwrap();
    assert_eq!(status["revoked"], true);
    // Members refuse its key, even with a valid ticket.
    second.interrupt();
    two.ok(["leave"]);
    let again = two.run(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", &ticket]);
    assert_eq!(again.code, Some(1));
    assert!(again.stderr.contains("revoked"), "{}", again.stderr);
    first.interrupt();
}

#[test]
fn members_that_leave_or_are_forgotten_disappear_from_all_lists() {
    let [one, two, three, four] =
        [MeshHome::new(), MeshHome::new(), MeshHome::new(), MeshHome::new()];
    one.ok(["init", "--name", "one"]);
    let mut first = NodeProcess::join(&one, &[]);
    first.wait_for_line("listening on");
    let ticket = one.ok(["invite", "--uses", "4"]);
    let mut second = NodeProcess::join(&two, &[&ticket, "--name", "two"]);
    second.wait_for_line("one connected");
    let mut third = NodeProcess::join(&three, &[&ticket, "--name", "three"]);
    third.wait_for_line("one connected");
    third.wait_for_line("two connected");
    // An ephemeral node disappears from all lists when it exits.
    let mut fourth = NodeProcess::join(&four, &[&ticket, "--name", "four", "--ephemeral"]);
    fourth.wait_for_line("one connected");
    first.wait_for_line("four connected");
    fourth.interrupt();
    wait_until("four to disappear from all lists", || {
        [&one, &two, &three].iter().all(|mesh| members(mesh).iter().all(|(name, _)| name != "four"))
    });
    // So does a member that leaves, even if its node had exited before.
    third.interrupt();
    let away = [("one".to_owned(), true), ("three".to_owned(), false)];
    wait_until("three to disconnect", || members(&two) == away);
    three.ok(["leave"]);
    wait_until("three to disappear from all lists", || {
        [&one, &two].iter().all(|mesh| members(mesh).iter().all(|(name, _)| name != "three"))
    });
    // A member that was killed stays in the list until it is forgotten. It can still reconnect.
    second.kill();
    wait_until("two to disconnect", || members(&one) == [("two".to_owned(), false)]);
    assert_eq!(one.run(["forget", "nobody"]).code, Some(66));
    one.ok(["forget", "two"]);
    assert_eq!(members(&one), []);
    let mut second = NodeProcess::join(&two, &[]);
    second.wait_for_line("one connected");
    assert_eq!(one.run(["forget", "two"]).code, Some(64), "two is connected");
    assert_eq!(members(&one), [("two".to_owned(), true)]);
    second.interrupt();
    first.interrupt();
}

#[test]
fn tickets_are_listed_and_withdrawn() {
    let [one, two] = [MeshHome::new(), MeshHome::new()];
    one.ok(["init", "--name", "one"]);
    assert_eq!(one.run(["tickets"]).code, Some(69), "the node is not running");
    let mut first = NodeProcess::join(&one, &[]);
    first.wait_for_line("listening on");
    assert_eq!(one.ok(["tickets"]), "");
    let ticket = one.ok(["invite", "--uses", "2", "--role", "worker"]);
    let listed = one.ok(["tickets"]);
    assert!(listed.contains("worker  2 left, expires in 2"), "{listed}");
    let mut second = NodeProcess::join(&two, &[&ticket, "--name", "two"]);
    second.wait_for_line("one connected");
    let listed: serde_json::Value = serde_json::from_str(&one.ok(["tickets", "--json"])).unwrap();
    assert_eq!((&listed[0]["uses_left"], &listed[0]["redeemed"][0]), (&1.into(), &"two".into()));
    assert_eq!(one.run(["withdraw", "0000000000"]).code, Some(66));
    one.ok(["withdraw", &ticket]);
    assert_eq!(one.ok(["tickets"]), "");
    assert_eq!(members(&one), [("two".to_owned(), true)], "its member remains");
    let three = MeshHome::new();
    let late = three.run(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", &ticket]);
    assert_eq!(late.code, Some(1));
    second.interrupt();
    first.interrupt();
}

/// The kernel lets two nodes of one user share a port, and each would receive connections for the other.
#[test]
fn two_nodes_cannot_share_a_port() {
    let [one, two] = [MeshHome::new(), MeshHome::new()];
    one.ok(["init"]);
    two.ok(["init"]);
    let mut first = NodeProcess::join(&one, &[]);
    first.wait_for_line("listening on");
    let peers: serde_json::Value = serde_json::from_str(&one.ok(["peers", "--json"])).unwrap();
    let address = peers["listening"][0].as_str().unwrap();
    let second = two.run(["join", "--no-mdns", "--listen", address]);
    assert_eq!(second.code, Some(69), "{}", second.stderr);
    assert!(second.stderr.contains("another program listens there"), "{}", second.stderr);
    // The port is free as soon as the node exits, even if connections linger.
    first.interrupt();
    let mut again =
        NodeProcess::start(&mut two.command(["join", "--no-mdns", "--listen", address]));
    again.wait_for_line("listening on");
    again.interrupt();
}

#[test]
fn one_command_creates_a_mesh_starts_its_node_and_prints_a_ticket() {
    let (one, two) = (MeshHome::new(), MeshHome::new());
    std::fs::create_dir_all(one.home()).unwrap();
    let listen = |address: &str| {
        let settings = format!("[join]\nmdns = false\nlisten = ['{address}']\n");
        std::fs::write(one.home().join("config.toml"), settings).unwrap();
    };
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listen(&format!("/ip4/127.0.0.1/tcp/{}", taken.local_addr().unwrap().port()));
    let failed = one.run(["init", "--invite"]);
    assert!(failed.code != Some(0) && failed.stderr.contains("the mesh exists"), "{failed:?}");
    assert!(failed.stderr.contains("hint: use another port"), "{failed:?}");
    one.ok(["leave", "--force"]);

    listen("/ip4/127.0.0.1/tcp/0");
    let ticket = one.ok(["init", "--invite", "--name", "one"]);
    let mut second = NodeProcess::join(&two, &[&ticket, "--name", "two"]);
    second.wait_for_line("one connected");
    assert_eq!(members(&two), [("one".to_owned(), true)]);

    let join = ["join", "--detach", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", &ticket];
    let spent = MeshHome::new().run(join);
    assert!(spent.stderr.contains("hint: ask for another ticket"), "{spent:?}");
    let while_running = one.run(["init", "--invite"]);
    one.ok(["stop"]);
    for (again, code) in [(while_running, 1), (one.run(["init", "--invite"]), 64)] {
        assert!(again.code == Some(code) && again.stderr.contains("`mesh invite`"), "{again:?}");
    }

    let late = MeshHome::new();
    NodeProcess::start(&mut late.command(join)).wait_for_line("trying again until `mesh stop`");
    late.ok(["stop"]);
}
