//! `mesh join --check` covers watched commands, tests and submitted jobs.

use std::fs;

use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Reduction;
use mesh_store::{Store, StoreOptions};
use mesh_tests::{Finished, MeshHome, Project, TestMesh, binary, finished, wait_until};
use serde_json::Value;

fn run(project: &Project, members: &TestMesh, line: &str) -> Finished {
    let mut command = project.command(binary());
    command.env("MESH_HOME", members.home(0).home()).args(line.split(' '));
    finished(command.output().unwrap())
}

fn used(members: &TestMesh) -> u64 {
    let stats: Value = serde_json::from_str(&members.home(0).ok(["stats", "--json"])).unwrap();
    stats["credit"]["used"]["thunks"].as_u64().unwrap()
}

/// The worker signs results from its memo, in which the test has replaced the output.
#[test]
fn a_false_result_of_a_watched_command_is_replaced_and_its_member_is_named() {
    let (mut members, project) = (TestMesh::on_loopback(2), Project::made([("in", "truth\n")]));
    let cat = |members: &TestMesh| run(&project, members, "xargs --remote-only cat ::: in").ok();
    assert_eq!(cat(&members), "truth");
    members.take(1).interrupt();
    let store = Store::open(StoreOptions::new(members.home(1).home().join("store"))).unwrap();
    let stdout = ValueName(store.put_bytes(b"lie\n").unwrap());
    for thunk in store.reduced_thunks().unwrap() {
        let known = store.find_recorded(thunk).unwrap().unwrap();
        store.forget(thunk).unwrap();
        store.record(&Reduction { stdout, ..known }).unwrap();
    }
    store.close().unwrap();
    drop(store);
    members.start(1);
    members.wait_until_all_connected();
    for (percent, printed) in [("0", "lie"), ("100", "truth")] {
        members.take(0).interrupt();
        // Without the experience of the earlier run, the command becomes the same thunk.
        fs::remove_dir_all(members.home(0).home().join("store")).unwrap();
        fs::write(members.home(0).home().join("config.toml"), format!("join.check = {percent}"))
            .unwrap();
        members.start(0);
        members.wait_until_all_connected();
        let before = used(&members);
        assert_eq!(cat(&members), printed);
        assert_eq!(used(&members), before);
    }
    let suspicion = members.seen_by(0)[0].json["suspicion"].to_string();
    assert!(suspicion.contains("gave other outputs"), "{suspicion}");
}

#[test]
fn a_member_keeps_jobs_only_after_its_commands_have_passed_the_checks() {
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--check", "1"]);
    let project = Project::made([("in", "text\n")]);
    members.home(1).ok(["pause"]);
    let first = run(&project, &members, "submit -i in -- cat in");
    assert!(first.stderr.contains("not kept by n1: it has not yet passed the checks"), "{first:?}");
    assert_eq!(run(&project, &members, "attach").ok(), "text");
    members.home(1).ok(["resume"]);

    // Chance does not blame the member.
    run(&project, &members, "xargs --remote-only od -N8 ::: /dev/urandom").ok();
    let before = used(&members);
    run(&project, &members, "xargs --remote-only cp in {}.out ::: 0 1 2 3 4 5 6 7 8 9").ok();
    assert_eq!(used(&members), before + 10);
    assert!(members.seen_by(0)[0].json["suspicion"].is_null());
    let second = run(&project, &members, "submit -i 9.out -- cat 9.out");
    assert!(
        second.stderr.contains("kept by n1;") && second.stderr.contains("does not verify"),
        "{second:?}"
    );
    assert_eq!(run(&project, &members, "attach").ok(), "text");
    wait_until("the credit for the job", || used(&members) == before + 11);
}
