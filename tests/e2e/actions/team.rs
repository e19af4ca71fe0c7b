//! Actions on a member that has no programs.

use std::fs;
use std::os::unix::fs::PermissionsExt;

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

fn worker_of(response: &api::ExecuteResponse) -> String {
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
fn private_inputs_stay_here_with_what_is_made_from_them_and_so_does_a_restricted_workspace() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let start = || Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let client = start();
    for (path, text) in [(".env", "canary of a name"), ("made", "canary of a name, again\n")] {
        let line = format!("echo \"$(cat {path}), again\" > out");
        let response = client.execute(&Script::new(&line, files([(path, text)]), &["out"]));
        assert_eq!((&*worker_of(&response), response.message.is_empty()), ("", false), "{path}");
        assert_eq!(
            client.outputs(&response.result.unwrap())["out"],
            format!("{}, again\n", text.trim_end())
        );
    }
    let unread = client.execute(&Script::new("true", files([(".env", "canary of a name")]), &[]));
    assert_eq!(worker_of(&unread), name(WORKER));
    drop(client);
    fs::create_dir(workspace.path().join("closed")).unwrap();
    fs::write(workspace.path().join("closed/.mesh.toml"), "[send]\nlocal = true\n").unwrap();
    // Bazel expands templates itself.
    let expanded = Script::new("cat expanded", files([("expanded", "canary of a project")]), &[]);
    let client = start();
    assert_eq!(worker_of(&client.execute(&expanded)), "");
    assert!(client.cached(&expanded).is_some());
    let mut search = std::process::Command::new("grep");
    let found = search.args(["-rl", "canary of"]).arg(members.home(WORKER).home()).output();
    assert_eq!(String::from_utf8_lossy(&found.unwrap().stdout), "");
    let other = super::workspace();
    assert!(Client::start(members.home(2), other.path(), &[]).cached(&expanded).is_none());
}

#[test]
fn what_a_client_has_made_from_a_private_file_stays_here() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let write = |path: &str, text: &str, mode| {
        let path = workspace.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    };
    // After the start, as beside an executor that runs for days.
    write("a/.env", "PORT=8000\nHOST=localhost\nDB_PASSWORD='canary-41'\n", 0o644);
    write("plans.in", "canary of @WHO@\ncanary, second line\ncanary, third line\n", 0o600);
    write(".secrets/inner/word", "canary-word", 0o644);
    write("credentials.json", "{\"user\": \"a-user\", \"key\": \"ghp_canary\"}", 0o644);
    write("one.in", "canary! hello @X@ there", 0o600);
    write(".netrc", "machine example.org login a-user password canary-9", 0o644);
    let across_pieces = "x".repeat((1 << 20) - 4) + "canary-41";
    for (line, made, source) in [
        ("cat made", "PORT=8000\nHOST=localhost\nDB_PASSWORD='canary-41'\n", ".env"),
        ("cat made", "const char *word = \"canary-41\";", ".env"),
        ("wc made", &across_pieces, ".env"),
        ("echo canary-41", "", ".env"),
        ("cat made", "canary of us\ncanary, second line\ncanary, third line\n", "plans.in"),
        ("cat made", "canary! hello val there", "one.in"),
        ("cat made", "canary-9", ".netrc"),
        ("cat made", "canary-word", "word"),
        ("cat made", "key: ghp_canary", "credentials.json"),
    ] {
        let response = client.execute(&Script::new(line, files([("made", made)]), &[]));
        assert_eq!(worker_of(&response), "", "{line} with {source}");
        assert!(response.message.contains(source), "{}", response.message);
        assert_eq!(response.result.unwrap().exit_code, 0);
    }
    let mut search = std::process::Command::new("grep");
    let found = search.args(["-rl", "canary"]).arg(members.home(WORKER).home()).output();
    assert_eq!(String::from_utf8_lossy(&found.unwrap().stdout), "");
    let free = Script::new("cat made", files([("made", "HOST=localhost\n")]), &[]);
    assert_eq!(worker_of(&client.execute(&free)), name(WORKER));
    drop(client);
    let client =
        Client::start(members.home(0), workspace.path(), &["--remote-only", "--share", "a/.env"]);
    let released = Script::new("cat made", files([("made", "canary-41")]), &[]);
    let response = client.execute(&released);
    assert_eq!(worker_of(&response), name(WORKER), "{}", response.message);
}

