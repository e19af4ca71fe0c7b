//! The files and command lines of all releases keep working. `tests/released/README.md` describes the files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use mesh_node::net::membership::Membership;
use mesh_protocol::name::Digest;
use mesh_protocol::wire::copies::RunMark;
use mesh_tests::{MeshHome, Network, NodeProcess, binary, finished, is_installed, skip};
use serde_json::{Value, json};

pub(super) const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released");

pub(super) const VERSIONS: [&str; 4] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0"];

/// Unpacks a released home into this one, with its project in `project/`.
fn unpack(mesh: &MeshHome, version: &str) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "--transform=s,^home,.,", "-xzpf"]);
    tar.arg(format!("{RELEASED}/{version}.tar.gz")).current_dir(mesh.home());
    finished(tar.output().unwrap()).ok();
}

fn noted(mesh: &MeshHome, name: &str) -> String {
    fs::read_to_string(mesh.home().join("project").join(name)).unwrap().trim().to_owned()
}

pub(super) fn json_of(mesh: &MeshHome, line: &str) -> Value {
    serde_json::from_str(&mesh.ok(line.split(' ').chain(["--json"]))).unwrap()
}

#[test]
fn the_store_and_the_settings_of_a_released_home_open_whole() {
    VERSIONS.into_iter().for_each(check_store_and_settings);
}

fn check_store_and_settings(version: &str) {
    let mesh = MeshHome::new();
    unpack(&mesh, version);
    let verified = mesh.run(["store", "verify", "--json"]);
    assert_eq!(verified.stderr, "", "nothing is repaired or rebuilt");
    let verified: Value = serde_json::from_str(&verified.ok()).unwrap();
    let (objects, results) = match version {
        "0.1.0" => (17, 2),
        "0.2.0" => (21, 2),
        "0.3.0" => (23, 3),
        _ => (373, 23),
    };
    assert_eq!((&verified["checked"], &verified["corrupt"]), (&json!(objects), &json!([])));
    let stats = json_of(&mesh, "store stats");
    assert_eq!([&stats["pins"], &stats["reductions"], &stats["quarantined"]], [3, results, 0]);
    assert_eq!(mesh.ok(["cat", &noted(&mesh, "object.name")]), "loose");

    let thunk = noted(&mesh, "thunk.name");
    let forced = mesh.run(["force", &thunk]);
    assert!(forced.stderr.contains("0 run, 1 reused"), "{forced:?}");
    assert_eq!(mesh.ok(["cat", &forced.ok()]), "file");
    assert_eq!(json_of(&mesh, &format!("log {thunk}"))["stdout"], "hello\n");
    assert_eq!(json_of(&mesh, "stats")["tools"]["link"]["run"], 1);

    let store =
        mesh_store::Store::open(mesh_store::StoreOptions::new(mesh.home().join("store"))).unwrap();
    let name = thunk.parse().unwrap();
    let run = RunMark::of(&store.find_recorded(name).unwrap().unwrap()).unwrap();
    // The first search files the results, and the second one finds them in the index.
    assert!((0..2).all(|_| mesh_store::Topic::Run(run).thunks_in(&store).unwrap().contains(&name)));
    drop(store);

    let settings = &json_of(&mesh, "config check")["settings"];
    for (key, value) in [
        ("name", json!("desk")),
        ("join.memory", json!(2_u64 << 30)),
        ("join.files", json!(1 << 30)),
        ("join.idle-exit", json!("36000s")),
        ("join.placement", json!("b-level")),
        ("build.keep-going", json!(true)),
        ("store.quota", json!(3_u64 << 30)),
    ] {
        assert_eq!((&settings[key]["value"], &settings[key]["from"]), (&value, &json!("file")));
    }

    let trace = mesh.home().join("project/trace.json");
    let replayed = mesh.ok(["sim", "replay", "--seeds", "1", "--json", trace.to_str().unwrap()]);
    let replayed: Value = serde_json::from_str(&replayed).unwrap();
    assert_eq!(replayed["columns"]["tasks"]["mean"], 1.0);

    // The pin keeps the whole tree.
    let (tree, got) = (noted(&mesh, "tree.name"), mesh.home().join("got"));
    mesh.ok(["gc", "--clear"]);
    mesh.ok(["get", &tree, got.to_str().unwrap()]);
    assert_eq!(fs::read_to_string(got.join("sub/x")).unwrap(), "deep\n");
    assert_eq!(fs::read_link(got.join("link")).unwrap(), Path::new("in"));
    assert_eq!(mesh.ok(["put", mesh.home().join("project/data").to_str().unwrap()]), tree);
}

