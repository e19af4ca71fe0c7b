//! Machines whose admin is revoked.

use std::fs;

use mesh_tests::{MeshHome, NodeProcess, wait_until};
use serde_json::Value;

fn members(mesh: &MeshHome) -> impl Iterator<Item = Value> {
    let peers: Value = serde_json::from_str(&mesh.ok(["peers", "--json"])).unwrap();
    peers["members"].as_array().unwrap().clone().into_iter()
}

fn connected(mesh: &MeshHome) -> Vec<String> {
    let connected = members(mesh).filter(|member| member["connected"] == true);
    connected.map(|member| member["name"].as_str().unwrap().to_owned()).collect()
}

fn admit(by: &MeshHome, role: &str, name: &str) -> (MeshHome, NodeProcess) {
    let (home, ticket) = (MeshHome::new(), by.ok(["invite", "--role", role]));
    let mut node = NodeProcess::join(&home, &[&ticket, "--name", name]);
    node.wait_for_line("desk connected");
    (home, node)
}

#[test]
fn machines_of_a_revoked_admin_stop_working_with_it() {
    let desk = MeshHome::new();
    desk.ok(["init", "--name", "desk"]);
    let mut founder = NodeProcess::join(&desk, &[]);
    founder.wait_for_line("listening on");
    let (former, admin) = admit(&desk, "admin", "former");
    let (present, mut present_node) = admit(&former, "member", "present");
    let (absent, absent_node) = admit(&former, "member", "absent");
    wait_until("all to connect", || connected(&desk).len() == 3 && connected(&absent).len() == 3);
    let address = members(&desk).find(|it| it["name"] == "former").unwrap()["addresses"][0].clone();
    absent_node.interrupt();
    // An admin that is off does not learn of its revocation, like one that ignores it.
    admin.interrupt();
    let said = desk.run(["revoke", "former"]).stderr;
    assert!(said.contains("excluded present") && said.contains("excluded absent"), "{said}");

    present_node.wait_for_line("was revoked");
    let status = present.ok(["status"]);
    assert!(status.contains("revoked together with former") && status.contains("mesh leave"));
    let mut absent_node = NodeProcess::join(&absent, &[]);
    absent_node.wait_for_line("was revoked, according to");
    assert!(absent.ok(["status"]).contains("perhaps together with former"));

    // Both remember it when no member is there to repeat it.
    [founder, present_node, absent_node].into_iter().for_each(NodeProcess::interrupt);
    let mut admin = NodeProcess::join(&former, &["--listen", address.as_str().unwrap()]);
    admin.wait_for_line("listening on");
    for home in [&present, &absent] {
        let mut node = NodeProcess::join(home, &[]);
        node.wait_for_line("was revoked");
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join("a.c"), "int a;\n").unwrap();
        let directory = project.path().to_str().unwrap();
        let built = home.run(["build", "-C", directory, "--", "cc", "-c", "a.c"]);
        assert_eq!(built.code, Some(0));
        assert!(built.stderr.contains("together with former"), "{}", built.stderr);
        assert_eq!(connected(home), [""; 0]);
        node.interrupt();
    }

    // A new ticket makes it a member again.
    let mut founder = NodeProcess::join(&desk, &[]);
    founder.wait_for_line("listening on");
    absent.ok(["leave"]);
    let mut again = NodeProcess::join(&absent, &[&desk.ok(["invite"])]);
    again.wait_for_line("desk connected");
    assert!(!absent.ok(["status"]).contains("revoked"));
}