#[test]
fn only_a_source_with_the_same_content_frees_what_looks_private() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let (outside, root) = (tempfile::tempdir().unwrap(), workspace.path());
    let example = "APPLICATION=shop\nDATABASE_HOST=localhost\nLOG_LEVEL=debug\nPASSWORD=";
    let (private, header) = (format!("{example}canary-41\n"), "int f(void);\n");
    fs::write(root.join(".env"), &private).unwrap();
    fs::write(root.join("api.h"), header).unwrap();
    fs::write(outside.path().join("example"), example).unwrap();
    std::os::unix::fs::symlink(outside.path(), root.join("linked")).unwrap();
    let client = Client::start(members.home(0), root, &["--remote-only"]);
    let inputs = files([(".env", &*private), ("api.h", header)]);
    let pack = Script::new("cp api.h copy; tr a-z A-Z < .env > upper", inputs, &["copy", "upper"]);
    assert_eq!(worker_of(&client.execute(&pack)), "");
    for (path, content, fault) in [
        ("api.h", header, ""),
        ("linked/example", example, ""),
        ("api.h", &private.to_uppercase(), "api.h may have been made from something private"),
        ("api.h", &private, "api.h has text of the private file"),
    ] {
        let script = Script::new(&format!("wc {path}"), files([(path, content)]), &[]);
        let response = client.execute(&script);
        let worker = if fault.is_empty() { name(WORKER) } else { String::new() };
        assert_eq!(worker_of(&response), worker, "{path}: {}", response.message);
        assert!(response.message.contains(fault), "{}", response.message);
    }
}

#[test]
fn each_invocation_knows_the_private_files_at_its_start_or_keeps_its_actions_here() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let run = |invocation: &str, made: &str| {
        let script = Script::new(&format!("wc made # {invocation}"), files([("made", made)]), &[]);
        client.execute(&Script { invocation: invocation.to_owned(), ..script })
    };
    for (invocation, secret) in [("first", "canary-41"), ("second", "canary-42")] {
        fs::write(workspace.path().join(".env"), format!("PASSWORD={secret}\n")).unwrap();
        assert_eq!(worker_of(&run(invocation, "free")), name(WORKER));
        assert_eq!(worker_of(&run(invocation, secret)), "");
    }
    fs::create_dir(workspace.path().join("inner")).unwrap();
    let outside = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(outside.path(), workspace.path().join("linked")).unwrap();
    // A command that mentions a project would have its restrictions anyway.
    for (number, place) in ["inner", "linked"].into_iter().enumerate() {
        let settings = workspace.path().join(place).join(".mesh.toml");
        assert_eq!(worker_of(&run(&format!("open {number}"), "free")), name(WORKER));
        fs::write(&settings, "[send]\nlocal = true\n").unwrap();
        assert_eq!(worker_of(&run(&format!("restricted {number}"), "free")), "", "{place}");
        fs::remove_file(settings).unwrap();
    }
    fs::create_dir(workspace.path().join(".secrets")).unwrap();
    for number in 0..300 {
        fs::write(workspace.path().join(format!(".secrets/{number}")), [b'x'; 16 << 10]).unwrap();
    }
    let response = run("third", "free");
    assert!(response.message.contains("too many private files"), "{}", response.message);
    assert_eq!((&*worker_of(&response), response.result.unwrap().exit_code), ("", 0));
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
fn top_names_an_action_that_runs_here_and_then_its_failed_build() {
    let (members, workspace) = (TestMesh::on_loopback(1), workspace());
    let (user, client) = (members.home(0), Client::start(members.home(0), workspace.path(), &[]));
    let running = client.begin(&Script::new("sleep 600", files([]), &[])).unwrap();
    let shows = |text: &str| user.ok(["top"]).contains(text);
    wait_until("the name of the action", || shows("here: //a:target Script"));
    client.execute(&Script::new("false", files([]), &[]));
    drop(running);
    wait_until("the end of the build", || shows("failed: 0 cached, 1 here"));
    assert!(!shows("//a:target"));
}
