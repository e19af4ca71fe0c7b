//! The start and the end of a node's process.

use std::fs;

use mesh_tests::{MeshHome, Network, NodeProcess};

#[test]
fn stop_and_leave_return_when_the_process_has_ended() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    for line in [&["stop"][..], &["stop"], &["stop"], &["leave", "--force"]] {
        let mut node = NodeProcess::join(&mesh, &[]);
        node.wait_for_line("listening");
        mesh.ok(line);
        assert!(node.has_ended().is_some_and(|status| status.success()), "{line:?}");
    }
}

#[test]
fn a_suspended_node_is_unavailable() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let mut node = NodeProcess::join(&mesh, &[]);
    node.wait_for_line("listening");
    node.freeze();
    let asked = mesh.run(["invite"]);
    node.thaw();
    assert_eq!(asked.code, Some(69), "{asked:?}");
    assert!(asked.stderr.contains("node does not answer"), "{asked:?}");
}

#[test]
fn a_node_that_cannot_listen_names_the_reason() {
    let Some(network) = Network::new(1) else { return };
    let mesh = MeshHome::at(network.host(0));
    fs::write(mesh.home().join("config.toml"), "join.mdns = false").unwrap();
    mesh.ok(["init"]);
    for (address, reason) in [
        ("/ip4/192.0.2.7/tcp/6374", "Cannot assign requested address"),
        ("/ip4/127.0.0.1/udp/6374", "mesh supports only TCP addresses"),
    ] {
        let failed = mesh.run(["join", "--listen", address]);
        assert_ne!(failed.code, Some(0));
        let wanted = format!("cannot listen on {address}: {reason}");
        assert!(failed.stderr.contains(&wanted), "{failed:?}");
    }
}

#[test]
fn a_node_ends_when_its_program_is_removed() {
    let home = MeshHome::new();
    home.ok(["init"]);
    let place = tempfile::tempdir_in(mesh_tests::target()).unwrap();
    let program = place.path().join("mesh");
    std::fs::hard_link(mesh_tests::binary(), &program).unwrap();
    let mut join = std::process::Command::new(&program);
    join.args(["--with-parent", "join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
    let mut node = NodeProcess::start(join.env("MESH_HOME", home.home()));
    node.wait_for_line("listening on");
    std::fs::remove_file(program).unwrap();
    let ended = node.wait();
    assert!(ended.code == Some(0) && ended.stderr.contains("was removed"), "{ended:?}");
}
