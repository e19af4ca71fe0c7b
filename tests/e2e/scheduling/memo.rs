//! Members use the results of others, and fetch their objects by name.

use std::fs;

use mesh_tests::{MeshHome, Project, TestMesh, With, wait_until};
use serde_json::Value;

use crate::scheduling::leasing::{Cluster, end, number, plain, start};

const LUA: &str = "make linux";

fn find(mesh: &MeshHome, name: &str) -> Value {
    serde_json::from_str(&mesh.ok(["find", "--json", name])).unwrap()
}

fn providers(found: &Value) -> Vec<&str> {
    let providers = found["providers"].as_array().unwrap().iter();
    providers.map(|provider| provider["name"].as_str().unwrap()).collect()
}

#[test]
fn a_second_member_reuses_all_results_and_a_third_fetches_objects() {
    let Some(project) = Project::source("lua5.4") else { return };
    // The second member has the project in another directory.
    let other = Project::source("lua5.4").unwrap().in_place("another/place");
    let expected = plain(&other, LUA);
    // No member runs thunks for others, so all results come from the mesh.
    let mut cluster = Cluster::joined(2, "submitter", &["--slots", "0"]);
    let (_, report) = end(&project, start(&project, cluster.home(), &["--root=."], LUA));
    let executed = number(&report, "executed");
    assert!(executed > 30, "{report}");
    let second = &cluster.workers[0].0;
    // Without slots, no step can run before the answer of the mesh arrives.
    let options = ["--slots", "0", "--root=."];
    let (said, report) = end(&other, start(&other, second, &options, LUA));
    other.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    let counts = (number(&report, "executed"), number(&report, "reused"));
    assert_eq!(counts, (0, executed), "{said:?}");
    let [origin] = &report["learned"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(number(origin, "count"), executed, "{report}");
    let status: Value = serde_json::from_str(&cluster.home().ok(["peers", "--json"])).unwrap();
    assert_eq!(origin["peer"], status["peer"], "the member that ran them");
    let text = format!("{executed} reused, {executed} of them known to the mesh");
    assert!(said.stderr.contains(&text), "{said:?}");

    let third = &cluster.workers[1].0;
    let program = project.directory().join("src/lua");
    let name = cluster.home().ok(["put", program.to_str().unwrap()]);
    let name = name.split_whitespace().next().unwrap().to_owned();
    assert_eq!(providers(&find(third, &name)).len(), 2, "both members that built it");
    let got = third.home().join("got");
    third.ok(["get", &name, got.to_str().unwrap()]);
    assert_eq!(fs::read(&got).unwrap(), fs::read(&program).unwrap());
    assert_eq!(find(third, &name)["here"], Value::Bool(true));

    let program = cluster.home().ok(["put", "/bin/true"]);
    let program = program.split_whitespace().next().unwrap();
    let json = serde_json::json!({
        "function": { "executable": "/f", "arguments": ["f"] },
        "inputs": { "/f": { "source": { "value": program }, "mode": "executable" } },
        "outputs": { "out": "/out" },
    });
    let thunk = cluster.home().run_with(["thunk", "create", "-"], json.to_string().as_bytes()).ok();
    let shown = third.ok(["thunk", "show", &thunk]);
    assert_eq!(
        shown,
        cluster.home().ok(["thunk", "show", &thunk]),
        "a thunk that was not published can be fetched"
    );
    let nowhere = "V0000000000000000000000000000000000000000000000000000000000000000-7";
    assert_eq!(third.run(["find", nowhere]).code, Some(66));
    let missing = third.run(["get", nowhere, got.to_str().unwrap()]);
    assert_eq!(missing.code, Some(66), "{missing:?}");

    // A member that has left is no longer listed.
    cluster.requester.1.interrupt();
    cluster.workers[1].1.wait_for_line("disconnected");
    assert_eq!(providers(&find(&cluster.workers[1].0, &name)), ["worker0"]);
}

fn records(mesh: &MeshHome) -> Value {
    let status: Value = serde_json::from_str(&mesh.ok(["status", "--json"])).unwrap();
    status["records"].clone()
}

#[test]
fn a_node_publishes_new_objects_at_once_and_older_ones_at_its_start() {
    let mut members = TestMesh::on_loopback(2);
    let put = |members: &TestMesh, text: &str| {
        members.home(0).run_with(["put", "-"], text.as_bytes()).ok()
    };
    let during = put(&members, "while it runs");
    assert_eq!(records(members.home(0))["published"], 1);
    wait_until("the record to be stored", || records(members.home(1))["kept"] == 1);
    members.take(0).interrupt();
    let before = put(&members, "while it does not");
    members.start(0);
    members.wait_until_all_connected();
    wait_until("both records to be stored", || records(members.home(1))["kept"] == 2);
    assert_eq!(records(members.home(0))["published"], 2);
    for (name, text) in [(during, "while it runs"), (before, "while it does not")] {
        assert_eq!(providers(&find(members.home(1), &name)), ["n0"]);
        assert_eq!(members.home(1).run(["cat", &name]).stdout, text);
    }
}

#[test]
fn results_that_a_worker_remembers_hold_at_another_path() {
    // With checks, a member ignores the records of one that it does not know yet, so only receipts tell of them.
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--check", "1"]);
    let [mut first, mut second] = [(); 2].map(|()| Project::units(24));
    [&mut first, &mut second].into_iter().for_each(|project| project.mesh_option("--root=."));
    members.home(0).ok(["pause"]);
    first.build(With::Lazy(members.home(1)), "make ROUND=1").ok();
    second.mesh_option("--slots=0");
    let reused = second.build(With::Lazy(members.home(0)), "make ROUND=1").ok();
    assert_eq!(reused.report().executed, 0);
}