#[test]
fn the_store_archive_run_times_and_flags_of_a_released_home_open() {
    VERSIONS[2..].iter().copied().for_each(check_archive_run_times_and_flags);
}

fn check_archive_run_times_and_flags(version: &str) {
    let (mesh, other) = (MeshHome::new(), MeshHome::new());
    unpack(&mesh, version);
    assert_eq!(mesh_node::leasing::saved_history(mesh.home()).runs(), 2);
    let settings = &json_of(&mesh, "config check")["settings"];
    for (key, value) in [
        ("join.check", json!(5)),
        ("join.grace", json!("7s")),
        ("join.hours", json!("mon-sun 00:00-24:00")),
        ("join.keep-all", json!(true)),
        ("join.slots", json!(2)),
    ] {
        assert_eq!(settings[key], json!({"from": "remembered", "value": value}));
    }
    other.ok(["store", "restore", mesh.home().join("project/results.mesh").to_str().unwrap()]);
    assert_eq!(
        json_of(&other, &format!("log {}", noted(&mesh, "thunk.name")))["stdout"],
        "hello\n"
    );
}

#[test]
fn the_store_of_a_released_home_keeps_its_figures_and_restrictions() {
    let (mesh, other) = (MeshHome::new(), MeshHome::new());
    unpack(&mesh, "0.4.0");
    let stats = json_of(&mesh, "stats");
    assert_eq!([&stats["commands"]["reused"], &stats["tests"]["here"]], [8, 2]);
    let archive = mesh.home().join("all.mesh").display().to_string();
    mesh.ok(["store", "save", &archive]);
    other.ok(["store", "restore", &archive]);
    let has_object = |home: &MeshHome, path: &str| {
        let name = Digest::of(&fs::read(mesh.home().join("project").join(path)).unwrap());
        home.run(["cat", &format!("V{name}")]).code == Some(0)
    };
    assert!(has_object(&other, "out") && has_object(&mesh, "kinds/private/one.o"));
    assert!(!has_object(&other, "kinds/private/one.o"));
}

#[test]
fn the_history_of_a_released_home_explains_a_file() {
    VERSIONS.into_iter().for_each(check_history);
}

fn check_history(version: &str) {
    let mesh = MeshHome::new();
    unpack(&mesh, version);
    // The history of a project has its path, in its content and in its name.
    let (project, history) = (mesh.home().join("project"), mesh.home().join("history"));
    let project = project.canonicalize().unwrap().display().to_string();
    let text = fs::read_to_string(history.join(Digest::of(b"/mnt/project").hex())).unwrap();
    let moved = history.join(Digest::of(project.as_bytes()).hex());
    fs::write(moved, text.replace("/mnt/project", &project)).unwrap();
    let explained = json_of(&mesh, &format!("-C {project} explain greet"));
    assert!(text.contains(explained["thunk"].as_str().unwrap()), "{explained}");
    assert_eq!(explained["reused"], false);
}

#[test]
fn the_node_of_a_released_home_has_its_members_tickets_records_and_jobs() {
    VERSIONS.into_iter().for_each(check_node);
}

