//! Actions on a member that has no programs.

use std::fs;

use mesh_tests::{Network, TestMesh, commands_with_env, name, wait_until};

use super::running::{compare_random_scripts, desert, import_image, in_image, marked};
use super::{Client, Script, api, files, workspace};

/// Number of the only member that lends cores.
pub(super) const WORKER: usize = 1;

/// Starts a requester, the worker and a colleague.
pub(super) fn team() -> Option<TestMesh> {
    let mut members = TestMesh::on(Network::new(3)?, 3);
    members.empty_root_of(WORKER);
    members.pass(&["--slots", "0"]);
    members.found();
    members.admit(2);
    members.pass(&["--slots", "2"]);
    members.admit(WORKER);
    members.wait_until_all_connected();
    Some(members)
}

pub(super) fn worker_of(response: &api::ExecuteResponse) -> String {
    response.result.clone().unwrap().execution_metadata.unwrap().worker
}

#[test]
fn random_scripts_give_the_same_there() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let responses = compare_random_scripts(&client, 20);
    let workers = Vec::from_iter(responses.iter().map(worker_of));
    assert!(
        workers.iter().filter(|it| **it == name(WORKER)).count() * 2 > workers.len(),
        "{workers:?}"
    );
}

#[test]
fn the_worker_gets_an_image_and_stops_a_deserted_action() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    import_image(members.home(0), "one");
    let response = client.execute(&in_image("read a < /release; echo $a"));
    assert_eq!(worker_of(&response), name(WORKER));
    assert_eq!(client.text(&response.result.unwrap().stdout_digest), "one\n");
    desert(&client, workspace.path(), "sleep 1000");
}

#[test]
fn a_killed_worker_and_a_restarted_node_cost_only_time() {
    let (Some(mut members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    for (killed, slots) in [(0, "0"), (WORKER, "2")] {
        let (script, variable) = marked(&format!("sleep 3; echo {killed}"), workspace.path());
        let states = client.begin(&script).unwrap();
        wait_until("the start of the action", || {
            commands_with_env(&variable).iter().any(|it| it.contains("sleep"))
        });
        members.take(killed).kill();
        assert_eq!(
            client.text(&client.wait(states).result.unwrap().stdout_digest),
            format!("{killed}\n")
        );
        members.pass(&["--slots", slots]);
        members.start(killed);
        members.wait_until_all_connected();
        let mut number = 0;
        wait_until("an action on the worker", || {
            number += 1;
            worker_of(&client.execute(&Script::new(
                &format!("echo {killed} {number}"),
                files([]),
                &[],
            ))) == name(WORKER)
        });
    }
}

#[test]
fn a_colleague_reuses_a_result_unless_it_was_made_locally_or_its_builder_does_not_count() {
    let (Some(mut members), workspaces) = (team(), [workspace(), workspace()]) else { return };
    let [shared, private] = ["shared", "private"]
        .map(|it| Script::new(&format!("echo {it} > out"), files([]), &["out"]));
    Client::start(members.home(0), workspaces[0].path(), &["--remote-only"]).said(&shared);
    let local = Client::start(members.home(0), workspaces[0].path(), &["--local"]);
    assert!(!local.said(&private).1 && local.said(&private).1);
    members.take(WORKER).kill();
    let settings = workspaces[1].path().join(".mesh.toml");
    fs::write(&settings, format!("[workers]\nresults-from = [\"{}\"]\n", name(WORKER))).unwrap();
    assert!(Client::start(members.home(2), workspaces[1].path(), &[]).cached(&shared).is_none());
    fs::remove_file(settings).unwrap();
    let colleague = Client::start(members.home(2), workspaces[1].path(), &[]);
    assert_eq!(
        colleague.outputs(&colleague.cached(&shared).unwrap()),
        files([("out", "shared\n")])
    );
    assert!(colleague.cached(&private).is_none());
}

#[test]
fn a_result_and_its_outputs_outlive_its_builder_and_its_worker() {
    let (Some(mut members), workspaces) = (team(), [workspace(), workspace()]) else { return };
    let script =
        Script::new("mkdir d; echo kept > d/in; echo also > out", files([]), &["d", "out"]);
    Client::start(members.home(0), workspaces[0].path(), &["--remote-only"]).said(&script);
    members.take(WORKER).kill();
    members.take(0).interrupt();
    let colleague = Client::start(members.home(2), workspaces[1].path(), &[]);
    let outputs = colleague.outputs(&colleague.cached(&script).unwrap());
    assert_eq!(outputs, files([("d/", ""), ("d/in", "kept\n"), ("out", "also\n")]));
}

#[test]
fn top_names_an_action_that_runs_here_and_then_its_failed_build() {
    let (members, workspace) = (TestMesh::on_loopback(1), workspace());
    let (user, client) = (members.home(0), Client::start(members.home(0), workspace.path(), &[]));
    let running = client.begin(&Script::new("sleep 600", files([]), &[])).unwrap();
    let shows = |text: &str| user.ok(["top"]).contains(text);
    wait_until("the name of the action", || shows("//a:target Script"));
    client.execute(&Script::new("false", files([]), &[]));
    drop(running);
    wait_until("the end of the build", || shows("failed: 0 cached, 1 here"));
    wait_until("the next report of the session", || !shows("//a:target"));
}

#[test]
fn a_forgotten_or_contradicted_result_goes_from_all_members() {
    let (members, workspace) = (TestMesh::on_loopback(2), workspace());
    let [own, other] = [0, 1].map(|at| Client::start(members.home(at), workspace.path(), &[]));
    let script = Script::new("od -N16 -An -tx8 /dev/urandom", files([]), &[]);
    let (first, _) = own.said(&script);
    wait_until("the colleague has it", || other.cached(&script).is_some());
    let (second, _) = own.said(&Script { skips_cache: true, ..script.clone() });
    assert_ne!(first, second);
    let of_other = || other.cached(&script).map(|it| other.text(&it.stdout_digest));
    wait_until("the colleague has the new result", || of_other().as_ref() == Some(&second));
    let file = workspace.path().join("downloaded");
    fs::write(&file, second).unwrap();
    members.home(1).ok(["forget", file.to_str().unwrap()]);
    assert_eq!(of_other(), None);
    wait_until("the withdrawal", || own.cached(&script).is_none());
}
