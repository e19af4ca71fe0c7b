//! Hostile thunks on a worker. Each must fail with the right reason, the node must still answer, and nothing
//! may remain on the machine.
//!
//! `node/tests/sandbox/hostile.rs` checks what a job can do inside its sandbox.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_tests::{MeshHome, TestMesh, control_groups};
use serde_json::{Value, json};

/// A description, a script, its limits, and a part of the expected error.
type Hostile = (&'static str, &'static str, Value, &'static str);

fn hostile() -> Vec<Hostile> {
    let plain = || json!({});
    let ms = |timeout_ms: u64| json!({"limits": {"timeout_ms": timeout_ms}});
    let mib = |mib: u64| json!({"limits": {"memory_bytes": mib << 20}});
    vec![
        (
            "a sparse output",
            "truncate -s 200G /o/out",
            plain(),
            "its outputs have 214748364800 bytes",
        ),
        ("a smaller sparse output", "truncate -s 63M /o/out; exit 3", plain(), "exit status 3"),
        (
            "files",
            "exec > /o/out; head -c 100M /dev/zero; while :; do :; done",
            plain(),
            "bytes of files",
        ),
        (
            "files in /dev/shm",
            "exec > /dev/shm/f; head -c 100M /dev/zero; while :; do :; done",
            plain(),
            "bytes of files",
        ),
        ("more memory than its limit", "tail /dev/zero", mib(32), "it ran out of memory"),
        (
            "more memory than its limit, in files",
            "head -c 60M /dev/zero > /tmp/f",
            mib(32),
            "it ran out of memory",
        ),
        ("an endless loop", "while :; do :; done", ms(300), "it ran out of time"),
        (
            "an endless loop that ignores signals",
            "trap '' TERM INT HUP; while :; do :; done",
            ms(300),
            "it ran out of time",
        ),
        (
            "standard output",
            "while :; do echo yyyyyyyyyyyyyyyy; done",
            ms(500),
            "it ran out of time",
        ),
        (
            "standard error",
            "while :; do echo yyyyyyyyyyyyyyyy >&2; done",
            ms(500),
            "it ran out of time",
        ),
        ("a daemon", "(while :; do :; done) > /dev/null 2>&1 & exit 4", plain(), "exit status 4"),
        ("killing all processes", "kill -9 -1; exit 5", plain(), "exit status 5"),
        ("killing the first process", "kill -9 1; exit 6", plain(), "exit status 6"),
        ("a pipe as output", "mkfifo /o/out", plain(), "it left no output"),
        ("a device as output", "ln -s /dev/zero /o/out", plain(), "it left no output"),
        ("a process as output", "ln -s /proc/1/environ /o/out", plain(), "it left no output"),
        ("the host as output", "ln -s ../../../../etc/passwd /o/out", plain(), "it left no output"),
        ("links in a circle", "ln -s out /o/out", plain(), "it left no output"),
        ("its input", "echo x > /usr/bin/sh", plain(), "Read-only file system"),
        ("a device", "chmod 0 /dev/null", plain(), "Read-only file system"),
        (
            "a missing program",
            "echo x > /tmp/p; chmod 755 /tmp/p; exec /nothing",
            plain(),
            "exit status 127",
        ),
    ]
}

/// Stores a tree of a shell, these tools and their libraries, and returns its name.
fn tools(mesh: &MeshHome) -> String {
    let place = tempfile::tempdir().unwrap();
    let copy = |from: &Path| {
        let to = place.path().join(from.strip_prefix("/").unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(from, to).unwrap();
    };
    for tool in ["sh", "chmod", "head", "ln", "mkfifo", "tail", "truncate"] {
        let found = ["/usr/bin", "/bin"].map(|directory| Path::new(directory).join(tool));
        let found = found.iter().find(|path| path.exists()).unwrap();
        copy(found);
        let libraries = Command::new("ldd").arg(found).output().unwrap();
        let libraries = String::from_utf8(libraries.stdout).unwrap();
        let paths = libraries.split_whitespace().filter(|word| word.starts_with('/'));
        paths.map(Path::new).for_each(copy);
    }
    mesh.ok(["put".as_ref(), place.path().as_os_str()])
}

fn thunk(tools: &str, script: &str, more: &Value) -> Value {
    let mut thunk = json!({
        "function": {
            "executable": "/usr/bin/sh",
            "arguments": ["sh", "-c", script],
            "environment": {"PATH": "/usr/bin:/bin"},
        },
        "inputs": {"/": {"source": {"value": tools}, "mode": "tree"}},
        "outputs": {"out": "/o/out"},
    });
    thunk.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    thunk
}

/// Forces thunks on other members only, and returns the results by line number.
fn force(mesh: &MeshHome, thunks: &[Value]) -> BTreeMap<u64, Value> {
    let lines: String = thunks.iter().map(|thunk| format!("{thunk}\n")).collect();
    let done = mesh.run_with(["force", "-k", "--slots", "0", "-"], lines.as_bytes());
    let results = done.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    results.map(|result| (result["line"].as_u64().unwrap(), result)).collect()
}

fn withstand(worker: MeshHome) {
    let homes = vec![MeshHome::new(), worker];
    // Thunks that no worker claims in time run on the requester.
    fs::write(homes[0].home().join("config.toml"), "[build]\nfiles = \"64M\"\n").unwrap();
    let mut members = TestMesh::of(homes, &["--memory", "256M", "--files", "64M", "--slots", "2"]);
    // The first member only requests.
    let tree = tools(members.home(0));
    let hostile = hostile();
    let thunks: Vec<Value> =
        hostile.iter().map(|(_, script, more, _)| thunk(&tree, script, more)).collect();
    let results = force(members.home(0), &thunks);
    let mut wrong = Vec::new();
    for (line, (name, _, _, wanted)) in (1..).zip(&hostile) {
        let error = results[&line]["error"].as_str().unwrap_or("no error");
        if !error.contains(wanted) {
            wrong.push(format!("{name}: {error:?} instead of {wanted:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    println!("{} hostile thunks", hostile.len());
    // This thunk needs more memory than the worker provides. That is no error of the program, so it may run
    // on another machine.
    let large = "head -c 400M /dev/zero | tail > /dev/null; echo done > /o/out";
    force(members.home(0), &[thunk(&tree, large, &json!({}))]);
    members.node(1).wait_for_line("bytes of memory that they share");
    // The node still answers and runs thunks.
    assert_eq!(members.node(1).has_ended(), None);
    members.home(1).ok(["status", "--json"]);
    let next = force(members.home(0), &[thunk(&tree, "echo next > /o/out", &json!({}))]);
    assert!(next[&1]["outputs"]["out"].is_object(), "{next:?}");
    // No files, mounts or control groups remain.
    let left = fs::read_dir(members.home(1).home().join("store/tmp")).unwrap().flatten();
    let left: Vec<PathBuf> = left.map(|entry| entry.path()).collect();
    assert!(left.is_empty(), "{left:?}");
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(members.home(1).home().to_str().unwrap()), "{mounts}");
    let node = members.take(1);
    let groups = control_groups(node.pid());
    node.interrupt();
    let left: Vec<&PathBuf> = groups.iter().filter(|group| group.exists()).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn hostile_thunks_leave_a_worker_intact() {
    withstand(MeshHome::new());
}

#[test]
fn hostile_thunks_leave_a_worker_in_a_container_intact() {
    if let Some(worker) = MeshHome::contained() {
        withstand(worker);
    }
}

#[test]
fn hostile_thunks_leave_an_ordinary_users_worker_intact() {
    if let Some(worker) = MeshHome::ordinary() {
        withstand(worker);
    }
}