fn check_node(version: &str) {
    // The home and its ticket name fixed ports on loopback, so they need a network of their own.
    let Some(network) = Network::new(1) else { return };
    let (desk, late) = (MeshHome::at(network.host(0)), MeshHome::at(network.host(0)));
    unpack(&desk, version);
    let copies = if version < "0.3.0" { 0 } else { 2 };
    let membership = Membership::open(desk.home()).unwrap().unwrap();
    assert!(membership.has_mesh_key());
    assert_eq!(
        membership.roster(Vec::new(), 0).revocations.len(),
        1 + usize::from(version == "0.4.0")
    );
    let mut node = NodeProcess::start(&mut desk.command_with_parent(["join"]));
    node.wait_for_line("listening on /ip4/127.0.0.1/tcp/6374");

    assert_eq!(json_of(&desk, "status")["copies"]["kept"], copies);
    let peers = json_of(&desk, "peers");
    let names = peers["members"].as_array().unwrap().iter().map(|member| &member["name"]);
    assert_eq!(Vec::from_iter(names), ["lab"], "the revoked member stays away");
    assert_eq!(json_of(&desk, "tickets")[0]["uses_left"], 3);
    let mut joined = NodeProcess::join(&late, &["--name", "late", &noted(&desk, "ticket.txt")]);
    joined.wait_for_line("member of the mesh");
    assert_eq!(json_of(&desk, "tickets")[0]["redeemed"], json!(["late"]));

    let job = &json_of(&desk, "jobs")[0];
    assert_eq!([&job["title"], &job["state"]], ["greeting", "succeeded"]);
    let result = desk.ok(["result", &noted(&desk, "job.name")]);
    assert_eq!(desk.ok(["cat", &result]), "file");
}

/// Returns the entries of a listing of `surface.py`. The results of a probe begin with its command line.
fn entries(listing: &str) -> BTreeSet<String> {
    let (mut probe, mut counts) = (String::new(), BTreeMap::new());
    let mut entries = BTreeSet::new();
    for line in listing.lines() {
        if line.starts_with('$') {
            let count = counts.entry(line).and_modify(|count| *count += 1).or_insert(1);
            probe = format!("{line} (call {count}):");
        } else {
            entries.insert(format!("{probe}{line}"));
        }
    }
    entries
}

/// Returns the released entries that are gone. A key may be null in either listing.
fn lost(released: &str, now: &str) -> Vec<String> {
    let now = entries(now);
    let keys = BTreeSet::from_iter(now.iter().filter_map(|it| Some(it.rsplit_once(" is ")?.0)));
    let is_kept = |entry: &String| {
        now.contains(entry)
            || entry.rsplit_once(" is ").is_some_and(|(key, kind)| {
                kind == "null" && keys.contains(key) || now.contains(&format!("{key} is null"))
            })
    };
    entries(released).into_iter().filter(|entry| !is_kept(entry)).collect()
}

#[test]
fn commands_flags_json_keys_and_exit_codes_only_grow() {
    if !is_installed("python3") {
        return skip::missing("python3 is not installed: run tests/prepare/setup");
    }
    let mut python = Command::new("python3");
    let now =
        finished(python.arg(format!("{RELEASED}/surface.py")).arg(binary()).output().unwrap());
    let released = fs::read_to_string(format!("{RELEASED}/surface.txt")).unwrap();
    let lost = lost(&released, &now.ok());
    assert!(lost.is_empty(), "users rely on these:\n{}", lost.join("\n"));
}

#[test]
fn lost_entries_are_found_and_new_ones_allowed() {
    let released = "mesh a -k\n$ a\n exits 0\n .b is null\n .c is string\n$ a\n exits 1\n";
    assert_eq!(lost(released, &format!("mesh b\n{released} .d is array\n")), [""; 0]);
    assert_eq!(lost(released, &released.replace("null", "number")), [""; 0]);
    assert_eq!(
        lost(released, "$ a\n exits 0\n .c is number\n$ a\n exits 0\n"),
        [
            "$ a (call 1): .b is null",
            "$ a (call 1): .c is string",
            "$ a (call 2): exits 1",
            "mesh a -k"
        ]
    );
}
